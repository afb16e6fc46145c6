//! Passes the credentials of admin calls to the service layer (P/S3).

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use registry_proto::internal::PeerErrorReason;
use tonic::{Request, Status};

use crate::api::grpc::context::{credentials, timeout};
use crate::error::peer::PeerError;
use crate::service::admin_token::{self, AdminToken};
use crate::service::{AdminCall, Context, Service};

/// The source address of a call, recorded by the listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller(pub SocketAddr);

/// Guards the admin API. Clones share the admin token.
#[derive(Clone)]
pub struct Token {
    file: Option<Arc<AdminToken>>,
    service: Option<Service>,
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.file.is_some() { "Token(from file)" } else { "Token(none)" })
    }
}

impl Token {
    /// Uses the service's admin token, policies and audit log.
    pub fn for_service(service: &Service) -> Self {
        Self { file: service.admin_token().cloned(), service: Some(service.clone()) }
    }

    /// Accepts only the token in `file`, or local callers if there is no file.
    ///
    /// # Errors
    /// The file does not contain a token.
    pub fn load(file: Option<&Path>) -> Result<Self, String> {
        Ok(Self { file: file.map(AdminToken::load).transpose()?, service: None })
    }

    /// Authorizes a call of `method`.
    ///
    /// # Errors
    /// See [`Service::authorize_admin`].
    pub async fn authorize<T>(
        &self,
        request: &Request<T>,
        method: &'static str,
    ) -> Result<AdminCall, Status> {
        let Some(service) = &self.service else {
            return self.check(request).map(|()| AdminCall::standalone());
        };
        let context = Context::new(credentials(request), timeout(request.metadata()).unwrap_or_default());
        Ok(service.authorize_admin(&context, method).await?)
    }

    /// Checks the admin token or, if there is none, the source address. Policies are not consulted.
    ///
    /// # Errors
    /// UNAUTHORIZED.
    pub fn check<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let caller = request.extensions().get::<Caller>();
        let problem = match (&self.file, credentials(request).bearer_token()) {
            (None, _) if caller.is_some_and(|caller| admin_token::is_local(caller.0)) => return Ok(()),
            (None, _) => admin_token::LOCAL_ONLY,
            (Some(file), Ok(Some(token))) if file.matches(&blake3::hash(token.as_bytes())) => return Ok(()),
            (Some(_), Ok(None)) => admin_token::MISSING,
            (Some(_), _) => admin_token::INVALID,
        };
        Err(PeerError::new(PeerErrorReason::Unauthorized, problem).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> Request<()> {
        let mut request = Request::new(());
        request.extensions_mut().insert(Caller(address.parse().unwrap()));
        request
    }

    fn with(authorization: &str) -> Request<()> {
        let mut request = from("10.0.0.1:1");
        request.metadata_mut().insert("authorization", authorization.parse().unwrap());
        request
    }

    #[test]
    fn without_a_token_file_only_local_callers_are_accepted() {
        let token = Token::load(None).unwrap();
        assert!(token.check(&from("127.0.0.1:1")).is_ok());
        assert!(token.check(&from("127.9.8.7:1")).is_ok());
        assert!(token.check(&from("[::1]:1")).is_ok());
        assert!(token.check(&from("[::ffff:127.0.0.1]:1")).is_ok());
        assert!(token.check(&from("10.0.0.1:1")).is_err());
        for sidecar in ["127.0.0.6:1", "[::ffff:127.0.0.6]:1", "[::6]:1"] {
            assert!(token.check(&from(sidecar)).is_err(), "{sidecar}");
        }
        assert!(token.check(&Request::new(())).is_err(), "an unknown address is not local");
    }

    #[test]
    fn with_a_token_file_every_caller_needs_the_token() {
        let directory = tempfile::TempDir::new().unwrap();
        let path = directory.path().join("token");
        std::fs::write(&path, "\u{feff}s3cret\r\n").unwrap();
        let token = Token::load(Some(&path)).unwrap();
        assert!(token.check(&with("Bearer s3cret")).is_ok());
        assert!(token.check(&with("bearer s3cret")).is_ok());
        for wrong in ["Bearer s3cre", "Bearer s3crets", "Bearer ", "Basic s3cret", "s3cret"] {
            let status = token.check(&with(wrong)).unwrap_err();
            assert_eq!(status.code(), tonic::Code::Unauthenticated, "{wrong}");
            assert_eq!(PeerError::reason_of(&status), Some(PeerErrorReason::Unauthorized));
        }
        assert!(token.check(&from("127.0.0.1:1")).is_err(), "local callers need the token too");
    }

    /// Rotates the token like a Kubernetes volume, which atomically swaps a symlink to a directory.
    #[tokio::test(start_paused = true)]
    async fn rotated_token_applies_without_a_restart() {
        let directory = tempfile::TempDir::new().unwrap();
        let put = |version: &str, token: &str| {
            let data = directory.path().join(version);
            std::fs::create_dir(&data).unwrap();
            std::fs::write(data.join("token"), token).unwrap();
            let link = directory.path().join("..data_tmp");
            std::os::unix::fs::symlink(&data, &link).unwrap();
            std::fs::rename(&link, directory.path().join("..data")).unwrap();
        };
        put("1", "old");
        let path = directory.path().join("..data/token");
        let token = Token::load(Some(&path)).unwrap();
        assert!(token.check(&with("Bearer old")).is_ok());
        put("2", "new");
        tokio::time::advance(admin_token::RELOAD_INTERVAL).await;
        assert!(token.check(&with("Bearer new")).is_ok());
        assert!(token.check(&with("Bearer old")).is_err(), "the old token is rejected");

        std::fs::remove_file(directory.path().join("..data")).unwrap();
        tokio::time::advance(admin_token::RELOAD_INTERVAL).await;
        assert!(token.check(&with("Bearer new")).is_ok(), "the last token outlives its file");
        assert!(token.check(&from("127.0.0.1:1")).is_err(), "the token is still required");
        put("3", "newest");
        tokio::time::advance(admin_token::RELOAD_INTERVAL).await;
        assert!(token.check(&with("Bearer newest")).is_ok());
    }

    #[test]
    fn file_without_a_token_is_rejected() {
        let directory = tempfile::TempDir::new().unwrap();
        let path = directory.path().join("token");
        assert!(Token::load(Some(&path)).unwrap_err().contains("cannot be read"));
        for bad in ["", " \n", "two words"] {
            std::fs::write(&path, bad).unwrap();
            assert!(Token::load(Some(&path)).unwrap_err().contains("one word"), "{bad:?}");
        }
    }
}
