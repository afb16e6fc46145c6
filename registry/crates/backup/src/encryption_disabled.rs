//! Rejects keys and encrypted files in builds without the `encryption` feature.

use std::io::{Read, Write};
use std::path::Path;
use std::str::FromStr;

use crate::Error;

/// An age public key. This build cannot parse one.
#[derive(Debug, Clone)]
pub struct Recipient(());

impl FromStr for Recipient {
    type Err = Error;

    fn from_str(_: &str) -> Result<Self, Error> {
        Err(unsupported())
    }
}

pub(crate) fn encrypt(
    _: &[Recipient],
    _: &mut dyn Write,
    _: impl FnOnce(&mut dyn Write) -> Result<(), Error>,
) -> Result<(), Error> {
    Err(unsupported())
}

pub(crate) fn decrypt(_: impl Read, _: Option<&Path>) -> Result<Box<dyn Read>, Error> {
    Err(unsupported())
}

fn unsupported() -> Error {
    Error::Invalid(
        "this binary does not support encrypted backups; build it with --features encryption".into(),
    )
}
