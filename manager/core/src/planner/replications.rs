//! Decides the next steps of standbys, moves and failovers.
//!
//! A decision depends on the stored step and on what the target has reported for it. So a new
//! leader continues where the previous one has stopped. This stage stops and starts no task: a step
//! that stops tasks forbids every node to them, and the eviction and the scheduler do the rest.

pub(crate) mod failed_disks;
pub(crate) mod failover;
mod lag;
pub(crate) mod leases;
pub(crate) mod moves;
pub(crate) mod removal;
mod restore_points;
mod restores;
pub(crate) mod shutdown;
mod standbys;
pub(crate) mod target;

use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::change::Change;
use crate::state::replications::{LeftBehind, ReplicationChange};
use crate::state::volume_groups::{self, VolumeGroup};
use common::node::{Availability, NodeSpec};
use common::volume::PathState;
use common::volume::kept::KeptReason;
use common::volume::replication::{Installation, Replication, ReplicationStep, Rescue};
use common::{NodeId, ReplicationId, Timestamp, Version};
use std::collections::BTreeSet;

/// The part of the planner for moves, standbys and failovers. It stores when it is due, so that
/// clusters without them spend no time on it.
#[derive(Debug, Default)]
pub(super) struct Replicator {
    is_due: bool,
    check_at: Option<Timestamp>,
}

/// What to do with a move or a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// `reason` is for users. Reports and events lead to another decision, and so does `until`.
    Wait {
        reason: String,
        until: Option<Timestamp>,
    },
    /// The step fails for this reason. It is not aborted, because nothing else would help.
    Failing(String),
    Continue(ReplicationStep),
    /// This other standby gets a new order, which makes it sync at once.
    Sync {
        standby: ReplicationId,
        base: Version,
    },
    Complete(Installation),
    Abort(String),
}

impl Decision {
    fn wait(reason: impl Into<String>) -> Decision {
        Decision::Wait {
            reason: reason.into(),
            until: None,
        }
    }
}

impl Replicator {
    pub(super) fn mark_due(&mut self) {
        self.is_due = true;
    }

    pub(super) fn plan(&mut self, draft: &mut Draft<'_>) {
        let state = draft.state;

        // These wait for tasks and images, whose changes do not mark this stage.
        let is_under_way = state.replications().any(|it| it.step.changes_home());
        let has_timer_ended = self.check_at.is_some_and(|it| it <= draft.now.at);

        if std::mem::take(&mut self.is_due) || is_under_way || has_timer_ended {
            let mut times = removal::remove_expired(draft);
            if is_in_use(state) {
                times.extend(plan_replications(draft));
            }
            self.check_at = times.into_iter().min();
        }

        if let Some(at) = self.check_at {
            draft.wake_at(at);
        }
    }
}

/// Whether anything asks for a replication. This is much faster than finding the groups.
pub(crate) fn is_in_use(state: &State) -> bool {
    if state.replications().next().is_some() || !state.pending_drains().is_empty() {
        return true;
    }
    if state
        .tables()
        .replications
        .leases
        .values()
        .any(|it| !it.ordered.is_empty())
    {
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

/// Returns the decision about a move, failover or restore, and `None` for other replications.
pub(crate) fn decide(
    draft: &Draft<'_>,
    groups: &[VolumeGroup],
    replication: &Replication,
) -> Option<Decision> {
    let group = groups.iter().find(|it| it.is_copied_by(replication));

    if replication.step.is_move() {
        return Some(moves::decide(draft, group, replication));
    }
    if replication.step.is_failover() {
        return Some(failover::decide(draft, group, replication));
    }
    if replication.step == ReplicationStep::Downloading {
        return Some(restores::while_downloading(draft, replication));
    }
    None
}

/// Returns the times at which a decision may change.
fn plan_replications(draft: &mut Draft<'_>) -> Vec<Timestamp> {
    let state = draft.state;
    let groups = volume_groups::groups(state);
    let mut times = Vec::new();

    // Rescues come first, because the end of a move changes the other standbys too.
    let mut others = Vec::new();
    let mut changed = BTreeSet::new();
    for replication in state.replications() {
        match next_of_rescue(draft, replication).or_else(|| late_installation(draft, replication)) {
            Some(change) => {
                changed.insert(replication.id);
                push(draft, change);
            }
            None => others.push(replication),
        }
    }

    for replication in others {
        // The reports are dropped with the last step: the one of the new home is outdated then.
        if replication.step.is_failover()
            && draft.reported.replication_result(replication).is_none()
        {
            for volume in &replication.volumes {
                draft.inspect(volume);
            }
        }

        if let Some(decision) = decide(draft, &groups, replication) {
            // Two moves can wait for one standby. A second change of it would have an outdated
            // base, and the state would refuse the whole plan.
            if let Decision::Sync { standby, .. } = decision
                && !changed.insert(standby)
            {
                continue;
            }
            times.extend(carry_out(draft, replication, decision));
        } else if replication.step == ReplicationStep::Removing
            && let Some(installation) = draft.reported.replication_result(replication)
        {
            let id = replication.id;
            push(draft, ReplicationChange::Drop { id, installation });
        }
    }

    for group in groups.iter().filter(|it| it.changing_home(state).is_none()) {
        times.extend(plan_group(draft, group));
    }

    leases::reconcile(draft, &groups);

    for node in state.pending_drains() {
        drain_if_empty(draft, &groups, *node);
    }
    times
}

/// Plans for a group that is not changing its home. Returns when to check again.
fn plan_group(draft: &mut Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    if let Some(standby) = shutdown::next_home(draft, group) {
        draft.push(ReplicationChange::step(standby, ReplicationStep::Copying));
        return None;
    }

    let lags_at = if is_up(draft, group.home) {
        lag::record(draft, group)
    } else {
        None
    };

    // What a failed disk still has is worth a new standby, but no existing one may go.
    let needs_first_standby =
        is_up(draft, group.home) && failover::candidates(draft, group).is_empty();

    let due_at = match failover::failed_since(draft, group) {
        Some(since) if !needs_first_standby => failover::start_if_due(draft, group, since),
        Some(_) | None => standbys::reconcile(draft, group),
    };
    lags_at.into_iter().chain(due_at).min()
}

/// Starts or finishes the rescue of what the home has lost, if the target has reported that.
fn next_of_rescue(draft: &mut Draft<'_>, replication: &Replication) -> Option<ReplicationChange> {
    let id = replication.id;
    let base = replication.version;
    let report = draft.reported.replication_report(replication)?;

    if replication.rescue.is_some() {
        let rescued = report.rescued?;
        return Some(ReplicationChange::FinishRescue { id, base, rescued });
    }

    let loss = report.loss.clone()?;
    if !replication.step.syncs() {
        return None;
    }
    let rescue = Rescue {
        kept_as: draft.new_replication_id(),
        loss,
    };
    Some(ReplicationChange::StartRescue { id, base, rescue })
}

/// Records that a kept copy has left its folder, if the target has reported that.
fn late_installation(draft: &Draft<'_>, replication: &Replication) -> Option<ReplicationChange> {
    let installation = draft.reported.replication_result(replication)?;
    let is_whole = volume_groups::outermost(&replication.volumes)
        .all(|it| installation.installed.contains(it));

    (replication.step == ReplicationStep::Kept && is_whole).then_some(
        ReplicationChange::KeepInPlace {
            id: replication.id,
            base: replication.version,
            installation,
        },
    )
}

/// The standbys that have synced since the home's last loss become ancestors of the moved data.
fn keep_standbys_of_move(draft: &mut Draft<'_>, the_move: &Replication) {
    let state = draft.state;
    let volumes = the_move.volumes.iter().filter_map(|it| state.volume(it));
    let timeline_start = volumes
        .map(|it| it.timeline_start)
        .max()
        .unwrap_or_default();

    for other in state.replications() {
        if other.overlaps(&the_move.volumes) && other.version > timeline_start {
            standbys::keep_if_in_sync(draft, other, KeptReason::Moved);
        }
    }
}

/// Returns when to decide again.
fn carry_out(
    draft: &mut Draft<'_>,
    replication: &Replication,
    decision: Decision,
) -> Option<Timestamp> {
    let id = replication.id;
    let base = replication.version;

    let change = match decision {
        Decision::Wait { until, .. } => return until,
        Decision::Failing(_) => return None,
        Decision::Continue(step) => ReplicationChange::SetStep { id, base, step },
        Decision::Sync { standby, base } => ReplicationChange::SetStep {
            id: standby,
            base,
            step: ReplicationStep::Standby,
        },
        Decision::Complete(installation) => {
            if replication.step.is_move() {
                keep_standbys_of_move(draft, replication);
            }

            ReplicationChange::Complete {
                id,
                base,
                installation,
                left_behind: left_behind(draft, replication),
                point: draft.reported.last_replication_point(id),
            }
        }
        Decision::Abort(reason) => {
            restores::record_damage(draft, replication);
            ReplicationChange::Abort { id, base, reason }
        }
    };
    push(draft, change);
    None
}

fn left_behind(draft: &Draft<'_>, replication: &Replication) -> LeftBehind {
    let is_missing = |volume| {
        let home = draft.state.home(volume).filter(|it| is_up(draft, *it));
        let found = home.and_then(|it| draft.volume_state(it, volume));
        matches!(found, Some(PathState::Missing | PathState::Empty))
    };
    if replication.step.is_failover() && replication.volumes.iter().all(is_missing) {
        return LeftBehind::Nothing;
    }

    // The former home has as much as the copy, unless that was a kept one.
    let size_bytes = match draft.reported.replication_report(replication) {
        Some(report) if replication.kept.is_none() => report.size_bytes,
        Some(_) | None => None,
    };
    LeftBehind::Data { size_bytes }
}

/// Carries out `--move-volumes`. The node is drained last, so that it can run its tasks again if a
/// move fails.
fn drain_if_empty(draft: &mut Draft<'_>, groups: &[VolumeGroup], id: NodeId) {
    let state = draft.state;
    let Some(node) = state.node(id) else {
        return;
    };
    if state
        .replications()
        .any(|it| it.source == id && it.step.is_move())
    {
        return;
    }

    if groups
        .iter()
        .any(|it| it.home == id && !it.services.is_empty())
    {
        return push(draft, ReplicationChange::GiveUpDrain(id));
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

fn push(draft: &mut Draft<'_>, change: ReplicationChange) {
    draft.push(Change::Replication(change));
}

fn is_up(draft: &Draft<'_>, node: NodeId) -> bool {
    draft
        .node(node)
        .is_some_and(|it| !it.status.state.is_down())
}
