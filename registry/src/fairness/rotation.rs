//! A queue that takes turns between keys.

use std::collections::{HashMap, VecDeque};

use smol_str::SmolStr;

/// A queue that can be nested in a [`Rotation`].
pub(super) trait Queue: Default {
    type Item;

    fn pop(&mut self) -> Option<Self::Item>;

    fn is_empty(&self) -> bool;
}

/// One queue per key. Each `pop` serves the next key, however many items the others have.
#[derive(Debug, Default)]
pub(super) struct Rotation<Q> {
    order: VecDeque<SmolStr>,
    queues: HashMap<SmolStr, Q>,
}

impl<Q: Queue> Rotation<Q> {
    /// The queue of a key. The caller must add an item to it.
    pub(super) fn of(&mut self, key: &SmolStr) -> &mut Q {
        self.queues.entry(key.clone()).or_insert_with(|| {
            self.order.push_back(key.clone());
            Q::default()
        })
    }
}

impl<Q: Queue> Queue for Rotation<Q> {
    type Item = Q::Item;

    fn pop(&mut self) -> Option<Q::Item> {
        let key = self.order.pop_front()?;
        let queue = self.queues.get_mut(&key)?;
        let item = queue.pop();
        if queue.is_empty() {
            self.queues.remove(&key);
        } else {
            self.order.push_back(key);
        }
        item
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}
