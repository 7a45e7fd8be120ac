//! Whether another node is in the same place as this one, judging by round trips.
//!
//! Load makes a round trip longer, but never shorter. So one short round trip proves that a node is
//! near, however slow the later ones are, and a busy local network does not look distant.

use std::time::Duration;

/// A local network needs a few milliseconds, also with Wi-Fi.
const NEAR_ROUND_TRIP_MAX: Duration = Duration::from_millis(20);
/// A node is distant if none of so many round trips was short.
const SAMPLES_MIN: u32 = 32;

/// The distance to one node, which counts as near at first.
#[derive(Debug, Clone, Copy, Default)]
pub struct Distance {
    is_distant: bool,
    has_short_round_trip: bool,
    long_round_trips: u32,
}

impl Distance {
    pub fn is_distant(self) -> bool {
        self.is_distant
    }

    pub fn add_round_trip(&mut self, round_trip: Duration) {
        if round_trip <= NEAR_ROUND_TRIP_MAX {
            self.has_short_round_trip = true;
            self.is_distant = false;
        } else if !self.has_short_round_trip {
            self.long_round_trips = self.long_round_trips.saturating_add(1);
            self.is_distant |= self.long_round_trips >= SAMPLES_MIN;
        }
    }

    /// Forgets the round trips, because the way to the node may have changed. The result stays
    /// until there is a new one.
    pub fn measure_again(&mut self) {
        self.has_short_round_trip = false;
        self.long_round_trips = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(distance: &mut Distance, count: u32, millis: u64) -> bool {
        for _ in 0..count {
            distance.add_round_trip(Duration::from_millis(millis));
        }
        distance.is_distant()
    }

    #[test]
    fn one_short_round_trip_outweighs_any_load() {
        let distance = &mut Distance::default();
        assert!(!add(distance, SAMPLES_MIN - 1, 80));
        assert!(add(distance, 1, 80));

        assert!(!add(distance, 1, 2));
        assert!(!add(distance, 1_000, 300));
    }

    #[test]
    fn the_result_stays_while_it_is_measured_again() {
        let distance = &mut Distance::default();
        add(distance, 1, 2);

        distance.measure_again();
        assert!(add(distance, SAMPLES_MIN, 80));

        distance.measure_again();
        assert!(add(distance, 1, 80));
    }
}
