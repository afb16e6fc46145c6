//! The admin token, reloaded from its file (P/S3).

use std::fs::File;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) const MISSING: &str =
    "an admin token is required: use --admin-token-file or an authorization: Bearer header";
pub(crate) const INVALID: &str = "invalid admin token; use the token in the node's admin_token_file";
pub(crate) const LOCAL_ONLY: &str =
    "this node has no admin_token_file, so it only accepts admin requests from localhost";

/// The file is read on use, at most once per interval.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

const MAX_TOKEN_BYTES: usize = 4 << 10;

pub(crate) struct AdminToken {
    path: PathBuf,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    hash: blake3::Hash,
    read_at: Instant,
    /// The last reload error, so that it is logged only once.
    error: Option<String>,
}

impl AdminToken {
    pub(crate) fn load(path: &Path) -> Result<Arc<Self>, String> {
        let loaded = Loaded { hash: read(path)?, read_at: Instant::now(), error: None };
        Ok(Arc::new(Self { path: path.to_owned(), loaded: Mutex::new(loaded) }))
    }

    /// Compares in constant time. If the file becomes unreadable, the previous token stays valid.
    pub(crate) fn matches(&self, hash: &blake3::Hash) -> bool {
        let mut loaded = self.loaded.lock();
        if loaded.read_at.elapsed() >= RELOAD_INTERVAL {
            let result = read(&self.path);
            match &result {
                Ok(current) if *current != loaded.hash => {
                    tracing::info!("reloaded the admin token");
                    loaded.hash = *current;
                }
                Err(error) if loaded.error.as_ref() != Some(error) => {
                    tracing::warn!("{error}; keeping the previous token");
                }
                _ => {}
            }
            loaded.read_at = Instant::now();
            loaded.error = result.err();
        }
        loaded.hash == *hash
    }
}

/// An Istio sidecar forwards remote connections from 127.0.0.6, or from ::6, which is not a loopback address.
pub(crate) fn is_local(source: SocketAddr) -> bool {
    let address = source.ip().to_canonical();
    address.is_loopback() && address != Ipv4Addr::new(127, 0, 0, 6)
}

fn read(path: &Path) -> Result<blake3::Hash, String> {
    let shown = path.display();
    // Enough to detect an overlong token in UTF-16, with a byte order mark and a line ending.
    let limit = 2 * (MAX_TOKEN_BYTES as u64 + 3);
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(|error| format!("admin_token_file {shown} cannot be read: {error}"))?;
    let text = registry_client::text::decode(&bytes)
        .ok_or_else(|| format!("admin_token_file {shown} is not valid UTF-8 or UTF-16 text"))?;
    let token = text.trim();
    if token.is_empty() || token.len() > MAX_TOKEN_BYTES || token.contains(char::is_whitespace) {
        return Err(format!(
            "admin_token_file {shown} must contain one word of 1 to {MAX_TOKEN_BYTES} bytes"
        ));
    }
    Ok(blake3::hash(token.as_bytes()))
}
