//! Stock gRPC clients against a Strict cluster.

use std::process::Command;

use registry_tests::cluster::{Cluster, Options};
use registry_tests::pki::ADMIN_TOKEN;
use registry_tests::python;

const SPIFFE_ID: &str = "spiffe://example.org/orders";

/// Starts a node whose directory also contains `client.crt` and `client.key`.
async fn strict_node() -> Cluster {
    let cluster = Cluster::start(Options { nodes: 1, secure: true, ..Options::mostly_idle() }).await;
    let client = cluster.pki().client(SPIFFE_ID);
    cluster.pki().write("client.crt", &client.cert_pem);
    cluster.pki().write("client.key", &client.key_pem);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs grpcurl"]
async fn grpcurl_authenticates_over_tls() {
    let cluster = strict_node().await;
    let bearer = format!("authorization: Bearer {ADMIN_TOKEN}");
    let instance = r#"{"service_name": "orders", "host": "127.0.0.1", "port": 7001}"#;
    let (register, who) = ("registry.v1.RegistryService/Register", "registry.v1.AccessService/WhoAmI");
    let cases: [(&[&str], _, _, _); 5] = [
        (&["-cacert=ca.crt"], "list", true, "registry.v1.DiscoveryService"),
        (&["-cacert=ca.crt", "-H", &bearer, "-d", instance], register, true, "7001"),
        (&["-cacert=ca.crt", "-cert=client.crt", "-key=client.key"], who, true, SPIFFE_ID),
        (&["-cacert=ca.crt", "-d", instance], register, false, "Unauthenticated"),
        (&["-plaintext"], "list", false, "TLS is required"),
    ];
    for (flags, method, succeeds, expected) in cases {
        let mut command = Command::new("grpcurl");
        command.current_dir(cluster.directory.path()).arg("-max-time=60").args(flags);
        let output = command.arg(cluster.nodes[0].endpoint()).arg(method).output().expect("grpcurl on PATH");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == succeeds && text.contains(expected), "{command:?}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python with grpcio-tools"]
async fn python_grpcio_authenticates_over_tls() {
    let cluster = strict_node().await;
    let tests = env!("CARGO_MANIFEST_DIR");
    let output = python::run(&python::python(), |command| {
        command.current_dir(cluster.directory.path()).env("PYTHONPATH", format!("{tests}/../proto"));
        command.arg(format!("{tests}/interop/tls_client.py")).arg(cluster.nodes[0].endpoint());
    });
    let expected = format!(
        "token: port 7001\nsubject: {SPIFFE_ID}\ncertificate: PERMISSION_DENIED\n\
         anonymous: UNAUTHENTICATED\nplaintext: UNAUTHENTICATED\n"
    );
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}
