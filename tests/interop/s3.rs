//! Backups in SeaweedFS.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use age::secrecy::ExposeSecret;
use rand::distr::{Alphanumeric, SampleString};
use registry_tests::api::leased;
use registry_tests::backup::{ctl, destroy, fails, offline, options, start_voters, succeeds};
use registry_tests::cluster::Cluster;
use registry_tests::s3::S3;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Ends within the second part of a multipart upload.
const OUTAGE_AFTER_BYTES: i64 = 11 << 19;

/// A proxy that drops all connections while its budget of request bytes is negative.
async fn proxy(server: String, budget: Arc<AtomicI64>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, TcpStream::connect(&server).await.unwrap(), budget.clone()));
        }
    });
    address
}

async fn relay(mut client: TcpStream, mut server: TcpStream, budget: Arc<AtomicI64>) {
    let ((mut requests, mut to_client), (mut responses, mut to_server)) = (client.split(), server.split());
    let upload = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = requests.read(&mut buffer).await
            && budget.fetch_sub(count as i64, Ordering::SeqCst) >= count as i64
            && to_server.write_all(&buffer[..count]).await.is_ok()
        {}
    };
    tokio::select! {
        () = upload => {}
        _ = tokio::io::copy(&mut responses, &mut to_client) => {}
    }
}

/// Registers about 7 MiB of incompressible data.
async fn fill(cluster: &Cluster) {
    let api = &cluster.api(0);
    for service in 0..50 {
        let writes = (1..=64).map(|port| {
            let mut request = leased(&format!("service-{service}"), "10.0.0.1", port, Duration::ZERO);
            let random = |key| (format!("key-{key}"), Alphanumeric.sample_string(&mut rand::rng(), 500));
            request.metadata = (0..6).map(random).collect();
            async move { api.register_with_retries(&request).await }
        });
        futures::future::join_all(writes).await;
    }
}

#[tokio::test]
#[ignore = "needs SeaweedFS; use tests/interop/run"]
async fn encrypted_backups_survive_outages_and_restore() {
    let mut cluster = Cluster::start(options(1)).await;
    let (server, ()) = tokio::join!(S3::start(), fill(&cluster));
    let budget = Arc::new(AtomicI64::new(i64::MAX));
    let environment = S3::environment(&proxy(server.address.clone(), budget.clone()).await);
    let backup = |arguments: &str| {
        let mut command = ctl(&cluster, &format!("backup {arguments}"));
        command.envs(environment.clone());
        command
    };
    let key = age::pq::Identity::generate();
    std::fs::write(cluster.directory.path().join("key"), key.to_string().expose_secret()).unwrap();
    let save = format!("save s3://backups/daily/ --keep 1 --recipient {}", key.to_public());
    let list = async || succeeds(&mut backup("list s3://backups/daily/ -o name")).await;

    fails(&mut backup("verify s3://backups/daily/"), "no backup found").await;
    fails(&mut backup("verify s3://backups/missing"), "no backup found").await;
    fails(backup(&save).env("AWS_SECRET_ACCESS_KEY", "wrong"), "403").await;
    succeeds(&mut backup(&save)).await;
    let first = list().await;
    assert_eq!(first.lines().count(), 1, "{first}");

    // A lasting outage neither adds, replaces nor prunes a backup.
    budget.store(OUTAGE_AFTER_BYTES, Ordering::SeqCst);
    let (mut new, mut overwrite) = (backup(&save), backup(&format!("save {}", first.trim())));
    tokio::join!(fails(&mut new, "cannot write s3://"), fails(&mut overwrite, "cannot write s3://"));
    budget.store(i64::MAX, Ordering::SeqCst);
    assert_eq!(list().await, first);
    fails(&mut backup("verify s3://backups/daily/"), "it is encrypted").await;
    succeeds(&mut backup("verify s3://backups/daily/ --identity-file key")).await;

    // A short outage is retried.
    budget.store(OUTAGE_AFTER_BYTES, Ordering::SeqCst);
    tokio::join!(succeeds(&mut new), async {
        wait::until_true("the outage", WAIT_TIMEOUT, || async { budget.load(Ordering::SeqCst) < 0 }).await;
        budget.store(i64::MAX, Ordering::SeqCst);
    });
    let second = list().await;
    assert!(second.lines().count() == 1 && second != first, "{second}");

    let before = cluster.api(0).instances("service-49").await;
    destroy(&mut cluster, [0]);
    succeeds(offline(&cluster, 0, "restore s3://backups/daily/ --identity-file key").envs(environment)).await;
    start_voters(&mut cluster).await;
    assert!(before.len() == 64 && cluster.api(0).instances("service-49").await == before);
}
