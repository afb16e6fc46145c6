//! Authorizes and audits calls to the admin API, which is protected in every mode.

use std::fmt::Display;
use std::sync::Arc;

use registry_proto::internal::PeerErrorReason;
use tonic::Status;
use tonic_types::StatusExt;

use super::admin_token::{self, AdminToken};
use super::audit::PendingChange;
use super::principal::{Principal, Proof};
use super::{Action, Call, Requester};
use crate::error::peer::PeerError;
use crate::error::{CredentialError, Error};
use crate::service::{Context, Service};

/// An authorized admin call.
pub struct AdminCall(Option<(Service, Requester)>);

/// The audit record of an admin change. If it is dropped unfinished, its outcome is CANCELLED.
pub struct AdminAudit(Option<PendingChange>);

impl Service {
    /// Authorizes an admin call. Superusers need neither Raft nor a quorum.
    ///
    /// # Errors
    /// UNAUTHORIZED, PERMISSION_DENIED, or NOT_READY if this node cannot decide.
    pub async fn authorize_admin(
        &self,
        context: &Context,
        method: &'static str,
    ) -> Result<AdminCall, PeerError> {
        let access = &self.shared.access;
        let mut call = Call::anonymous(self, context, method);
        call.authenticate().await;
        let decision = self.with_state(|state| call.decide(Action::Admin, state));
        if let Err(error) = call.confirm(Action::Admin, decision).await {
            if !(self.trusts_loopback() && call.requester.remote.is_some_and(admin_token::is_local)) {
                return Err(self.deny_admin(&call.requester, error));
            }
            if !access.is_disabled() {
                let _ = access.enforce(&call.requester, Action::Admin, error);
            }
            call.requester.principal = Principal::builtin("localhost", Proof::Loopback);
        }
        Ok(AdminCall(Some((self.clone(), call.requester))))
    }

    pub(crate) fn admin_token(&self) -> Option<&Arc<AdminToken>> {
        self.shared.access.authenticator.admin_token.as_ref()
    }

    fn trusts_loopback(&self) -> bool {
        self.admin_token().is_none() && !self.shared.access.is_strict()
    }

    fn deny_admin(&self, requester: &Requester, error: Error) -> PeerError {
        let unauthorized = |message: &str| PeerError::new(PeerErrorReason::Unauthorized, message);
        match self.shared.access.deny(requester, Action::Admin, error) {
            Error::Unauthenticated(_) if self.trusts_loopback() => unauthorized(admin_token::LOCAL_ONLY),
            Error::Unauthenticated(CredentialError::Missing) => unauthorized(admin_token::MISSING),
            Error::Unauthenticated(CredentialError::Unknown) => unauthorized(admin_token::INVALID),
            Error::Unauthenticated(problem) => unauthorized(&problem.to_string()),
            Error::PermissionDenied(message) => PeerError::new(PeerErrorReason::PermissionDenied, message),
            _ => PeerError::new(
                PeerErrorReason::NotReady,
                "this node cannot check credentials now: try another node, or use the admin token",
            ),
        }
    }
}

impl AdminCall {
    /// A call to an admin service that runs without a [`Service`], and so without an audit log.
    pub(crate) fn standalone() -> Self {
        Self(None)
    }

    /// The caller's subject.
    pub fn subject(&self) -> &str {
        self.0.as_ref().map_or("admin", |(_, requester)| &requester.principal.subject)
    }

    /// Checks that the caller of a long-running call is still authorized.
    ///
    /// # Errors
    /// UNAUTHORIZED or PERMISSION_DENIED.
    pub fn check(&self) -> Result<(), PeerError> {
        let Some((service, requester)) = &self.0 else { return Ok(()) };
        let access = &service.shared.access;
        let decision = service.with_state(|state| access.decide(&requester.principal, Action::Admin, state));
        decision.map_err(|error| service.deny_admin(requester, error))
    }

    /// Starts the audit record of a change. `target` must not contain secrets.
    pub fn audit(&self, target: impl Display) -> AdminAudit {
        let call = self.0.as_ref();
        AdminAudit(
            call.map(|(service, requester)| {
                service.shared.access.audit.admin(requester, &target.to_string())
            }),
        )
    }
}

impl AdminAudit {
    /// Writes the record with the outcome of the change.
    pub fn finish<T, E: Clone + Into<Status>>(self, result: &Result<T, E>) {
        let Some(change) = self.0 else { return };
        let Err(error) = result else { return change.finish("OK") };
        let info = error.clone().into().get_details_error_info();
        change.finish(info.as_ref().map_or("FAILED", |info| &info.reason));
    }
}
