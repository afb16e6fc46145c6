//! Names and IDs of Consul nodes. Every registry node derives the same ones.

use std::net::{IpAddr, Ipv6Addr};

use smol_str::{SmolStr, format_smolstr};
use uuid::Uuid;

/// The name of the Consul node at `host`. An IP address becomes one DNS label; a host name is unchanged.
pub fn node_name(host: &str) -> SmolStr {
    match host.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => {
            let [a, b, c, d] = address.octets();
            format_smolstr!("ip-{a}-{b}-{c}-{d}")
        }
        Ok(IpAddr::V6(address)) => format_smolstr!("ip-{:032x}", address.to_bits()),
        Err(_) => host.into(),
    }
}

/// The inverse of [`node_name`] for IP addresses.
pub fn node_address(name: &str) -> Option<IpAddr> {
    let address = name.strip_prefix("ip-")?;
    if address.len() == 32 && address.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Some(Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?).into());
    }
    address.replace('-', ".").parse().ok().map(IpAddr::V4)
}

pub(crate) fn node_id(name: &str) -> Uuid {
    let hash = blake3::hash(name.as_bytes());
    uuid::Builder::from_custom_bytes(std::array::from_fn(|at| hash.as_bytes()[at])).into_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_round_trip() {
        assert_eq!(node_name("::ffff:10.0.0.1"), "ip-10-0-0-1");
        for host in ["10.0.0.1", "::1", "2001:db8::7", "db.example"] {
            assert_eq!(node_address(&node_name(host)), host.parse().ok());
        }
    }
}
