//! Probes of a node whose heartbeat is late. Its kernel answers them, even while its agent waits
//! for a slow SD card. So a machine without power is detected sooner than a busy one.

use crate::lease::BootTime;
use std::time::Duration;

/// The first and the last probe, counted from the last heartbeat. The last one comes after a pause
/// of 400 ms, as on Wi-Fi, even if that has begun just before the next heartbeat.
const FIRST_AFTER: Duration = Duration::from_millis(360);
const LAST_AFTER: Duration = Duration::from_millis(680);
/// The time between probes, and the time in which the last one must be answered.
const PERIOD: Duration = Duration::from_millis(40);

/// The probes since a node's last heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Probes {
    #[default]
    NotSent,
    Unanswered {
        last: BootTime,
    },
    Answered,
}

impl Probes {
    pub(super) fn next_at(self, heartbeat: BootTime) -> Option<BootTime> {
        let end = heartbeat + LAST_AFTER;
        match self {
            Probes::NotSent => Some(heartbeat + FIRST_AFTER),
            Probes::Unanswered { last } if last < end => Some(end.min(last + PERIOD)),
            Probes::Unanswered { .. } | Probes::Answered => None,
        }
    }

    /// Returns when the node counts as unresponsive. The time counts from when the last probe was
    /// really sent, because this node may be delayed itself.
    pub(super) fn timeout_at(self, heartbeat: BootTime) -> Option<BootTime> {
        match self {
            Probes::Unanswered { last } if last >= heartbeat + LAST_AFTER => Some(last + PERIOD),
            Probes::NotSent | Probes::Unanswered { .. } | Probes::Answered => None,
        }
    }
}
