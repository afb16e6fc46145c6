//! Backup, restore and recovery from lost quorum, in Strict mode.

use std::time::{Duration, Instant};

use age::secrecy::ExposeSecret as _;
use k8s_openapi::api::batch::v1::Job;
use registry_tests::s3::{BUCKET, S3};
use registry_tests::timing::assert_within;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use crate::support::command::{kubectl, succeed};
use crate::support::fixture::{Kube, TEST_LABEL, Turn, on_kubernetes, on_test_cluster};
use crate::support::objects::{SETTLE_TIMEOUT, condition, follower, leader};
use crate::support::operator::SYSTEM;
use crate::support::pods;
use crate::support::wait::{until, until_true};

/// Runs kubectl in the test's namespace.
async fn run(kube: &Kube, line: &str) -> String {
    let words: Vec<_> = ["--namespace", &kube.namespace].into_iter().chain(line.split_whitespace()).collect();
    kubectl(&words).await
}

async fn create(kube: &Kube, object: Value) {
    succeed("kubectl", &["--namespace", &kube.namespace, "create", "-f", "-"], &object.to_string()).await;
}

async fn apply_strict(kube: &Kube, name: &str, replicas: usize, mut spec: Value) {
    spec["replicas"] = replicas.into();
    spec["storage"] = json!({"size": "1Gi"});
    spec["security"] = json!({"mode": "Strict"});
    kube.apply(name, &spec).await;
}

async fn retry_transient(kube: &Kube, name: &str, replicas: usize, what: &str) -> Value {
    let status = kube.wait_until_settled(name, replicas, what, Instant::now()).await;
    assert_eq!(status["security"]["mode"], "Strict");
    status
}

/// Waits until a field of the status of `orders` has this value.
async fn wait_for_status(kube: &Kube, pointer: &str, expected: &str) {
    until(&format!("{pointer} to be {expected}"), SETTLE_TIMEOUT, || async {
        let status = kube.status("orders").await.map_err(|error| error.to_string())?;
        if status.pointer(pointer) == Some(&expected.into()) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

async fn register(kube: &Kube, id: &str) {
    let command = format!("register cart --id {id} --host 192.0.2.1 --port 80 --ttl 0 --timeout 60s");
    run(kube, &format!("exec orders-0 -- registryctl {command}")).await;
}

async fn instances(kube: &Kube, pod: &str) -> String {
    let names = run(kube, &format!("exec {pod} -- registryctl discover cart -o name --timeout 60s")).await;
    assert!(!names.is_empty());
    names
}

async fn back_up(kube: &Kube, job: &str) {
    run(kube, &format!("create job {job} --from=cronjob/orders-backup")).await;
    wait_for_status(kube, "/backup/lastSuccess/job", job).await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn on_demand_backup_to_a_volume_restores_under_another_name() {
    on_kubernetes("backup-volume", Turn::Shared, async |kube| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let metadata = json!({"name": "backups"});
        create(
            kube,
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}),
        )
        .await;
        let location = json!({"persistentVolumeClaim": {"claimName": "backups", "path": "orders/"}});
        apply_strict(kube, "orders", 1, json!({"backup": {"target": location}})).await;
        let original = retry_transient(kube, "orders", 1, "Strict bootstrap of 1").await;
        register(kube, "saved").await;
        back_up(kube, "now").await;

        apply_strict(kube, "copy", 1, json!({"bootstrap": {"restore": {"source": location}}})).await;
        let copy = retry_transient(kube, "copy", 1, "restore of 1 from a volume").await;
        assert_ne!(copy["clusterID"], original["clusterID"]);
        assert_eq!(instances(kube, "copy-0").await, instances(kube, "orders-0").await);
    })
    .await;
}

/// Forwards a port on a node's address, which pods can reach, to a loopback server. Returns `HOST:PORT`.
async fn expose(server: String) -> String {
    let ip = kubectl(&["get", "node", "node-1", "-o", "jsonpath={.status.addresses[0].address}"]).await;
    let listener = TcpListener::bind((ip, 0)).await.expect("the test runs in the nodes' network");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&server).await.expect("the server is running");
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    address
}

async fn last_success_metric(kube: &Kube) -> i64 {
    let operator = &kube.operator_pods().await[0];
    let path = format!("/api/v1/namespaces/{SYSTEM}/pods/{}:8080/proxy/metrics", pods::name(operator));
    let series = format!(
        r#"registry_operator_backup_last_success_timestamp_seconds{{namespace="{}",cluster="orders"}} "#,
        kube.namespace
    );
    let text = kubectl(&["get", "--raw", &path]).await;
    text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect("the metric is exported")
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn scheduled_encrypted_backups_outlive_their_namespace() {
    on_test_cluster("backup-s3", async |kube, _| {
        let s3 = S3::start().await;
        let address = expose(s3.address.clone()).await;
let variables = S3::environment(&address).map(|(name, value)| format!("{name}={value}"));
        let create_secret = format!("create secret generic s3 --from-literal={}", variables.join(" --from-literal="));
        let url = format!("s3://{BUCKET}/orders/");
        let list = format!("{} registryctl backup list {url} -o name", variables.join(" "));
        let stored = async || succeed("env", &list.split(' ').collect::<Vec<_>>(), "").await;
        let location = json!({"url": url, "credentialsSecretName": "s3"});
        let key = age::pq::Identity::generate();
        let mut backup = json!({"target": location, "keep": 2, "recipients": [key.to_public().to_string()]});
        backup["schedule"] = "* * * * *".into();
        apply_strict(kube, "orders", 3, json!({"backup": backup})).await;
        let original = retry_transient(kube, "orders", 3, "Strict bootstrap of 3").await;

        let failure = kube.wait_for_reason("orders", "BackupHealthy", "BackupFailed", SETTLE_TIMEOUT).await;
        assert!(failure.to_string().contains("not found"), "{failure}");
        assert_eq!(last_success_metric(kube).await, 0);
        backup.as_object_mut().expect("an object").remove("schedule");
        apply_strict(kube, "orders", 3, json!({"backup": backup})).await;
        run(kube, &create_secret).await;
        kube.wait_for_reason("orders", "BackupHealthy", "BackupSucceeded", SETTLE_TIMEOUT).await;
        let scheduled = stored().await;
        for job in ["second", "third"] {
            register(kube, job).await;
            back_up(kube, job).await;
        }
        let kept = stored().await;
        assert!(kept.lines().count() == 2 && !kept.contains(&scheduled), "{scheduled} then {kept}");
        assert!(last_success_metric(kube).await > 0);
        let saved = instances(kube, "orders-0").await;

        let namespace = &kube.namespace;
        run(kube, &format!("delete namespace {namespace}")).await;
        let labels = json!({TEST_LABEL: "", "pod-security.kubernetes.io/enforce": "restricted"});
        create(kube, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})).await;
        run(kube, &create_secret).await;
        let mut spec = json!({"backup": backup, "bootstrap": {"restore": {"source": location}}});
        apply_strict(kube, "orders", 3, spec.clone()).await;
        let failure = kube.wait_for_reason("orders", "Stalled", "JobFailed", SETTLE_TIMEOUT).await;
        assert!(failure.to_string().contains("encrypted"), "{failure}");
        assert!(kube.pods("orders").await.is_empty());

        let identity = key.to_string();
        run(kube, &format!("create secret generic key --from-literal=identity={}", identity.expose_secret())).await;
        spec["bootstrap"]["restore"]["identitySecretName"] = "key".into();
        apply_strict(kube, "orders", 3, spec).await;
        let restored = retry_transient(kube, "orders", 3, "restore of 3 from S3").await;
        assert_ne!(restored["clusterID"], original["clusterID"]);
        assert_eq!(instances(kube, "orders-2").await, saved);
        back_up(kube, "restored").await;
        assert_eq!(stored().await.lines().count(), 3, "the backups of the previous cluster are kept");
    })
    .await;
}

/// Deletes these members' volumes, runs the command in the `QuorumLost` message and returns the settled status.
async fn lose_and_recover(kube: &Kube, before: &Value, lost: &[&str], what: &str) -> Value {
    run(kube, &format!("delete pvc --wait=false data-{}", lost.join(" data-"))).await;
    run(kube, &format!("delete pod {}", lost.join(" "))).await;
    let command = until("the recovery command", SETTLE_TIMEOUT, || async {
        let status = kube.status("orders").await.map_err(|error| error.to_string())?;
        assert_eq!(status["recovery"]["attempt"], before["recovery"]["attempt"], "a stale request fired");
        let available = condition(&status, "Available");
        let command = available["message"].as_str().and_then(|message| message.split_once("kubectl "));
        command.map(|(_, command)| command.to_owned()).ok_or(status.to_string())
    })
    .await;
    let started = Instant::now();
    kubectl(&command.split(' ').collect::<Vec<_>>()).await;
    kube.wait_for_condition("orders", "Available", "True", SETTLE_TIMEOUT).await;
    println!("TIME {what}, until writable: {:.1} s", started.elapsed().as_secs_f64());
    let members = before["members"].as_array().expect("members").len();
    let after = kube.wait_until_settled("orders", members, what, started).await;
    assert_within(what, started.elapsed(), Duration::from_secs(60));
    assert_ne!(after["clusterID"], before["clusterID"]);
    assert_eq!(after["recovery"]["attempt"]["phase"], "Completed");
    assert_eq!(after["security"]["mode"], "Strict");
    until_true("the Job to be deleted", SETTLE_TIMEOUT, || async {
        kube.api::<Job>().list(&Default::default()).await.is_ok_and(|jobs| jobs.items.is_empty())
    })
    .await;
    after
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn one_of_three_volumes_is_recovered_despite_operator_crashes() {
    on_kubernetes("recover", Turn::Alone, async |kube| {
        apply_strict(kube, "orders", 3, json!({})).await;
        let mut status = retry_transient(kube, "orders", 3, "Strict bootstrap of 3").await;
        run(kube, "annotate rcl orders registry.dev/recover=premature").await;
        wait_for_status(kube, "/recovery/refusedRequest", "premature").await;
        for (round, step) in ["record-recovery", "scale", "create-job", "delete-job"].into_iter().enumerate()
        {
            register(kube, step).await;
            let survivor = if round % 2 == 0 { follower(&status) } else { leader(&status) };
            let expected = instances(kube, survivor).await;
            assert_eq!(expected.lines().count(), round + 1);
            let lost: Vec<_> =
                ["orders-0", "orders-1", "orders-2"].into_iter().filter(|pod| *pod != survivor).collect();
            kube.crash_operator_after(step).await;
            let what = format!("recovery from 1 of 3, operator killed after {step}");
            status = lose_and_recover(kube, &status, &lost, &what).await;
            assert_eq!(kube.operator_restarts().await, 1);
            assert_eq!(instances(kube, lost[0]).await, expected);
        }
        kube.clear_operator_crash_point().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn second_survivor_rejoins_on_its_own_volume() {
    on_kubernetes("recover-five", Turn::Shared, async |kube| {
        apply_strict(kube, "orders", 5, json!({})).await;
        let status = retry_transient(kube, "orders", 5, "Strict bootstrap of 5").await;
        register(kube, "kept").await;
        let (expected, disks) = (instances(kube, "orders-4").await, kube.disks().await);
        lose_and_recover(kube, &status, &["orders-0", "orders-1", "orders-2"], "recovery from 2 of 5").await;
        assert_eq!(kube.disks().await[3..], disks[3..]);
        assert_eq!(instances(kube, "orders-4").await, expected);
    })
    .await;
}
