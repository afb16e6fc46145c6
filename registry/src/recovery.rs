//! `registry restore` and `registry recover` (P/N13).
//!
//! Both turn the data directory of one stopped node, the seed, into a new cluster with one voter. The other nodes
//! start empty and join it. The new cluster ID keeps the old members out.

mod recover;
mod restore;
mod seed;
mod survey;

pub use self::recover::{Recover, recover};
pub use self::restore::{Restore, restore};
use crate::cluster::identity::{self, DataDir, DataDirLock, Identity};
use crate::config::ValidConfig;
use crate::process::environment::Environment;
use crate::process::exit::Fatal;

/// Prepares a data directory for serving: completes an interrupted restore or recovery, and archives data that
/// belongs to one of the `retired` clusters.
///
/// # Errors
/// The directory is in use, belongs to another node or cannot be changed.
pub async fn prepare(
    config: &ValidConfig,
    environment: &Environment,
    retired: &[String],
) -> Result<(), Fatal> {
    let path = &config.data_dir;
    if retired.is_empty() && !identity::seed::is_pending(path) {
        return Ok(());
    }
    let lock = DataDirLock::acquire(path).await?;
    identity::seed::complete(path, &lock, &environment.crash)?;
    let member = Identity::load(path)?.and_then(|identity| identity.member);
    if let Some(member) = member.filter(|member| retired.contains(&member.cluster_id)) {
        let random = environment.random.as_ref();
        let mut directory = DataDir::open(path, lock, &config.node.node_id, random)?;
        directory.retire(&member.cluster_id, random, &environment.crash)?;
    }
    Ok(())
}
