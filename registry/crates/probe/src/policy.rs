//! The addresses that probes may connect to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// The private, shared and unique local address ranges.
pub const DEFAULT_NETWORKS: [&str; 5] =
    ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

/// The reason for refusing a target. Messages omit resolved addresses, because readers can see them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// No configuration allows the address.
    #[error("link-local, metadata, multicast and unspecified addresses are never probed")]
    Reserved,
    /// No loopback network is allowed.
    #[error("the target is a loopback address, which checks.allowed_networks does not include")]
    Loopback,
    /// The address is outside the allowed networks.
    #[error("the target is outside checks.allowed_networks")]
    NotAllowed,
    /// The address does not belong to the instance.
    #[error("the target is not the instance's own host")]
    OtherHost,
}

/// Restricts probes to the instance's own host within a list of networks.
#[derive(Debug, Clone)]
pub struct Policy {
    allowed: Vec<IpNet>,
}

impl Policy {
    /// Loopback addresses need a loopback network in the list: `0.0.0.0/0` does not include them.
    pub fn new(allowed: Vec<IpNet>) -> Self {
        Self { allowed }
    }

    /// Refuses a target that no result of name resolution could make acceptable.
    pub fn admit(&self, instance_host: &str, target_host: &str) -> Result<(), Denied> {
        match (known_addresses(instance_host), known_addresses(target_host)) {
            (Some(instance), Some(target)) => self.select(&instance, &target).map(drop),
            (Some(known), None) | (None, Some(known)) => self.select(&known, &known).map(drop),
            (None, None) if self.allowed.is_empty() => Err(Denied::NotAllowed),
            (None, None) => Ok(()),
        }
    }

    /// Returns the allowed addresses of the target that also belong to the instance; at least one.
    pub fn select(&self, instance: &[IpAddr], target: &[IpAddr]) -> Result<Vec<IpAddr>, Denied> {
        let mut denied = Denied::OtherHost;
        let selected: Vec<_> = target
            .iter()
            .map(IpAddr::to_canonical)
            .filter(|address| instance.iter().any(|own| own.to_canonical() == *address))
            .filter(|address| self.check(*address).map_err(|error| denied = error).is_ok())
            .collect();
        if selected.is_empty() { Err(denied) } else { Ok(selected) }
    }

    fn check(&self, address: IpAddr) -> Result<(), Denied> {
        let mut networks = self.allowed.iter().filter(|network| network.contains(&address));
        match address {
            _ if address.is_loopback() => {
                networks.find(|network| network.network().is_loopback()).map(drop).ok_or(Denied::Loopback)
            }
            IpAddr::V4(address) if is_reserved_v4(address) => Err(Denied::Reserved),
            IpAddr::V6(address) if is_reserved_v6(address) => Err(Denied::Reserved),
            _ => networks.next().map(drop).ok_or(Denied::NotAllowed),
        }
    }
}

/// The addresses of a host that needs no lookup.
pub(crate) fn known_addresses(host: &str) -> Option<Vec<IpAddr>> {
    if host.trim_end_matches('.').eq_ignore_ascii_case("localhost") {
        return Some(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    host.parse().ok().map(|address| vec![address])
}

fn is_reserved_v4(address: Ipv4Addr) -> bool {
    // Alibaba Cloud, Azure and Oracle Cloud have host services outside the link-local range.
    matches!(address.octets(), [0, ..] | [100, 100, 100, 200] | [168, 63, 129, 16] | [192, 0, 0, 192])
        || address.is_link_local()
        || address.is_multicast()
        || address.is_broadcast()
}

fn is_reserved_v6(address: Ipv6Addr) -> bool {
    match address.segments() {
        // Unspecified or IPv4-compatible, and the metadata ranges of AWS and Google Cloud.
        [0, 0, 0, 0, 0, 0, _, _] | [0xfd00, 0xec2, ..] | [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254] => true,
        // NAT64 and 6to4 lead to the embedded IPv4 address.
        [0x64, 0xff9b, .., high, low] | [0x2002, high, low, ..] => {
            let embedded = Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
            embedded.is_loopback() || is_reserved_v4(embedded)
        }
        _ => address.is_unicast_link_local() || address.is_multicast(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(networks: &[&str]) -> Policy {
        Policy::new(networks.iter().map(|network| network.parse().unwrap()).collect())
    }

    #[test]
    fn no_configuration_allows_reserved_addresses() {
        let policy = policy(&["0.0.0.0/0", "::/0", "169.254.0.0/16", "fe80::/10"]);
        let hosts = "169.254.169.254 169.254.0.1 ::ffff:169.254.169.254 ::169.254.169.254 64:ff9b::a9fe:a9fe \
            2002:a9fe:a9fe:: 64:ff9b::7f00:1 fe80::1 febf::1 fd00:ec2::254 fd20:ce::254 100.100.100.200 \
            168.63.129.16 192.0.0.192 0.0.0.0 0.1.2.3 :: 224.0.0.1 ff02::1 255.255.255.255";
        for host in hosts.split(' ') {
            assert_eq!(policy.admit(host, host), Err(Denied::Reserved), "{host}");
        }
    }

    #[test]
    fn loopback_must_be_listed_explicitly() {
        for host in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "LocalHost."] {
            assert_eq!(policy(&["0.0.0.0/0", "::/0"]).admit(host, host), Err(Denied::Loopback), "{host}");
            assert_eq!(policy(&["127.0.0.0/8", "::1/128"]).admit(host, host), Ok(()), "{host}");
        }
    }

    #[test]
    fn admission_refuses_only_targets_that_can_never_be_allowed() {
        for (instance, target, expected) in [
            ("10.0.0.1", "::ffff:10.0.0.1", Ok(())),
            ("fd12::1", "FD12:0::1", Ok(())),
            ("10.0.0.1", "web.test", Ok(())),
            ("web.test", "alias.test", Ok(())),
            ("10.0.0.1", "10.0.0.2", Err(Denied::OtherHost)),
            ("10.0.0.1", "localhost", Err(Denied::OtherHost)),
            ("192.0.2.1", "web.test", Err(Denied::NotAllowed)),
            ("web.test", "172.32.0.1", Err(Denied::NotAllowed)),
        ] {
            assert_eq!(policy(&DEFAULT_NETWORKS).admit(instance, target), expected, "{instance} {target}");
        }
        assert_eq!(policy(&[]).admit("web.test", "web.test"), Err(Denied::NotAllowed));
    }

    #[test]
    fn each_resolved_address_is_checked() {
        let all = ["10.0.0.2", "169.254.169.254", "192.0.2.1", "10.0.0.1"].map(|ip| ip.parse().unwrap());
        assert_eq!(policy(&DEFAULT_NETWORKS).select(&all[1..], &all), Ok(vec![all[3]]));
    }
}
