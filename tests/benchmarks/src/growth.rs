//! Tells a leak from a value that only varies, such as the size of a log that is compacted.

use std::fmt;

/// A value may rise by this much in a quarter of the run. Heaps fragment a little.
const TOLERANCE_PERCENT: u64 = 2;

/// The measurements of one value, in the order of time.
#[derive(Debug, Default)]
pub struct Series(Vec<u64>);

/// The lowest and the highest value in a part of a series.
#[derive(Debug, Clone, Copy)]
pub struct Extremes {
    lowest: u64,
    highest: u64,
}

impl Series {
    pub fn push(&mut self, value: u64) {
        self.0.push(value);
    }

    pub fn quarters(&self) -> [Extremes; 4] {
        let length = self.0.len();

        std::array::from_fn(|quarter| {
            let values = &self.0[quarter * length / 4..(quarter + 1) * length / 4];
            let too_short = "a series has at least four values";

            Extremes {
                lowest: *values.iter().min().expect(too_short),
                highest: *values.iter().max().expect(too_short),
            }
        })
    }

    /// Whether the lowest value has risen in both of the last two quarters. Work causes peaks, but
    /// only a leak raises the level to which a value returns. In the first quarter, caches fill.
    ///
    /// `noise` is how far the level of this value may move by chance.
    pub fn keeps_growing(&self, noise: u64) -> bool {
        let [_, second, third, last] = self.quarters().map(|it| it.lowest);
        let has_risen = |before: u64, after: u64| {
            let tolerance = noise.max(before * TOLERANCE_PERCENT / 100);
            after > before + tolerance
        };

        has_risen(second, third) && has_risen(third, last)
    }
}

impl fmt::Display for Extremes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.lowest, self.highest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeps_growing(value_in_round: fn(u64) -> u64) -> bool {
        Series((0..400).map(value_in_round).collect()).keeps_growing(0)
    }

    #[test]
    fn a_leak_is_found_also_below_larger_peaks() {
        assert!(keeps_growing(|round| 40 + round / 50));
        assert!(keeps_growing(|round| 1_000 + round + round % 10 * 500));
    }

    #[test]
    fn a_cache_and_a_compacted_log_are_no_leaks() {
        assert!(!keeps_growing(|_| 0));
        assert!(!keeps_growing(|round| round.min(180)));
        assert!(!keeps_growing(|round| 100 + round % 70));
    }

    #[test]
    fn only_a_rise_beyond_the_noise_is_a_leak() {
        let series = Series(vec![4_096, 4_608, 5_120, 5_632]);

        assert!(!series.keeps_growing(512));
        assert!(series.keeps_growing(511));
    }
}
