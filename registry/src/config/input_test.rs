//! Configuration as editors, template engines and users write it.

use super::config_test::{NODE, errors_of, temp_file};
use super::*;

fn loaded(text: &str) -> ValidConfig {
    let file = temp_file(text);
    load(&Sources { file: file.path().into(), ..Sources::default() }).unwrap()
}

fn with_host(host: &str) -> String {
    NODE.replace("127.0.0.1", &format!("'{host}'"))
}

#[track_caller]
fn assert_error(text: &str, expected: &str) {
    let errors = errors_of(text);
    assert!(errors[0].contains(expected), "{expected} not in {errors:#?}");
}

#[test]
fn equivalent_spellings_load_the_same_configuration() {
    for text in [
        format!("\u{feff}{NODE}"),
        NODE.replace("port: 1", "port: \"1\"").replace("port: 2", "port: 2.0"),
        format!("{NODE}raft: {{election_timeout_max: 300.0, election_timeout_min: '150'}}"),
        format!("{NODE}log: {{cache_bytes: 4Mi, segment_bytes: 6.7108864e+07}}"),
        format!("{NODE}cluster_settings: {{guard: {{enabled: 'True'}}, quotas: {{instances: 1e+06}}}}"),
    ] {
        assert_eq!(loaded(&text), loaded(NODE), "{text}");
    }
    let config = loaded(&format!("{NODE}snapshot: {{max_age: 1h30m}}\njoin: http://b.example.:9080"));
    assert_eq!(config.snapshot.max_age, Duration::from_secs(5_400));
    assert_eq!(config.join, ["b.example.:9080"]);
}

#[test]
fn hosts_accept_brackets_and_a_trailing_dot() {
    assert_eq!(loaded(&with_host("[2001:db8::1]")), loaded(&with_host("2001:db8::1")));
    assert_eq!(loaded(&with_host("r1.example.com.")).node.peer_endpoint(), "r1.example.com.:2");
}

#[test]
fn digest_keeps_the_released_encoding_and_host_spelling() {
    for host in ["R1.Example.com", "2001:DB8:0:0:0:0:0:1"] {
        let expected = blake3::hash(["a", host, "1", "2\n"].join("\0").as_bytes());
        assert_eq!(expected, loaded(&with_host(host)).nodes_digest);
    }
}

#[test]
fn equivalent_hosts_cannot_share_a_port() {
    let other = "}, {node_id: b, host: H.example., client_port: 1, raft_port: 3}]";
    assert_error(&(with_host("h.example").replace("}]", other) + "join: c:1"), "must be unique");
}

#[test]
fn wildcard_hosts_are_rejected_with_advice() {
    for host in ["0.0.0.0", "0.0.0.0.", "::", "[::]", "0:0:0:0:0:0:0:0", "::ffff:0.0.0.0"] {
        assert_error(&with_host(host), "not a wildcard; to bind all interfaces, set listen");
    }
}

#[test]
fn dual_stack_only_changes_the_ipv4_wildcard() {
    for (listen, expected) in [
        ("0.0.0.0", "[::]:1"),
        ("[::]", "[::]:1"),
        ("127.0.0.1", "127.0.0.1:1"),
        ("fe80::1%2", "[fe80::1%2]:1"),
    ] {
        assert_eq!(loaded(&format!("{NODE}dual_stack: true\nlisten: '{listen}'")).client_bind(), expected);
    }
}

#[test]
fn errors_name_the_cause_or_a_near_match() {
    for (line, expected) in [
        ("raft: {heartbeatInterval: 50}", "did you mean heartbeat_interval?"),
        ("max_age: 1h", "did you mean snapshot.max_age?"),
        ("raft: {data_dir: x}", "belongs at the top level"),
        ("cluster_settings: {membership_owner: Manual}", "did you mean manual?"),
        ("cluster_settings: {default_ttl: 30}", "without a unit means milliseconds"),
        ("raft: {heartbeat_interval: 50.5}", "whole number of milliseconds"),
        ("limits: {memory_bytes: 512m}", "unknown unit \"m\""),
        ("limits: {connections: 0}", "between 1 and"),
        ("listen: 0.0.0.0:8080", "without a scheme or port"),
        ("http_port:\u{a0}9", "line 2: replace the whitespace character U+00A0"),
        ("http_port: 9 // probes", "line 2: // and /* */ comments"),
    ] {
        assert_error(&format!("{NODE}{line}"), expected);
    }
    assert_error("", "file is empty");
    assert_error("// staging\n{\"cluster\":{\"nodes\":[]}}", "line 1: // and /* */ comments");
    assert_error(&with_host("r\u{2010}1"), "U+2010");
    assert_error(&NODE.replace("raft_port", "raft-port"), "did you mean raft_port?");
    assert_error(&NODE.replace("node_id: a", "node_id: 1"), "quotes");
}

#[test]
fn limits_and_upgrade_settings_load() {
    assert_eq!(loaded(NODE).limits, LimitsConfig::default());
    let config = loaded(&format!(
        "{NODE}limits: {{connections: 9, connections_per_address: 4, memory_bytes: 1Gi}}\n\
         upgrade: {{auto_finalize: false, finalize_after: 1d}}"
    ));
    assert_eq!(
        config.limits,
        LimitsConfig { connections: 9, connections_per_address: 4, memory_bytes: Some(1 << 30) }
    );
    assert_eq!(
        config.upgrade,
        UpgradeConfig { auto_finalize: false, finalize_after: Duration::from_secs(86_400) }
    );
}

#[test]
fn only_ambiguous_durations_and_misspelled_variables_warn() {
    let file = temp_file(&format!(
        "{NODE}raft: {{heartbeat_interval: 50}}\n\
         cluster_settings: {{default_ttl: 3000, promote_after: 0, guard: {{hold: 5m, percent: 40}}}}"
    ));
    let names = ["UPGRADE_AUTO_FINALIZE", "PORT", "SERVICE_HOST", "LIMITS__CONNECTIONS"];
    let environment = names.map(|name| (format!("REGISTRY_{name}"), "1".to_owned())).into();
    let sources = Sources { file: file.path().into(), environment, ..Sources::default() };
    assert_eq!(load(&sources).unwrap().cluster_settings.default_ttl_ms, 3_000);
    let [duration, variable] = warnings(&sources).try_into().unwrap();
    assert!(duration.contains("default_ttl = 3000") && duration.ends_with("write 3s"), "{duration}");
    assert!(variable.ends_with("did you mean REGISTRY_UPGRADE__AUTO_FINALIZE?"), "{variable}");
}

#[test]
fn security_mode_decides_which_keys_are_required() {
    let with = |keys: &str| format!("{NODE}security: {{cert_file: c, key_file: k, ca_file: a, {keys}}}");
    let strict = loaded(&with("mode: STRICT, peer_name: p.example, rate_limit: 5")).security;
    assert_eq!((strict.mode, strict.peer_tls, strict.rate_burst), (SecurityMode::Strict, true, 10));
    assert_error(&with("mode: permissive"), "security.peer_name: required in Permissive mode");
    assert_error(&with("mode: Strict, peer_name: '*.example'"), "without wildcards");
    assert_error(&with("mode: Strict, peer_name: p, peer_tls: false"), "must be true in Strict mode");
    assert_error(&with("mode: Strikt"), "did you mean Strict?");

    let file = temp_file(&with("peer_name: p"));
    let sources = Sources { file: file.path().into(), ..Sources::default() };
    assert_eq!(load(&sources).unwrap().security, loaded(NODE).security);
    assert!(warnings(&sources)[0].contains("TLS is off"));
}

#[test]
fn listeners_are_opt_in_and_default_to_the_listen_host() {
    let config = loaded(NODE);
    assert_eq!([config.consul.listen, config.dns.listen, config.console.listen], [None, None, None]);
    for (given, expected) in
        [("8500", "[::]:8500"), ("':8500'", "[::]:8500"), ("'[::1]:53'", "[::1]:53"), ("h:53", "h:53")]
    {
        let config = loaded(&format!("{NODE}listen: '::'\ndns: {{listen: {given}, zone: SD.Example.}}"));
        assert_eq!([config.dns.listen.unwrap(), config.dns.zone], [expected, "sd.example"]);
    }
}

#[test]
fn allowed_networks_accept_lists_and_comma_separated_strings() {
    for (given, expected) in [
        ("[10.1.0.0/16, 192.0.2.1]", "[10.1.0.0/16, 192.0.2.1/32]"),
        ("'Loopback, fd00::/8,'", "[127.0.0.0/8, ::1/128, fd00::/8]"),
        ("", "[10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, fc00::/7]"),
        ("[]", "[]"),
        ("none", "[]"),
    ] {
        let checks = loaded(&format!("{NODE}checks:\n  allowed_networks: {given}")).checks;
        assert_eq!(format!("{:?}", checks.allowed_networks), expected);
    }
}

#[test]
fn invalid_listener_and_check_settings_are_explained() {
    for (line, expected) in [
        ("consul: {listen: 0.0.0.0}", "must be PORT, HOST:PORT"),
        ("consul: {listen: '::1'}", "must be PORT, HOST:PORT"),
        ("consul: {listen: 0}", "from 1 to 65535"),
        ("consul: {listen: 9180}", "conflicts with http_port"),
        ("console: {listen: '0.0.0.0:1'}", "conflicts with client_port"),
        ("consul: {listen: 53}\ndns: {listen: 53}", "conflicts with consul.listen"),
        ("consul: {datacenter: eu.west}", "1 to 63 letters"),
        ("consul: {datacenter: service}", "reserve"),
        ("dns: {zone: a..b}", "must be a DNS name"),
        ("dns: {ttl: 30}", "whole seconds"),
        ("console: {allowed_hosts: ['https://a']}", "without a scheme"),
        ("checks: {allowed_networks: [private, 10.0.0.0/33]}", "item 10.0.0.0/33: must be a CIDR"),
    ] {
        assert_error(&format!("{NODE}{line}"), expected);
    }
}
