//! Encryption of whole backup files with age.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use age::{DecryptError, Decryptor, Encryptor, IdentityFile};

use crate::Error;

const MAX_IDENTITY_FILE_BYTES: u64 = 1 << 20;

/// An age public key: X25519 (`age1...`) or post-quantum (`age1pq1...`).
#[derive(Clone)]
pub struct Recipient(Arc<dyn age::Recipient + Send + Sync>);

impl FromStr for Recipient {
    type Err = Error;

    #[allow(deprecated, reason = "age-keygen creates X25519 keys by default")]
    fn from_str(text: &str) -> Result<Self, Error> {
        if let Ok(key) = text.parse::<age::pq::Recipient>() {
            return Ok(Self(Arc::new(key)));
        }
        match text.parse::<age::x25519::Recipient>() {
            Ok(key) => Ok(Self(Arc::new(key))),
            Err(_) => {
                Err(Error::Invalid("expected an age public key (age1...), as printed by age-keygen".into()))
            }
        }
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recipient").finish_non_exhaustive()
    }
}

/// Encrypts the bytes that `write` produces. The final chunk is written only if `write` succeeds.
pub(crate) fn encrypt(
    recipients: &[Recipient],
    output: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> Result<(), Error>,
) -> Result<(), Error> {
    let encryptor =
        Encryptor::with_recipients(recipients.iter().map(|key| &*key.0 as &dyn age::Recipient))
            .map_err(|error| Error::Invalid(format!("cannot encrypt to these recipients: {error}")))?;
    let mut writer = encryptor.wrap_output(output)?;
    write(&mut writer)?;
    writer.finish()?;
    Ok(())
}

pub(crate) fn decrypt(
    input: impl Read + 'static,
    identity_file: Option<&Path>,
) -> Result<Box<dyn Read>, Error> {
    let path = identity_file.ok_or_else(|| Error::Key("it is encrypted; pass --identity-file".into()))?;
    let failed = |error| match error {
        DecryptError::NoMatchingKeys => Error::Key(format!("no key in {} matches", path.display())),
        DecryptError::Io(error) => error.into(),
        error => Error::Damaged(format!("the encryption header is damaged ({error})")),
    };
    let identities = File::open(path)
        .and_then(|file| IdentityFile::from_buffer(BufReader::new(file.take(MAX_IDENTITY_FILE_BYTES))))
        .map_err(|error| Error::Key(format!("{}: {error}", path.display())))?
        .into_identities()
        .map_err(failed)?;
    let keys = identities.iter().map(|key| &**key as &dyn age::Identity);
    let decryptor = Decryptor::new_buffered(BufReader::new(input)).map_err(failed)?;
    Ok(Box::new(decryptor.decrypt(keys).map_err(failed)?))
}
