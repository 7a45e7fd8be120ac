//! State of one other node: its liveness, and what is still to be sent to it.

use super::datagram::{Datagram, Nonce, TASKS_MAX};
use super::probes::Probes;
use super::timing::{DISTANT, DISTANT_PERIOD, NEAR, Timing};
use crate::distance::Distance;
use crate::lease::BootTime;
use common::TaskId;
use std::collections::BTreeSet;
use std::time::Duration;

/// A restarting agent has this much time, as with the managers.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// Unacknowledged announcements are sent again after this time.
const RESEND_AFTER: Duration = Duration::from_millis(100);
const ATTEMPTS_MAX: u8 = 16;
/// A node leads the heartbeats only if its last one is more recent than this.
const RECENT: Duration = Duration::from_millis(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Liveness {
    /// No heartbeat since this agent started. The node may be behind a firewall, and its tasks may
    /// still serve, so the managers' map applies.
    #[default]
    Unknown,
    /// The last heartbeat arrived at this time.
    Alive(BootTime),
    /// The agent restarts; it has to respond by then.
    Restarting(BootTime),
    Unresponsive,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// A newer datagram was received before.
    Old,
    /// It may be a replay.
    Unverified,
    Verified,
}

#[derive(Debug, Default)]
pub(super) struct PeerState {
    pub(super) number: u16,
    pub(super) is_watched: bool,
    liveness: Liveness,
    probes: Probes,
    distance: Distance,
    /// The node has measured that this one is distant.
    is_patient: bool,
    /// When this node has sent it the last datagram.
    sent: BootTime,
    /// When the last datagram arrived.
    received: Option<BootTime>,
    /// The nonce of the last datagram that has echoed a recent nonce of this node.
    verified: Nonce,
    /// The nonce of a later datagram that has not, or the default if there is none.
    unverified: Nonce,
    /// The node did not acknowledge in time and has sent nothing since: tasks do not wait for it.
    is_skipped: bool,
    /// Ended tasks of this node that the other node has not acknowledged yet.
    unacknowledged: BTreeSet<TaskId>,
    last_sent: Option<BootTime>,
    /// How often the unacknowledged tasks were sent.
    attempts: u8,
    /// Ended tasks of the other node that this node still has to acknowledge.
    pub(super) to_acknowledge: BTreeSet<TaskId>,
    /// The position of the restarted task with which the next datagram begins.
    next_restarted: usize,
}

impl PeerState {
    pub(super) fn update(&mut self, number: u16, is_watched: bool) {
        self.number = number;
        if self.is_watched == is_watched {
            return;
        }

        self.is_watched = is_watched;
        // Unwatched nodes send no regular heartbeats, so a timeout would mean nothing.
        self.liveness = Liveness::Unknown;
        // Tasks wait for a newly watched node only after it has sent a datagram.
        self.is_skipped = is_watched;
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        self.liveness == Liveness::Unresponsive
    }

    pub(super) fn is_distant(&self) -> bool {
        self.distance.is_distant()
    }

    /// A node waits longer if either of the two has measured a distance, but sends less only if
    /// both have. So neither misses a heartbeat while they disagree.
    pub(super) fn timing(&self) -> &'static Timing {
        if self.is_distant() || self.is_patient {
            &DISTANT
        } else {
            &NEAR
        }
    }

    /// Whether it needs no heartbeat in this round.
    pub(super) fn skips_round(&self, now: BootTime) -> bool {
        self.is_distant() && self.is_patient && now < self.sent + DISTANT_PERIOD
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.liveness == Liveness::Unknown
    }

    /// Returns the start of its agent from which the last verified datagram was.
    pub(super) fn incarnation(&self) -> u64 {
        self.verified.incarnation
    }

    /// An unwatched node sends heartbeats to this one only to refute failure reports.
    pub(super) fn refutes_reports(&self, now: BootTime) -> bool {
        !self.is_watched
            && self
                .received
                .is_some_and(|at| at + self.timing().timeout > now)
    }

    pub(super) fn was_alive_recently(&self, now: BootTime) -> bool {
        let is_recent = matches!(self.liveness, Liveness::Alive(at) if at + RECENT > now);
        is_recent && !self.is_distant()
    }

    pub(super) fn receive(
        &mut self,
        datagram: &Datagram,
        own_incarnation: u64,
        now: BootTime,
    ) -> Freshness {
        let nonce = datagram.nonce;
        if nonce.incarnation == self.verified.incarnation && nonce.at <= self.verified.at {
            return Freshness::Old;
        }

        self.is_skipped = false;
        self.received = Some(now);

        let age_max = self.timing().nonce_age_max;
        let is_recent = |it: &Nonce| it.incarnation == own_incarnation && it.at + age_max >= now;
        if !datagram.echoed.iter().any(is_recent) {
            // It may have restarted, and then needs a heartbeat soon.
            self.is_patient = false;
            self.unverified = nonce;
            return Freshness::Unverified;
        }

        self.verified = nonce;
        self.unverified = Nonce::default();
        self.is_patient = datagram.is_distant;

        if let Some(echoed) = datagram.echoed.last().filter(|it| is_recent(it)) {
            let delay = Duration::from_millis(datagram.echo_delay_millis.into());
            let round_trip = echoed.at.until(now).saturating_sub(delay);
            self.distance.add_round_trip(round_trip);
        }

        // Only a verified datagram counts as a heartbeat, so a replay keeps no node alive.
        if self.is_watched {
            self.probes = Probes::NotSent;
            self.liveness = if datagram.is_restarting {
                Liveness::Restarting(now + RESTART_TIMEOUT)
            } else {
                Liveness::Alive(now)
            };
        }
        Freshness::Verified
    }

    /// Makes the datagram a heartbeat. Its nonces prove to the other node that this one is alive.
    pub(super) fn add_heartbeat(&mut self, datagram: &mut Datagram, now: BootTime) {
        let nonces = [self.verified, self.unverified].into_iter();
        datagram.echoed = nonces.filter(|it| *it != Nonce::default()).collect();

        let delay = self.received.map_or(Duration::ZERO, |at| at.until(now));
        datagram.echo_delay_millis = u16::try_from(delay.as_millis()).unwrap_or(u16::MAX);
        datagram.is_distant = self.is_distant();

        self.sent = now;
    }

    /// Restarts the timeout, because this node was delayed and may not have read the heartbeats of
    /// the other node yet.
    pub(super) fn extend_timeout(&mut self, now: BootTime) {
        if let Liveness::Alive(at) = &mut self.liveness {
            *at = now;
            self.probes = Probes::NotSent;
        }
    }

    pub(super) fn update_liveness(&mut self, now: BootTime) {
        if self.timeout_at().is_some_and(|at| at <= now) {
            self.liveness = Liveness::Unresponsive;
            // It may return in another place.
            self.distance.measure_again();
        }
    }

    pub(super) fn timeout_at(&self) -> Option<BootTime> {
        match self.liveness {
            Liveness::Alive(heartbeat) => {
                let latest = heartbeat + self.timing().timeout;
                match self.probes.timeout_at(heartbeat, self.timing()) {
                    Some(probe_timeout) => Some(probe_timeout.min(latest)),
                    None => Some(latest),
                }
            }
            Liveness::Restarting(until) => Some(until),
            Liveness::Unknown | Liveness::Unresponsive => None,
        }
    }

    pub(super) fn next_probe_at(&self) -> Option<BootTime> {
        let Liveness::Alive(at) = self.liveness else {
            return None;
        };
        self.probes.next_at(at, self.timing())
    }

    /// Returns whether a probe is due, and records it as sent.
    pub(super) fn take_probe(&mut self, now: BootTime) -> bool {
        let is_due = self.next_probe_at().is_some_and(|at| at <= now);
        if is_due {
            self.probes = Probes::Unanswered { last: now };
        }
        is_due
    }

    pub(super) fn is_probed(&self) -> bool {
        matches!(
            (self.liveness, self.probes),
            (Liveness::Alive(_), Probes::Unanswered { .. })
        )
    }

    pub(super) fn probe_answered(&mut self) {
        if self.is_probed() {
            self.probes = Probes::Answered;
        }
    }

    pub(super) fn queue_ended(&mut self, tasks: &[TaskId]) {
        self.unacknowledged.extend(tasks);
        self.send_at_once();
    }

    pub(super) fn acknowledge(&mut self, tasks: &[TaskId]) {
        let before = self.unacknowledged.len();
        self.unacknowledged.retain(|it| !tasks.contains(it));
        if self.unacknowledged.len() < before {
            // The next datagram carries the tasks that did not fit into the last one.
            self.send_at_once();
        }
    }

    /// Makes the unacknowledged tasks due, with a new count of attempts.
    fn send_at_once(&mut self) {
        self.last_sent = None;
        self.attempts = 0;
    }

    /// Stops waiting for the acknowledgement. A node that never sent anything may be about to
    /// start: it still gets the announcement for a while.
    pub(super) fn stop_waiting(&mut self, task: TaskId) {
        if self.is_skipped {
            return;
        }

        let was_unacknowledged = self.unacknowledged.remove(&task);
        if was_unacknowledged {
            self.is_skipped = true;
        }
    }

    /// Whether a task has to wait for this node's acknowledgement.
    pub(super) fn awaits_acknowledgement(&self, task: TaskId) -> bool {
        !self.is_skipped && !self.is_unresponsive() && self.unacknowledged.contains(&task)
    }

    /// Returns when to send the unacknowledged tasks, which may be in the past.
    pub(super) fn next_send_at(&self) -> Option<BootTime> {
        if self.unacknowledged.is_empty() || self.is_unresponsive() {
            return None;
        }

        match self.last_sent {
            Some(at) => Some(at + RESEND_AFTER),
            None => Some(BootTime(0)),
        }
    }

    pub(super) fn ended_to_send(&mut self, now: BootTime) -> Vec<TaskId> {
        let tasks: Vec<TaskId> = self
            .unacknowledged
            .iter()
            .copied()
            .take(TASKS_MAX)
            .collect();
        if !tasks.is_empty() {
            self.last_sent = Some(now);
            self.attempts += 1;
        }

        if self.attempts == ATTEMPTS_MAX {
            self.unacknowledged.clear();
            self.attempts = 0;
        }
        tasks
    }

    /// Returns as many restarted tasks as fit beside `ended_count` others. They take turns.
    pub(super) fn restarted_to_send(&mut self, all: &[TaskId], ended_count: usize) -> Vec<TaskId> {
        if all.is_empty() {
            return Vec::new();
        }

        let first = self.next_restarted % all.len();
        let count = all.len().min(TASKS_MAX - ended_count);
        self.next_restarted = first + count;

        all.iter()
            .cycle()
            .skip(first)
            .take(count)
            .copied()
            .collect()
    }

    pub(super) fn has_acknowledgement(&self, is_applied: impl Fn(TaskId) -> bool) -> bool {
        self.to_acknowledge.iter().any(|it| is_applied(*it))
    }

    /// Removes and returns the acknowledgements that are due. Each is sent once: if it is lost, the
    /// other node asks again.
    pub(super) fn acknowledgements_to_send(
        &mut self,
        is_applied: impl Fn(TaskId) -> bool,
    ) -> Vec<TaskId> {
        let ready: Vec<TaskId> = self
            .to_acknowledge
            .iter()
            .copied()
            .filter(|it| is_applied(*it))
            .take(TASKS_MAX)
            .collect();

        self.to_acknowledge.retain(|it| !ready.contains(it));
        ready
    }
}
