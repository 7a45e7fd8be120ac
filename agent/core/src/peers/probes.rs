//! Probes of a node whose heartbeat is late. Its kernel answers them, even while its agent waits
//! for a slow SD card. So a machine without power is detected sooner than a busy one.

use super::timing::Timing;
use crate::lease::BootTime;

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
    pub(super) fn next_at(self, heartbeat: BootTime, timing: &Timing) -> Option<BootTime> {
        let end = heartbeat + timing.last_probe_after;
        match self {
            Probes::NotSent => Some(heartbeat + timing.first_probe_after),
            Probes::Unanswered { last } if last < end => Some(end.min(last + timing.probe_period)),
            Probes::Unanswered { .. } | Probes::Answered => None,
        }
    }

    /// Returns when the node counts as unresponsive. The time counts from when the last probe was
    /// really sent, because this node may be delayed itself.
    pub(super) fn timeout_at(self, heartbeat: BootTime, timing: &Timing) -> Option<BootTime> {
        match self {
            Probes::Unanswered { last } if last >= heartbeat + timing.last_probe_after => {
                Some(last + timing.probe_period)
            }
            Probes::NotSent | Probes::Unanswered { .. } | Probes::Answered => None,
        }
    }
}
