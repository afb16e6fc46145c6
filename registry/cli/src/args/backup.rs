//! Arguments of `backup`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::admin::Access;

// Targets and recipients are parsed later: clap would echo a rejected value, which may contain a secret.
#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Save a consistent backup of the running cluster (administration)
    Save(Save),
    /// Check that a backup is complete and undamaged
    Verify(Source),
    /// Verify a backup and show its origin and contents
    Inspect(Source),
    /// List the backups with generated names in a directory, oldest first
    List {
        /// Directory, or an s3://, gs:// or az:// URL that ends in /
        target: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Save {
    /// File, - for stdout, or an s3://, gs:// or az:// URL; with a trailing /, the file name is generated
    pub(crate) target: String,

    /// Encrypt to this age public key; repeatable
    #[arg(long, value_name = "KEY")]
    pub(crate) recipient: Vec<String>,

    /// Verify the new backup, then keep only the newest N backups of this cluster in the directory
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<NonZeroUsize>,

    #[command(flatten)]
    pub(crate) access: Access,
}

#[derive(Debug, Args)]
pub(crate) struct Source {
    /// File, - for stdin, or an s3://, gs:// or az:// URL; a directory selects its newest backup
    pub(crate) target: String,

    /// File with the age private key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    pub(crate) identity_file: Option<PathBuf>,
}
