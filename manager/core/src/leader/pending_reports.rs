//! Keeps the reports about nodes and tasks that must be stored, until they are committed.
//!
//! Each plan takes all of them into its proposal. If that fails, they are put back.

use super::{Leader, SessionId};
use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::outcome::Event;
use common::node::{DownReason, Node, NodeDescription, NodeKind, NodeState};
use common::task::{Observation, Task, TaskState};
use common::time::backoff::doubled;
use common::{NodeId, Stamp, TaskId, Timestamp};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a node must be up again after a failure before it gets new tasks. The first failures
/// are tolerated: they may come from a cable or a power cut. With each further failure the time
/// doubles, until the node was up for [`FLAPS_COUNT_FOR`].
const STABLE_AFTER_MIN: Duration = Duration::from_secs(2);
const STABLE_AFTER_MAX: Duration = Duration::from_secs(300);
const FLAPS_FORGIVEN: u32 = 3;
const FLAPS_COUNT_FOR: Duration = Duration::from_secs(600);

/// Whether a node is up, according to a report that is not committed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReportedNodeState {
    Up,
    Down(DownReason),
}

#[derive(Debug, Default)]
pub(super) struct PendingReports {
    nodes: BTreeMap<NodeId, ReportedNodeState>,
    pub(super) descriptions: BTreeMap<NodeId, (NodeDescription, NodeKind, SocketAddr)>,
    observed: BTreeMap<TaskId, (NodeId, Observation)>,
    /// An earlier proposal with some of these reports failed.
    pub(super) is_retry: bool,
}

impl PendingReports {
    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.descriptions.is_empty() && self.observed.is_empty()
    }

    /// Queues the state of a node, and returns whether this is a change. Of several reasons for
    /// being down, the first one stays: it is the cause.
    pub(super) fn node(&mut self, node: NodeId, reported: ReportedNodeState) -> bool {
        let known = self.nodes.get(&node).map(std::mem::discriminant);
        let is_change = known != Some(std::mem::discriminant(&reported));
        if is_change {
            self.nodes.insert(node, reported);
        }
        is_change
    }

    pub(super) fn reports_silent(&self, node: NodeId) -> bool {
        let reported = self.nodes.get(&node);
        matches!(reported, Some(ReportedNodeState::Down(it)) if it.is_without_heartbeats())
    }

    pub(super) fn reports_down(&self, node: NodeId) -> bool {
        matches!(self.nodes.get(&node), Some(ReportedNodeState::Down(_)))
    }

    /// Keeps the later observation. States only advance, so that is the greater state, whatever
    /// order the reports arrive in. Within one state, the last report has the task's health.
    pub(super) fn observe(&mut self, task: TaskId, node: NodeId, observed: Observation) {
        if self
            .observed
            .get(&task)
            .is_none_or(|(_, known)| known.state <= observed.state)
        {
            self.observed.insert(task, (node, observed));
        }
    }

    pub(super) fn observations(&self) -> impl Iterator<Item = (TaskId, NodeId, &Observation)> {
        self.observed.iter().map(|(id, (on, it))| (*id, *on, it))
    }

    /// Adds the reports of a failed proposal again. Reports that arrived since are newer and win.
    pub(super) fn put_back(&mut self, older: PendingReports) {
        let newer = std::mem::take(self);
        *self = older;
        self.nodes.extend(newer.nodes);
        self.descriptions.extend(newer.descriptions);
        for (task, (node, observed)) in newer.observed {
            self.observe(task, node, observed);
        }

        self.is_retry = true;
    }

    /// Adds the descriptions and states of nodes to the draft. Returns an event for each node whose
    /// state has changed.
    pub(super) fn apply_to_nodes(&self, draft: &mut Draft<'_>) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, (description, kind, address)) in &self.descriptions {
            draft.describe_node(*id, description, *kind, *address);
        }

        for (id, reported) in &self.nodes {
            let node = draft.node(*id).filter(|it| !is_known(it, reported));
            let Some(node) = node else { continue };
            let next = transition(node, reported, draft.now.at);
            draft.set_node_state(*id, next.state, next.schedulable_at, next.flaps);
            events.push(Event::NodeChanged(*id));
        }

        events
    }
}

impl Leader {
    pub(super) fn task_reports(
        &mut self,
        session: SessionId,
        number: u64,
        reports: Vec<(TaskId, Observation)>,
        now: Stamp,
    ) {
        let Some(node) = self.sessions.node(session) else {
            return;
        };

        for (task, observed) in reports {
            // A node may report only its own tasks.
            let known = self
                .state
                .task(task)
                .filter(|it| it.placement.node() == Some(node));
            let Some(known) = known else { continue };
            if let Some(ports) = &observed.listening_ports {
                self.sessions.map.set_listening_ports(known, ports);
            }

            self.reported.observe(task, observed.clone(), now);
            // Agents report all tasks to a new leader, including those whose state is stored.
            if observed.state == known.status.state {
                self.reported.forget_stored(known);

                // Even the stored health can be news: the opposite may be on its way into the log.
                if !may_change_health(&self.state, known) {
                    continue;
                }
            }

            // The planner may start a task that has become ready, and records an image's volumes.
            if observed.state == TaskState::Ready || !observed.image_volumes.is_empty() {
                self.planner.mark_dirty(known.service);
                self.plan_due = true;
            }

            if observed.state.is_persisted() {
                self.pending_reports.observe(task, node, observed);
                self.plan_due = true;
            }
        }

        self.sessions.received(session, number);
    }
}

/// Whether the task can go back and forth between healthy and unhealthy.
fn may_change_health(state: &State, task: &Task) -> bool {
    let service = state.service(task.service);
    let is_kept = service.is_some_and(|it| it.spec.keeps_unhealthy_task());
    task.is_unhealthy() || task.is_healthy() && is_kept
}

/// Returns whether the node has the reported state already. An orderly shutdown replaces another
/// reason for being down, because the node reports it itself.
fn is_known(node: &Node, reported: &ReportedNodeState) -> bool {
    match reported {
        ReportedNodeState::Down(reason) => node.status.state.is_down() && !reason.is_orderly(),
        ReportedNodeState::Up => node.status.state == NodeState::Ready,
    }
}

/// What a report changes in the status of a node.
struct NodeTransition {
    state: NodeState,
    /// When the node may get tasks again.
    schedulable_at: Timestamp,
    /// The number of the node's recent failures.
    flaps: u32,
}

fn transition(node: &Node, reported: &ReportedNodeState, now: Timestamp) -> NodeTransition {
    let status = &node.status;
    match reported {
        ReportedNodeState::Down(reason) => {
            let is_recent = now.since(status.since.at) < FLAPS_COUNT_FOR;
            let before = if is_recent { status.flaps } else { 0 };
            NodeTransition {
                state: NodeState::Down(reason.clone()),
                schedulable_at: now,
                flaps: before.saturating_add(u32::from(!reason.is_orderly())),
            }
        }
        ReportedNodeState::Up => {
            let has_failed = matches!(&status.state, NodeState::Down(it) if !it.is_orderly());
            let doublings = status.flaps.saturating_sub(FLAPS_FORGIVEN);
            let pause = doubled(STABLE_AFTER_MIN, STABLE_AFTER_MAX, doublings);
            NodeTransition {
                state: NodeState::Ready,
                schedulable_at: if has_failed { now + pause } else { now },
                flaps: status.flaps,
            }
        }
    }
}
