//! The leader's handling of writes that involve health checks.

use registry_state::{Operation, Reply};

use super::Writer;
use crate::checks::Checks;
use crate::error::Error;
use crate::model::convert;
use crate::service::Caller;

impl Writer {
    pub(crate) fn with_checks(self, checks: Option<Checks>) -> Self {
        Self { checks, ..self }
    }

    /// Validates probe targets and restarts the timer of a reported TTL check. Returns the reply and its
    /// revision if the write needs no log entry.
    pub(super) async fn consult_checker(
        &self,
        operation: &Operation,
        caller: &Caller,
    ) -> Result<Option<(Reply, u64)>, Error> {
        let Some(checks) = &self.checks else { return Ok(None) };
        let published = self.parts.consensus.published();
        let Operation::ReportCheck(report) = operation else {
            return checks.admit(operation, &published.state).map(|()| None);
        };
        // A check that is not applied yet gets a full TTL when the checker first sees it.
        if let Ok((instance, check)) = published.state.resolve_report(report) {
            checks.renew(instance, check, caller.deadline).await?;
        }
        drop(published);
        // As for leases, a deposed leader must not acknowledge a renewal.
        self.confirm(caller).await?;
        let published = self.parts.consensus.published();
        let resolved = published.state.resolve_report(report);
        let (_, check) = resolved.map_err(|reason| convert::refusal(&reason.into(), operation))?;
        let unchanged = (Reply::StateSet { changed: 0, overridden: 0 }, published.state.revision());
        Ok((check.status == report.status()).then_some(unchanged))
    }
}
