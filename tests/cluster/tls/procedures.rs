//! The procedures of `docs/operations/security.md`, under load from the client library.

use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions};
use registry_client::{Client, Registration};
use registry_proto::internal::access_admin_service_client::AccessAdminServiceClient;
use registry_proto::internal::{Policy, PutPolicyRequest};
use registry_proto::v1;
use registry_tests::api::{Api, leased, retry_transient};
use registry_tests::cluster::Cluster;
use registry_tests::pki::one_day;
use registry_tests::wait;
use registry_tests::workload::{Writer, written};
use registry_tls::issue_ca;

use super::{reloaded, secure};

/// A client that writes continuously and holds a lease.
struct Workload {
    writer: Writer,
    registration: Registration,
    lease_id: u64,
}

impl Workload {
    async fn start(client: Client, service: &str) -> Self {
        let request = leased(service, "127.0.0.2", 1, Duration::from_secs(6));
        let registration = client.registration(request).start().await.unwrap();
        Self { writer: Writer::start(client, service, 20), lease_id: registration.lease_id(), registration }
    }

    async fn makes_progress(&self) {
        let goal = self.writer.acknowledged() + 3;
        wait::until_true("more writes", wait::WAIT_TIMEOUT, || async { self.writer.acknowledged() >= goal })
            .await;
    }

    /// Asserts that no call failed, no write was lost, and the original lease is still being renewed.
    async fn finish(self, cluster: &Cluster) {
        let before = self.registration.valid_until();
        wait::until_true("a renewal", wait::WAIT_TIMEOUT, || async {
            self.registration.valid_until() > before
        })
        .await;
        assert_eq!(self.registration.lease_id(), self.lease_id);
        self.registration.deregister().await.unwrap();
        let service = self.writer.service().to_owned();
        let record = self.writer.finish().await;
        assert_eq!(record.failed, Vec::<String>::new());
        assert_eq!(written(&cluster.api(0).instances(&service).await), record.acknowledged);
    }
}

async fn roll(cluster: &mut Cluster, mode: &str, peer_tls: bool, workload: &Workload) {
    for node in &mut cluster.nodes {
        assert!(node.stop().await.success());
        node.set_env("REGISTRY_SECURITY__MODE", mode);
        node.set_env("REGISTRY_SECURITY__PEER_TLS", peer_tls.to_string());
        node.start();
        node.ready().await;
        workload.makes_progress().await;
    }
}

/// A client with a certificate, and a policy that lets it register.
async fn authorized_client(cluster: &Cluster) -> Client {
    let verbs = vec![v1::Verb::Read.into(), v1::Verb::Register.into()];
    let rules = vec![v1::PolicyRule { verbs, namespace: "default".into(), service_prefix: String::new() }];
    let policy = Some(Policy { name: "orders".into(), subjects: vec!["cn:orders".into()], rules });
    let put = || async {
        let leader = &cluster.nodes[cluster.leader().await];
        let channel = Channel::new(leader.dial.clone(), leader.peer_endpoint(), ConnectionOptions::default());
        AccessAdminServiceClient::new(channel).put_policy(PutPolicyRequest { policy: policy.clone() }).await
    };
    retry_transient("the policy", put).await.unwrap();
    let certificate = cluster.pki().client("orders");
    let tls = cluster.pki().tls().identity_pem(certificate.cert_pem, certificate.key_pem);
    Client::builder()
        .seeds(cluster.endpoints())
        .deadline(wait::WAIT_TIMEOUT)
        .tls(tls)
        .connect()
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: nine restarts under load"]
async fn disabled_to_strict_fails_no_call_and_loses_no_lease() {
    let mut options = secure(3);
    options.file["security"]["mode"] = "Disabled".into();
    options.file["shutdown"]["linger"] = 0.into();
    let mut cluster = Cluster::start(options).await;
    let client =
        Client::builder().seeds(cluster.endpoints()).deadline(wait::WAIT_TIMEOUT).connect().await.unwrap();
    let plaintext = Workload::start(client, "plaintext").await;
    roll(&mut cluster, "Permissive", false, &plaintext).await;
    roll(&mut cluster, "Permissive", true, &plaintext).await;

    let encrypted = Workload::start(authorized_client(&cluster).await, "encrypted").await;
    plaintext.finish(&cluster).await;
    for index in 0..3 {
        wait::until_true("violations to stop", wait::WAIT_TIMEOUT, || async {
            let security = cluster.admin(index).status().await.unwrap().security.unwrap();
            security.last_violation_age.is_none_or(|age| age.seconds >= 1)
        })
        .await;
    }
    roll(&mut cluster, "Strict", true, &encrypted).await;
    encrypted.finish(&cluster).await;
    for endpoint in cluster.endpoints() {
        assert_eq!(Api::new(&endpoint).status(true).await.unwrap_err().code(), tonic::Code::Unauthenticated);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_fails_no_call_and_loses_no_lease() {
    let cluster = Cluster::start(secure(3)).await;
    let workload = Workload::start(cluster.client().await, "orders").await;
    let pki = cluster.pki();
    let (old_ca, new_ca) = (&pki.ca, &issue_ca("new", one_day()).unwrap());
    let (old, new) = (pki.node(old_ca, one_day()), pki.node(new_ca, one_day()));
    for (node, bundle) in [(&old, &[old_ca, new_ca][..]), (&new, &[old_ca, new_ca]), (&new, &[new_ca])] {
        pki.trust(bundle);
        pki.install(node);
        reloaded(&cluster, node, bundle).await;
        workload.makes_progress().await;
    }
    workload.finish(&cluster).await;
    for index in 0..3 {
        cluster.caught_up(index).await;
    }
}
