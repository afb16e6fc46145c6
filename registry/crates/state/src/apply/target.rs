//! Resolves a command's target: one instance, or all instances of a lease.

use std::sync::Arc;

use crate::command::Target;
use crate::instance::InstanceRecord;
use crate::reply::Reason;
use crate::state::State;

impl State {
    /// The targeted instances, possibly none. Fails only for a stale incarnation.
    pub(super) fn resolve(&self, target: Option<&Target>) -> Result<Vec<Arc<InstanceRecord>>, Reason> {
        let Some(target) = target else { return Ok(Vec::new()) };
        if target.lease_id != 0 {
            return Ok(self.records_of(target.lease_id));
        }
        let found = self.instance(&target.namespace, &target.service_name, &target.instance_id);
        Ok(self.fence(found, target.incarnation)?.cloned().into_iter().collect())
    }

    /// Checks an instance against the incarnation that a command names; 0 matches any.
    pub(super) fn fence<'a>(
        &self,
        found: Option<&'a Arc<InstanceRecord>>,
        incarnation: u64,
    ) -> Result<Option<&'a Arc<InstanceRecord>>, Reason> {
        match found {
            Some(record) if self.is_lost_incarnation(record, incarnation) => Ok(None),
            Some(record) if incarnation != 0 && incarnation != record.incarnation => {
                Err(Reason::StaleIncarnation { current: record.incarnation })
            }
            found => Ok(found),
        }
    }

    /// Like [`resolve`](Self::resolve), but fails if there are no instances.
    pub(super) fn resolve_some(&self, target: Option<&Target>) -> Result<Vec<Arc<InstanceRecord>>, Reason> {
        let found = self.resolve(target)?;
        if !found.is_empty() {
            return Ok(found);
        }
        let by_lease = target.is_some_and(|target| target.lease_id != 0);
        Err(if by_lease { Reason::LeaseExpired } else { Reason::InstanceNotFound })
    }
}
