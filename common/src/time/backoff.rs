//! Exponential backoff with jitter.

use std::time::Duration;

/// The delay doubles with each attempt, from `initial` up to `max`. `random` is the jitter.
pub fn delay(initial: Duration, max: Duration, attempt: u32, random: u64) -> Duration {
    let full = doubled(initial, max, attempt);

    // The delay is between half and all of `full`, so that clients that failed together do not
    // retry together.
    let half = full / 2;
    let jitter_max = crate::time::millis(half).max(1);
    let jitter = Duration::from_millis(random % jitter_max);
    half + jitter
}

/// Returns `initial`, doubled this many times, but at most `max`.
pub fn doubled(initial: Duration, max: Duration, doublings: u32) -> Duration {
    let factor = 1 << doublings.min(16);
    initial.saturating_mul(factor).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_up_to_the_maximum() {
        let initial = Duration::from_millis(100);
        let max = Duration::from_secs(1);
        assert_eq!(delay(initial, max, 0, 0), Duration::from_millis(50));
        assert_eq!(delay(initial, max, 3, 0), Duration::from_millis(400));
        assert_eq!(delay(initial, max, 60, 0), Duration::from_millis(500));
        assert!(delay(initial, max, 60, u64::MAX) <= max);
    }
}
