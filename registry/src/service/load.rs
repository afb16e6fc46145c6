//! Measures queue delay, the signal for load shedding (P/O1).
//!
//! Two delays are sampled on the client runtime: from the arrival of a request to the first poll of its task,
//! and the lateness of a timer. Each 100 ms window contributes the larger of the mean request delay and the
//! timer delay to a moving average. Unlike request counts or CPU usage, delay needs no known capacity (CoDel,
//! RFC 8289; "Overload Control for Scaling WeChat Microservices", 2018).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::admission::Class;

/// The length of a sampling window.
const WINDOW: Duration = Duration::from_millis(100);

/// The time between windows on a node that receives no calls.
const IDLE_WAIT: Duration = Duration::from_secs(5);

/// A window counts only if at least this many calls were waiting on average. With fewer, the delay comes from
/// other processes on the machine, and shedding would not help. By Little's law, the average is the window's
/// total wait divided by its length.
const MIN_WAITING_CALLS: u32 = 4;

/// Caps the delay of one window, so that a pause of the whole machine does not cause seconds of shedding.
const MAX_WINDOW_DELAY: Duration = Duration::from_millis(800);

/// The weight of the newest window in the moving average. A sustained delay shows within half a second, and a
/// single pause has little effect.
const SMOOTHING_WEIGHT: f64 = 0.25;

/// A class is never shed completely, so that recovery is noticed and no client is locked out.
const MAX_SHED_SHARE: f64 = 0.95;

/// The range of the retry delay suggested to a shed client.
const MIN_RETRY: Duration = Duration::from_millis(250);
const MAX_RETRY: Duration = Duration::from_secs(5);

/// The queue delays at which shedding of a class starts and reaches its maximum, in the class order of P/O1.
/// They are well below 1 s, after which a forwarded renewal is useless (P/L2). `None` for classes that are
/// never shed because of delay.
fn thresholds(class: Class) -> Option<(Duration, Duration)> {
    let ms = Duration::from_millis;
    match class {
        Class::StaleRead => Some((ms(20), ms(100))),
        Class::Read => Some((ms(60), ms(300))),
        Class::Register => Some((ms(150), ms(750))),
        Class::Relief | Class::Renewal | Class::Status => None,
    }
}

/// The fraction of a class to shed at this queue delay.
pub(super) fn share(class: Class, delay: Duration) -> f64 {
    let Some((start, full)) = thresholds(class) else { return 0.0 };
    let excess = delay.saturating_sub(start).as_secs_f64();
    (excess / (full - start).as_secs_f64()).min(MAX_SHED_SHARE)
}

/// The retry delay for a shed client, which grows with the queue delay.
pub(super) fn retry_after(class: Class, delay: Duration) -> Duration {
    let Some((start, _)) = thresholds(class) else { return MIN_RETRY };
    MIN_RETRY.mul_f64((delay.as_secs_f64() / start.as_secs_f64()).max(1.0)).min(MAX_RETRY)
}

/// The samples of one window.
#[derive(Debug, Clone, Copy, Default)]
struct Window {
    calls: u64,
    /// The total queue delay of the calls.
    waited: Duration,
    /// How late the window's timer fired.
    timer_delay: Duration,
}

impl Window {
    /// Updates the moving average `previous` with this window.
    fn smooth(self, previous: Duration) -> Duration {
        let mean = self.waited / u32::try_from(self.calls.max(1)).unwrap_or(u32::MAX);
        let is_queueing = self.calls >= MIN_WAITING_CALLS.into() && self.waited >= MIN_WAITING_CALLS * WINDOW;
        let newest =
            if is_queueing { mean.max(self.timer_delay).min(MAX_WINDOW_DELAY) } else { Duration::ZERO };
        previous.mul_f64(1.0 - SMOOTHING_WEIGHT) + newest.mul_f64(SMOOTHING_WEIGHT)
    }
}

/// The queue delay of this node, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct Load {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    calls: AtomicU64,
    waited_us: AtomicU64,
    delay_us: AtomicU64,
    first_call: Notify,
}

impl Load {
    /// Records the time that a call waited for its task to be polled.
    pub fn waited(&self, waited: Duration) {
        if self.shared.calls.fetch_add(1, Ordering::Relaxed) == 0 {
            self.shared.first_call.notify_one();
        }
        self.shared.waited_us.fetch_add(micros(waited), Ordering::Relaxed);
    }

    /// The smoothed queue delay.
    pub fn delay(&self) -> Duration {
        Duration::from_micros(self.shared.delay_us.load(Ordering::Relaxed))
    }

    /// Updates the delay on the current runtime until all other clones are dropped.
    pub async fn measure(self) {
        while Arc::strong_count(&self.shared) > 1 {
            if self.delay().is_zero() {
                let _ = timeout(IDLE_WAIT, self.shared.first_call.notified()).await;
            }
            let due = Instant::now() + WINDOW;
            sleep_until(due).await;
            self.end_window(due.elapsed());
        }
    }

    fn end_window(&self, timer_delay: Duration) {
        let window = Window {
            calls: self.shared.calls.swap(0, Ordering::Relaxed),
            waited: Duration::from_micros(self.shared.waited_us.swap(0, Ordering::Relaxed)),
            timer_delay,
        };
        let delay = window.smooth(self.delay());
        self.shared.delay_us.store(micros(delay), Ordering::Relaxed);
    }

    #[cfg(test)]
    pub(super) fn of(delay: Duration) -> Self {
        let load = Self::default();
        load.shared.delay_us.store(micros(delay), Ordering::Relaxed);
        load
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn busy(wait: Duration) -> Window {
        Window { calls: 100, waited: wait * 100, timer_delay: Duration::ZERO }
    }

    #[test]
    fn classes_are_shed_in_order_and_critical_ones_never() {
        let order = [Class::StaleRead, Class::Read, Class::Register];
        for delay in [0, 10, 30, 70, 100, 200, 500, 5_000].map(|delay| delay * MS) {
            for pair in order.windows(2) {
                assert!(share(pair[0], delay) >= share(pair[1], delay), "{pair:?} at {delay:?}");
            }
            for class in [Class::Relief, Class::Renewal, Class::Status] {
                assert!(share(class, delay) == 0.0, "{class:?} at {delay:?}");
            }
        }
        assert!(share(Class::StaleRead, 19 * MS) == 0.0);
        assert!(share(Class::StaleRead, 60 * MS) > 0.4 && share(Class::Read, 60 * MS) == 0.0);
        assert!(share(Class::Read, 140 * MS) > 0.3 && share(Class::Register, 140 * MS) == 0.0);
        assert!(share(Class::Register, Duration::from_secs(60)) <= MAX_SHED_SHARE);
    }

    #[test]
    fn retry_delay_grows_with_queue_delay() {
        assert_eq!(retry_after(Class::StaleRead, 20 * MS), 250 * MS);
        assert_eq!(retry_after(Class::StaleRead, 80 * MS), 1_000 * MS);
        assert_eq!(retry_after(Class::StaleRead, 60_000 * MS), MAX_RETRY);
        assert!(retry_after(Class::Read, 80 * MS) < retry_after(Class::StaleRead, 80 * MS));
    }

    #[test]
    fn sustained_delay_is_detected_and_decays_quickly() {
        let mut delay = busy(400 * MS).smooth(Duration::ZERO);
        assert_eq!(delay, 100 * MS);
        (0..5).for_each(|_| delay = busy(400 * MS).smooth(delay));
        assert!(delay > 300 * MS, "{delay:?}");
        (0..10).for_each(|_| delay = busy(MS).smooth(delay));
        assert!(delay < 25 * MS, "{delay:?}");
    }

    #[test]
    fn delay_counts_only_when_calls_queue_up() {
        let late = Window { timer_delay: 400 * MS, ..busy(5 * MS) };
        assert_eq!(late.smooth(Duration::ZERO), 100 * MS);
        let few = Window { calls: 3, waited: 3 * 400 * MS, ..late };
        assert_eq!(
            few.smooth(Duration::ZERO),
            Duration::ZERO,
            "too few calls: another process caused the delay"
        );
        let short = Window { waited: 100 * MS, ..late };
        assert_eq!(short.smooth(Duration::ZERO), Duration::ZERO, "only one call waits on average");
    }

    #[test]
    fn machine_pause_decays_within_a_second() {
        let mut delay = busy(30_000 * MS).smooth(Duration::ZERO);
        (0..10).for_each(|_| delay = Window::default().smooth(delay));
        assert!(share(Class::StaleRead, delay) == 0.0, "{delay:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn load_is_measured_until_dropped() {
        let load = Load::default();
        let measuring = tokio::spawn(load.clone().measure());
        for _ in 0..10 {
            (0..100).for_each(|_| load.waited(80 * MS));
            tokio::time::sleep(WINDOW).await;
        }
        assert!(load.delay() > 50 * MS, "{:?}", load.delay());
        drop(load);
        measuring.await.unwrap();
    }
}
