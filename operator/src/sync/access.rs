//! Limits sync to the clusters, services and addresses that a namespace may use.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use registry_proto::internal::Policy;
use registry_proto::v1::Verb;

use super::Name;
use super::problem::{Problem, Reason};

/// The metadata services of Alibaba Cloud, AWS and Google Cloud that are not link-local.
const METADATA: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// `selected` says whether the cluster's NetworkPolicy admits the namespace, if that is known.
pub(super) fn check_client(selected: Option<bool>, namespace: &str, cluster: &Name) -> Result<(), Problem> {
    match selected {
        Some(true) => Ok(()),
        Some(false) => Err(Reason::SyncDenied.because(format_args!(
            "spec.networkPolicy.clientNamespaces of {cluster} does not select namespace {namespace}"
        ))),
        None => Err(Reason::SyncUnavailable.because(format_args!(
            "{cluster} selects its clients by label, and the operator cannot read namespace {namespace}"
        ))),
    }
}

/// Every pod in `namespace` can use an imported Service, so all its ServiceAccounts must be allowed to read.
pub(super) fn check_read(
    policies: Option<&[Policy]>,
    namespace: &str,
    service: &Name,
) -> Result<(), Problem> {
    if namespace == service.namespace {
        return Ok(());
    }
    let policies =
        policies.ok_or_else(|| Reason::SyncUnavailable.because("cannot read the cluster's policies"))?;
    let accounts = format!("serviceaccount:{namespace}/*");
    let applies = |subject: &String| [&*accounts, "authenticated", "anonymous"].contains(&subject.as_str());
    let mut rules = policies.iter().filter(|it| it.subjects.iter().any(applies)).flat_map(|it| &it.rules);
    let is_allowed = rules.any(|rule| {
        (rule.namespace == "*" || rule.namespace == service.namespace)
            && service.name.starts_with(&rule.service_prefix)
            && rule.verbs().any(|verb| matches!(verb, Verb::Read | Verb::Admin))
    });
    if is_allowed {
        return Ok(());
    }
    Err(Reason::SyncDenied.because(format_args!("no policy allows {accounts} to read {service}")))
}

/// The address that a Service may point at, or the reason why `host` has none.
pub(super) fn importable(host: &str, networks: &[IpNet]) -> Result<IpAddr, &'static str> {
    let address = host.parse::<IpAddr>().map_err(|_| "is not an IP address")?.to_canonical();
    let is_reserved = match address {
        IpAddr::V4(it) => it.is_loopback() || it.is_link_local() || it.is_broadcast() || it.octets()[0] == 0,
        // `to_ipv4` matches ::/96, which includes the unspecified and loopback addresses.
        IpAddr::V6(it) => it.is_unicast_link_local() || it.to_ipv4().is_some(),
    };
    if is_reserved || address.is_multicast() || METADATA.contains(&address) {
        return Err("is a loopback, link-local or reserved address");
    }
    if !networks.iter().any(|network| network.contains(&address)) {
        return Err("is outside the operator's sync.importNetworks");
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use registry_proto::v1::PolicyRule;

    use super::*;

    #[test]
    fn reserved_addresses_are_rejected_even_in_an_allowed_network() {
        let all = ["0.0.0.0/0".parse().unwrap(), "::/0".parse().unwrap()];
        let hosts = "127.0.0.1 127.9.9.9 ::1 :: 0.1.2.3 169.254.169.254 fe80::1 ::ffff:127.0.0.1 ::127.0.0.1 \
                     ::ffff:a9fe:a9fe 224.0.0.1 ff02::1 255.255.255.255 100.100.100.200 fd00:ec2::254 \
                     localhost 0177.0.0.1 2130706433 fe80::1%eth0";
        for host in hosts.split(' ') {
            assert!(importable(host, &all).is_err(), "{host}");
        }
        assert_eq!(importable("::ffff:10.0.0.1", &all), Ok([10, 0, 0, 1].into()));
        assert!(importable("::ffff:10.0.0.1", &all[1..]).is_err());
        assert!(importable("10.0.0.1", &[]).is_err());
    }

    #[test]
    fn cross_namespace_read_needs_a_grant_to_all_accounts() {
        let service = Name::new("billing", "ledger");
        for (subject, verb, namespace, prefix, is_allowed) in [
            ("serviceaccount:shop/*", Verb::Read, "billing", "led", true),
            ("authenticated", Verb::Admin, "*", "", true),
            ("anonymous", Verb::Read, "billing", "", true),
            ("serviceaccount:shop/default", Verb::Read, "billing", "", false),
            ("serviceaccount:shop2/*", Verb::Read, "billing", "", false),
            ("authenticated", Verb::Register, "billing", "", false),
            ("authenticated", Verb::Read, "other", "", false),
            ("authenticated", Verb::Read, "billing", "ledgers", false),
        ] {
            let rule = PolicyRule {
                verbs: vec![verb.into()],
                namespace: namespace.into(),
                service_prefix: prefix.into(),
            };
            let policies = [Policy { name: "p".into(), subjects: vec![subject.into()], rules: vec![rule] }];
            assert_eq!(check_read(Some(&policies), "shop", &service).is_ok(), is_allowed, "{policies:?}");
        }
        assert_eq!(check_read(None, "billing", &service), Ok(()));
        assert_eq!(check_read(None, "shop", &service).unwrap_err().reason, Reason::SyncUnavailable);
    }
}
