//! Failure detector: decides from the heartbeats which nodes are down.
//!
//! The timeout adapts to each node: a node whose heartbeats were late recently gets more time.
//! The timeout is shorter if several other nodes report that the node does not respond either.
//! A distant node has a longer period, and all its timeouts grow with that.

use common::network::watch;
use common::node::{DISTANT_HEARTBEAT_PERIOD, DownReason, HEARTBEAT_PERIOD};
use common::{NodeId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The leader's own agent runs in the same process and reports engine failures immediately. A
/// shorter period would only wake up an idle machine.
const OWN_HEARTBEAT_PERIOD: Duration = Duration::from_secs(5);
const DOWN_AFTER_MIN: Duration = Duration::from_secs(2);
const DOWN_AFTER_PERIODS: u32 = 4;
/// Two missing heartbeats are enough if other nodes confirm that the node does not respond. Then
/// the leader's own connection is not the cause.
const DOWN_AFTER_AGREED: Duration = Duration::from_secs(1);
const DOWN_AFTER_AGREED_PERIODS: u32 = 2;
/// One missing heartbeat is enough if other nodes confirm it, and the node's heartbeats were never
/// later than this part of a period.
const PUNCTUAL_PERIOD_DIVISOR: u32 = 3;
/// A machine that boots or is overloaded can stall for seconds, before any lateness was measured.
/// Its peers get no response then either, so their confirmation does not shorten this time.
const DOWN_AFTER_UNDER_STRAIN: Duration = Duration::from_secs(6);
/// A single witness may use the same bad link as the leader. In a cluster of two it always does.
const WITNESSES_MIN: usize = 2;
/// A node may be late again: by 3 times its worst recent lateness, or 1.5 times its worst older
/// lateness, whichever is more.
const RECENT_LATENESS_HALVES: u32 = 6;
const OLD_LATENESS_HALVES: u32 = 3;
const LATENESS_ALLOWANCE_MAX: Duration = Duration::from_secs(15);
/// Lateness is kept for this many windows of [`WINDOW`]. The last two count as recent.
const WINDOWS: usize = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// How long an agent has to connect again.
const RECONNECT_GRACE_PERIODS: u32 = 10;
/// How long an agent has to return after it has announced its restart.
const RESTART_GRACE: Duration = Duration::from_secs(30);
/// How long an engine may be unavailable while its agent sends heartbeats.
const ENGINE_DOWN_AFTER: Duration = Duration::from_secs(3);
/// An overdue node is checked once more after this time. If the leader itself was delayed, the
/// missing heartbeats may already be in its queue.
const SECOND_CHECK_AFTER: Duration = Duration::from_millis(50);
/// If the leader's own check is later than this part of a period, missing heartbeats do not prove
/// anything.
const OWN_LATENESS_PERIOD_DIVISOR: u32 = 2;
/// After such a delay, every node has at least this time to send a heartbeat.
const GRACE_AFTER_OWN_LATENESS: Duration = Duration::from_secs(1);
/// A backlog that lasts longer than this is a task that spins, and must not prevent failovers.
const BACKLOG_MAX: Duration = Duration::from_secs(600);

/// A node that is not overdue yet counts as silent after so many periods without a heartbeat.
const SILENT_AFTER_PERIODS: u32 = 2;

/// The heartbeats of all nodes, as received by one leader.
#[derive(Debug)]
pub struct Liveness {
    nodes: BTreeMap<NodeId, Watched>,
    /// The node of the leader itself.
    own: NodeId,
    last_check: Timestamp,
    /// When the next check should run. A later check shows that the leader itself was delayed.
    expected_check: Timestamp,
    /// For how long heartbeats may have been waiting in the sockets of the leader.
    backlog: Duration,
}

/// What the leader has observed of one node.
#[derive(Debug, Default)]
struct Watched {
    /// The last heartbeat or new connection.
    last_seen: Timestamp,
    /// This is false before the first contact with this leader and after the agent has
    /// disconnected. Then the node gets more time.
    connected: bool,
    /// This is the leader's own node, whose long period says nothing about the size of the cluster.
    is_own: bool,
    is_distant: bool,
    /// The timeout that the user has set. It replaces the adaptive one.
    down_after: Option<Duration>,
    /// The worst lateness of each window, as a ring buffer that is indexed by the window's number.
    lateness: [Duration; WINDOWS],
    /// The number of the window in which lateness was last recorded.
    window: u64,
    /// Since when the engine is unavailable, and why.
    engine_failure: Option<(Timestamp, String)>,
    restarting: bool,
    /// Its last heartbeat said that the machine boots or is overloaded.
    is_under_strain: bool,
    /// When a check first found the node overdue.
    overdue_since: Option<Timestamp>,
    /// Nodes that this one monitors and that do not respond to it.
    silent_peers: BTreeSet<NodeId>,
    /// Most of the nodes that monitor this one get no response from it.
    is_confirmed_by_peers: bool,
    /// The node's last heartbeat has arrived although its peers get no response, as with a firewall
    /// that blocks only UDP. Or the node was the leader, so there is no data about its link.
    may_be_late: bool,
    /// When its last silence ended.
    silent_until: Timestamp,
}

/// Returns the timeout that applies without a confirmation by other nodes. It is short for reliable
/// nodes, and longer for nodes that swap or have a bad Wi-Fi connection.
fn down_after(period: Duration, allowance: Duration) -> Duration {
    let allowance = allowance.min(LATENESS_ALLOWANCE_MAX);
    DOWN_AFTER_MIN
        .max(period * DOWN_AFTER_PERIODS)
        .max(period + allowance)
}

/// Returns the timeout that applies if other nodes confirm that the node does not respond. An
/// interrupted link affects all of them, so older lateness counts as much as recent lateness here.
fn down_after_agreed(period: Duration, lateness: Duration) -> Duration {
    let allowance = (lateness * RECENT_LATENESS_HALVES / 2).min(LATENESS_ALLOWANCE_MAX);
    DOWN_AFTER_AGREED
        .max(period * DOWN_AFTER_AGREED_PERIODS)
        .max(period + allowance)
}

impl Watched {
    fn new(last_seen: Timestamp) -> Watched {
        Watched {
            last_seen,
            ..Watched::default()
        }
    }

    /// Returns the longest time between its heartbeats.
    fn period(&self) -> Duration {
        if self.is_own {
            OWN_HEARTBEAT_PERIOD
        } else if self.is_distant {
            DISTANT_HEARTBEAT_PERIOD
        } else {
            HEARTBEAT_PERIOD
        }
    }

    fn record_lateness(&mut self, late: Duration, now: Timestamp) {
        // Each window that has begun since the last record reuses the entry of an old one.
        let window = now.0 / common::time::millis(WINDOW);
        let passed = window.saturating_sub(self.window).min(WINDOWS as u64);
        for step in 0..passed {
            self.lateness[((window - step) % WINDOWS as u64) as usize] = Duration::ZERO;
        }

        self.window = window;
        let worst = &mut self.lateness[(window % WINDOWS as u64) as usize];
        *worst = late.max(*worst);
    }

    /// Returns how late the next heartbeat may be, given the lateness of earlier ones.
    fn allowance(&self) -> Duration {
        let of = |window: u64| self.lateness[(window % WINDOWS as u64) as usize];
        let recent = of(self.window).max(of(self.window.wrapping_sub(1)));
        (recent * RECENT_LATENESS_HALVES).max(self.worst_lateness() * OLD_LATENESS_HALVES) / 2
    }

    fn worst_lateness(&self) -> Duration {
        self.lateness.iter().copied().max().unwrap_or_default()
    }

    fn reconnect_grace(&self) -> Duration {
        // A distant node notices later that it has lost its leader.
        let until_noticed = if self.is_distant {
            DISTANT_HEARTBEAT_PERIOD * DOWN_AFTER_PERIODS
        } else {
            Duration::ZERO
        };
        until_noticed + HEARTBEAT_PERIOD * RECONNECT_GRACE_PERIODS
    }

    /// Returns how long after the last contact the node is overdue.
    fn timeout(&self) -> Duration {
        let period = self.period();
        let reconnect_grace = self.reconnect_grace();

        match (self.down_after, self.connected) {
            (_, _) if self.restarting => RESTART_GRACE,
            (Some(fixed), true) => fixed.max(period * 2),
            (Some(fixed), false) => fixed.max(reconnect_grace),
            (None, _) if self.is_under_strain => DOWN_AFTER_UNDER_STRAIN
                .max(reconnect_grace)
                .max(down_after(period, self.allowance())),
            (None, true) => {
                let alone = down_after(period, self.allowance());
                let agreed = down_after_agreed(period, self.worst_lateness());
                let tolerance = period / PUNCTUAL_PERIOD_DIVISOR;
                let is_punctual = self.worst_lateness() <= tolerance && !self.may_be_late;
                match (self.is_confirmed_by_peers, is_punctual) {
                    (true, true) => period + tolerance,
                    // `agreed` may be longer, because older lateness counts more in it.
                    (true, false) => agreed.min(alone),
                    (false, _) => alone,
                }
            }
            // A bad link may also be the reason for the lost connection.
            (None, false) => reconnect_grace.max(down_after(period, self.allowance())),
        }
    }

    /// Returns whether heartbeats are missing, even if the node has more time until it is down.
    fn is_silent(&self, now: Timestamp) -> bool {
        let mut limit = self.period() * SILENT_AFTER_PERIODS;
        if !self.connected {
            limit = limit.max(HEARTBEAT_PERIOD * RECONNECT_GRACE_PERIODS / 2);
        }
        !self.restarting && now.since(self.last_seen) >= limit
    }

    fn note_end_of_silence(&mut self, now: Timestamp) {
        if self.is_silent(now) {
            self.silent_until = now;
        }
    }

    /// Returns when the node must be checked next.
    fn due(&self) -> Timestamp {
        let silent = match self.overdue_since {
            Some(at) => at + SECOND_CHECK_AFTER,
            None => self.last_seen + self.timeout(),
        };
        match &self.engine_failure {
            Some((since, _)) => silent.min(*since + ENGINE_DOWN_AFTER),
            None => silent,
        }
    }

    /// Returns why the node has failed, if it has. A missing heartbeat counts only in the second
    /// check, unless other nodes confirm it.
    fn failure(&mut self, now: Timestamp) -> Option<DownReason> {
        if self.last_seen + self.timeout() <= now {
            let overdue_since = *self.overdue_since.get_or_insert(now);
            if self.is_confirmed_by_peers || overdue_since + SECOND_CHECK_AFTER <= now {
                return Some(DownReason::Silent {
                    for_at_least: now.since(self.last_seen),
                });
            }
        } else {
            self.overdue_since = None;
        }

        let failure = self.engine_failure.as_ref();
        let (_, detail) = failure.filter(|(since, _)| *since + ENGINE_DOWN_AFTER <= now)?;
        Some(DownReason::EngineUnavailable {
            detail: detail.clone(),
        })
    }
}

impl Liveness {
    pub fn new(own: NodeId, now: Timestamp) -> Liveness {
        Liveness {
            nodes: BTreeMap::new(),
            own,
            last_check: now,
            expected_check: now,
            backlog: Duration::ZERO,
        }
    }

    /// Returns the period for the node's welcome. A distant node extends it by itself.
    pub fn heartbeat_period(&self, node: NodeId) -> Duration {
        if node == self.own {
            OWN_HEARTBEAT_PERIOD
        } else {
            HEARTBEAT_PERIOD
        }
    }

    /// Monitors a node from now on, or changes its fixed timeout.
    pub fn watch(&mut self, node: NodeId, down_after: Option<Duration>, now: Timestamp) {
        let watched = self.nodes.entry(node).or_insert_with(|| Watched::new(now));
        watched.down_after = down_after;
        watched.is_own = node == self.own;
    }

    pub fn set_distant(&mut self, node: NodeId, is_distant: bool) {
        if let Some(watched) = self.nodes.get_mut(&node) {
            watched.is_distant = is_distant;
        }
    }

    /// Records that this manager has received Raft heartbeats from the previous leader until
    /// `last_heard`. However long the election took, the agent of that node gets a moment to
    /// connect, unless other nodes confirm that it does not respond.
    pub fn set_last_heartbeat(&mut self, node: NodeId, last_heard: Timestamp) {
        let earliest = self
            .last_check
            .0
            .saturating_sub(common::time::millis(DOWN_AFTER_AGREED));
        let last_heard = last_heard.max(Timestamp(earliest));
        if let Some(watched) = self.nodes.get_mut(&node) {
            watched.last_seen = last_heard;
            watched.connected = true;
            watched.may_be_late = true;
        }
    }

    /// Gives an agent that has announced its restart more time to return.
    pub fn expect_restart(&mut self, node: NodeId) {
        if let Some(watched) = self.nodes.get_mut(&node) {
            watched.restarting = true;
        }
    }

    /// Records that the agent has closed its connection. Then only the agent has stopped, because a
    /// machine that crashes closes no connection. The agent may restart soon, and its tasks are
    /// still running.
    pub fn disconnected(&mut self, node: NodeId) {
        if let Some(watched) = self.nodes.get_mut(&node) {
            watched.connected = false;
        }
    }

    pub fn forget(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    pub fn is_own(&self, node: NodeId) -> bool {
        node == self.own
    }

    pub fn last_contact(&self, node: NodeId) -> Option<Timestamp> {
        self.nodes.get(&node).map(|it| it.last_seen)
    }

    /// Returns whether the node was silent together with another one, whose last heartbeat was at
    /// `since`.
    pub fn was_silent(&self, node: NodeId, since: Timestamp, now: Timestamp) -> bool {
        let Some(watched) = self.nodes.get(&node) else {
            return false;
        };

        let period = watched.period();
        watched.is_silent(now)
            || watched.is_confirmed_by_peers && !watched.may_be_late
            || watched.silent_until > since + period * SILENT_AFTER_PERIODS
    }

    /// Records that the agent has a new connection. The time without one does not count as
    /// lateness, except for the previous leader: it has lost an election by being late.
    pub fn connected(&mut self, node: NodeId, now: Timestamp) {
        if let Some(watched) = self.nodes.get_mut(&node) {
            watched.note_end_of_silence(now);

            // A machine that has rebooted was overdue meanwhile.
            if watched.connected && watched.may_be_late && watched.overdue_since.is_none() {
                let silence = now.since(watched.last_seen);
                watched.record_lateness(silence.saturating_sub(watched.period()), now);
            }

            watched.last_seen = now;
            watched.connected = true;
            watched.restarting = false;
        }
    }

    pub fn on_heartbeat(&mut self, node: NodeId, engine_failure: &str, now: Timestamp) {
        let Some(watched) = self.nodes.get_mut(&node) else {
            return;
        };

        let period = watched.period();
        watched.note_end_of_silence(now);
        // The time of a restart does not count as lateness.
        if watched.connected && !watched.restarting {
            watched.record_lateness(now.since(watched.last_seen).saturating_sub(period), now);
        }

        watched.last_seen = now;
        watched.connected = true;
        watched.restarting = false;
        watched.may_be_late = watched.is_confirmed_by_peers;

        // An engine failure keeps the time of its first report, even if its text changes.
        let since = watched
            .engine_failure
            .take()
            .map_or(now, |(since, _)| since);
        watched.engine_failure =
            (!engine_failure.is_empty()).then(|| (since, engine_failure.to_owned()));
    }

    pub fn set_under_strain(&mut self, node: NodeId, is_under_strain: bool) {
        if let Some(watched) = self.nodes.get_mut(&node) {
            watched.is_under_strain = is_under_strain;
        }
    }

    /// Sets which peers do not respond to this node. Its report counts while its own heartbeats
    /// arrive.
    pub fn set_silent_peers(&mut self, witness: NodeId, silent_peers: &BTreeSet<NodeId>) {
        if let Some(watched) = self.nodes.get_mut(&witness) {
            watched.silent_peers.clone_from(silent_peers);
        }
    }

    /// Decides for each node whether enough other nodes confirm that it does not respond.
    fn count_witnesses(&mut self, now: Timestamp) {
        let is_unsuspected = |it: &Watched| it.silent_peers.is_empty() && !it.is_confirmed_by_peers;
        if self.nodes.values().all(is_unsuspected) {
            return;
        }

        let is_up =
            |it: &Watched| it.connected && it.last_seen + it.period() + DOWN_AFTER_AGREED > now;

        let mut up = 0;
        let mut witnesses = BTreeMap::<NodeId, usize>::new();
        for witness in self.nodes.values().filter(|it| is_up(it)) {
            up += 1;
            for peer in &witness.silent_peers {
                *witnesses.entry(*peer).or_default() += 1;
            }
        }

        let watchers_max = watch::watchers(self.nodes.len());
        for (id, watched) in &mut self.nodes {
            let watchers = (up - usize::from(is_up(watched))).min(watchers_max);
            let witnesses = witnesses.get(id).copied().unwrap_or_default();
            watched.is_confirmed_by_peers = witnesses >= WITNESSES_MIN && witnesses * 2 > watchers;
        }
    }

    /// Returns the nodes that have failed, including those that are already marked as down.
    ///
    /// The leader itself may have been delayed, by a full machine or a stopped process. Then it has
    /// not processed the heartbeats of that time, so every timeout is extended by the delay.
    pub fn overdue(&mut self, now: Timestamp) -> Vec<(NodeId, DownReason)> {
        let late = now.since(self.expected_check);
        if late > HEARTBEAT_PERIOD / OWN_LATENESS_PERIOD_DIVISOR {
            let shift = late + GRACE_AFTER_OWN_LATENESS;
            for watched in self.nodes.values_mut() {
                watched.last_seen = (watched.last_seen + shift).min(now);
                if let Some((since, _)) = &mut watched.engine_failure {
                    *since = (*since + shift).min(now);
                }
            }
        }

        self.excuse_backlog(now);
        self.last_check = now;
        self.count_witnesses(now);
        let failure = |(id, it): (&NodeId, &mut Watched)| Some((*id, it.failure(now)?));
        self.nodes.iter_mut().filter_map(failure).collect()
    }

    pub fn set_backlog(&mut self, length: Duration) {
        self.backlog = length;
    }

    /// The time of a backlog does not count as silence, except for nodes that their peers miss too.
    /// So overload may delay a failover, but does not cause one.
    fn excuse_backlog(&mut self, now: Timestamp) {
        let tolerated = HEARTBEAT_PERIOD / OWN_LATENESS_PERIOD_DIVISOR;
        if !(tolerated..BACKLOG_MAX).contains(&self.backlog) {
            return;
        }

        let shift = self.backlog.min(now.since(self.last_check));
        for watched in self.nodes.values_mut() {
            if !watched.is_confirmed_by_peers || watched.may_be_late {
                watched.last_seen = (watched.last_seen + shift).min(now);
            }
        }
    }

    /// Returns when to call [`Liveness::overdue`] next. The leader measures its own delay against
    /// this time.
    pub fn next_check_at(&mut self, is_up: impl Fn(NodeId) -> bool) -> Option<Timestamp> {
        let mut next: Option<Timestamp> = None;
        for (id, watched) in &self.nodes {
            let due = watched.due();
            if next.is_none_or(|it| due < it) && is_up(*id) {
                next = Some(due);
            }
        }

        let next = next.map(|it| it.max(self.last_check + Duration::from_millis(10)));
        self.expected_check = next.unwrap_or(Timestamp(u64::MAX));
        next
    }
}

#[cfg(test)]
mod tests;
