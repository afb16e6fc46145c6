//! Estimates how long a datagram waited in the socket buffer, which is the queue of a UDP worker.

use tokio::time::Instant;

/// A full buffer holds at least twice as many queries. A worker that has not found it empty for longer is taken
/// to be that far behind.
const QUERIES_PER_MARK: usize = 128;

/// The queries that a worker has read since the buffer was last empty.
pub(super) struct Backlog {
    count: usize,
    /// The last two times at which `count` was a multiple of [`QUERIES_PER_MARK`].
    marks: [Instant; 2],
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        Self { count: 0, marks: [now; 2] }
    }

    /// The estimated arrival of the query that was just read.
    pub(super) fn next_arrival(&mut self, now: impl FnOnce() -> Instant) -> Instant {
        self.count += 1;
        if self.count.is_multiple_of(QUERIES_PER_MARK) {
            self.marks = [self.marks[1], now()];
        }
        self.marks[0]
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn delay_follows_the_cost_of_a_query_and_not_the_length_of_the_overload() {
        for cost in [Duration::from_micros(10), Duration::from_millis(1)] {
            let mut now = Instant::now();
            let mut backlog = Backlog::new(now);
            for count in 1..10_000 {
                now += cost;
                let delay = now - backlog.next_arrival(|| now);
                assert!((cost * count.min(128)..cost * 256).contains(&delay), "{delay:?} after {count}");
            }
        }
    }
}
