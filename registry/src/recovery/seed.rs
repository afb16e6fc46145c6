//! The steps that restore and recovery share.

use std::io;

use registry_backup::{Error, Manifest};
use registry_state::snapshot::{NewCluster, RecordScanner};
use registry_state::{MemberSpec, MembershipOwner};
use uuid::Uuid;

use crate::cluster::identity::seed::{Origin, SEED_RAFT_ID, Staging};
use crate::cluster::identity::{DataDirLock, Identity, IdentityError};
use crate::config::ValidConfig;
use crate::process::environment::Environment;
use crate::process::exit::Fatal;
use crate::raft::offline;

/// The node that becomes the first member of a new cluster.
#[derive(Debug, Clone)]
pub(super) struct Seed {
    pub(super) config: ValidConfig,
    pub(super) environment: Environment,
    cluster_id: String,
}

impl Seed {
    pub(super) fn new(config: &ValidConfig, environment: &Environment, cluster_id: Option<Uuid>) -> Self {
        let cluster_id = cluster_id.map_or_else(|| environment.random.uuid(), |id| id.to_string());
        Self { config: config.clone(), environment: environment.clone(), cluster_id }
    }

    /// The identity in the data directory, which must be this node's.
    pub(super) fn identity(&self) -> Result<Option<Identity>, IdentityError> {
        let identity = Identity::load(&self.config.data_dir)?;
        identity
            .iter()
            .try_for_each(|own| own.check_node(&self.config.data_dir, &self.config.node.node_id))?;
        Ok(identity)
    }

    /// Whether an earlier run has created the requested cluster.
    pub(super) fn exists_in(&self, identity: &Identity) -> bool {
        identity.origin.is_some()
            && identity.member.as_ref().is_some_and(|own| own.cluster_id == self.cluster_id)
    }

    /// The report of a run that has nothing left to do.
    pub(super) fn already_done(&self, identity: &Identity) -> String {
        let cluster_id = identity.member.as_ref().map_or("", |member| &member.cluster_id);
        let steps = identity.origin.as_ref().map(|origin| self.next_steps(origin)).unwrap_or_default();
        format!(
            "An earlier run prepared {} as cluster {cluster_id}.\n{steps}",
            self.config.data_dir.display()
        )
    }

    /// Replaces the contents of the data directory with `records`, and returns a report. Blocks.
    pub(super) fn install(
        &self,
        lock: DataDirLock,
        origin: &Origin,
        source: &Manifest,
        records: impl Iterator<Item = Result<Vec<u8>, Error>>,
    ) -> Result<String, Fatal> {
        if source.cluster_id == self.cluster_id {
            return Err(Fatal::config("--cluster-id names the new cluster and must differ from the old ID"));
        }
        let cluster = self.new_cluster();
        let staging = Staging::create(&self.config.data_dir, lock)?;
        self.environment.crash.pass("seed-started");
        let mut scanner = RecordScanner::default();
        let records = records
            .map(|record| -> io::Result<_> { Ok(scanner.rewrite(&record?, &cluster).map_err(Error::from)?) });
        offline::write_first_snapshot(&staging.path(), &cluster.cluster_id, &cluster.member, records)
            .map_err(|error| match error.downcast::<Error>() {
                Ok(error) => error.into(),
                Err(error) => Fatal::io(format!("cannot write to {}: {error}", staging.path().display())),
            })?;
        let level = NewCluster::feature_level(source.feature_level);
        staging.commit(&cluster, level, origin.clone(), &self.environment.crash)?;
        Ok(format!(
            "{} is now the only member of the new cluster {}, at revision {}.",
            cluster.member.node_id,
            cluster.cluster_id,
            cluster.revision(source.revision),
        ))
    }

    fn new_cluster(&self) -> NewCluster {
        let (node, settings, random) =
            (&self.config.node, &self.config.cluster_settings, &self.environment.random);
        NewCluster {
            cluster_id: self.cluster_id.clone(),
            epoch: random.nonzero_u64(),
            now_unix_ms: self.environment.clock.unix_ms(),
            member: MemberSpec {
                raft_id: SEED_RAFT_ID,
                node_id: node.node_id.clone(),
                disk_id: random.uuid(),
                peer_endpoint: node.peer_endpoint(),
                client_endpoint: node.client_endpoint(),
            },
            membership_owner: settings.owner(),
            voters_target: settings.voters_target,
        }
    }

    pub(super) fn next_steps(&self, origin: &Origin) -> String {
        let (Origin::Backup(old) | Origin::Survivor(old)) = origin;
        let node = &self.config.node;
        // Empty nodes that do not list the seed would bootstrap a cluster of their own.
        let join = if self.config.bootstraps() {
            String::new()
        } else {
            format!(" --join {}", node.peer_endpoint())
        };
        let admission = match self.config.cluster_settings.owner() {
            MembershipOwner::Manual => {
                "Add them with `registryctl member add` and `registryctl member promote`."
            }
            MembershipOwner::Operator => "Wait until the operator has added them.",
            _ => "Wait until `registryctl status` lists them as voters.",
        };
        format!(
            "\nNext steps:\n  1. Start {}. Do not run this command on any other node.\n  \
             2. Start the other nodes with --retired-clusters {old}{join}\n  3. {admission}",
            node.node_id
        )
    }
}

/// The contents of a backup or a survivor, in one line.
pub(super) fn contents(source: &Manifest) -> String {
    let Manifest { revision, services, instances, overrides, policies, .. } = source;
    format!(
        "revision {revision}; services: {services}, instances: {instances}, overrides: {overrides}, policies: {policies}"
    )
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fatal> + Send + 'static,
) -> Result<T, Fatal> {
    tokio::task::spawn_blocking(work).await.map_err(Fatal::bug)?
}

impl From<Error> for Fatal {
    fn from(error: Error) -> Self {
        match error {
            Error::Storage(_) | Error::Interrupted(_) => Self::io(error),
            _ => Self::config(error),
        }
    }
}
