//! Elections, and the real leader with the simulated log and network.

use crate::background::Background;
use crate::checks;
use crate::world::{LastLeader, SimEvent, World};
use common::image::NodeImage;
use common::{IdGen, NodeId, Stamp, Timestamp, Version};
use manager_core::background::Driver;
use manager_core::leader::outbox::Outbox;
use manager_core::leader::{Heartbeat, Input, Leader, Output, PreviousLeader, SessionId, Uplink};
use manager_core::state::change::Batch;
use manager_core::state::outcome::Event;
use manager_core::status::ClusterView;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Cluster time when the world begins.
const EPOCH: u64 = 1_000_000;
/// The clock of a new leader may be behind that of the previous leader by this much.
const CLOCK_BEHIND_MS: u64 = 3_000;
/// The real leader gives up sooner after it has lost its quorum.
const ISOLATED_MS_MAX: u64 = 20_000;
const RAFT_HEARTBEAT_MS: u64 = 400;

pub(crate) struct LeaderProcess {
    pub(crate) node: NodeId,
    pub(crate) term: u64,
    pub(crate) core: Leader,
    pub(crate) background: Background,
    wake: Option<u64>,
    pub(crate) sessions: BTreeMap<SessionId, NodeId>,
    pub(crate) outboxes: BTreeMap<SessionId, Outbox>,
    /// How far its clock is behind the world's.
    behind: u64,
    pub(crate) known: DeliveredInputs,
    /// The last time when it had a quorum.
    quorum_at: Timestamp,
    pub(crate) is_isolated: bool,
}

/// The inputs that a leader has received, recorded at delivery for the checks.
#[derive(Debug)]
pub(crate) struct DeliveredInputs {
    pub(crate) since: u64,
    pub(crate) previous_leader: LastLeader,
    pub(crate) last_contact: BTreeMap<NodeId, u64>,
    /// The unresponsive peers of each node.
    silent_peers: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// Nodes that at least two others reported as unresponsive since the last contact.
    pub(crate) confirmed_unreachable: BTreeSet<NodeId>,
    pub(crate) images: BTreeMap<NodeId, BTreeSet<String>>,
    pub(crate) committed: Version,
    pub(crate) proposals_under_way: u32,
    /// The leader may have the state before the events about it.
    pub(crate) events_under_way: u32,
}

impl DeliveredInputs {
    fn witness(&mut self, witness: NodeId, silent: &BTreeSet<NodeId>) {
        self.confirmed_unreachable.remove(&witness);
        self.silent_peers.insert(witness, silent.clone());
        for node in silent {
            if self
                .silent_peers
                .values()
                .filter(|it| it.contains(node))
                .count()
                > 1
            {
                self.confirmed_unreachable.insert(*node);
            }
        }
    }
}

fn names(images: &[NodeImage]) -> BTreeSet<String> {
    images
        .iter()
        .flat_map(|it| it.references.iter().cloned())
        .collect()
}

impl LeaderProcess {
    pub(crate) fn expect_events(&mut self) {
        self.known.events_under_way += 1;
    }

    fn record(&mut self, input: &Input, now: u64) {
        match input {
            Input::SessionOpened { session, hello, .. } => {
                let Some(node) = self.sessions.get(session) else {
                    return;
                };
                self.known.last_contact.insert(*node, now);
                match &hello.images {
                    Some(images) => self.known.images.insert(*node, names(images)),
                    None => self.known.images.remove(node),
                };
            }
            Input::Heartbeat { session, heartbeat } => {
                if let Some(node) = self.sessions.get(session) {
                    self.known.last_contact.insert(*node, now);
                    self.known.witness(*node, &heartbeat.silent_peers);
                }
            }
            Input::Images { session, images } => {
                if let Some(node) = self.sessions.get(session) {
                    self.known.images.insert(*node, names(images));
                }
            }
            Input::Committed { version, .. } => {
                self.known.committed = *version;
                self.known.proposals_under_way -= 1;
            }
            Input::ProposalFailed => self.known.proposals_under_way -= 1,
            Input::StateChanged { .. }
            | Input::SessionClosed { .. }
            | Input::SessionRefused { .. }
            | Input::TaskReports { .. }
            | Input::Volumes { .. }
            | Input::Paths { .. }
            | Input::Replications { .. }
            | Input::OtherWriters { .. }
            | Input::Primary { .. }
            | Input::Loads { .. }
            | Input::Traffic { .. }
            | Input::Described { .. }
            | Input::Backlog(_)
            | Input::QuorumConfirmed { .. }
            | Input::SessionCongested { .. }
            | Input::SessionDrained { .. }
            | Input::UplinkChecked(_)
            | Input::DeliveryEnded { .. }
            | Input::SplitProbed { .. }
            | Input::Network { .. }
            | Input::AddressesProbed { .. }
            | Input::Disconnect { .. } => {}
        }
    }
}

impl World {
    /// Cluster time.
    pub(crate) fn stamp(&self) -> Stamp {
        match &self.leader {
            Some(leading) => Stamp {
                at: Timestamp(EPOCH + self.now - leading.behind),
                wall: self.wall(leading.node),
            },
            None => Stamp {
                at: self.log.state().clock().at.max(Timestamp(EPOCH)),
                wall: self.wall(self.managers.first().copied().unwrap_or(NodeId(0))),
            },
        }
    }

    /// Returns what `skep status` would read, or `None` without a leader.
    pub(crate) fn view(&self) -> Option<ClusterView<'_>> {
        let leader = &self.leader.as_ref()?.core;

        Some(ClusterView {
            state: self.log.state(),
            reported: leader.reported(),
            waiting: leader.waiting(),
            now: self.stamp(),
        })
    }

    pub(crate) fn elect(&mut self) {
        let next = 1_000 + self.rng.below(1_000);
        self.after(next, SimEvent::Election);
        if let Some(leading) = &self.leader {
            if self.has_quorum(leading.node) {
                let node = leading.node;
                let at = self.now;
                self.last_leader = LastLeader::Silent { node, at };
                return;
            }
            self.isolate_leader();
        }
        let able: Vec<NodeId> = self
            .managers
            .iter()
            .copied()
            .filter(|it| self.has_quorum(*it))
            .collect();
        if !able.is_empty() {
            let node = able[self.rng.below(able.len() as u64) as usize];
            self.start_leader(node);
        }
    }

    fn start_leader(&mut self, node: NodeId) {
        self.terms += 1;
        let term = self.terms;
        self.trace_line(|| format!("{node} leads in term {term}"));
        // Never before the last stamp in the log.
        let earliest = self
            .log
            .state()
            .clock()
            .at
            .0
            .max(EPOCH + self.now.min(CLOCK_BEHIND_MS));
        let latest = (EPOCH + self.now).max(earliest);
        let at = self.between(earliest.max(latest.saturating_sub(CLOCK_BEHIND_MS)), latest);
        let behind = (EPOCH + self.now).saturating_sub(at);
        let known = DeliveredInputs {
            since: self.now,
            previous_leader: std::mem::take(&mut self.last_leader),
            last_contact: BTreeMap::new(),
            silent_peers: BTreeMap::new(),
            confirmed_unreachable: BTreeSet::new(),
            images: BTreeMap::new(),
            committed: Version(0),
            proposals_under_way: 0,
            events_under_way: 0,
        };
        let previous_leader = match known.previous_leader {
            LastLeader::Silent { node: previous, at } if previous != node => {
                let last_heard = Timestamp((EPOCH + at).saturating_sub(behind));
                Some(PreviousLeader::Silent {
                    node: previous,
                    last_heard,
                })
            }
            LastLeader::HandedOver { node: previous } if previous != node => {
                Some(PreviousLeader::HandedOver { node: previous })
            }
            LastLeader::Silent { .. } | LastLeader::HandedOver { .. } | LastLeader::None => None,
        };
        let ids = IdGen::from_seed(self.rng.next_u64());
        let now = Stamp {
            at: Timestamp(at),
            wall: self.wall(node),
        };
        let core = Leader::new(
            node,
            Arc::new(self.log.state().clone()),
            ids,
            previous_leader,
            now,
        );
        let sessions = BTreeMap::new();
        let quorum_at = now.at;
        let wake = None;
        let is_isolated = false;
        self.leader = Some(LeaderProcess {
            node,
            term,
            core,
            background: Background::new(Driver::new(now.at)),
            wake,
            sessions,
            outboxes: BTreeMap::new(),
            behind,
            known,
            quorum_at,
            is_isolated,
        });
        self.with_leader(term, |_, _| Vec::new());
        self.drive_background();
    }

    fn isolate_leader(&mut self) {
        let Some(leading) = self.take_leader() else {
            return;
        };
        let delay = self.between(0, ISOLATED_MS_MAX);
        self.after(delay, SimEvent::LeaderGivesUp { term: leading.term });
        self.isolated_leader = Some(LeaderProcess {
            is_isolated: true,
            ..leading
        });
    }

    /// The manager on this node has stopped.
    pub(crate) fn stop_leader_on(&mut self, node: NodeId) {
        self.isolated_leader.take_if(|it| it.node == node);
        if self.leader.as_ref().is_some_and(|it| it.node == node) {
            self.take_leader();
        }
    }

    fn take_leader(&mut self) -> Option<LeaderProcess> {
        let leading = self.leader.take()?;
        self.trace_line(|| format!("{} is no longer the leader", leading.node));
        self.last_leader = LastLeader::Silent {
            node: leading.node,
            at: self.now,
        };
        Some(leading)
    }

    pub(crate) fn leaders(&self) -> impl Iterator<Item = &LeaderProcess> {
        self.leader.iter().chain(&self.isolated_leader)
    }

    /// Runs `act` with the isolated leader in the place of the current one, if it has this term.
    pub(crate) fn as_leader_of(&mut self, term: u64, act: impl FnOnce(&mut World)) {
        let Some(isolated) = self.isolated_leader.take_if(|it| it.term == term) else {
            return act(self);
        };
        let current = self.leader.replace(isolated);
        act(self);
        self.isolated_leader = std::mem::replace(&mut self.leader, current);
    }

    pub(crate) fn hand_over(&mut self) {
        if let Some(leading) = self.leader.take() {
            self.trace_line(|| format!("{} transfers the leadership", leading.node));
            self.last_leader = LastLeader::HandedOver { node: leading.node };
        }
    }

    /// Adds the time of the leader's last quorum to a heartbeat, with a random age.
    fn add_quorum_time(&mut self, heartbeat: &mut Heartbeat) {
        let age = self.between(0, 600);
        let now = self.stamp().at;
        let has_quorum = self
            .leader
            .as_ref()
            .is_some_and(|it| !it.is_isolated && self.has_quorum(it.node));
        let Some(leading) = &mut self.leader else {
            return;
        };
        if has_quorum {
            leading.quorum_at = leading.quorum_at.max(Timestamp(now.0 - age));
        }
        heartbeat.quorum_at = leading.quorum_at;
    }

    pub(crate) fn deliver_to_leader(&mut self, term: u64, mut input: Input) {
        let now = self.now;
        if let Input::Heartbeat { heartbeat, .. } = &mut input {
            self.add_quorum_time(heartbeat);
        }
        if let Some(leading) = self.leader.as_mut().filter(|it| it.term == term) {
            leading.record(&input, now);
            if let Input::SessionClosed { session } = &input {
                leading.sessions.remove(session);
            }
            if let Input::SessionDrained { session } = &input
                && let Some(outbox) = leading.outboxes.get_mut(session)
            {
                outbox.end_congestion();
            }
        }
        self.with_leader(term, |core, now| core.handle(input, now));
    }

    pub(crate) fn publish(&mut self, term: u64, mut events: Vec<Event>) {
        // A slow reader loses events and gets a resync instead.
        if self.is_faulty() && self.one_in(20) {
            events = vec![Event::Resync];
        }
        let Some(leading) = self.leader.as_mut().filter(|it| it.term == term) else {
            return;
        };
        leading.known.events_under_way -= 1;
        let state = Arc::new(self.log.state().clone());
        self.with_leader(term, |core, now| {
            core.handle(Input::StateChanged { state, events }, now)
        });
        self.drive_background();
    }

    /// Calls the leader of this term, then plans and sends as the real leader loop does.
    pub(crate) fn with_leader(
        &mut self,
        term: u64,
        act: impl FnOnce(&mut Leader, Stamp) -> Vec<Output>,
    ) {
        let now = self.stamp();
        let leads = self.leader.as_ref().is_some_and(|it| it.term == term);
        let Some(mut leading) = self.leader.take_if(|_| leads) else {
            return;
        };
        let mut outputs = act(&mut leading.core, now);
        if !leading.is_isolated && self.has_quorum(leading.node) {
            let at = Timestamp(now.at.0 - now.at.0 % RAFT_HEARTBEAT_MS);
            outputs.extend(leading.core.handle(Input::QuorumConfirmed { at }, now));
        }
        let (more, wake_at) = leading.core.plan_and_send(now);
        outputs.extend(more);
        let in_world = |at: Timestamp| (at.0 + leading.behind).saturating_sub(EPOCH);
        let wake = wake_at.map(|at| in_world(at).max(self.now + 1));
        if let Some(at) = wake.filter(|_| wake != leading.wake) {
            leading.wake = wake;
            self.after(at - self.now, SimEvent::LeaderWakes { term });
        }
        self.leader = Some(leading);
        for output in outputs {
            self.perform(term, output);
        }
    }

    fn perform(&mut self, term: u64, output: Output) {
        match output {
            // It stays in the isolated leader's own log.
            Output::Propose(_) if self.leader.as_ref().is_some_and(|it| it.is_isolated) => {}
            Output::Propose(batch) => {
                if let Some(leading) = &mut self.leader {
                    let violations = checks::plan::violations(leading, &batch, self.now);
                    self.violations.extend(violations);
                    leading.known.proposals_under_way += 1;
                }
                let delay = 2 + self.rng.below(60);
                self.after(delay, SimEvent::ProposalEnds { term, batch });
            }
            Output::CheckUplink => {
                let is_cut = self
                    .leader
                    .as_ref()
                    .is_some_and(|it| self.machine(it.node).is_cut);
                let uplink = if is_cut {
                    Uplink::NoCarrier
                } else {
                    Uplink::GatewayAnswers
                };
                self.after(
                    1,
                    SimEvent::ToLeader {
                        term,
                        input: Input::UplinkChecked(uplink),
                    },
                );
            }
            Output::Send { session, message } => self.enqueue(session, message),
            Output::Close { session } => {
                self.drain_outbox(session);
                if let Some(leading) = &mut self.leader {
                    leading.sessions.remove(&session);
                }
            }
        }
    }

    pub(crate) fn proposal_ends(&mut self, term: u64, batch: &Batch) {
        let input = match self.try_commit(term, batch) {
            Some((version, is_whole)) => Input::Committed { version, is_whole },
            None => Input::ProposalFailed,
        };

        if self.leader.as_ref().is_some_and(|it| it.term == term) {
            let delay = self.rng.below(4);
            self.after(delay, SimEvent::ToLeader { term, input });
        }
    }

    /// Commits a batch or not, and returns what its leader learns. A batch that seems to have
    /// failed may have been committed.
    pub(crate) fn try_commit(&mut self, term: u64, batch: &Batch) -> Option<(Version, bool)> {
        let leads = self
            .leader
            .as_ref()
            .filter(|it| it.term == term)
            .map(|it| it.node);
        let fails = self.log.fails(self.now);
        // The proposal of a leader that has failed may still be committed, until the next election.
        let commits = match leads {
            Some(node) => self.has_quorum(node) && (!fails || self.one_in(3)),
            None => self.leader.is_none() && self.terms == term && self.one_in(2),
        };
        let committed = commits.then(|| self.commit(batch));
        committed.filter(|_| !fails)
    }
}
