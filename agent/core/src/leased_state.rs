//! State of containers that run under a lease, stored by the agent and the watchdog. It corrects
//! the engine's reports, which lack kills by the watchdog and unfinished start requests.

use crate::container::{
    ContainerEvent, ContainerEventKind, ListedContainer, OperationFailure, Outcome, Phase,
};

/// The agent writes the first two states. The watchdog turns them into the last two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeasedState {
    /// The start request is about to be sent, or is not answered yet.
    Starting,
    Running,
    /// The lease expired while the container was running.
    KilledByWatchdog,
    /// The lease expired before the container started.
    StartPrevented,
}

impl LeasedState {
    fn was_stopped_by_watchdog(self) -> bool {
        matches!(
            self,
            LeasedState::KilledByWatchdog | LeasedState::StartPrevented
        )
    }

    /// Whether the container may still start. That includes a prevented start: the engine completes
    /// a start request after its client is gone.
    fn is_starting(self) -> bool {
        matches!(self, LeasedState::Starting | LeasedState::StartPrevented)
    }
}

/// Corrects an event of a container. `state` is `None` if the container started without a lease.
#[must_use]
pub fn correct_event(state: Option<LeasedState>, mut event: ContainerEvent) -> ContainerEvent {
    if event.kind.is_end() && state.is_some_and(LeasedState::was_stopped_by_watchdog) {
        event.kind = ContainerEventKind::KilledByWatchdog;
    }
    event
}

/// Corrects the phase of a listed container.
#[must_use]
pub fn correct_listed(state: Option<LeasedState>, mut listed: ListedContainer) -> ListedContainer {
    let Some(state) = state else {
        return listed;
    };

    if state.was_stopped_by_watchdog() && matches!(listed.phase, Phase::Exited(_)) {
        listed.phase = Phase::KilledByWatchdog;
    } else if state.is_starting() && listed.phase == Phase::Created {
        listed.phase = Phase::Starting;
    }
    listed
}

/// Whether a start failed because the watchdog had removed the container.
pub fn was_start_prevented(state: Option<LeasedState>, outcome: &Outcome) -> bool {
    let is_gone = *outcome == Outcome::Started(Err(OperationFailure::NoSuchContainer));
    is_gone && state.is_some_and(LeasedState::was_stopped_by_watchdog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::{ContainerId, Exit};

    #[test]
    fn exit_after_watchdog_kill_is_reported_as_kill() {
        let exit = Exit {
            code: 137,
            out_of_memory: false,
        };
        let died = |state| {
            let kind = ContainerEventKind::Died(exit);
            let task = "000000000000d".parse().unwrap();
            let id = ContainerId("c1".to_owned());
            correct_event(state, ContainerEvent { task, id, kind }).kind
        };
        assert_eq!(
            died(Some(LeasedState::KilledByWatchdog)),
            ContainerEventKind::KilledByWatchdog
        );
        assert_eq!(
            died(Some(LeasedState::StartPrevented)),
            ContainerEventKind::KilledByWatchdog
        );
        assert_eq!(
            died(Some(LeasedState::Running)),
            ContainerEventKind::Died(exit)
        );
        assert_eq!(died(None), ContainerEventKind::Died(exit));
    }

    #[test]
    fn missing_container_counts_as_prevented_start_only_after_watchdog() {
        let is_gone = Outcome::Started(Err(OperationFailure::NoSuchContainer));
        assert!(was_start_prevented(
            Some(LeasedState::StartPrevented),
            &is_gone
        ));
        assert!(!was_start_prevented(Some(LeasedState::Starting), &is_gone));
        assert!(!was_start_prevented(None, &is_gone));
    }
}
