//! A memory budget that no namespace can exhaust.
//!
//! A namespace may grow only while it uses less than three times the free remainder. Alone, it gets three
//! quarters of the budget, and each further namespace gets three quarters of the rest. The rule needs no list
//! of tenants ("Dynamic Queue Length Thresholds", Choudhury and Hahne, 1998).

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use smol_str::SmolStr;
use tokio::sync::Notify;

/// A byte budget shared by all clones.
#[derive(Debug, Clone)]
pub(crate) struct FairBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limit: usize,
    usage: Mutex<Usage>,
    released: Notify,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_namespace: HashMap<SmolStr, usize>,
}

/// Bytes that count against a budget until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: FairBudget,
    namespace: SmolStr,
    bytes: usize,
}

impl FairBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self(Arc::new(Shared { limit, usage: Mutex::default(), released: Notify::new() }))
    }

    pub(crate) fn used(&self) -> usize {
        self.0.usage.lock().total
    }

    /// The bytes that a namespace may still add.
    pub(crate) fn headroom(&self, namespace: &str) -> usize {
        let usage = self.0.usage.lock();
        let own = usage.by_namespace.get(namespace).copied().unwrap_or(0);
        self.0.limit.saturating_sub(usage.total).saturating_mul(3).saturating_sub(own) / 4
    }

    /// Waits until a namespace may add at least one byte.
    pub(crate) async fn wait_for_headroom(&self, namespace: &str) {
        loop {
            let released = self.0.released.notified();
            if self.headroom(namespace) > 0 {
                return;
            }
            released.await;
        }
    }

    /// Counts bytes that already exist, even beyond the limit.
    pub(crate) fn charge(&self, namespace: &SmolStr, bytes: usize) -> Charge {
        let mut charge = Charge { budget: self.clone(), namespace: namespace.clone(), bytes: 0 };
        charge.resize(bytes);
        charge
    }
}

impl Charge {
    pub(crate) fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before == bytes {
            return;
        }
        let mut usage = self.budget.0.usage.lock();
        usage.total = usage.total + bytes - before;
        let own = usage.by_namespace.entry(self.namespace.clone()).or_default();
        *own = *own + bytes - before;
        if *own == 0 {
            usage.by_namespace.remove(&self.namespace);
        }
        drop(usage);
        if bytes < before {
            self.budget.0.released.notify_waiters();
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn greedy_namespaces_leave_headroom_for_the_next() {
        let budget = FairBudget::new(6_400);
        let mut charges = Vec::new();
        for (namespace, share) in [("a", 4_800), ("b", 1_200), ("c", 300)] {
            assert_eq!(budget.headroom(namespace), share);
            charges.push(budget.charge(&namespace.into(), share));
            assert_eq!(budget.headroom(namespace), 0);
        }
        let mut waiting = Box::pin(budget.wait_for_headroom("c"));
        assert!(futures::poll!(&mut waiting).is_pending());
        charges.clear();
        waiting.await;
        assert!(budget.used() == 0 && budget.0.usage.lock().by_namespace.is_empty());
    }
}
