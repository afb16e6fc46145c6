//! HashiCorp's Go client, used by the program in `tests/interop/clients/go`.

use registry_tests::repository::root;
use tokio::process::Command;

use super::fixture::Fixture;
use super::program::{Program, output};

const BINARY: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/consul-go-client");

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go"]
async fn watch_and_registration_survive_a_leader_kill() {
    let source = root().join("tests/interop/clients/go");
    output(Command::new("go").current_dir(source).args(["build", "-buildvcs=false", "-o", BINARY])).await;
    let mut fixture = Fixture::start(3).await;
    let mut client = Program::start(Command::new(BINARY).arg(fixture.consul.to_string()));
    let watched = async || {
        let log = client.log();
        let last =
            log.lines().rev().find_map(|line| line.strip_prefix("backends:")).ok_or("no result yet")?;
        Ok(last.split_whitespace().map(str::to_owned).collect())
    };
    fixture.fail_over(watched).await;
    assert!(client.terminate().await.success());
}
