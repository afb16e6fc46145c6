//! Replicates RegistryPolicies and namespace quotas to the cluster.
//!
//! Each pass compares the leader's state with the resources, so it also corrects deletions that the operator
//! missed and state that was restored from a backup.

use std::collections::{BTreeMap, BTreeSet};

use registry_proto::internal::{self as api, PeerErrorReason};

use super::BATCH_TIME;
use crate::crd::policy::RegistryPolicy;
use crate::crd::reason::{AccessSynced, Ready};
use crate::crd::security::Mode;
use crate::crd::status::Explanation;
use crate::crd::values::Size;
use crate::members::CallError;
use crate::members::access::Access;
use crate::observed::StatusResult;
use crate::reconcile::observe::View;
use crate::reconcile::subject::Subject;
use crate::security::policies::{PREFIX, Verdict, admit, source_namespace};
use crate::security::stage::ACCESS_LEVEL;
use crate::stores::Scope;
use crate::tenants::writes::report;

/// Returns the condition, unless the cluster uses no security feature.
pub(super) async fn replicate(subject: &Subject<'_>, view: &View) -> Option<Explanation<AccessSynced>> {
    let (owner, context) = (&subject.owner, subject.context);
    let unlisted = context.tenants.unlisted_scopes();
    let policies = admit(context.tenants.policies(|cluster| cluster == (&owner.namespace, &owner.name)));
    let pass = async {
        let Some(((ip, level), token)) = leader(view).zip(view.token.as_ref()) else {
            return Ok(Explanation::new(AccessSynced::Syncing, "waiting for a leader"));
        };
        if level < ACCESS_LEVEL {
            let message =
                format!("policies and quotas need feature level {ACCESS_LEVEL}: upgrade the cluster");
            for (resource, _) in &policies {
                report(&context.client, resource, &Explanation::new(Ready::FeatureLevelTooLow, &message))
                    .await;
            }
            return Ok(Explanation::new(AccessSynced::FeatureLevelTooLow, message));
        }
        let mut access = context.members.access(ip, token)?;
        let stored = delete_obsolete(&mut access, &policies, &unlisted).await?;
        let quotas = set_quotas(subject, &mut access).await;
        for (resource, verdict) in &policies {
            let ready = match verdict {
                Ok(policy) => store(&mut access, policy, stored.get(&policy.name)).await?,
                Err(rejection) => rejection.clone(),
            };
            report(&context.client, resource, &ready).await;
        }
        quotas.map(|()| {
            if unlisted.is_empty() {
                return Explanation::new(
                    AccessSynced::Synced,
                    "the cluster has all accepted policies and quotas",
                );
            }
            let message = "cannot list RegistryPolicies: check the CRD and the operator's permissions";
            Explanation::new(AccessSynced::PoliciesUnavailable, message)
        })
    };
    let condition = match tokio::time::timeout(BATCH_TIME, pass).await {
        Ok(Ok(condition)) => condition,
        Ok(Err(error)) => Explanation::new(AccessSynced::Syncing, format!("retrying: {error}")),
        Err(_) => Explanation::new(AccessSynced::Syncing, "writing policies and quotas"),
    };
    let security = &subject.cluster.spec.security;
    let is_unused =
        security.mode == Mode::Disabled && security.namespace_quotas.is_empty() && policies.is_empty();
    (!is_unused).then_some(condition)
}

/// The leader's address and feature level.
fn leader(view: &View) -> Option<(&str, u32)> {
    let cluster_id = view.observed.before.cluster_id.as_ref()?;
    let leaders = view.observed.pods.iter().filter_map(|pod| match &pod.answer {
        StatusResult::Told(node) if node.leading.is_some() && node.cluster_id == *cluster_id => {
            Some((pod, node))
        }
        _ => None,
    });
    let (pod, node) = leaders.max_by_key(|(_, node)| node.term)?;
    Some((view.addresses.get(&pod.name)?, node.feature_level))
}

/// Deletes the stored policies whose resource is gone or rejected, and returns the others.
async fn delete_obsolete(
    access: &mut Access,
    policies: &[(RegistryPolicy, Verdict)],
    unlisted: &[&Scope],
) -> Result<BTreeMap<String, api::Policy>, CallError> {
    let wanted: BTreeSet<_> = policies.iter().flat_map(|(_, verdict)| verdict).map(|it| &it.name).collect();
    let is_unknown = |namespace: &str| unlisted.iter().any(|scope| scope.contains(namespace));
    let mut kept = BTreeMap::new();
    for policy in access.policies(PREFIX).await? {
        if wanted.contains(&policy.name) || source_namespace(&policy.name).is_none_or(is_unknown) {
            kept.insert(policy.name.clone(), policy);
        } else {
            access.delete_policy(&policy.name).await?;
        }
    }
    Ok(kept)
}

async fn store(
    access: &mut Access,
    policy: &api::Policy,
    stored: Option<&api::Policy>,
) -> Result<Explanation<Ready>, CallError> {
    if stored != Some(policy)
        && let Err(error) = access.put_policy(policy).await
    {
        let reason = match error.refusal() {
            Some(PeerErrorReason::InvalidField) => Ready::Invalid,
            Some(PeerErrorReason::LimitExceeded) => Ready::LimitExceeded,
            _ => return Err(error),
        };
        // The rejected edit may have been meant to revoke access.
        if stored.is_some() {
            access.delete_policy(&policy.name).await?;
        }
        return Ok(Explanation::new(reason, error.to_string()));
    }
    Ok(Explanation::new(Ready::Applied, format!("stored as {}; enforced in Strict mode", policy.name)))
}

async fn set_quotas(subject: &Subject<'_>, access: &mut Access) -> Result<(), CallError> {
    let unlimited =
        |namespace: &String| api::NamespaceQuota { namespace: namespace.clone(), ..Default::default() };
    let mut stored: BTreeMap<_, _> =
        access.quotas().await?.into_iter().map(|it| (it.namespace.clone(), it)).collect();
    for quota in &subject.cluster.spec.security.namespace_quotas {
        let wanted = api::NamespaceQuota {
            namespace: quota.namespace.clone(),
            instances: quota.instances.map(i64::unsigned_abs),
            bytes: quota.user_data.as_ref().map(Size::bytes),
            watches: quota.watches.map(i64::unsigned_abs),
        };
        if stored.remove(&quota.namespace).unwrap_or_else(|| unlimited(&quota.namespace)) != wanted {
            access.set_quota(wanted).await?;
        }
    }
    for namespace in stored.keys() {
        access.set_quota(unlimited(namespace)).await?;
    }
    Ok(())
}
