//! Numbers, durations and addresses as text.

use std::fmt::Display;
use std::time::Duration;

use registry_state::InstanceRecord;

/// An unsigned integer with thousands separators.
pub(crate) fn number(value: impl Display) -> String {
    let mut text = value.to_string();
    for index in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(index, ',');
    }
    text
}

/// A duration in the largest unit that fits twice, rounded down.
pub(crate) fn duration(value: Duration) -> String {
    millis(u64::try_from(value.as_millis()).unwrap_or(u64::MAX))
}

/// [`duration`] for milliseconds.
pub(crate) fn millis(value: impl Into<u64>) -> String {
    let value = value.into();
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let (size, unit) =
        units.into_iter().find(|(size, _)| value == *size || value >= 2 * size).unwrap_or((1, "ms"));
    format!("{} {unit}", value / size)
}

pub(crate) fn address(record: &InstanceRecord) -> String {
    registry_state::instance_id_of(&record.content.host, record.content.port.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_readable() {
        assert_eq!(
            [0, 999, 1_000, 100_000, 1_234_567].map(number),
            ["0", "999", "1,000", "100,000", "1,234,567"]
        );
        assert_eq!(
            [0_u32, 1_500, 90_000, 150_000, 3_600_000].map(millis),
            ["0 ms", "1500 ms", "90 s", "2 min", "1 h"]
        );
    }
}
