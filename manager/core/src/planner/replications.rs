//! Decides the next steps for standbys, snapshots, moves, failovers and restores.
//!
//! A decision depends on the stored step and on what the target has reported for it. So a new
//! leader continues where the previous one has stopped. This stage stops and starts no task: a step
//! that stops tasks forbids every node to them, and the eviction and the scheduler do the rest.

pub(crate) mod expiry;
pub(crate) mod failed_disks;
pub(crate) mod failover;
mod lag;
pub(crate) mod leases;
pub(crate) mod moves;
mod restores;
pub(crate) mod shutdown;
mod snapshots;
pub(crate) mod standbys;
pub(crate) mod target;

use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::change::Change;
use crate::state::lookup::node_name;
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::volume_operations::{
    Initiator, OperationChange, OperationKind, Step, VolumeOperation,
};
use common::node::{Availability, NodeSpec};
use common::volume::replication::{ReplicationFailure, ReplicationReport};
use common::volume::snapshot::SnapshotContent;
use common::{NodeId, Timestamp};

/// The part of the planner for standbys, snapshots and operations. It stores when it is due, so
/// that clusters without them spend no time on it.
#[derive(Debug, Default)]
pub(super) struct Replicator {
    is_due: bool,
    check_at: Option<Timestamp>,
}

/// What to do with an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// `reason` is for users. Reports and events lead to another decision, and so does `until`.
    Wait {
        reason: String,
        until: Option<Timestamp>,
    },
    /// The step fails for this reason. It is not aborted, because nothing else would help.
    Failing(String),
    Continue(Step),
    Complete,
    Abort(String),
}

impl Decision {
    fn wait(reason: impl Into<String>) -> Decision {
        Decision::Wait {
            reason: reason.into(),
            until: None,
        }
    }

    fn install(has_all_writes: bool) -> Decision {
        Decision::Continue(Step::Installing { has_all_writes })
    }
}

impl Replicator {
    pub(super) fn mark_due(&mut self) {
        self.is_due = true;
    }

    pub(super) fn plan(&mut self, draft: &mut Draft<'_>) {
        let state = draft.state;
        // These wait for tasks and images, whose changes do not mark this stage.
        let is_under_way = state.volume_operations().next().is_some();
        let has_timer_ended = self.check_at.is_some_and(|it| it <= draft.now.at);

        if std::mem::take(&mut self.is_due) || is_under_way || has_timer_ended {
            self.check_at = None;

            // The rest depends on the list of snapshots, whose change runs this stage again.
            if !snapshots::follow_reports(draft) {
                expiry::remove_expired(draft);
                if is_in_use(state) {
                    self.check_at = plan_groups(draft).into_iter().min();
                }
            }
        }

        if let Some(at) = self.check_at {
            draft.wake_at(at);
        }
    }
}

/// Whether anything asks for a standby or an operation. This is faster than finding the groups.
pub(crate) fn is_in_use(state: &State) -> bool {
    let mut leases = state.tables().replications.leases.values();
    let has_records = state.standbys().next().is_some()
        || state.volume_operations().next().is_some()
        || !state.pending_drains().is_empty()
        || leases.any(|it| !it.ordered.is_empty());
    if has_records {
        return true;
    }
    if state.volumes().next().is_none() {
        return false;
    }

    state.standby_default().is_some()
        || state.volumes().any(|it| it.standby.is_some())
        || state
            .active_services()
            .any(|it| !it.spec.task.standby_policies.is_empty())
}

pub(crate) fn decide(
    draft: &Draft<'_>,
    groups: &[VolumeGroup],
    operation: &VolumeOperation,
) -> Decision {
    if has_installed_older_data(draft, operation) {
        let target = node_name(draft.state, operation.target);
        return Decision::Abort(format!(
            "{target} has gone back to an older copy of the data"
        ));
    }

    let is_its_group =
        |it: &&VolumeGroup| it.primary == operation.source && it.volumes == operation.volumes;
    let group = groups.iter().find(is_its_group);

    match operation.kind {
        OperationKind::Move => moves::decide(draft, group, operation),
        OperationKind::Failover(initiator) => failover::decide(draft, group, operation, initiator),
        OperationKind::Restore(_) => restores::decide(draft, operation),
    }
}

/// Returns the report on the operation's current step.
pub(crate) fn report<'a>(
    draft: &Draft<'a>,
    operation: &VolumeOperation,
) -> Option<&'a ReplicationReport> {
    draft.reported.report_on(operation.id, operation.version)
}

/// The target may have started from an old disk image, with an earlier state of the same standby.
fn has_installed_older_data(draft: &Draft<'_>, operation: &VolumeOperation) -> bool {
    let content = report(draft, operation).and_then(|it| it.content.as_ref());

    operation.step.installs() && content.is_some_and(|it| it.rank() < operation.rank)
}

fn is_done(draft: &Draft<'_>, operation: &VolumeOperation) -> bool {
    report(draft, operation).is_some_and(|it| it.is_done)
}

fn failure<'a>(draft: &Draft<'a>, operation: &VolumeOperation) -> Option<&'a ReplicationFailure> {
    report(draft, operation)?.failure.as_ref()
}

/// Returns the times at which a decision may change.
fn plan_groups(draft: &mut Draft<'_>) -> Vec<Timestamp> {
    let state = draft.state;
    let groups = volume_groups::groups(state);
    let mut times = Vec::new();

    for group in groups.iter().filter(|it| !it.is_busy(state)) {
        times.extend(plan_group(draft, &groups, group));
    }

    for operation in state.volume_operations() {
        let decision = decide(draft, &groups, operation);
        times.extend(carry_out(draft, operation, decision));
    }

    leases::reconcile(draft, &groups);
    for node in state.pending_drains() {
        drain_if_empty(draft, &groups, *node);
    }
    times
}

/// Plans for a group without an operation. Returns when to check again.
fn plan_group(
    draft: &mut Draft<'_>,
    groups: &[VolumeGroup],
    group: &VolumeGroup,
) -> Vec<Timestamp> {
    if let Some(standby) = shutdown::next_primary(draft, group) {
        let start = failover::start(draft, standby, Initiator::Policy);
        draft.push(start);
        return Vec::new();
    }

    let mut times = Vec::new();
    let is_primary_up = is_up(draft, group.primary);
    if is_primary_up {
        times.extend(lag::record(draft, group));
    }

    // What a failed disk still has is worth a first standby, but no existing one may go.
    let needs_first_standby = is_primary_up && failover::candidates(draft, group).is_empty();
    match failover::failed_since(draft, group) {
        Some(since) if !needs_first_standby => {
            times.extend(failover::start_if_due(draft, group, since));
        }
        Some(_) | None => {
            times.extend(snapshots::request_due(draft, group));
            times.extend(standbys::reconcile(draft, groups, group));
        }
    }
    times
}

/// Returns when to decide again.
fn carry_out(
    draft: &mut Draft<'_>,
    operation: &VolumeOperation,
    decision: Decision,
) -> Option<Timestamp> {
    let id = operation.id;
    let base = operation.version;

    let change = match decision {
        Decision::Wait { until, .. } => return until,
        Decision::Failing(_) => return None,
        Decision::Continue(step) => {
            let rank = draft
                .reported
                .content_of(id)
                .map_or_default(SnapshotContent::rank);
            OperationChange::Advance {
                id,
                base,
                step,
                rank,
            }
            .into()
        }
        Decision::Complete => {
            let synced_at = draft.reported.synced(id).map(|it| it.wall);
            OperationChange::Complete {
                id,
                base,
                synced_at,
            }
            .into()
        }
        Decision::Abort(reason) => {
            restores::record_damage(draft, operation);
            operation.abort(reason)
        }
    };
    draft.push(change);
    None
}

/// Carries out `--move-volumes`. The node is drained last, so that it can run its tasks again if a
/// move fails.
fn drain_if_empty(draft: &mut Draft<'_>, groups: &[VolumeGroup], id: NodeId) {
    let state = draft.state;
    let Some(node) = state.node(id) else {
        return;
    };
    if state
        .volume_operations()
        .any(|it| it.source == id && it.target != id)
    {
        return;
    }
    if groups
        .iter()
        .any(|it| it.primary == id && !it.services.is_empty())
    {
        return draft.push(OperationChange::GiveUpDrain(id).into());
    }

    draft.push(Change::SetNodeSpec {
        node: id,
        base: node.version,
        spec: NodeSpec {
            availability: Availability::Drain,
            ..node.spec.clone()
        },
    });
}

fn is_up(draft: &Draft<'_>, node: NodeId) -> bool {
    draft
        .node(node)
        .is_some_and(|it| !it.status.state.is_down())
}
