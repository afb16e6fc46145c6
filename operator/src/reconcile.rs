//! One look at one cluster, and at most one step: observe → plan → report → act.
//!
//! What will be done is reported before it is done, so that the status never lags behind what happens, and
//! the id of a cluster is recorded before anything is founded under it. Reporting takes time: before a pod is
//! deleted, the members are asked once more.

use kube::runtime::controller::Action;

use crate::context::Context;
use crate::error::Error;
use crate::plan::{self, Step};
use crate::stores::Guarded;

mod act;
#[cfg(test)]
mod backup_test;
#[cfg(test)]
mod claims_test;
#[cfg(test)]
mod listeners_test;
mod objects;
mod observe;
#[cfg(test)]
mod policy_test;
#[cfg(test)]
mod precondition_test;
#[cfg(test)]
mod refusal_test;
mod report;
#[cfg(test)]
mod roll_test;
#[cfg(test)]
mod scenario_test;
mod security;
#[cfg(test)]
mod security_test;
mod subject;
#[cfg(test)]
mod upgrade_test;

pub(crate) use security::secrets::Secrets;
use subject::Subject;

/// Looks at the cluster, does what is next, and says when to look again.
///
/// # Errors
/// Something could not be read or done. The next look begins anew.
pub(crate) async fn reconcile(guarded: &Guarded, context: &Context) -> Result<Action, Error> {
    let cluster = match &guarded.0 {
        Ok(cluster) => cluster,
        Err(invalid) => return Err(report::unreadable(guarded, invalid, context).await),
    };
    let subject = Subject::new(cluster, context)?;
    let mut view = Box::pin(observe::observe(&subject)).await?;
    subject.memory.share_credentials(view.token.clone());
    let mut plan = plan::plan(&view.observed);
    let security = security::maintain(&subject, &view).await;
    plan.requeue_after = security.requeue_after(&view, plan.requeue_after);
    Box::pin(report::report(&subject, &view, &plan, &security)).await?;
    let Some(step) = &plan.step else { return Ok(Action::requeue(plan.requeue_after)) };
    if matches!(step, Step::DeletePod { .. }) {
        view = Box::pin(observe::observe(&subject)).await?;
        if plan::plan(&view.observed).step.as_ref() != Some(step) {
            return Ok(Action::requeue(plan.requeue_after));
        }
    }
    tracing::info!(kind = step.kind(), "{step}");
    act::act(&subject, &view, step).await?;
    context.metrics.stepped(step.kind());
    context.crash.pass(step.kind());
    Ok(Action::requeue(plan.requeue_after))
}
