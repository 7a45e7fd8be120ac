//! Requests for moves, standbys and failovers.
//!
//! They need what the nodes have reported, so they read a [`Draft`] without changes.

use super::snapshots::list;
use super::{Answer, conflict, invalid, risks, volumes};
use crate::planner::draft::Draft;
use crate::planner::replications::standbys;
use crate::planner::replications::{failover, target};
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::lookup::{self, node_name, service_name, slot_name};
use crate::state::primaries;
use crate::state::standbys::StandbyChange;
use crate::state::volume_groups::{self, PolicyOrigin, VolumeGroup};
use crate::state::volume_operations::{Initiator, OperationChange, OperationKind, VolumeOperation};
use common::command::Risks;
use common::formats::text::quoted;
use common::formats::units::display_duration;
use common::node::{Availability, Node, NodeSpec};
use common::task::Task;
use common::time::calendar::rfc3339;
use common::volume::replication::FailureKind;
use common::volume::standby::{StandbyPolicy, StandbyPolicyUpdate};
use common::volume::{Primary, PrimaryReason, VolumeName};
use common::{IdGen, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The changes of a request, and what a user must confirm before they are committed.
#[derive(Debug, Default)]
pub struct Proposal {
    pub changes: Vec<Change>,
    pub risks: Vec<String>,
    /// See [`Decision::details`](crate::commands::Decision::details).
    pub details: Vec<String>,
}

/// Starts to move the volume, with all that share a task with it.
pub fn start_move(draft: &Draft<'_>, given: &str, node: &str, ids: &mut IdGen) -> Answer<Proposal> {
    let state = draft.state;
    let group = find_group(state, given)?;
    let node = lookup::node(state, node)?.id;

    // A command that has lost its connection can be repeated.
    let is_on_its_way = group.operation(state).is_some_and(|it| it.target == node);
    if group.primary == node || is_on_its_way {
        return Ok(Proposal::default());
    }

    check_movable(state, &group)?;
    check_target(draft, &group, node)?;
    Ok(propose_move(draft, &group, node, ids))
}

/// Moves all data that services use on the node, and drains it afterwards.
pub fn drain_with_volumes(draft: &Draft<'_>, given: &str, ids: &mut IdGen) -> Answer<Proposal> {
    let state = draft.state;
    let node = lookup::node(state, given)?;
    let mut proposal = Proposal::default();
    let mut new_primaries = Vec::new();

    let mut groups = volume_groups::groups(state);
    groups.retain(|it| it.primary == node.id && !it.services.is_empty());

    for group in groups.iter().filter(|it| it.operation(state).is_none()) {
        check_movable(state, group)?;

        // A standby has most of the data already.
        let standbys = group.standbys(state).map(|it| it.node);
        let mut targets: Vec<NodeId> = standbys.chain(target::candidates(draft, group)).collect();
        let first_refusal = targets
            .first()
            .and_then(|it| check_target(draft, group, *it).err());
        targets.retain(|it| check_target(draft, group, *it).is_ok());

        let Some(target) = targets.first() else {
            let volume = group.name().describe();
            return match first_refusal {
                Some(refusal) => conflict(format!("no node can take {volume}: {refusal}")),
                None => conflict(format!(
                    "no node can take {volume}: it needs an active node with the same CPU \
                     architecture, which matches the constraints of its services"
                )),
            };
        };

        let of_group = propose_move(draft, group, *target, ids);
        proposal.changes.extend(of_group.changes);
        proposal.risks.extend(of_group.risks);

        let primary = Primary {
            node: *target,
            reason: PrimaryReason::Command,
        };
        for volume in group.volumes.iter().cloned() {
            new_primaries.push(Change::Volume(VolumeChange::SetPrimary { volume, primary }));
        }
    }

    if node.spec.availability != Availability::Drain {
        proposal
            .changes
            .push(OperationChange::RequestDrain(node.id).into());
        proposal
            .risks
            .extend(drain_risks(state, node, new_primaries));
    }
    Ok(proposal)
}

/// Returns what the drain itself means for the node's tasks, once the volumes have new primaries.
fn drain_risks(state: &State, node: &Node, new_primaries: Vec<Change>) -> Vec<String> {
    let Ok(moved) = state.dry_run(new_primaries) else {
        return Vec::new();
    };

    let drain = Change::SetNodeSpec {
        node: node.id,
        base: node.version,
        spec: NodeSpec {
            availability: Availability::Drain,
            ..node.spec.clone()
        },
    };
    let found = risks::of_changes(&moved, &[drain]);
    found.iter().map(ToString::to_string).collect()
}

/// Ends the volume's move, failover or restore, so that it keeps its primary.
pub fn cancel(state: &State, given: &str) -> Answer<Vec<Change>> {
    let name = &volumes::find(state, given)?.name;
    let of_group = || volume_groups::group_of(state, name)?.operation(state);
    let Some(operation) = state.operation_on(name).or_else(of_group) else {
        return conflict(format!("{name} is not moving"));
    };

    if is_unstoppable(state, operation) {
        return conflict(format!(
            "the restore may have replaced some data already, so it must finish (see `skep volume \
             inspect {name}`)"
        ));
    }
    Ok(vec![operation.abort("a user cancelled it")])
}

/// Makes a standby the primary: the one on `node`, or else the newest one.
pub fn fail_over(draft: &Draft<'_>, given: &str, node: Option<&str>) -> Answer<Proposal> {
    let state = draft.state;
    let name = &volumes::find(state, given)?.name;
    let group = find_group(state, given)?;
    check_not_moving(state, &group)?;

    if draft
        .reported
        .is_ahead_of_leader(group.primary, draft.now.at)
    {
        return conflict(format!(
            "{} is running, but refuses a leader that lacks changes (see `skep status`)",
            node_name(state, group.primary)
        ));
    }

    let chosen = choose_standby(draft, &group, name, node)?;
    Ok(Proposal {
        changes: vec![failover::start(draft, chosen.standby, Initiator::User)],
        risks: failover_risks(draft, &group, &chosen),
        details: vec![describe_loss(draft, &group, &chosen)],
    })
}

/// Returns the failover whose risks the user has confirmed, if it is still possible.
///
/// Several standbys take turns being the newest, so that may no longer be the one in the question.
pub fn confirmed_failover(draft: &Draft<'_>, given: &str, answer: &Risks) -> Option<Proposal> {
    let group = find_group(draft.state, given).ok()?;

    failover::candidates(draft, &group)
        .iter()
        .map(|it| it.standby.node.to_string())
        .filter_map(|node| fail_over(draft, given, Some(&node)).ok())
        .find(|it| it.risks.iter().all(|risk| answer.accepts(risk)))
}

/// Returns the standby that a failover of the volume uses.
pub(crate) fn choose_standby<'a>(
    draft: &Draft<'a>,
    group: &VolumeGroup,
    name: &VolumeName,
    node: Option<&str>,
) -> Answer<failover::Candidate<'a>> {
    let state = draft.state;

    let mut candidates = failover::candidates(draft, group);
    candidates.retain(|it| it.standby.volumes.contains(name));
    if let Some(node) = node {
        let node = lookup::node(state, node)?.id;
        candidates.retain(|it| it.standby.node == node);
    }

    let can_run = |it: &&failover::Candidate<'_>| {
        target::check_can_run(draft, group, it.standby.node).is_ok()
    };
    let Some(chosen) = candidates.iter().find(can_run).or(candidates.first()) else {
        let command = match state.snapshots_of(name).next() {
            Some(_) => "snapshot ls",
            None => "volume inspect",
        };
        let mut refusal = format!(
            "{name} has no complete standby on a node that is up (see `skep {command} {name}`)"
        );
        for fault in failover::standby_faults(draft, group) {
            refusal += &format!("; {fault}");
        }
        return conflict(refusal);
    };

    Ok(*chosen)
}

/// Returns the time from the standby's last sync until its primary went down, or until now. It is
/// rounded so that it states more loss, not less.
pub(crate) fn failover_loss(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    standby: &failover::Candidate<'_>,
) -> Duration {
    let end = failover::down_since(draft, group).unwrap_or(draft.now.at);
    let millis = common::time::millis(standby.synced.age_at(end));
    Duration::from_secs(millis.div_ceil(1000))
}

/// Accepts the live data of the volume's group, whatever it lacks. The standbys that have more
/// become snapshots, so that new ones can follow it.
pub fn accept_loss(draft: &Draft<'_>, given: &str) -> Answer<Vec<Change>> {
    let state = draft.state;
    let group = find_group(state, given)?;

    let mut changes = vec![Change::VolumeOperation(OperationChange::AcceptLoss {
        volumes: group.volumes.clone(),
        epoch: draft.reported.next_epoch(state),
    })];
    for standby in state.standbys().filter(|it| it.overlaps(&group.volumes)) {
        let failure = standbys::failure(draft, standby);
        if failure.is_some_and(|it| it.kind == FailureKind::Diverged) && !group.is_busy(state) {
            changes.push(StandbyChange::Retire(standby.id).into());
        }
    }
    Ok(changes)
}

/// Changes the policy of the volume's group. `None` returns to the cluster's default.
pub fn set_policy(
    state: &State,
    given: &str,
    update: Option<StandbyPolicyUpdate>,
) -> Answer<Vec<Change>> {
    let joined = find_group(state, given)?;
    let volume = &volumes::find(state, given)?.name;
    let group = volume_groups::unjoined_group_of(state, volume).unwrap_or(joined);

    let current = group.standby_policy(state);

    if let Some((_, PolicyOrigin::Service(service))) = current {
        let service = service_name(state, service);
        return conflict(format!(
            "the service {service} sets the standbys of {}: change `x-standby` in its Compose file",
            group.name()
        ));
    }

    let current = current.map(|(policy, _)| policy);
    let policy = apply(update, current)?;
    let set = |volume: &VolumeName| {
        let volume = volume.clone();
        Change::Standby(StandbyChange::SetVolumePolicy { volume, policy })
    };
    Ok(group.volumes.iter().map(set).collect())
}

/// Changes the policy of all data that has none of its own. `None` removes it.
pub fn set_default_policy(
    state: &State,
    update: Option<StandbyPolicyUpdate>,
) -> Answer<Vec<Change>> {
    let policy = apply(update, state.standby_default())?;
    Ok(vec![StandbyChange::SetDefaultPolicy(policy).into()])
}

fn apply(
    update: Option<StandbyPolicyUpdate>,
    current: Option<StandbyPolicy>,
) -> Answer<Option<StandbyPolicy>> {
    let Some(update) = update else {
        return Ok(None);
    };

    match update.apply_to(current.unwrap_or_default()) {
        Ok(policy) => Ok(Some(policy)),
        Err(error) => invalid(error.to_string()),
    }
}

fn find_group(state: &State, given: &str) -> Answer<VolumeGroup> {
    let volume = volumes::find(state, given)?;
    if let Some(group) = volume_groups::group_of(state, &volume.name) {
        return Ok(group);
    }

    let name = volume.name.describe();
    if volume.primary.is_none() {
        return conflict(format!(
            "{name} has no primary: no task has used it yet, or each node has its own data"
        ));
    }
    conflict(format!(
        "skep cannot copy {name}: it copies bind mounts, volumes without a driver or options, and \
         those that bind a folder which overlaps no other volume"
    ))
}

pub(super) fn check_not_moving(state: &State, group: &VolumeGroup) -> Answer<()> {
    let Some(operation) = group.operation(state) else {
        return Ok(());
    };

    let name = group.name();
    let target = node_name(state, operation.target);
    let change = operation.describe(&target);
    if !helps_to_cancel(state, operation) {
        return conflict(format!(
            "{name} is {change}: wait for that (see `skep volume inspect {name}`)"
        ));
    }
    conflict(format!(
        "{name} is {change}: wait for that, or run `skep volume mv --cancel {name}`"
    ))
}

/// An automatic failover would begin again at once, and some restores must finish.
pub(crate) fn helps_to_cancel(state: &State, operation: &VolumeOperation) -> bool {
    !operation.is_automatic() && !is_unstoppable(state, operation)
}

/// A node that is down may never finish. If it returns with a volume missing, its tasks wait.
fn is_unstoppable(state: &State, operation: &VolumeOperation) -> bool {
    operation.must_finish() && state.is_up(operation.target)
}

pub(crate) fn check_movable(state: &State, group: &VolumeGroup) -> Answer<()> {
    check_not_moving(state, group)?;

    let name = group.name();
    let primary = state.holder_name(name, group.primary);
    if !state.is_up(group.primary) {
        // Only the status knows whether the standby is complete.
        let remedy = match group.standbys(state).next() {
            Some(_) => "start it, or see in `skep status` whether its standby can take over",
            None => "start it first",
        };
        return conflict(format!("{name} is on {primary}, which is down: {remedy}"));
    }

    if let Some(stack) = state.stack_taking_over(&group.volumes) {
        return conflict(format!(
            "{name} must stay on {primary} while {stack} is taking over from Docker Compose: wait \
             for that with `skep stack watch {stack}`"
        ));
    }
    if !group.exists(state) {
        return conflict(format!(
            "{primary} has not created {name} yet: wait until its tasks run, or choose another primary \
             with `skep volume update --primary`"
        ));
    }
    Ok(())
}

pub(crate) fn check_target(draft: &Draft<'_>, group: &VolumeGroup, node: NodeId) -> Answer<()> {
    let node_name = node_name(draft.state, node);

    if let Err(cause) = target::check_can_run(draft, group, node)
        && !cause.is_temporary()
    {
        return conflict(format!("{node_name} {cause}"));
    }
    Ok(())
}

fn propose_move(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    target: NodeId,
    ids: &mut IdGen,
) -> Proposal {
    let state = draft.state;
    let standby = group.standbys(state).find(|it| it.node == target);
    let change = OperationChange::Start {
        id: standby.map_or_else(|| ids.snapshot(), |it| it.id),
        kind: OperationKind::Move,
        volumes: group.volumes.clone(),
        target,
        epoch: 0,
        rank: Vec::new(),
    };

    let mut risks = left_behind(draft, group);
    if let Some(volume) = target::unknown_copy(draft, group, target) {
        risks.push(format!(
            "{} has other data as {}, which becomes a snapshot",
            node_name(state, target),
            volume.describe()
        ));
    }
    if state
        .node(target)
        .is_some_and(|it| group.has_other_processor(state, it))
    {
        risks.push(format!(
            "{} has a different CPU architecture than {}, and some databases, such as PostgreSQL, \
             cannot read their files there",
            node_name(state, target),
            node_name(state, group.primary),
        ));
    }

    Proposal {
        changes: vec![change.into()],
        risks,
        ..Proposal::default()
    }
}

/// Describes what stays on the former primary: the tasks of other stacks.
fn left_behind(draft: &Draft<'_>, group: &VolumeGroup) -> Vec<String> {
    let mut risks = Vec::new();

    let state = draft.state;
    let others = state
        .tasks_on(group.primary)
        .filter(|it| it.is_live() && !group.services.contains(&it.service));
    for task in others {
        for mounted in primaries::volumes_of_task(state, task) {
            if group
                .volumes
                .iter()
                .any(|it| primaries::overlap(it, &mounted.name))
            {
                risks.push(format!(
                    "{} would stay on {}, and see no more changes in {} (with the volume policy \
                     `strict`, it moves along)",
                    slot_name(state, task),
                    node_name(state, group.primary),
                    mounted.name.describe()
                ));
            }
        }
    }
    risks
}

/// A standby only gets newer, so the stated time still holds when the user answers.
fn describe_loss(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    chosen: &failover::Candidate<'_>,
) -> String {
    let name = volume_groups::main_volume(&chosen.standby.volumes);
    let primary = draft.state.holder_name(group.name(), group.primary);
    let loss = display_duration(failover_loss(draft, group, chosen));
    let mut text = format!(
        "{name} loses the changes after {}",
        rfc3339(chosen.synced.wall)
    );

    // After a restart, the age of a standby would depend on clocks that may be wrong.
    if !chosen.synced.is_from_disk {
        text += &match failover::down_since(draft, group) {
            // The leader may have noticed that much later, such as after `skep recover`.
            Some(_) => format!(", at most {loss} before {primary} stopped responding"),
            None => format!(", {loss} ago"),
        };
    }

    let failure = standbys::failure(draft, chosen.standby);
    let has_diverged = failure.is_some_and(|it| it.kind == FailureKind::Diverged);
    if failover::does_agent_answer(draft, group.primary) && !has_diverged {
        text += &format!(", unless a last sync from {primary} succeeds");
    }
    text
}

fn failover_risks(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    chosen: &failover::Candidate<'_>,
) -> Vec<String> {
    let state = draft.state;
    let volumes = &chosen.standby.volumes;
    let primary = state.holder_name(group.name(), group.primary);
    let node = node_name(state, chosen.standby.node);

    // The time keeps a confirmation from covering a later outage, which would lose more.
    let down = draft
        .node(group.primary)
        .filter(|it| it.status.state.is_down());
    let outage = down.map_or_else(String::new, |it| {
        format!(" (down since {})", rfc3339(it.status.since.wall))
    });
    let mut risks = vec![format!(
        "the standby on {node} replaces {primary}{outage} as the primary of {}",
        list(volumes)
    )];

    if !state.is_up(group.primary) {
        risks.extend(unleased_writer_risks(draft, group, volumes));
    }
    if let Some(snapshot) = failover::newer_snapshot(draft, group.name()) {
        risks.push(format!(
            "the snapshot on {} is newer than the standby: to use it instead, run `skep snapshot \
             restore {} {}`",
            node_name(state, snapshot.node),
            quoted(group.name()),
            snapshot.id
        ));
    }
    for missing in group.volumes.difference(volumes) {
        risks.push(format!(
            "the standby lacks {}, which stays on {primary}",
            missing.describe()
        ));
    }
    if let Err(cause) = target::check_can_run(draft, group, chosen.standby.node) {
        risks.push(format!("{node} {cause}"));
    }

    risks.extend(left_behind(draft, group));
    risks
}

/// Returns the risks of tasks that nothing stops on a primary that is down.
pub(super) fn unleased_writer_risks(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    volumes: &BTreeSet<VolumeName>,
) -> Vec<String> {
    let state = draft.state;
    let primary = state.holder_name(group.name(), group.primary);

    let tasks = volume_groups::tasks_using(state, group.primary, volumes);
    let risk = |task: &Arc<Task>| {
        let limit = if state.confirmed_lease(task).is_some() {
            "their lease ends. Turn it off first, or wait for the automatic failover"
        } else {
            "it's back. Turn it off first. They also restart if it boots and reaches neither a \
             leader nor the new primary"
        };
        format!("if {primary} is only cut off, its tasks keep using the old data until {limit}")
    };
    let unleased = tasks.filter(|it| failover::may_outlast_failover(draft, it, group.primary));
    Vec::from_iter(BTreeSet::from_iter(unleased.map(risk)))
}
