//! `register --keep`

use registry_proto::v1::ErrorReason;
use rustix::process::Signal;

use crate::mock::Mock;
use crate::program::Program;

const KEEP: [&str; 9] =
    ["register", "orders", "--host", "127.0.0.1", "--port", "7001", "--keep", "--ttl", "1s"];

#[tokio::test]
async fn keep_deregisters_on_a_signal() {
    for signal in [Signal::INT, Signal::TERM] {
        let mock = Mock::start().await;
        let mut program = Program::start(mock.endpoint(), &KEEP);
        let line = program.line().await;
        assert!(line.starts_with("registered orders/127.0.0.1:7001, incarnation 5"), "{line}");
        program.signal(signal);
        let output = program.output().await;
        assert_eq!(output.code, 0, "{output:?}");
        assert_eq!(mock.calls(), ["register orders/127.0.0.1:7001 UP", "deregister"]);
    }
}

#[tokio::test]
async fn keep_exits_with_an_error_when_replaced() {
    let mock = Mock::start().await;
    let mut program = Program::start(mock.endpoint(), &KEEP);
    program.line().await;
    // Renewals now report a lost lease, and the re-registration finds another owner.
    mock.change(|behavior| behavior.reject = Some(ErrorReason::StaleIncarnation));
    let output = program.output().await;
    assert_eq!(output.code, 5, "{output:?}");
    assert!(output.err.contains("STALE_INCARNATION"), "{output:?}");
}
