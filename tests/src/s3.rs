//! A real S3 server on loopback: SeaweedFS, installed by `tests/interop/tool`.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::ports::free_port;
use crate::wait;

/// The bucket that the server starts with.
pub const BUCKET: &str = "backups";
const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";

/// A running server, killed on drop.
#[derive(Debug)]
pub struct S3 {
    /// `HOST:PORT` of the S3 API.
    pub address: String,
    child: Child,
    directory: TempDir,
}

impl S3 {
    /// Starts a server and waits until it accepts writes.
    pub async fn start() -> Self {
        let tool = Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/tool");
        let installed = Command::new(tool).arg("seaweedfs").output().unwrap();
        assert!(installed.status.success(), "{installed:?}");
        let directory = tempfile::tempdir().unwrap();
        let credentials = json!([{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }]);
        let users =
            json!({ "identities": [{ "name": "test", "credentials": credentials, "actions": ["Admin"] }] });
        fs::write(directory.path().join("s3.json"), users.to_string()).unwrap();
        let log = File::create(directory.path().join("log")).unwrap();

        let mut weed =
            Command::new(Path::new(str::from_utf8(&installed.stdout).unwrap().trim()).join("weed"));
        weed.args(["-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"])
            .args(["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=64"])
            .args(["-volume.max=64", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"])
            .args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]);
        let [_, _, filer, s3] = ["master", "volume", "filer", "s3"].map(|component| {
            let port = free_port();
            weed.args([
                format!("-{component}.port={port}"),
                format!("-{component}.port.grpc={}", free_port()),
            ]);
            format!("127.0.0.1:{port}")
        });
        weed.current_dir(&directory).env_clear().stdout(Stdio::null()).stderr(log);
        let server = Self { address: s3, child: weed.spawn().unwrap(), directory };
        wait::until("the bucket", wait::WAIT_TIMEOUT, || create_bucket(&filer)).await;
        wait::until("the S3 API", wait::WAIT_TIMEOUT, || TcpStream::connect(&server.address)).await;
        server
    }

    /// The variables for a client that reaches the server at `address`. With these static credentials, it never
    /// queries a cloud metadata service.
    pub fn environment(address: &str) -> [(&'static str, String); 5] {
        [
            ("AWS_ENDPOINT", format!("http://{address}")),
            ("AWS_ALLOW_HTTP", "true".into()),
            ("AWS_REGION", "us-east-1".into()),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.into()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.into()),
        ]
    }
}

/// Writes a file through the filer, which creates the bucket and its first volumes.
async fn create_bucket(filer: &str) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(filer).await?;
    stream
        .write_all(format!("PUT /buckets/{BUCKET}/ready HTTP/1.0\r\nContent-Length: 1\r\n\r\n1").as_bytes())
        .await?;
    let mut response = String::new();
    tokio::time::timeout(wait::WAIT_TIMEOUT, stream.read_to_string(&mut response)).await??;
    if response.starts_with("HTTP/1.0 201") { Ok(()) } else { Err(std::io::Error::other(response)) }
}

impl Drop for S3 {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            println!("{}", fs::read_to_string(self.directory.path().join("log")).unwrap_or_default());
        }
    }
}
