//! Clocks and random numbers. All other code uses these functions or tokio's clock.

use common::WallTime;
use ring::rand::{SecureRandom, SystemRandom};

/// Reads the wall clock, which may be wrong and may jump.
pub fn wall() -> WallTime {
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place that reads the wall clock"
    )]
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    // A clock before 1970 counts as 1970.
    WallTime(since.map_or(0, common::time::millis))
}

/// Returns the time since the machine booted, including time in suspend.
#[cfg(target_os = "linux")]
pub fn since_boot() -> std::time::Duration {
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME);
    now.expect("every kernel that runs containers has this clock")
        .into()
}

pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the kernel has random numbers once it has booted");
    bytes
}

/// Returns a seed for IDs and delays. For secrets, use [`random_bytes`].
pub fn seed() -> u64 {
    u64::from_le_bytes(random_bytes())
}
