//! Validates requests that target an instance or a lease.

use registry_proto::v1;
use registry_state::command::{
    Deregister, Drain, Operation, OperatorDrain, RequestKey, SetState, Target, instance_id_of,
};
use registry_state::limits as bounds;

use super::check::Checker;
use crate::error::Error;

/// A validated write. It is ready to propose, except for the new lease ID, which the proposer chooses.
#[derive(Debug, Clone)]
pub struct Checked {
    /// The deduplication key, which makes retries safe.
    pub request: Option<RequestKey>,
    /// The operation to propose.
    pub operation: Operation,
}

impl Checked {
    pub(super) fn new(request_id: Option<&v1::RequestId>, operation: Operation) -> Self {
        let request = request_id.map(|id| RequestKey {
            client: id.client.clone(),
            serial: id.serial,
            done_below: id.done_below.max(1),
            hash: operation.request_hash(),
        });
        Self { request, operation }
    }
}

/// The fields that identify a request's target (field numbers 1 to 7 in every request).
#[derive(Debug, Clone, Copy)]
pub(super) struct TargetFields<'a> {
    service_name: &'a str,
    host: &'a str,
    port: u32,
    namespace: &'a str,
    instance_id: &'a str,
    incarnation: u64,
    lease_id: u64,
}

/// Implements the conversion to [`TargetFields`] for each request type. The braces list which of
/// `incarnation` and `lease_id` the request has. The others are zero, which means unset.
macro_rules! impl_target_fields {
    ($($message:ty { $($field:ident),* }),* $(,)?) => {$(
        impl<'a> From<&'a $message> for TargetFields<'a> {
            fn from(request: &'a $message) -> Self {
                let common = Self {
                    service_name: &request.service_name,
                    host: &request.host,
                    port: request.port,
                    namespace: &request.namespace,
                    instance_id: &request.instance_id,
                    incarnation: 0,
                    lease_id: 0,
                };
                Self { $($field: request.$field,)* ..common }
            }
        }
    )*};
}

impl_target_fields! {
    v1::ServiceDeregisterRequest { incarnation, lease_id },
    v1::SetInstanceStateRequest { incarnation, lease_id },
    v1::DrainRequest { incarnation, lease_id },
    v1::HeartbeatRequest { incarnation, lease_id },
    v1::ReportCheckRequest { incarnation },
    v1::SetMaintenanceRequest { incarnation },
    v1::PutCheckRequest { incarnation },
    v1::DeleteCheckRequest { incarnation },
    v1::SetInstanceOverrideRequest {},
    v1::ClearInstanceOverrideRequest {},
}

/// Validates Deregister.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn deregister(request: &v1::ServiceDeregisterRequest) -> Result<Checked, Error> {
    let mut check = Checker::default();
    let target = validate_target(&mut check, request);
    request_id(&mut check, request.request_id.as_ref());
    check.finish(())?;
    let operation =
        Operation::Deregister(Deregister { target: Some(target), by_operator: request.by_operator });
    Ok(Checked::new(request.request_id.as_ref(), operation))
}

/// Validates SetInstanceState.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn set_state(request: &v1::SetInstanceStateRequest) -> Result<Checked, Error> {
    let mut check = Checker::default();
    let target = validate_target(&mut check, request);
    request_id(&mut check, request.request_id.as_ref());
    check.require(request.state != 0, "state", "is required");
    instance_state(&mut check, "state", request.state);
    check.finish(())?;
    let operation = Operation::SetState(SetState { target: Some(target), state: request.state });
    Ok(Checked::new(request.request_id.as_ref(), operation))
}

/// Validates Drain. The timeout is handled by the contacted node and is not part of the operation.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn drain(request: &v1::DrainRequest) -> Result<Checked, Error> {
    let mut check = Checker::default();
    let target = validate_target(&mut check, request);
    request_id(&mut check, request.request_id.as_ref());
    check.require(
        !(request.by_operator && request.lease_id != 0),
        "by_operator",
        "must be false if lease_id is set: an override applies to one instance",
    );
    if let Some(timeout) = request.timeout {
        check.duration_ms("timeout", timeout, 0, bounds::DRAIN_TIMEOUT_MS_MAX);
    }
    check.text("actor", &request.actor, bounds::ACTOR_BYTES_MAX);
    check.finish(())?;
    let operation =
        Operation::Drain(Drain { target: Some(target.clone()), by_operator: request.by_operator });
    let mut checked = Checked::new(request.request_id.as_ref(), operation);
    // The hash omits the actor, so that a retry matches on a leader that does not know the field.
    if request.by_operator && !request.actor.is_empty() {
        checked.operation =
            Operation::OperatorDrain(OperatorDrain { target: Some(target), actor: request.actor.clone() });
    }
    Ok(checked)
}

/// Validates Heartbeat and returns the lease or instance to renew.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn heartbeat(request: &v1::HeartbeatRequest) -> Result<Target, Error> {
    let mut check = Checker::default();
    let target = validate_target(&mut check, request);
    check.finish(target)
}

/// Validates a target. It is either a lease, or an instance given by its service and its ID or host and port.
pub(super) fn validate_target<'a>(check: &mut Checker, request: impl Into<TargetFields<'a>>) -> Target {
    let from = request.into();
    if from.lease_id != 0 {
        const RULE: &str = "must be empty if lease_id is set";
        check.require(from.service_name.is_empty(), "service_name", RULE);
        check.require(from.host.is_empty(), "host", RULE);
        check.require(from.port == 0, "port", RULE);
        check.require(from.namespace.is_empty(), "namespace", RULE);
        check.require(from.instance_id.is_empty(), "instance_id", RULE);
        check.require(from.incarnation == 0, "incarnation", RULE);
        return Target { lease_id: from.lease_id, ..Target::default() };
    }
    check.service_name(from.service_name);
    let namespace = check.namespace(from.namespace);
    let instance_id = if from.instance_id.is_empty() {
        let host = check.host(from.host);
        check.port("port", from.port);
        instance_id_of(host, from.port)
    } else {
        check.instance_id("instance_id", from.instance_id);
        const RULE: &str = "must be empty if instance_id is set";
        check.require(from.host.is_empty(), "host", RULE);
        check.require(from.port == 0, "port", RULE);
        from.instance_id.to_owned()
    };
    Target {
        namespace,
        service_name: from.service_name.to_owned(),
        instance_id,
        incarnation: from.incarnation,
        lease_id: 0,
    }
}

/// Validates the request ID, if there is one (P/R3).
pub(super) fn request_id(check: &mut Checker, id: Option<&v1::RequestId>) {
    let Some(id) = id else { return };
    check.key("request_id.client", &id.client, bounds::CLIENT_BYTES_MAX);
    check.require(id.serial > 0, "request_id.serial", "is required: 1 for the first write");
    let window = id.done_below.max(1).saturating_add(bounds::REQUEST_WINDOW);
    check.require(
        id.serial < window,
        "request_id.serial",
        format!("must be below done_below + {}, {window}", bounds::REQUEST_WINDOW),
    );
}

/// Validates an instance state, which may be unspecified.
pub(super) fn instance_state(check: &mut Checker, path: &str, state: i32) {
    check.require(v1::InstanceState::try_from(state).is_ok(), path, "must be STARTING, UP, DRAINING or DOWN");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths<T>(result: Result<T, Error>) -> Vec<String> {
        match result {
            Ok(_) => Vec::new(),
            Err(Error::InvalidField(bad)) => bad.into_iter().map(|field| field.path).collect(),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn host_and_port_map_to_the_default_instance_id() {
        let request = v1::HeartbeatRequest {
            service_name: "a".into(),
            host: "::1".into(),
            port: 80,
            ..Default::default()
        };
        let target = heartbeat(&request).unwrap();
        assert_eq!(target.namespace, "default");
        assert_eq!(target.instance_id, "[::1]:80");
    }

    #[test]
    fn lease_id_excludes_the_other_target_fields() {
        let request = v1::ServiceDeregisterRequest { lease_id: 7, ..Default::default() };
        let Operation::Deregister(operation) = deregister(&request).unwrap().operation else { panic!() };
        assert_eq!(operation.target.unwrap().lease_id, 7);

        let request = v1::ServiceDeregisterRequest {
            service_name: "a".into(),
            host: "h".into(),
            port: 1,
            namespace: "n".into(),
            instance_id: "i".into(),
            incarnation: 9,
            lease_id: 7,
            ..Default::default()
        };
        let expected = ["service_name", "host", "port", "namespace", "instance_id", "incarnation"];
        assert_eq!(paths(deregister(&request)), expected);
    }

    #[test]
    fn instance_needs_either_an_id_or_host_and_port() {
        let request = v1::SetInstanceStateRequest { state: 2, ..Default::default() };
        assert_eq!(paths(set_state(&request)), ["service_name", "host", "port"]);
        let request = v1::SetInstanceStateRequest {
            service_name: "a".into(),
            instance_id: "x y".into(),
            port: 3,
            state: 2,
            ..Default::default()
        };
        assert_eq!(paths(set_state(&request)), ["instance_id", "port"]);
    }

    #[test]
    fn state_is_required_and_must_be_known() {
        let request = |state| v1::SetInstanceStateRequest { lease_id: 1, state, ..Default::default() };
        assert_eq!(paths(set_state(&request(0))), ["state"]);
        assert_eq!(paths(set_state(&request(5))), ["state"]);
        assert_eq!(paths(set_state(&request(-1))), ["state"]);
        assert!(set_state(&request(3)).is_ok());
    }

    #[test]
    fn drain_rejects_bad_timeouts_and_lease_overrides() {
        let timeout = |seconds, nanos| Some(prost_types::Duration { seconds, nanos });
        let request = |timeout| v1::DrainRequest { lease_id: 1, timeout, ..Default::default() };
        for good in [None, timeout(0, 0), timeout(300, 0), timeout(0, 1_000_000)] {
            assert!(drain(&request(good)).is_ok(), "{good:?}");
        }
        for bad in [timeout(300, 1_000_000), timeout(-1, 0), timeout(0, 1)] {
            assert_eq!(paths(drain(&request(bad))), ["timeout"], "{bad:?}");
        }
        let by_operator = v1::DrainRequest { by_operator: true, ..request(None) };
        assert_eq!(paths(drain(&by_operator)), ["by_operator"]);
    }

    #[test]
    fn serials_stay_within_the_window() {
        let request = |client: &str, serial, done_below| v1::ServiceDeregisterRequest {
            lease_id: 1,
            request_id: Some(v1::RequestId { client: client.into(), serial, done_below }),
            ..Default::default()
        };
        assert!(deregister(&request("c", 1, 0)).is_ok());
        assert!(deregister(&request("c", 16, 1)).is_ok());
        assert_eq!(paths(deregister(&request("c", 17, 1))), ["request_id.serial"]);
        assert_eq!(paths(deregister(&request("c", 0, 0))), ["request_id.serial"]);
        assert!(deregister(&request("c", u64::MAX, u64::MAX)).is_err());
        assert_eq!(paths(deregister(&request("", 1, 1))), ["request_id.client"]);
        assert_eq!(paths(deregister(&request("a b", 1, 1))), ["request_id.client"]);
        assert_eq!(paths(deregister(&request(&"c".repeat(65), 1, 1))), ["request_id.client"]);
    }

    #[test]
    fn request_hash_depends_only_on_the_content() {
        let hash = |service: &str, serial| {
            let request = v1::ServiceDeregisterRequest {
                service_name: service.into(),
                host: "h".into(),
                port: 1,
                request_id: Some(v1::RequestId { client: "c".into(), serial, done_below: 1 }),
                ..Default::default()
            };
            deregister(&request).unwrap().request.unwrap().hash
        };
        assert_eq!(hash("a", 1), hash("a", 2));
        assert_ne!(hash("a", 1), hash("b", 1));
    }
}
