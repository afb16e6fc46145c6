//! Input as users and templates write it.

use serde_json::{Value, json};

use crate::mock::{Behavior, Mock};
use crate::mock_admin::{MockAdmin, Script};
use crate::program::{Output, registryctl};

async fn run(mock: &Mock, line: &str) -> Output {
    registryctl(mock.endpoint(), &line.split(' ').collect::<Vec<_>>()).await
}

#[tokio::test]
async fn tag_splits_with_a_warning_and_literal_tag_does_not() {
    let mock = Mock::start().await;
    for (flags, tags, warns) in [
        ("--tag a,b --tag c,k=v", json!(["a", "b", "c", "k=v"]), false),
        ("--tag entrypoints=web,websecure", json!(["entrypoints=web", "websecure"]), true),
        ("--tag a --literal-tag rule=Host:a,b", json!(["a", "rule=Host:a,b"]), false),
    ] {
        let output = run(&mock, &format!("register s --host h --port 1 -o json {flags}")).await;
        assert_eq!(serde_json::from_str::<Value>(&output.out).unwrap()["instance"]["tags"], tags);
        assert_eq!(output.err.contains("--literal-tag"), warns, "{output:?}");
        let output = run(&mock, &format!("discover s {flags}")).await;
        assert_eq!((output.code, output.err.contains("--literal-tag")), (0, warns), "{output:?}");
    }
    mock.change(|behavior| behavior.reject = Some(registry_proto::v1::ErrorReason::InvalidField));
    let output = run(&mock, "discover s --tag k=a,b -o json").await;
    assert!(serde_json::from_str::<Value>(&output.err).is_ok(), "a JSON error stays parseable: {output:?}");
}

#[tokio::test]
async fn names_states_numbers_and_urls_reach_the_registry() {
    let mock = Mock::start().await;
    for (service, port) in [("providers:com.example.Cart:1.0.0", "80.0"), ("DEFAULT_GROUP@@cart", "\"80\"")] {
        let url = format!("http://{}/", mock.endpoint());
        run(&mock, &format!("register {service} --host h --port {port} --state Down --endpoints {url}"))
            .await;
        assert_eq!(mock.calls().last(), Some(&format!("register {service}/h:80 DOWN")));
    }
}

#[tokio::test]
async fn control_characters_are_escaped_only_in_tables() {
    let mock = Mock::start().await;
    let value = "é\t\x1b[2J\u{202e}\n";
    run(&mock, &format!("register s --host h --port 1 --metadata k={value}")).await;
    let table = run(&mock, "discover s -o wide").await.out;
    assert!(table.contains(r"k=é\t\u{1b}[2J\u{202e}\n") && table.lines().count() == 2, "{table}");
    let json: Value = serde_json::from_str(&run(&mock, "discover s -o json").await.out).unwrap();
    assert_eq!(json["instances"][0]["metadata"]["k"], value);
    assert_eq!(serde_saphyr::from_str::<Value>(&run(&mock, "discover s -o yaml").await.out).unwrap(), json);
}

#[tokio::test]
async fn unknown_service_gets_a_suggestion_from_a_bounded_search() {
    let services = vec![("default", "CART-SERVICE"), ("default", "orders"), ("shop", "billing")];
    let mock = Mock::with(Behavior { services, ..Behavior::default() }).await;
    for (name, hint) in [
        ("cart-service", "did you mean \"CART-SERVICE\"?\n"),
        ("ordres", "did you mean \"orders\"?\n"),
        ("billing", "\"billing\" exists in namespace \"shop\"\n"),
        ("inventory", ""),
    ] {
        let output = run(&mock, &format!("discover {name}")).await;
        assert_eq!((output.code, output.err), (3, format!("service not found\n{hint}")));
    }
}

#[tokio::test]
async fn unknown_setting_gets_a_suggestion() {
    let mock = Mock::start().await;
    for (line, name) in
        [("set defaultTtl=5s", "default_ttl"), ("get quota", "quotas"), ("set hold=1m", "guard.hold")]
    {
        let output = run(&mock, &format!("settings {line}")).await;
        assert!(output.code == 2 && output.err.contains(&format!("did you mean {name:?}")), "{output:?}");
    }
}

#[tokio::test]
async fn settings_accept_units_and_warn_about_unitless_durations() {
    let (_admin, peer_endpoint) = MockAdmin::start(Script::default()).await;
    let mock = Mock::with_peers(&peer_endpoint).await;
    for (change, shown, warns) in [
        ("default_ttl=300.0", "5min", true),
        ("default_ttl=30", "30s", true),
        ("guard.hold=1h30m", "90min", false),
        ("history.bytes=1.5Gi", "1536MiB", false),
        ("quotas.services=1e+06", "1000000", false),
        ("voters_target='5'", "5", false),
        ("guard.enabled=True", "true", false),
    ] {
        let output = run(&mock, &format!("settings set {change}")).await;
        assert_eq!(output.out.split_whitespace().last(), Some(shown), "{output:?}");
        assert_eq!(output.err.contains("milliseconds"), warns, "{output:?}");
    }
}

#[tokio::test]
async fn token_file_may_start_with_a_bom() {
    let (_admin, peer_endpoint) =
        MockAdmin::start(Script { token: Some("ab".into()), ..Script::default() }).await;
    let mock = Mock::with_peers(&peer_endpoint).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for (bytes, code, stderr) in [
        ("\u{feff}ab\r\n".as_bytes(), 0, ""),
        (b"\xff\xfea\0b\0", 0, ""),
        ("a\u{200b}b".as_bytes(), 2, "U+200B"),
    ] {
        std::fs::write(file.path(), bytes).unwrap();
        let output = run(&mock, &format!("settings get --admin-token-file {}", file.path().display())).await;
        assert!(output.code == code && output.err.contains(stderr), "{output:?}");
    }
}
