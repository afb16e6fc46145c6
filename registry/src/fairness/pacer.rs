//! Runs bulk work in short slices, so that renewals and writes never queue behind it.
//!
//! A task scheduler is first come, first served: if one change woke 10,000 watchers, the next renewal would wait
//! for all of them. The pacer instead wakes one slice of work and yields. The runtime resumes it only after the
//! woken tasks have run and the sockets have been polled, so any other request waits for about one slice.
//!
//! Work is measured in bytes instead of time, which keeps simulations deterministic.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use smol_str::SmolStr;

use super::rotation::{Queue, Rotation};
use super::wait_list::{Signal, WaitList, is_abandoned};

/// The work between two yields: about a millisecond.
const SLICE_BYTES: usize = 1 << 20;

/// The fixed cost of waking a task and writing to a socket, as the bytes that take as long to send.
const MESSAGE_BYTES: usize = 32 << 10;

/// A response of at most this size is not bulk work. It needs neither a turn nor a memory budget.
pub(crate) const SMALL_BYTES: usize = 16 << 10;

/// The party that work is done for. Namespaces take turns, and so do the services of each namespace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lane {
    pub(crate) namespace: SmolStr,
    /// Empty for work that covers several services.
    pub(crate) service: SmolStr,
}

impl Lane {
    pub(crate) fn new(namespace: &str, service: &str) -> Self {
        Self { namespace: namespace.into(), service: service.into() }
    }
}

/// The bulk work of a node. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pacer(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    waiting: Rotation<Rotation<Groups>>,
    /// The work admitted since the last yield.
    spent: usize,
    is_running: bool,
}

/// The waiters of one lane, in groups with the same cost per waiter.
#[derive(Debug, Default)]
struct Groups(VecDeque<(VecDeque<Arc<Signal>>, usize)>);

impl Queue for Groups {
    type Item = (Arc<Signal>, usize);

    fn pop(&mut self) -> Option<Self::Item> {
        let (signals, cost) = self.0.front_mut()?;
        let next = signals.pop_front().map(|signal| (signal, *cost));
        if signals.is_empty() {
            self.0.pop_front();
        }
        next
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Pacer {
    /// Waits until the caller may encode or send `bytes`. This does not wait on a node without bulk work.
    pub(crate) async fn turn(&self, lane: &Lane, bytes: usize) {
        let cost = MESSAGE_BYTES + bytes;
        {
            let mut state = self.0.lock();
            if state.spent < SLICE_BYTES && state.waiting.is_empty() {
                state.spent += cost;
                return;
            }
        }
        let (signal, mut list) = (Arc::default(), WaitList::default());
        list.push(&signal);
        self.enqueue(lane, list, cost);
        signal.wait().await;
    }

    /// Counts work whose size was unknown before its turn.
    pub(crate) fn spend(&self, bytes: usize) {
        let mut state = self.0.lock();
        state.spent = state.spent.saturating_add(bytes);
    }

    /// Empties `list` and wakes its tasks in turn, each to send a small response. The time that this call takes
    /// does not depend on their number, and it may be made from any thread.
    pub(crate) fn release(&self, lane: &Lane, list: &mut WaitList) {
        self.enqueue(lane, std::mem::take(list), MESSAGE_BYTES);
    }

    fn enqueue(&self, lane: &Lane, list: WaitList, cost: usize) {
        let Some(runtime) = list.runtime else { return };
        let mut state = self.0.lock();
        state.waiting.of(&lane.namespace).of(&lane.service).0.push_back((list.signals, cost));
        if !std::mem::replace(&mut state.is_running, true) {
            drop(state);
            runtime.spawn(self.clone().run());
        }
    }

    async fn run(self) {
        while self.wake_slice() {
            tokio::task::yield_now().await;
            self.0.lock().spent = 0;
        }
    }

    /// Returns false, and ends the run, if no waiter remains.
    fn wake_slice(&self) -> bool {
        loop {
            let mut state = self.0.lock();
            if state.spent >= SLICE_BYTES {
                return true;
            }
            let Some((signal, cost)) = state.waiting.pop() else {
                state.is_running = false;
                return false;
            };
            state.spent += if is_abandoned(&signal) { 0 } else { cost };
            // The apply task takes this lock too.
            drop(state);
            signal.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    type Log = Arc<Mutex<Vec<&'static str>>>;

    /// Releases `count` tasks that each log `service` when they wake.
    fn release(pacer: &Pacer, tasks: &mut JoinSet<()>, log: &Log, lane: [&'static str; 2], count: usize) {
        let mut list = WaitList::default();
        for _ in 0..count {
            let (signal, log) = (Arc::<Signal>::default(), log.clone());
            list.push(&signal);
            tasks.spawn(async move {
                signal.wait().await;
                log.lock().push(lane[1]);
            });
        }
        pacer.release(&Lane::new(lane[0], lane[1]), &mut list);
    }

    #[tokio::test]
    async fn other_tasks_run_between_slices() {
        let (pacer, mut tasks, log) = (Pacer::default(), JoinSet::new(), Log::default());
        release(&pacer, &mut tasks, &log, ["a", "popular"], 10_000);
        let mut woken = 0;
        while woken < 10_000 {
            yield_now().await;
            let before = std::mem::replace(&mut woken, log.lock().len());
            assert!(woken - before <= 2 * SLICE_BYTES / MESSAGE_BYTES, "{before} to {woken}");
        }
    }

    #[tokio::test]
    async fn namespaces_and_services_take_turns() {
        let (pacer, mut tasks, log) = (Pacer::default(), JoinSet::new(), Log::default());
        for service in ["1", "2", "3", "4", "5", "6", "7"] {
            release(&pacer, &mut tasks, &log, ["a", service], 1_000);
        }
        release(&pacer, &mut tasks, &log, ["a", "sibling"], 10);
        release(&pacer, &mut tasks, &log, ["b", "neighbor"], 10);
        tasks.join_all().await;
        let last = |name| log.lock().iter().rposition(|entry| *entry == name).unwrap();
        // The tasks of one slice of 32 run in any order.
        assert!(last("neighbor") < 32 && last("sibling") < 128, "{:?}", &log.lock()[..100]);
    }

    #[tokio::test]
    async fn canceled_turn_does_not_block_later_ones() {
        let (pacer, lane) = (Pacer::default(), Lane::default());
        pacer.turn(&lane, SLICE_BYTES).await;
        assert!(futures::poll!(Box::pin(pacer.turn(&lane, SLICE_BYTES))).is_pending());
        pacer.turn(&lane, 0).await;
        assert_eq!(pacer.0.lock().spent, MESSAGE_BYTES);
    }
}
