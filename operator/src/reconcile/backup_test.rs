//! Backup, restore and recovery Jobs against the in-memory API server.

use std::time::Duration;

use serde_json::{Value, json};

use super::scenario_test::World;

fn backup() -> Value {
    json!({ "schedule": "@daily", "target": {
        "url": "s3://bucket/$(HOME)", "credentialsSecretName": "s3", "serviceAccountName": "uploader",
    } })
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

fn arguments(job: &Value) -> String {
    let args = job["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap();
    args.iter().map(|arg| arg.as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn message(world: &World, condition: &str) -> String {
    let cluster = world.cluster();
    let found = cluster["status"]["conditions"].as_array().unwrap().iter().find(|it| it["type"] == condition);
    found.unwrap()["message"].as_str().unwrap().to_owned()
}

fn only_job(world: &World) -> Value {
    let [job] = <[Value; 1]>::try_from(world.api.all("jobs")).unwrap();
    job
}

fn backup_job(world: &World, name: &str) -> Value {
    let mut job = world.api.get("cronjobs", "demo-backup").unwrap()["spec"]["jobTemplate"].clone();
    job["metadata"]["name"] = name.into();
    job["metadata"]["namespace"] = "default".into();
    job
}

/// Stores a Job with a condition and a pod in the given state, and reconciles.
async fn report_job(world: &World, mut job: Value, condition: &str, hour: u8, container: Value) {
    let time = format!("2026-01-01T{hour:02}:00:00Z");
    job["status"] =
        json!({ "conditions": [{ "type": condition, "status": "True", "lastTransitionTime": time }] });
    let job = world.api.put("jobs", job);
    let owner =
        json!({ "apiVersion": "batch/v1", "kind": "Job", "name": name(&job), "uid": job["metadata"]["uid"] });
    let metadata = json!({ "name": name(&job), "namespace": "default", "ownerReferences": [owner] });
    world.api.put(
        "pods",
        json!({ "metadata": metadata, "status": { "containerStatuses": [{ "state": container }] } }),
    );
    let version = job["metadata"]["resourceVersion"].as_str();
    let cached = world.context.stores.jobs.wait_for("default", name(&job), Duration::from_secs(10), |seen| {
        seen.is_some_and(|seen| seen.metadata.resource_version.as_deref() == version)
    });
    assert!(cached.await);
    world.settle().await;
}

fn exited(log: &str) -> Value {
    json!({ "terminated": { "exitCode": 1, "message": log } })
}

#[tokio::test]
async fn enabling_and_disabling_backups_leaves_the_pods_unchanged() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let members = || (world.api.all("statefulsets"), world.api.all("pods"));
    let before = members();
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"]["backup"] = backup());
    world.settle().await;
    assert_eq!(world.reason("BackupHealthy"), "NoBackupYet");
    assert_eq!(world.api.get("cronjobs", "demo-backup").unwrap()["spec"]["suspend"], false);
    let job = backup_job(&world, "now");
    assert!(arguments(&job).starts_with("backup save s3://bucket/$$(HOME)/ --keep 7"), "{job}");
    let pod = &job["spec"]["template"];
    assert_eq!(pod["spec"]["serviceAccountName"], "uploader");
    assert_eq!(pod["spec"]["containers"][0]["envFrom"][0]["secretRef"]["name"], "s3");

    let selects = |labels: &Value| {
        labels.as_object().unwrap().iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value)
    };
    let spec = |resource, name| world.api.get(resource, name).unwrap()["spec"].clone();
    assert!(selects(&spec("networkpolicies", "demo")["ingress"][0]["from"][2]["podSelector"]["matchLabels"]));
    assert!(selects(&spec("networkpolicies", "demo-backup")["podSelector"]["matchLabels"]));
    assert!(!selects(&spec("services", "demo")["selector"]));
    assert!(!selects(&spec("poddisruptionbudgets", "demo")["selector"]["matchLabels"]));

    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"] = json!({}));
    world.settle().await;
    assert_eq!((world.api.all("cronjobs").len(), world.api.all("networkpolicies").len()), (0, 1));
    assert!(!world.cluster()["status"].to_string().contains("Backup"));
    assert_eq!(members(), before);
}

#[tokio::test]
async fn condition_follows_the_latest_backup_job() {
    let world = World::new(json!({ "backup": backup() })).await;
    world.settle().await;
    let waiting = json!({ "waiting": { "message": "secret not found" } });
    report_job(&world, backup_job(&world, "stuck"), "Unfinished", 0, waiting).await;
    assert_eq!(message(&world, "BackupHealthy"), "Job stuck cannot start: secret not found");

    report_job(&world, backup_job(&world, "good"), "Complete", 1, Value::Null).await;
    assert_eq!(world.reason("BackupHealthy"), "BackupSucceeded");
    world.api.remove("jobs", "good");
    world.api.remove("jobs", "stuck");
    report_job(
        &world,
        backup_job(&world, "bad"),
        "Failed",
        2,
        exited("saving\nregistryctl: S3 error: access\n denied\n"),
    )
    .await;
    assert_eq!(message(&world, "BackupHealthy"), "Job bad failed: S3 error: access denied");
    assert_eq!(world.reason("Progressing"), "Idle");
    let success = json!({ "job": "good", "time": "2026-01-01T01:00:00Z" });
    assert_eq!(world.cluster()["status"]["backup"]["lastSuccess"], success);
    world.turn().await.unwrap();
    assert!(!world.api.take_requests().iter().any(|request| request.starts_with("GET pods")));

    report_job(&world, backup_job(&world, "better"), "Complete", 3, Value::Null).await;
    assert_eq!(world.reason("BackupHealthy"), "BackupSucceeded");
}

#[tokio::test]
async fn failed_restore_starts_no_pod_until_the_source_is_corrected() {
    let from = |path| json!({ "restore": { "source": { "persistentVolumeClaim": { "claimName": "b", "path": path } } } });
    let world = World::new(json!({ "backup": backup(), "bootstrap": from("typo/") })).await;
    let replicas = || world.api.get("statefulsets", "demo").unwrap()["spec"]["replicas"].clone();
    world.settle().await;
    assert!(world.api.get("persistentvolumeclaims", "data-demo-0").is_some());
    report_job(&world, only_job(&world), "Failed", 1, exited("error: no backup found")).await;
    assert_eq!((world.reason("Stalled").as_str(), replicas()), ("JobFailed", json!(0)));
    assert!(message(&world, "Stalled").ends_with("no backup found"));
    assert_eq!(world.api.get("cronjobs", "demo-backup").unwrap()["spec"]["suspend"], true);

    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"]["bootstrap"] = from("/daily/"));
    world.settle().await;
    let job = only_job(&world);
    let id = world.cluster()["status"]["clusterID"].as_str().unwrap().to_owned();
    assert!(
        arguments(&job).ends_with(&format!("--cluster-id {id} /var/lib/registry-backups/daily/")),
        "{job}"
    );
    report_job(&world, job, "Complete", 2, Value::Null).await;
    assert_eq!((world.reason("Progressing").as_str(), replicas()), ("Restoring", json!(1)));
    assert_eq!(world.nodes.take_calls(), Vec::<String>::new());
}

#[tokio::test]
async fn rejected_restore_job_is_a_condition() {
    let world =
        World::new(json!({ "bootstrap": { "restore": { "source": { "url": "s3://bucket/" } } } })).await;
    world.api.refuse_next_with("POST jobs", 403, "exceeded quota");
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "FailedCreate");
    assert!(world.api.all("pods").is_empty());
}

#[tokio::test]
async fn recovery_uses_the_survivors_claim_and_retires_the_old_id() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let old_id = world.cluster()["status"]["clusterID"].clone();
    world.api.modify("registryclusters", "demo", |cluster| {
        cluster["metadata"]["annotations"] = json!({ "registry.dev/recover": "offer" });
        cluster["status"]["recovery"]["attempt"] = json!({
            "id": "offer", "survivor": "demo-1", "lastLogTerm": 1, "lastLogIndex": 9,
            "phase": "Rebuilding", "clusterID": "new",
        });
    });
    world.settle().await;
    assert!(world.api.all("pods").is_empty());
    let job = only_job(&world);
    assert_eq!(arguments(&job), "recover --config /etc/registry/registry.yaml --cluster-id new --yes");
    assert!(job.to_string().contains(r#""claimName":"data-demo-1""#), "{job}");

    report_job(&world, job, "Complete", 1, Value::Null).await;
    assert_eq!(world.cluster()["status"]["clusterID"], "new");
    assert!(world.api.all("jobs").is_empty());
    let set = world.api.get("statefulsets", "demo").unwrap();
    let env = set["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    assert!(env.contains(&json!({ "name": "REGISTRY_RETIRED_CLUSTERS", "value": old_id })), "{env:?}");
    assert_eq!(set["spec"]["replicas"], 3);
}
