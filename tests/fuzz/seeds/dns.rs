//! One DNS query for each form of name.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};

use super::Seed;
use crate::targets::chunks;

pub(super) fn queries() -> Vec<Seed> {
    let questions = [
        ("tag", "v1.web.service.shop.ns.dc1.dc.consul.", RecordType::A, None),
        ("port", "_grpc._tcp.web.shop.svc.registry.internal.", RecordType::SRV, None),
        ("edns", "_web._tcp.service.consul.", RecordType::SRV, Some(700)),
        ("address", "fd000000000000000000000000000001.addr.dc1.consul.", RecordType::AAAA, None),
        ("node", "ip-10-0-0-1.node.consul.", RecordType::ANY, None),
        ("apex", "consul.", RecordType::SOA, Some(8_192)),
    ];
    let seeds = questions.map(|(seed, name, kind, payload)| {
        let mut message = Message::new(1, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).expect("a valid name"), kind));
        message.edns = payload.map(|size| Edns::new().set_max_payload(size).clone());
        (seed.to_owned(), chunks::join([message.to_vec().expect("a valid query")]))
    });
    seeds.into()
}
