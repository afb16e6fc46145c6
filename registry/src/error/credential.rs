//! The reasons for UNAUTHENTICATED.

use super::Error;

/// Why a request is not authenticated. No variant contains any part of a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialError {
    /// The connection is not encrypted.
    #[error("TLS is required: connect with an https:// endpoint and the cluster's CA file")]
    Plaintext,
    /// The request has no credentials.
    #[error("credentials are required: send a bearer token or a client certificate")]
    Missing,
    /// The token is malformed or fails verification.
    #[error("invalid token: {0}")]
    Invalid(&'static str),
    /// The token never existed, or it or its signing key was revoked.
    #[error("token is unknown or revoked: use a current token")]
    Unknown,
    /// The token or certificate has expired.
    #[error("token or certificate has expired: retry with a current one")]
    Expired,
}

impl CredentialError {
    /// The value of `cause` in the error's metadata.
    pub(super) fn cause(self) -> &'static str {
        match self {
            Self::Plaintext => "plaintext",
            Self::Missing => "missing",
            Self::Invalid(_) => "invalid",
            Self::Unknown => "unknown",
            Self::Expired => "expired",
        }
    }

    pub(super) fn from_cause(cause: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Missing, Self::Invalid("rejected"), Self::Unknown, Self::Expired];
        all.into_iter().find(|error| error.cause() == cause)
    }
}

impl From<CredentialError> for Error {
    fn from(error: CredentialError) -> Self {
        Self::Unauthenticated(error)
    }
}
