//! Tests the conversion of checks and agent registrations.

use registry_proto::internal::AgentRegisterRequest;

use super::*;
use crate::model::convert::{agent_register, register};

fn http() -> v1::CheckDefinition {
    v1::CheckDefinition { kind: v1::CheckKind::Http.into(), ..Default::default() }
}

fn request(checks: Vec<v1::CheckDefinition>) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        service_name: "web".into(),
        host: "127.0.0.1".into(),
        port: 80,
        checks,
        ..Default::default()
    }
}

fn bad_fields(result: Result<Checked, Error>) -> Vec<String> {
    let Err(Error::InvalidField(bad)) = result else { panic!("{result:?}") };
    bad.into_iter().map(|field| field.path).collect()
}

#[test]
fn kind_alone_makes_a_valid_check_at_level_4() {
    let operation = register(request(vec![http()])).unwrap().operation;
    assert_eq!(operation.required_level(), 4);
    let check = &operation.registrations()[0].checks[0];
    assert_eq!([&check.check_id, &check.method, &check.path], ["http", "GET", "/"]);
    assert_eq!((check.interval_ms, check.initial_status()), (10_000, CheckStatus::Critical));
    let interval = Some(duration(Duration::from_secs(2)));
    assert_eq!(definition(v1::CheckDefinition { interval, ..http() }).timeout_ms, 2_000);
}

#[test]
fn every_bad_field_is_reported_once() {
    let interval = Some(prost_types::Duration { seconds: -1, nanos: 0 });
    let bad = v1::CheckDefinition { interval, path: "health".into(), ..http() };
    let fields = bad_fields(register(request(vec![http(), bad.clone()])));
    assert_eq!(fields, ["checks[1].interval", "checks[1].path", "checks[1].check_id"]);
    let put = v1::PutCheckRequest { instance_id: "a".into(), check: Some(bad), ..Default::default() };
    assert_eq!(bad_fields(put_check(put)), ["service_name", "check.interval", "check.path"]);
}

#[test]
fn readers_see_no_headers_body_or_query() {
    let headers = vec![v1::CheckHeader { name: "Authorization".into(), value: "secret".into() }];
    let given =
        v1::CheckDefinition { headers, body: "secret".into(), path: "/up?key=secret".into(), ..http() };
    let shown = public_check(&Check {
        definition: definition(given).into(),
        status: CheckStatus::Passing,
        reason: "".into(),
        dormant: false,
        version: 1,
        changed_at_unix_ms: 0,
    });
    assert!(!format!("{shown:?}").contains("secret"));
    assert_eq!(shown.definition.unwrap().path, "/up");
}

#[test]
fn agents_may_use_values_that_the_native_api_rejects() {
    let tags = ["b", "", "a", "b"].map(String::from).to_vec();
    let metadata = (0..64).map(|key| (format!("{key:0128}"), "v".repeat(512))).collect();
    let given = v1::ServiceRegisterRequest { port: 0, tags: tags.clone(), metadata, ..request(vec![]) };
    assert_eq!(bad_fields(register(given.clone())), ["port", "metadata", "tags[1]"]);
    let request = AgentRegisterRequest {
        registration: Some(given),
        agent: "::1".into(),
        service_id: "my web/1".into(),
        ..Default::default()
    };
    let operation = agent_register(request).unwrap().operation;
    assert_eq!(operation.check(), Ok(()));
    let registration = &operation.registrations()[0];
    assert_eq!(registration.instance_id, "my%20web%2F1@::1");
    assert_eq!(registration.tags, ["a", "b"]);
    assert_eq!(registration.agent.as_ref().unwrap().service.tags, tags);
}
