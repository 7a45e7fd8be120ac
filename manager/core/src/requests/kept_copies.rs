//! Requests that use or remove a kept copy. Both ask first.

use super::replications::{Proposal, check_not_moving, check_target, unleased_writer_risks};
use super::{Answer, conflict};
use crate::planner::draft::Draft;
use crate::planner::replications::{failover, removal, target};
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::kept_copies::KeptCopy;
use crate::state::lookup::service_name;
use crate::state::replications::ReplicationChange;
use crate::state::volume_groups::{self, VolumeGroup, main_volume};
use common::formats::text::quoted;
use common::node::{DownReason, NodeState};
use common::time::calendar::rfc3339;
use common::volume::PathState;
use common::volume::kept::KeptReason;
use common::volume::replication::{Initiator, ReplicationStep};
use common::volume::{Home, HomeReason, VolumeKind, VolumeName};
use common::{NodeId, WallTime};

/// Puts the copy in the place of the data in use, which becomes a kept copy itself.
pub fn put_to_use(draft: &Draft<'_>, given: &str) -> Answer<Proposal> {
    let state = draft.state;
    let copy = find(state, given)?;
    let node = node_of(state, &copy);

    if state.node(copy.node).is_none() {
        return conflict(format!(
            "the copy is on {node}, which was removed: let it join again first"
        ));
    }
    let has_left = state
        .node(copy.node)
        .is_some_and(|it| it.status.state == NodeState::Down(DownReason::Left));
    if has_left && removal::is_replica(&copy) {
        return conflict(format!(
            "the copy is on {node}, which has left the cluster: `skep volume export {} DIRECTORY` \
             on that machine turns it into plain files",
            copy.kept.id
        ));
    }
    if !state.is_up(copy.node) {
        return conflict(format!(
            "the copy is on {node}, which is down: start it first"
        ));
    }
    if removal::is_gone(draft, &copy) {
        return conflict(format!("{node} no longer has the files of this copy"));
    }

    // The tasks must not stop for a copy that cannot be installed.
    check_folders_are_bound(draft, &copy)?;
    let report = copy
        .replication
        .and_then(|it| draft.reported.replication_report(it));
    if let Some(failure) = report.and_then(|it| it.failure.as_ref()) {
        return conflict(format!("{node} cannot read this copy: {}", failure.text));
    }

    let mut risks = vec![format!(
        "tasks continue with {}; the data in use becomes a kept copy",
        describe(draft, &copy)
    )];
    if copy.kept.reason == KeptReason::Missing {
        risks.push(format!(
            "unless the files are back on {node}, the tasks wait, or start without data"
        ));
    }

    let present = removal::present_volumes(draft, &copy);
    for missing in copy.volumes.difference(&present) {
        risks.push(format!(
            "{node} no longer has {}: the tasks that need it wait until you put its files there",
            missing.describe()
        ));
    }

    let groups = volume_groups::groups(state);
    for group in groups
        .iter()
        .filter(|it| !it.volumes.is_disjoint(&copy.volumes))
    {
        risks.extend(risks_for_group(draft, group, &copy)?);
    }

    let set_home = |volume: &VolumeName| {
        let home = Home {
            node: copy.node,
            reason: HomeReason::Command,
        };
        Change::Volume(VolumeChange::SetHome {
            volume: volume.clone(),
            home,
        })
    };
    let changes = match copy.replication {
        Some(replication) => vec![ReplicationChange::step(
            replication,
            ReplicationStep::Fencing(Initiator::User),
        )],
        None => copy.volumes.iter().map(set_home).collect(),
    };
    Ok(Proposal {
        changes,
        risks,
        ..Proposal::default()
    })
}

/// A path at which a kept copy is going to be used.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub node: NodeId,
    pub path: String,
    /// The copy is at this path already.
    pub must_exist: bool,
}

/// Returns the places whose disks must be mounted before the copy is put to use.
/// Nodes do not watch the disks of kept copies, so the caller has to ask.
pub fn places(state: &State, given: &str) -> Answer<Vec<Place>> {
    let copy = find(state, given)?;

    let mut places = Vec::new();
    for volume in &copy.volumes {
        let path = match volume.kind() {
            VolumeKind::Bind => Some(volume.source()),
            VolumeKind::Named | VolumeKind::Device => state.bound_folder(volume),
        };
        places.extend(path.map(|it| Place {
            node: copy.node,
            path: it.to_owned(),
            must_exist: copy.replication.is_none(),
        }));
    }
    Ok(places)
}

pub fn remove(draft: &Draft<'_>, given: &str) -> Answer<Proposal> {
    let state = draft.state;
    let copy = find(state, given)?;
    if !removal::is_as_recorded(draft, &copy) {
        return conflict(format!(
            "{} may have put another kept copy in the place of this one: wait until it is up, or \
             first use or remove its other copies",
            node_of(state, &copy)
        ));
    }

    let changes = copy.removal();
    state.dry_run(changes.clone())?;

    let mut risks = vec![format!("this removes {}", describe(draft, &copy))];
    let has_home = |it| state.home(it).is_some_and(|home| state.is_up(home));
    if !copy.is_ancestor(state) || !copy.volumes.iter().all(has_home) {
        risks.push("it may have data that is nowhere else".to_owned());
    }
    for inner in state.kept_copies().iter().filter(|it| copy.may_contain(it)) {
        risks.push(format!(
            "it may contain {}, which then goes too",
            describe(draft, inner)
        ));
    }
    for path in copy.paths_in_place() {
        risks.push(format!(
            "the files in {} stay: skep only forgets them. Then delete them or move them away, \
             because the node gets no standby and no move while they are there",
            path.source()
        ));
    }
    Ok(Proposal {
        changes,
        risks,
        ..Proposal::default()
    })
}

/// Returns the time after which the copy has no writes, if that is known.
pub(crate) fn time(draft: &Draft<'_>, copy: &KeptCopy<'_>) -> Option<WallTime> {
    match draft.reported.replication_point(copy.kept.id) {
        Some(point) if removal::is_replica(copy) => Some(point.wall),
        Some(_) | None => copy.kept.time,
    }
}

/// Returns `as of TIME`, or says that the time is unknown.
pub(crate) fn as_of(time: Option<WallTime>) -> String {
    match time {
        Some(time) => format!("as of {}", rfc3339(time)),
        None => "of unknown age".to_owned(),
    }
}

pub(crate) fn node_of(state: &State, copy: &KeptCopy<'_>) -> String {
    state.holder_name(main_volume(&copy.volumes), copy.node)
}

fn find<'a>(state: &'a State, given: &str) -> Answer<KeptCopy<'a>> {
    let mut copies = state.kept_copies();
    copies.retain(|it| !given.is_empty() && it.kept.id.to_string().starts_with(given));

    match copies.pop() {
        Some(copy) if copies.is_empty() => Ok(copy),
        Some(_) => conflict(format!("the IDs of several kept copies begin with {given}")),
        None => conflict(format!(
            "no such kept copy: {given} (`skep volume kept ls` lists them)"
        )),
    }
}

/// Fails if the copy is in a bound folder whose volume the node has lost, as with a new card.
fn check_folders_are_bound(draft: &Draft<'_>, copy: &KeptCopy<'_>) -> Answer<()> {
    for volume in &copy.volumes {
        if copy.replication.is_none()
            && draft.volume_state(copy.node, volume) == Some(PathState::Missing)
            && let Some(folder) = draft.state.bound_folder(volume)
        {
            let node = node_of(draft.state, copy);
            return conflict(format!(
                "Docker on {node} has lost the volume {volume}. If its files are still in {folder}, \
                 first run `docker volume create -o type=none -o o=bind -o device={} {volume}` there",
                quoted(folder)
            ));
        }
    }
    Ok(())
}

fn risks_for_group(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    copy: &KeptCopy<'_>,
) -> Answer<Vec<String>> {
    let state = draft.state;
    let node = node_of(state, copy);
    check_not_moving(state, group)?;

    let restart = |it: &_| format!("{} restarts", service_name(state, *it));
    let mut risks: Vec<String> = group.services.iter().map(restart).collect();

    let is_lost = |it| draft.volume_state(group.home, it) == Some(PathState::Missing);
    let can_move = state.is_up(group.home)
        && !group.volumes.iter().any(is_lost)
        && check_target(draft, group, copy.node).is_ok();

    for missing in group.volumes.difference(&copy.volumes) {
        if group.home != copy.node && can_move {
            return conflict(format!(
                "the copy lacks {}, which the same tasks need: first run `skep volume mv {missing} \
                 {node}`",
                missing.describe()
            ));
        }
        risks.push(format!(
            "the copy lacks {}, which stays as it is",
            missing.describe()
        ));
    }

    if !state.is_up(group.home) {
        risks.extend(unleased_writer_risks(draft, group, &copy.volumes));
    }
    if group.home != copy.node
        && let Err(cause) = target::check_can_run(draft, group, copy.node)
    {
        risks.push(format!("{node} {cause}"));
    }

    let faults = failover::standby_faults(draft, group).into_iter();
    risks.extend(faults.filter(|(on, _)| *on == copy.node).map(|(_, it)| it));
    Ok(risks)
}

fn describe(draft: &Draft<'_>, copy: &KeptCopy<'_>) -> String {
    let names: Vec<&str> = copy.volumes.iter().map(VolumeName::as_str).collect();
    format!(
        "the copy of {} on {} {}, {}",
        names.join(", "),
        node_of(draft.state, copy),
        as_of(time(draft, copy)),
        copy.kept.reason
    )
}
