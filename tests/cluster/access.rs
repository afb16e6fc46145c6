//! Authentication, authorization, fairness and the audit log, on real nodes over TLS.

mod audit;
mod caller;
mod console;
mod consul;
mod fairness;
mod identity;
mod isolation;
mod issuer;
mod revocation;
mod table;

use registry_tests::cluster::{Cluster, Options};
use registry_tests::pki::ADMIN_TOKEN;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use serde_json::{Value, json};

use self::caller::Caller;

const OK: &str = "OK";
const DENIED: &str = "PERMISSION_DENIED";
const UNAUTHENTICATED: &str = "UNAUTHENTICATED";

struct Fixture {
    cluster: Cluster,
}

impl Fixture {
    /// Starts one node in Strict mode.
    async fn single() -> Self {
        Self::start(1, json!({})).await
    }

    async fn start(nodes: usize, security: Value) -> Self {
        let mut options = Options { nodes, secure: true, ..Options::mostly_idle() };
        options.file["security"] = security;
        Self { cluster: Cluster::start(options).await }
    }

    fn caller(&self, node: usize, token: Option<&str>) -> Caller {
        Caller::new(&self.cluster.nodes[node], self.cluster.pki().dial(None, token))
    }

    /// Calls the leader as the superuser.
    async fn admin(&self, method: &str, request: Value) -> Value {
        wait::until(method, WAIT_TIMEOUT, || async {
            self.caller(self.cluster.leader().await, Some(ADMIN_TOKEN)).once(method, &request).await
        })
        .await
    }

    /// Replaces the subject's policy. Each rule is `VERB,VERB NAMESPACE/PREFIX`.
    async fn grant(&self, subject: &str, rules: &[&str]) {
        let rules = rules.iter().map(|rule| {
            let (verbs, scope) = rule.split_once(' ').unwrap();
            let (namespace, prefix) = scope.split_once('/').unwrap_or((scope, ""));
            let verbs: Vec<_> =
                verbs.split(',').map(|verb| format!("VERB_{}", verb.to_uppercase())).collect();
            json!({ "verbs": verbs, "namespace": namespace, "servicePrefix": prefix })
        });
        let policy = json!({ "name": subject, "subjects": [subject], "rules": rules.collect::<Value>() });
        self.admin("PutPolicy", json!({ "policy": policy })).await;
    }

    /// Creates a static token with these rules, and returns its secret.
    async fn token(&self, name: &str, rules: &[&str]) -> String {
        self.grant(&format!("token:{name}"), rules).await;
        self.admin("CreateToken", json!({ "name": name })).await["secret"].as_str().unwrap().to_owned()
    }

    /// A caller of the first node, with a new static token.
    async fn user(&self, name: &str, rules: &[&str]) -> Caller {
        self.caller(0, Some(&self.token(name, rules).await))
    }

    /// Registers an instance as the superuser, and returns its lease ID.
    async fn register(&self, name: &str) -> Value {
        self.admin("Register", with(instance(name), json!({ "ttl": "3600s" }))).await["leaseId"].take()
    }
}

/// The fields that name `NAMESPACE/SERVICE`.
fn service(name: &str) -> Value {
    let (namespace, service) = name.split_once('/').unwrap();
    json!({ "namespace": namespace, "serviceName": service })
}

/// The fields that name the instance `h:1` of `NAMESPACE/SERVICE`.
fn instance(name: &str) -> Value {
    with(service(name), json!({ "host": "h", "port": 1 }))
}

fn override_of(name: &str) -> Value {
    with(instance(name), json!({ "operatorOverride": { "weight": 0, "actor": "claimed" } }))
}

fn with(mut request: Value, mut fields: Value) -> Value {
    request.as_object_mut().unwrap().append(fields.as_object_mut().unwrap());
    request
}
