//! Generated file names, listing and retention. The names suffice for both, so neither needs a private key.

use std::fmt;
use std::num::NonZeroUsize;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

use crate::store::{Store, partial_file_target};
use crate::{Error, Manifest, Target};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";
/// The age at which a partial file is considered abandoned.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(24);

/// A backup in a directory, as described by its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Path or URL.
    pub location: String,
    /// UUID of the cluster.
    pub cluster_id: String,
    /// The last revision that the backup contains.
    pub revision: u64,
    /// Start of the backup.
    pub created_at_unix_ms: u64,
    /// Whether the file is encrypted.
    pub encrypted: bool,
    /// Size of the file.
    pub size_bytes: u64,
}

/// `registry-TIME-CLUSTER_ID-rREVISION.backup[.age]`, ordered by time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    time: Timestamp,
    revision: u64,
    cluster_id: String,
    encrypted: bool,
}

impl Name {
    pub(crate) fn new(manifest: &Manifest, encrypted: bool) -> Self {
        let cluster_id = manifest.cluster_id.clone();
        Self { time: manifest.created_at(), revision: manifest.revision, cluster_id, encrypted }
    }

    fn parse(text: &str) -> Option<Self> {
        let (stem, extension) = text.strip_prefix("registry-")?.split_once(".backup")?;
        let (time, rest) = stem.split_once('-')?;
        let (cluster_id, revision) = rest.rsplit_once("-r")?;
        uuid::Uuid::try_parse(cluster_id).ok()?;
        let name = Self {
            time: Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?,
            revision: revision.parse().ok()?,
            cluster_id: cluster_id.to_owned(),
            encrypted: extension == ".age",
        };
        (name.to_string() == text).then_some(name)
    }

    /// The order within one cluster. The revision comes first, because the nodes' clocks may differ.
    fn position(&self) -> (u64, Timestamp) {
        (self.revision, self.time)
    }

    fn precedes(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id && self.position() < other.position()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, revision, cluster_id, encrypted } = self;
        let extension = if *encrypted { ".age" } else { "" };
        write!(f, "registry-{}-{cluster_id}-r{revision}.backup{extension}", time.strftime(TIME_FORMAT))
    }
}

/// Lists the backups with generated names in a directory, oldest first.
pub async fn list(target: &Target) -> Result<Vec<Entry>, Error> {
    if target.name().is_some() {
        return Err(Error::Invalid(format!("{target} is not a directory; a directory ends in /")));
    }
    let target = target.clone();
    crate::blocking(move || {
        let entries = sorted(&*target.store()?)?.into_iter().map(|(name, size_bytes)| Entry {
            location: target.location(&name.to_string()),
            cluster_id: name.cluster_id,
            revision: name.revision,
            created_at_unix_ms: name.time.as_millisecond().try_into().unwrap_or_default(),
            encrypted: name.encrypted,
            size_bytes,
        });
        Ok(entries.collect())
    })
    .await
}

/// Generated names and file sizes, oldest first.
pub(crate) fn sorted(store: &dyn Store) -> Result<Vec<(Name, u64)>, Error> {
    let mut files: Vec<_> =
        store.list()?.iter().filter_map(|(name, size)| Some((Name::parse(name)?, *size))).collect();
    files.sort();
    Ok(files)
}

/// Deletes the predecessors of `verified` except the newest `keep - 1`, and the cluster's abandoned partial
/// files. Returns the deleted names.
pub(crate) fn prune(store: &dyn Store, verified: &Name, keep: NonZeroUsize) -> Result<Vec<String>, Error> {
    let files: Vec<String> = store.list()?.into_iter().map(|(name, _)| name).collect();
    let predecessor = |file: &str| Name::parse(file).filter(|name| name.precedes(verified));
    let mut older: Vec<Name> = files.iter().filter_map(|file| predecessor(file)).collect();
    older.sort_by_key(Name::position);
    older.truncate(older.len().saturating_sub(keep.get() - 1));
    let abandoned = files.into_iter().filter(|file| {
        let name = partial_file_target(file).and_then(predecessor);
        name.is_some_and(|name| verified.time.duration_since(name.time) > ABANDONED_AFTER)
    });
    older
        .iter()
        .map(Name::to_string)
        .chain(abandoned)
        .map(|name| store.delete(&name).map(|()| name))
        .collect()
}
