//! Detects growth over time by linear regression with a confidence bound.

/// Consecutive samples are averaged into this many groups. A disturbance such as a snapshot affects
/// neighboring samples together but groups almost independently, so the groups' residuals estimate the noise.
const GROUPS: usize = 12;

/// Student's t for one-sided 99% confidence and `GROUPS - 2` degrees of freedom.
const T: f64 = 2.764;

/// A regression line.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Trend {
    /// Growth per unit of time.
    pub slope: f64,
    /// With 99% confidence, the true slope is at least `slope - noise`.
    pub noise: f64,
}

impl Trend {
    /// Fits a least-squares line to `(time, value)` samples sorted by time. Returns `None` if there are fewer
    /// samples than groups.
    pub fn of(samples: &[(f64, f64)]) -> Option<Self> {
        if samples.len() < GROUPS {
            return None;
        }
        let bound = |group: usize| group * samples.len() / GROUPS;
        let groups = (0..GROUPS).map(|group| mean(&samples[bound(group)..bound(group + 1)]));
        let groups: Vec<(f64, f64)> = groups.collect();
        let (time, value) = mean(&groups);
        let spread: f64 = groups.iter().map(|(x, _)| (x - time).powi(2)).sum();
        let slope = groups.iter().map(|(x, y)| (x - time) * (y - value)).sum::<f64>() / spread;
        let residuals: f64 = groups.iter().map(|(x, y)| (y - value - slope * (x - time)).powi(2)).sum();
        let error = (residuals / (GROUPS - 2) as f64 / spread).sqrt();
        Some(Self { slope, noise: T * error })
    }

    /// Whether the slope exceeds `growth` by more than the noise.
    pub fn is_above(&self, growth: f64) -> bool {
        self.slope - self.noise > growth
    }
}

fn mean(samples: &[(f64, f64)]) -> (f64, f64) {
    let sum = samples.iter().fold((0.0, 0.0), |(x, y), sample| (x + sample.0, y + sample.1));
    (sum.0 / samples.len() as f64, sum.1 / samples.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An hour of samples, one every 10 s. Sample `n` is `100 + value(n)`.
    fn hour(value: impl Fn(u32) -> f64) -> Vec<(f64, f64)> {
        (0..360).map(|number| (f64::from(number) / 360.0, 100.0 + value(number))).collect()
    }

    /// A square wave of amplitude 3 that flips every two minutes.
    fn waves(number: u32) -> f64 {
        if (number / 12).is_multiple_of(2) { 3.0 } else { -3.0 }
    }

    #[test]
    fn detects_growth_despite_periodic_noise() {
        let flat = Trend::of(&hour(waves)).unwrap();
        assert!(!flat.is_above(1.0), "{flat:?}");
        let grows = Trend::of(&hour(|number| waves(number) + f64::from(number) / 60.0)).unwrap();
        assert!((grows.slope - 6.0).abs() < 2.0 && grows.is_above(1.0), "{grows:?}");
    }

    #[test]
    fn straight_line_has_exact_slope_and_no_noise() {
        let line = Trend::of(&hour(|number| f64::from(number) / 360.0 * 2.0)).unwrap();
        assert!((line.slope - 2.0).abs() < 1e-6 && line.noise < 1e-6, "{line:?}");
        assert!(line.is_above(1.9) && !line.is_above(2.1));
        assert_eq!(Trend::of(&hour(waves)[..11]), None);
    }
}
