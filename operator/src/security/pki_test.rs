//! Rotation decisions, with real certificates and a simulated clock.

use std::time::{Duration, SystemTime};

use registry_tls::{Credential, Validity, issue_ca, issue_node, verify_node};

use super::pki::{Bundle, Mounted, Rotation, Source, needs_renewal};

const DAY: Duration = Duration::from_secs(86_400);
const PEER: &str = "demo-peers.shop.svc";
const NOTHING: [&str; 0] = [];

fn ca(now: SystemTime) -> Credential {
    issue_ca("test", Validity::starting(now, DAY * 900)).unwrap()
}

fn issued() -> (Rotation, Mounted) {
    let now = SystemTime::now();
    let rotation = Rotation {
        source: Source::Managed(ca(now)),
        peer_name: PEER.into(),
        hosts: Vec::new(),
        lifetime: DAY * 90,
        overlap: DAY,
        distributed: true,
        now,
    };
    let mounted = rotation.next(None).unwrap().unwrap().0;
    (rotation, mounted)
}

/// Applies every due step, and checks that members before and after each step accept each other.
fn run(rotation: &Rotation, mounted: &mut Mounted) -> Vec<&'static str> {
    let step = || {
        let (next, reason) = rotation.next(Some(mounted)).unwrap()?;
        verify_node(&next.node, &mounted.bundle.pem(), PEER, rotation.now).unwrap();
        verify_node(&mounted.node, &next.bundle.pem(), PEER, rotation.now).unwrap();
        *mounted = next;
        Some(reason)
    };
    std::iter::from_fn(step).take(10).collect()
}

#[test]
fn certificate_is_renewed_at_two_thirds_or_a_shorter_lifetime() {
    let (mut rotation, mut mounted) = issued();
    rotation.now += DAY * 59;
    assert_eq!(run(&rotation, &mut mounted), NOTHING);
    rotation.now += DAY;
    assert_eq!(run(&rotation, &mut mounted), ["CertificateIssued"]);
    rotation.lifetime = DAY;
    assert_eq!(run(&rotation, &mut mounted), ["CertificateIssued"]);
}

#[test]
fn certificate_is_reissued_once_for_a_new_name() {
    let (mut rotation, mut mounted) = issued();
    rotation.hosts = ["demo-consul.shop.svc", "*.Example.org.", "127.0.0.1"].map(str::to_owned).into();
    assert_eq!(run(&rotation, &mut mounted), ["CertificateIssued"]);
}

#[test]
fn new_ca_is_trusted_before_it_signs_and_old_ca_retires_last() {
    let (mut rotation, mut mounted) = issued();
    let external = ca(rotation.now);
    let node = issue_node(&external, PEER, &[], Validity::starting(rotation.now, DAY * 90)).unwrap();
    for source in
        [Source::Supplied(node, Bundle::parse(&external.cert_pem)), Source::Managed(ca(rotation.now))]
    {
        rotation.source = source;
        for (days, distributed, expected) in [
            (0, false, &["CAAdded"][..]),
            (5, false, &[]),
            (0, true, &["CADistributed"]),
            (1, false, &["CertificateIssued"]),
            (0, true, &["CARetired"]),
        ] {
            assert!(!rotation.is_complete(&mounted));
            rotation.now += DAY * days;
            rotation.distributed = distributed;
            assert_eq!(run(&rotation, &mut mounted), expected);
        }
        assert!(rotation.is_complete(&mounted));
    }
}

#[test]
fn stalled_rotation_does_not_let_the_certificate_expire() {
    let (mut rotation, mut mounted) = issued();
    (rotation.source, rotation.distributed) = (Source::Managed(ca(rotation.now)), false);
    rotation.now += DAY * 80;
    assert_eq!(run(&rotation, &mut mounted), ["CAAdded"]);
    rotation.now += DAY * 2;
    assert_eq!(run(&rotation, &mut mounted), ["CertificateIssued"]);
}

#[test]
fn expired_ca_and_certificate_are_replaced_in_one_step() {
    let (mut rotation, mounted) = issued();
    let later = rotation.now + DAY * 1000;
    assert!(needs_renewal(&ca(rotation.now), DAY * 900, later));
    (rotation.source, rotation.distributed, rotation.now) = (Source::Managed(ca(later)), false, later);
    let (next, _) = rotation.next(Some(&mounted)).unwrap().unwrap();
    verify_node(&next.node, &next.bundle.pem(), PEER, later).unwrap();
}

#[test]
fn bundle_drops_keys_and_duplicates() {
    let Credential { cert_pem, key_pem } = ca(SystemTime::now());
    assert_eq!(Bundle::parse(&format!("{key_pem}{cert_pem}{cert_pem}{key_pem}")).pem(), cert_pem);
}
