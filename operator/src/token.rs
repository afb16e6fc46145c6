//! The admin token that authenticates the operator to a cluster's nodes.

use std::fmt;
use std::time::Duration;

use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};

/// A cluster's admin token. It is redacted in debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// The `authorization` header value.
    pub(crate) value: MetadataValue<Ascii>,
    /// If set, the CA bundle and the server name that a member must match before it receives the token.
    pub(crate) tls: Option<(String, String)>,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl Token {
    /// Parses the contents of the Secret. `None` if they are empty or not a valid header value.
    pub fn new(text: &str) -> Option<Self> {
        let text = text.trim();
        let mut value: MetadataValue<Ascii> =
            (!text.is_empty()).then(|| format!("Bearer {text}").parse().ok())??;
        value.set_sensitive(true);
        Some(Self { value, tls: None })
    }

    /// Makes all calls with this token use TLS.
    pub(crate) fn over_tls(self, ca_pem: String, server_name: String) -> Self {
        Self { tls: Some((ca_pem, server_name)), ..self }
    }

    /// Builds a request with this token and a deadline.
    pub(crate) fn request<M>(&self, message: M, limit: Duration) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(limit);
        request.metadata_mut().insert("authorization", self.value.clone());
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_trimmed_and_redacted() {
        let token = Token::new(" secret\n").unwrap();
        assert_eq!(token.value.to_str().unwrap(), "Bearer secret");
        assert_eq!(format!("{token:?}"), "Token");
        assert_eq!(Token::new("\n"), None);
        assert_eq!(Token::new("a\u{1}b"), None);
    }
}
