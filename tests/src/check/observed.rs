//! When each revision was first observed.

use super::history::{History, Time};
use super::stream::{self, Step};

/// Observations of revisions, in responses and watch messages.
#[derive(Debug, Default)]
pub struct Observed {
    /// Sorted by time, each with the highest revision observed until then.
    observations: Vec<(Time, u64)>,
}

impl Observed {
    /// Collects the observations from all responses and watch messages.
    pub fn of(history: &History) -> Self {
        let responses = history.operations.iter().filter_map(|call| Some((call.ended?, call.revision()?)));
        let mut observations: Vec<(Time, u64)> = responses.collect();
        for watch in &history.watches {
            observations.extend(stream::read(watch).steps.iter().filter_map(|step| match step {
                Step::Snapshot { at, revision, .. }
                | Step::Group { at, revision, .. }
                | Step::Progress { at, revision } => Some((*at, *revision)),
                Step::Restart { .. } => None,
            }));
        }
        Self::from(observations)
    }

    /// Builds the index from observations in any order.
    pub fn from(mut observations: Vec<(Time, u64)>) -> Self {
        observations.sort_unstable();
        let mut highest = 0;
        for (_, revision) in &mut observations {
            highest = highest.max(*revision);
            *revision = highest;
        }
        Self { observations }
    }

    /// The highest revision observed strictly before `at`. An observation at the same instant may have come
    /// later.
    pub fn before(&self, at: Time) -> u64 {
        let count = self.observations.partition_point(|(seen, _)| *seen < at);
        count.checked_sub(1).map_or(0, |last| self.observations[last].1)
    }

    /// When this revision or a later one was first observed.
    pub fn first(&self, revision: u64) -> Option<Time> {
        let at = self.observations.partition_point(|(_, seen)| *seen < revision);
        self.observations.get(at).map(|(time, _)| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_observation_does_not_count_as_earlier() {
        let second = Time::from_secs(1);
        let observed = Observed::from(vec![(second * 3, 2), (second, 1), (second * 2, 5)]);
        assert_eq!(observed.before(second), 0);
        assert_eq!(observed.before(second * 2), 1);
        assert_eq!(observed.before(second * 9), 5, "the highest, not the last");
        assert_eq!(observed.first(2), Some(second * 2));
        assert_eq!(observed.first(6), None);
    }
}
