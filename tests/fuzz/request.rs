//! Client, peer and admin requests, decoded and validated as their services do. An input is a method path and
//! a message.

use registry::api::grpc::peer::OwnIdentity;
use registry::api::grpc::shape;
use registry_state::Command;

use super::chunks;
use super::state::{self, CLUSTER};

/// The maximum size of an error in the trailers. Some clients limit all trailers to 8 KiB.
const MAX_ERROR_BYTES: usize = 4 << 10;

/// A request of `registry.v1`.
pub fn client(input: &[u8]) -> bool {
    check_request("registry.v1.", input)
}

/// A request of `registry.internal.v1`, sent by member 1 to member 2.
pub fn node(input: &[u8]) -> bool {
    check_request("registry.internal.v1.", input)
}

fn check_request(package: &str, input: &[u8]) -> bool {
    let [method, message, ..] = chunks::split(input)[..] else { return false };
    let Some(method) = std::str::from_utf8(method).ok().filter(|method| method.starts_with(package)) else {
        return false;
    };
    let own = OwnIdentity { cluster_id: CLUSTER.to_owned(), raft_id: 2 };
    let shape = match shape::check(method, message, &own) {
        None => return false,
        Some(Ok(shape)) => shape,
        Some(Err(status)) => {
            let bytes = status.message().len() + status.details().len();
            assert!(bytes <= MAX_ERROR_BYTES, "an error of {bytes} bytes: {}", status.message());
            return false;
        }
    };
    let again = shape::check(method, &shape.message, &own).expect("the same method");
    let again = again.unwrap_or_else(|status| panic!("the re-encoded request is rejected: {status}"));
    assert!(again.message == shape.message, "the request does not round-trip");
    if let Some(write) = shape.write {
        let (request, operation) = (write.request, write.operation);
        state::apply(&Command { proposed_at_unix_ms: 1_800_000_000_000, request, operation });
    }
    true
}
