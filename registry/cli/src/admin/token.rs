//! The admin token, from a file or from the cluster's Secret.

use registry_client::text::{read_file, strip_bom};
use tonic::metadata::AsciiMetadataValue;

use crate::args::Global;
use crate::args::admin::Access;
use crate::error::Error;
use crate::exit::Exit;

/// Nodes reject longer tokens.
const MAX_BYTES: usize = 4096;

const ACTION: &str = "read the token";

/// The value of the `authorization` header, if a token is configured.
pub(super) async fn load(access: &Access, global: &Global) -> Result<Option<AsciiMetadataValue>, Error> {
    if let Some(path) = &access.admin_token_file {
        let text = read_file(path).map_err(|error| error.to_string());
        return text.and_then(|text| header(&text)).map(Some).map_err(|problem| {
            let hint = "check --admin-token-file or REGISTRY_ADMIN_TOKEN_FILE";
            Error::new(Exit::Usage, ACTION, format!("{}: {problem}", path.display()), hint)
        });
    }
    let Some(cluster) = global.kubernetes.as_ref().filter(|_| !global.security.has_credentials()) else {
        return Ok(None);
    };
    header(&cluster.admin_token().await?)
        .map(Some)
        .map_err(|problem| Error::new(Exit::Failure, ACTION, format!("the admin Secret {problem}"), ""))
}

/// The token in a header that [`load`] returned.
pub(super) fn secret(header: &AsciiMetadataValue) -> Option<&str> {
    header.to_str().ok()?.strip_prefix("Bearer ")
}

fn header(text: &str) -> Result<AsciiMetadataValue, String> {
    let token = strip_bom(text).trim();
    if token.is_empty() || token.len() > MAX_BYTES {
        return Err(format!("must contain a token of 1 to {MAX_BYTES} bytes"));
    }
    if let Some(c) = token.chars().find(|c| !matches!(c, ' '..='~' | '\t')) {
        return Err(format!("must contain one line of printable ASCII, but contains U+{:04X}", u32::from(c)));
    }
    let mut value =
        AsciiMetadataValue::try_from(format!("Bearer {token}")).map_err(|error| error.to_string())?;
    // Keeps the token out of debug output.
    value.set_sensitive(true);
    Ok(value)
}
