//! Selects the records of a response.

use std::collections::HashSet;
use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use rand::Rng;
use rand::seq::SliceRandom as _;

use crate::name::{Selector, Subject};
use crate::writer::{Full, QUESTION_NAME, Response, Section, Writer};
use crate::zones::{Zone, Zones, encode_name};

const SRV_PRIORITY: u16 = 1;
/// Serial, refresh, retry and expire. Only secondary servers read them, and zone transfers are refused.
const SOA_TRANSFER_FIELDS: [u32; 4] = [1, 3_600, 600, 86_400];
/// Sizes the sets that remove duplicate records.
const TYPICAL_RECORDS: usize = 48;

/// A healthy instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint<'a> {
    /// An IP address or a host name.
    pub host: &'a str,
    /// The port of its SRV record.
    pub port: u16,
    /// The weight of its SRV record.
    pub weight: u16,
}

pub(crate) struct Answer<'a> {
    pub(crate) zones: &'a Zones,
    pub(crate) zone: &'a Zone,
    /// The queried type.
    pub(crate) kind: RecordType,
    pub(crate) writer: Writer,
}

impl Answer<'_> {
    pub(crate) fn write<'e>(
        mut self,
        subject: &Subject,
        lookup: impl FnMut(&Selector) -> Vec<Endpoint<'e>>,
        rng: &mut impl Rng,
    ) -> Response {
        // A full response is sent with the records that fit.
        let written = match subject {
            Subject::Unknown => None,
            Subject::Interior => Some(Ok(())),
            Subject::Apex => Some(self.apex()),
            Subject::Address(address) => Some(self.addresses([*address])),
            Subject::Service(readings) => {
                readings.iter().map(lookup).find(|found| !found.is_empty()).map(|mut endpoints| {
                    endpoints.shuffle(rng);
                    self.service(&endpoints)
                })
            }
        };
        if self.writer.is_negative() {
            let _ = self.soa(Section::Authority);
        }
        self.writer.finish(if written.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain })
    }

    fn apex(&mut self) -> Result<(), Full> {
        match self.kind {
            RecordType::SOA | RecordType::ANY => self.soa(Section::Answer),
            RecordType::NS => {
                let host = &self.zones.name_server;
                let Some(target) = self.target(host, parse_address(host)) else { return Ok(()) };
                self.writer.record(Section::Answer, QUESTION_NAME, RecordType::NS, &[&target])
            }
            _ => Ok(()),
        }
    }

    fn soa(&mut self, section: Section) -> Result<(), Full> {
        let (apex, fields) = (&self.zone.apex, SOA_TRANSFER_FIELDS.map(u32::to_be_bytes));
        let negative_ttl = self.zones.ttl.to_be_bytes();
        let data: [&[u8]; 6] =
            [b"\x02ns", apex, b"\x0ahostmaster", apex, fields.as_flattened(), &negative_ttl];
        self.writer.record(section, apex, RecordType::SOA, &data)
    }

    fn service(&mut self, endpoints: &[Endpoint<'_>]) -> Result<(), Full> {
        let mut addresses = endpoints.iter().filter_map(|endpoint| parse_address(endpoint.host)).peekable();
        match self.kind {
            RecordType::SRV => self.srv(endpoints),
            RecordType::A | RecordType::AAAA | RecordType::ANY | RecordType::CNAME => {
                // A name has at most one CNAME, and then no addresses.
                if addresses.peek().is_none()
                    && let Some(alias) = endpoints.iter().find_map(|endpoint| encode_name(endpoint.host))
                {
                    return self.writer.record(Section::Answer, QUESTION_NAME, RecordType::CNAME, &[&alias]);
                }
                self.addresses(addresses)
            }
            _ => Ok(()),
        }
    }

    fn addresses(&mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Result<(), Full> {
        let mut seen = HashSet::with_capacity(TYPICAL_RECORDS);
        for address in addresses {
            let kind = if address.is_ipv4() { RecordType::A } else { RecordType::AAAA };
            if [kind, RecordType::ANY].contains(&self.kind) && seen.insert(address) {
                self.address(Section::Answer, QUESTION_NAME, address)?;
            }
        }
        Ok(())
    }

    fn address(&mut self, section: Section, owner: &[u8], address: IpAddr) -> Result<(), Full> {
        match address {
            IpAddr::V4(address) => self.writer.record(section, owner, RecordType::A, &[&address.octets()]),
            IpAddr::V6(address) => self.writer.record(section, owner, RecordType::AAAA, &[&address.octets()]),
        }
    }

    /// Writes SRV records, then the addresses of their targets while space remains.
    fn srv(&mut self, endpoints: &[Endpoint<'_>]) -> Result<(), Full> {
        let mut seen = HashSet::with_capacity(TYPICAL_RECORDS);
        let mut additional = Vec::with_capacity(TYPICAL_RECORDS);
        for endpoint in endpoints.iter().filter(|endpoint| seen.insert((endpoint.host, endpoint.port))) {
            let address = parse_address(endpoint.host);
            let Some(target) = self.target(endpoint.host, address) else { continue };
            let fields = [SRV_PRIORITY, endpoint.weight, endpoint.port].map(u16::to_be_bytes);
            self.writer.record(
                Section::Answer,
                QUESTION_NAME,
                RecordType::SRV,
                &[fields.as_flattened(), &target],
            )?;
            additional.extend(address.map(|address| (address, self.writer.pointer_to_last(&target), target)));
        }
        let mut seen = HashSet::with_capacity(additional.len());
        for (address, pointer, target) in additional.iter().filter(|(address, ..)| seen.insert(*address)) {
            let owner = pointer.as_ref().map_or(target.as_slice(), |pointer| pointer);
            self.address(Section::Additional, owner, *address)?;
        }
        Ok(())
    }

    /// The uncompressed name of a host, as RFC 2782 requires. An address becomes `HEX.addr`.
    fn target(&self, host: &str, address: Option<IpAddr>) -> Option<Vec<u8>> {
        let octets: &[u8] = match address {
            Some(IpAddr::V4(address)) => &address.octets(),
            Some(IpAddr::V6(address)) => &address.octets(),
            None => return encode_name(host),
        };
        let mut name = Vec::with_capacity(1 + 2 * octets.len() + self.zone.address_suffix.len());
        name.push(2 * octets.len() as u8);
        for octet in octets {
            name.extend([octet >> 4, octet & 0xF].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
        }
        name.extend_from_slice(&self.zone.address_suffix);
        Some(name)
    }
}

fn parse_address(host: &str) -> Option<IpAddr> {
    host.parse().ok().map(|address: IpAddr| address.to_canonical())
}
