//! Notices a firewall that a user turns on, such as ufw. It would drop the DNS queries of
//! containers and the packets of the tunnels until skep has added its own rules.

use super::Networks;
use runtime::threads::nearest_timer_tick;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How often the kernel is asked whether any rule has changed. That is a single request.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// The kernel does not count changes in the legacy backend of iptables.
const READ_AT_LEAST_EVERY: Duration = Duration::from_secs(600);

pub(crate) async fn run(networks: Networks) {
    let mut read_generation = None;
    let mut read_again_at = Instant::now();
    let mut was_filtering = None;

    loop {
        let generation = overlay::rules_generation().await;

        if generation != read_generation || Instant::now() >= read_again_at {
            read_generation = generation;
            read_again_at = Instant::now() + READ_AT_LEAST_EVERY;

            let is_filtering = overlay::has_input_rules().await;
            if is_filtering && was_filtering == Some(false) {
                networks.repair();
            }
            was_filtering = Some(is_filtering);
        }

        sleep_until(nearest_timer_tick(Instant::now() + POLL_EVERY)).await;
    }
}
