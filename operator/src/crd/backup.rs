//! `spec.backup`, `spec.bootstrap` and `status.backup`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pod::{EnvironmentVariable, labels_schema};
use super::status::time_schema;

/// Scheduled and on-demand backups.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Directory that receives the backups. Use a separate one for each cluster.
    pub target: Location,
    /// Cron schedule, such as `0 3 * * *`. Without it, backups run only on demand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin. Defaults to that of kube-controller-manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Number of this cluster's backups to keep (default 7). Older ones are deleted after a new one has been
    /// verified.
    #[serde(default = "keep")]
    #[schemars(range(min = 1, max = 10_000))]
    pub keep: i32,
    /// Public age keys that backups are encrypted to. Without any, backups are not encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 62, max = 4096), regex(pattern = "^age1[a-z0-9]+$")))]
    pub recipients: Vec<String>,
    /// Seconds after which a backup fails, including retries (default 1800).
    #[serde(default = "timeout_seconds")]
    #[schemars(range(min = 30, max = 86_400))]
    pub timeout_seconds: i32,
}

fn keep() -> i32 {
    7
}

fn timeout_seconds() -> i32 {
    1800
}

/// A location in an object store or on a volume, and the credentials for it.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.url) != has(self.persistentVolumeClaim)").message("set exactly one of url and persistentVolumeClaim"))]
pub struct Location {
    /// Object store URL: `s3://BUCKET/PATH`, `gs://BUCKET/PATH` or `az://CONTAINER/PATH`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024), regex(pattern = r"^(s3|gs|az)://[^/\s]+(/.*)?$"))]
    pub url: Option<String>,
    /// An existing PersistentVolumeClaim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume_claim: Option<ClaimPath>,
    /// Secret whose keys become environment variables, such as `AWS_ACCESS_KEY_ID`, and files in
    /// /etc/registry-credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret_name: Option<String>,
    /// ServiceAccount of the Job, for cloud workload identity. Defaults to that of the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Environment variables of the Job, such as `AWS_REGION`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<EnvironmentVariable>,
    /// Additional labels of the Job's pods, such as azure.workload.identity/use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "labels_schema")]
    pub pod_labels: BTreeMap<String, String>,
}

/// A path on a volume.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ClaimPath {
    /// Name of the claim.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Path within the volume. Defaults to its root directory. No component may start with a dot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024), regex(pattern = "^/?([^/.][^/]*/)*([^/.][^/]*)?$"))]
    pub path: Option<String>,
}

/// Initial contents of a new cluster.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Bootstrap {
    /// Creates the cluster from a backup.
    pub restore: Restore,
}

/// The backup to restore.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// The backup file. A path that ends in a slash selects the newest backup in that directory.
    pub source: Location,
    /// Secret whose key `identity` holds the private age key of an encrypted backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub identity_secret_name: Option<String>,
}

/// Results of backup Jobs.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The most recent backup that was saved and verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<BackupResult>,
    /// The most recent backup that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<BackupResult>,
}

/// A finished backup Job.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
pub struct BackupResult {
    /// Name of the Job.
    #[schemars(length(max = 253))]
    pub job: String,
    /// Time at which the Job finished.
    #[schemars(schema_with = "time_schema")]
    pub time: Time,
    /// Cause of a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub message: Option<String>,
}
