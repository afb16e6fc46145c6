//! Runs each test in its own namespace, which is deleted on success and kept for the dump on failure.

use std::fs::File;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::{Duration, Instant};

use futures::FutureExt;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DeleteParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use super::faults::Faults;
use super::wait::until_true;

/// Label on every namespace that the tests create. `tests/kube/run` uses it to remove those of failed tests.
pub const TEST_LABEL: &str = "registry.dev/tests";

/// Whether other tests may run concurrently with a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The test stays within its namespace, so it can run beside others that do too.
    Shared,
    /// The test disrupts nodes, the control plane or the operator.
    Alone,
}

/// A test's namespace, API client and fault injector.
pub struct Kube {
    /// A client with administrator permissions.
    pub client: Client,
    /// The test's own namespace, which enforces Pod Security `restricted`.
    pub namespace: String,
    /// Present only for a [`Turn::Alone`] test on the test cluster. The faults are undone after the test.
    pub faults: Option<Faults>,
}

/// Runs a test in a new namespace whose name contains `name`.
pub async fn on_kubernetes(name: &str, turn: Turn, body: impl AsyncFnOnce(&Kube)) {
    // Without this check, `--ignored` would run destructive tests against the developer's current context.
    assert!(std::env::var_os("REGISTRY_KUBE_TESTS").is_some(), "run this test with tests/kube/run");
    let _turn = wait_for_turn(turn);
    let started = Instant::now();
    let client = Client::try_default().await.expect("KUBECONFIG names a cluster");
    let faults = (turn == Turn::Alone).then(Faults::from_environment).flatten();
    let kube = Kube { namespace: make_namespace(&client, name).await, client, faults };
    let outcome = AssertUnwindSafe(body(&kube)).catch_unwind().await;
    if let Some(faults) = &kube.faults {
        faults.undo().await;
    }
    match outcome {
        Ok(()) => {
            println!("{name}: {:.1} s", started.elapsed().as_secs_f64());
            delete_namespace(&kube).await;
        }
        Err(panic) => {
            println!("{name}: failed; namespace {} is kept", kube.namespace);
            resume_unwind(panic);
        }
    }
}

/// Like [`on_kubernetes`], for a test that injects faults into the test cluster.
pub async fn on_test_cluster(name: &str, body: impl AsyncFnOnce(&Kube, &Faults)) {
    on_kubernetes(name, Turn::Alone, async |kube| {
        body(kube, kube.faults.as_ref().expect("this test needs tests/testcluster")).await;
    })
    .await;
}

/// Takes a file lock, which works across threads and processes, until the result is dropped.
fn wait_for_turn(turn: Turn) -> File {
    let file =
        File::create(std::env::temp_dir().join("registry-kube-tests.lock")).expect("a file for the lock");
    match turn {
        Turn::Shared => file.lock_shared().expect("a shared lock"),
        Turn::Alone => file.lock().expect("the lock"),
    }
    file
}

async fn make_namespace(client: &Client, name: &str) -> String {
    let name = format!("test-{name}-{:04x}", rand::random::<u16>());
    let namespace = serde_json::from_value(json!({
        "metadata": {"name": name, "labels": {TEST_LABEL: "", "pod-security.kubernetes.io/enforce": "restricted"}},
    }))
    .expect("a namespace");
    let all: Api<Namespace> = Api::all(client.clone());
    all.create(&PostParams::default(), &namespace).await.expect("a new namespace");
    name
}

/// Waits for the deletion, because leftover pods would slow the next test and no finalizer may hang.
async fn delete_namespace(kube: &Kube) {
    let all: Api<Namespace> = Api::all(kube.client.clone());
    all.delete(&kube.namespace, &DeleteParams::default()).await.expect("the namespace exists");
    until_true("the namespace to be gone", Duration::from_secs(120), || async {
        matches!(all.get_opt(&kube.namespace).await, Ok(None))
    })
    .await;
}
