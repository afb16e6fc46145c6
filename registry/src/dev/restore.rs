//! `registry dev up --restore`.

use std::path::{Path, PathBuf};

use clap::Args;
use registry_backup::Target;

use super::directory::ClusterDir;
use super::show::Screen;
use crate::config::{self, Sources, ValidConfig};
use crate::process::environment::Environment;
use crate::recovery;

#[derive(Debug, Args)]
pub(super) struct RestoreOptions {
    /// Create the cluster from this backup file, directory or URL
    #[arg(long, value_name = "SOURCE")]
    restore: Option<Target>,
    /// File with the age private key of an encrypted backup
    #[arg(long, value_name = "FILE", requires = "restore")]
    identity_file: Option<PathBuf>,
}

impl RestoreOptions {
    /// Verifies the backup before `--fresh` deletes anything.
    pub(super) async fn check(&self, path: &Path, fresh: bool) -> Result<(), String> {
        let Some(source) = &self.restore else { return Ok(()) };
        if source.is_stdio() {
            return Err("--restore cannot read standard input; save the backup to a file".into());
        }
        if !fresh && path.join("data").exists() {
            return Err(format!(
                "{} is not empty: use another --dir, or replace its cluster with --fresh",
                path.display()
            ));
        }
        let verified = registry_backup::verify(source, self.identity_file.as_deref(), drop).await;
        verified.map(drop).map_err(|error| error.to_string())
    }

    /// Restores the backup into the first node's data directory.
    pub(super) async fn apply(self, directory: &ClusterDir, screen: &Screen) -> Result<(), String> {
        let Some(source) = self.restore else { return Ok(()) };
        let node = directory.node(1)?;
        let done = format!(
            "restored {source} on {}; other nodes join as learners and vote about 10 s later",
            node.node_id
        );
        let sources = Sources { file: directory.config(), node_id: Some(node.node_id), ..Sources::default() };
        let config = ValidConfig {
            data_dir: node.data,
            ..config::load(&sources).map_err(|errors| errors.to_string())?
        };
        let options = recovery::Restore { source, identity_file: self.identity_file, cluster_id: None };
        recovery::restore(&config, &Environment::system(), options).await.map_err(|fatal| fatal.message)?;
        screen.print(&done);
        Ok(())
    }
}
