//! Resource usage that agents report to the leader, for autoscaling and alerts.

use std::time::Duration;

/// Certificates, schedules and the times of logs depend on the clocks.
const CLOCK_OFFSET_MILLIS_MAX: u64 = 60_000;
/// A disk is almost full if both limits are reached.
const DISK_FREE_PERCENT_MIN: u64 = 10;
const DISK_FREE_BYTES_MIN: u64 = 10 << 30;
/// For so long, an agent reports a failure of its proxy.
pub const PROXY_FAILURES_PERIOD: Duration = Duration::from_secs(600);

string_enum! {
    /// The periods for which agents keep the load in memory.
    #[derive(Default)]
    pub enum HistoryPeriod {
        #[default]
        Hour = "hour",
        Day = "day",
    }
}

impl HistoryPeriod {
    /// Returns the time between two points.
    pub const fn step(self) -> Duration {
        match self {
            HistoryPeriod::Hour => Duration::from_secs(10),
            HistoryPeriod::Day => Duration::from_secs(300),
        }
    }

    pub const fn points(self) -> usize {
        match self {
            HistoryPeriod::Hour => 360,
            HistoryPeriod::Day => 288,
        }
    }
}

/// The load of a task during one sampling interval, or the sum of several tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// The CPU load, where 1000 is one busy core.
    pub millicores: u32,
    /// `None` means that the kernel does not count the memory, or that it was not sampled.
    pub memory_bytes: Option<u64>,
    /// New TCP connections per second.
    pub requests: u32,
}

impl std::ops::Add for Load {
    type Output = Load;

    fn add(self, other: Load) -> Load {
        let memory_bytes = match (self.memory_bytes, other.memory_bytes) {
            (Some(own), Some(others)) => Some(own.saturating_add(others)),
            (known, None) | (None, known) => known,
        };

        Load {
            millicores: self.millicores.saturating_add(other.millicores),
            memory_bytes,
            requests: self.requests.saturating_add(other.requests),
        }
    }
}

/// The resource usage and the health figures that a node reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeLoad {
    /// The CPU load, where 100 means that all cores are busy.
    pub cpu_percent: u32,
    pub memory_bytes: u64,
    pub memory_total_bytes: u64,
    /// The size of the disk with Docker Engine's data.
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    pub temperature_celsius: Option<u32>,
    pub is_under_voltage: bool,
    /// A negative number means that the node's certificate has expired.
    pub certificate_seconds_left: i64,
    /// How often the proxy has crashed or failed to start within [`PROXY_FAILURES_PERIOD`].
    pub proxy_failures: u32,
    /// Whether the proxy has recently refused or cut off a connection because it was at a limit.
    pub was_proxy_full: bool,
}

/// What the agent samples every second, because the task's service is scaled by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScalingMetrics {
    pub cpu: bool,
    pub requests: bool,
}

impl ScalingMetrics {
    pub fn is_empty(self) -> bool {
        self == ScalingMetrics::default()
    }
}

/// Whether a node's clock differs too much from the leader's.
pub fn is_clock_wrong(offset_millis: i64) -> bool {
    offset_millis.unsigned_abs() > CLOCK_OFFSET_MILLIS_MAX
}

pub fn is_disk_almost_full(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes < (total_bytes / 100 * DISK_FREE_PERCENT_MIN).min(DISK_FREE_BYTES_MIN)
}
