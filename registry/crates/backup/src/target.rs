//! Parses the location of a backup or of a backup directory.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use crate::Error;
use crate::store::{self, Store};

/// A path, `-` for standard input or output, or an `s3://`, `gs://` or `az://` URL. It names a directory if it
/// ends in `/`, is a bucket, or is an existing local directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Empty or ends in `/`.
    directory: String,
    /// Empty if the target is a directory.
    name: String,
}

impl Target {
    /// Whether the target is standard input or output.
    pub fn is_stdio(&self) -> bool {
        self.directory.is_empty() && self.name == "-"
    }

    /// The file name; `None` for a directory.
    pub(crate) fn name(&self) -> Option<&str> {
        (!self.name.is_empty()).then_some(&self.name)
    }

    /// The full location of a file in the target's directory.
    pub(crate) fn location(&self, name: &str) -> String {
        format!("{}{name}", self.directory)
    }

    /// Opens the target's directory.
    pub(crate) fn store(&self) -> Result<Box<dyn Store>, Error> {
        if self.is_stdio() {
            return Ok(Box::new(store::Stdio));
        }
        #[cfg(feature = "cloud")]
        if let Some((scheme, rest)) = self.directory.split_once("://") {
            return Ok(Box::new(store::Bucket::connect(scheme, rest)?));
        }
        Ok(Box::new(store::Directory::new(&self.directory)))
    }
}

impl FromStr for Target {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = |message: &str| Err(Error::Invalid(message.into()));
        let is_directory = match text.split_once("://") {
            Some(("s3" | "gs" | "az", _)) if !cfg!(feature = "cloud") => {
                return invalid("this binary does not support object stores; build it with --features cloud");
            }
            Some(("s3" | "gs" | "az", rest)) => {
                let bucket = rest.split('/').next().unwrap_or_default();
                if bucket.is_empty()
                    || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
                {
                    return invalid(
                        "expected a bucket name after ://; endpoint and credentials are environment variables",
                    );
                }
                bucket == rest
            }
            None if !text.is_empty() => text != "-" && Path::new(text).is_dir(),
            _ => return invalid("expected a path, -, or an s3://, gs:// or az:// URL"),
        };
        let mut directory = text.to_owned();
        if is_directory && !text.ends_with('/') {
            directory.push('/');
        }
        let name = directory.split_off(directory.rfind('/').map_or(0, |slash| slash + 1));
        Ok(Self { directory, name })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location(&self.name))
    }
}
