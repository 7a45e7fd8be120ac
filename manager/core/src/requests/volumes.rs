//! Requests for volumes: validated against the state and converted to changes.

use crate::planner::draft::Draft;
use crate::planner::replications::expiry;
use crate::requests::risks::Risk;
use crate::requests::snapshots::list;
use crate::requests::{Answer, conflict};
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::lookup::{self, NotFound};
use crate::state::primaries::{self, Tie};
use crate::state::snapshots::{Snapshot, SnapshotChange};
use crate::state::standbys::StandbyChange;
use crate::state::volume_groups;
use common::NodeId;
use common::command::VolumeRemoval;
use common::container::VolumeMount;
use common::service::Service;
use common::volume::lineage::Relation;
use common::volume::{
    PathState, Primary, PrimaryReason, Volume, VolumeHolderPhase, VolumeKind, VolumeName,
};
use std::collections::BTreeSet;

pub fn find<'a>(state: &'a State, given: &str) -> Answer<&'a Volume> {
    let name = VolumeName::new(given.trim_end_matches('/'));
    if let Some(volume) = state.volume(&name) {
        return Ok(volume);
    }

    let kind = "volume";
    let given = given.to_owned();

    // Commands that change data must not guess, so a short name is only suggested.
    let suffix = format!("_{given}");
    let mut names = state.volumes().map(|it| it.name.to_string());
    Err(match names.find(|it| it.ends_with(&suffix)) {
        Some(full) => NotFound::ShortName { kind, given, full }.into(),
        None => NotFound::Nothing { kind, given }.into(),
    })
}

/// Returns the node that must create the volume. As in Docker, it may have it already.
pub fn create(state: &State, node: &str, mount: VolumeMount) -> Answer<(NodeId, Vec<Change>)> {
    let node = lookup::node(state, node)?.id;
    let name = match &mount.name {
        Some(name) if !mount.is_on_network() => VolumeName::new(name),
        Some(_) | None => {
            return super::invalid(
                "a network volume must exist on every node: put its driver and options in the service's \
             `--mount`, or under `volumes` in the Compose file",
            );
        }
    };

    match state.volume(&name).filter(|it| !it.holders.is_empty()) {
        Some(volume) if volume.is_leaving(node) => {
            conflict(format!("{name} is being removed: try again"))
        }
        Some(volume) if volume.holders.contains_key(&node) => Ok((node, Vec::new())),
        Some(_) => conflict(format!(
            "{name} exists on another node: see `skep volume ls`"
        )),
        None => {
            let change = VolumeChange::Create {
                volume: name,
                node,
                options: mount.volume_options(),
            };
            Ok((node, vec![Change::Volume(change)]))
        }
    }
}

/// Makes the node the volume's primary. It copies no data.
pub fn set_primary(state: &State, given: &str, node: &str) -> Answer<Vec<Change>> {
    let volume = find(state, given)?;
    let node = lookup::node(state, node)?.id;
    if volume.primary_node() == Some(node) {
        return Ok(Vec::new());
    }
    if volume.name.kind() != VolumeKind::Device {
        check_no_task_at_primary(state, volume)?;
    }

    let primary = Primary {
        node,
        reason: PrimaryReason::Command,
    };
    Ok(vec![Change::Volume(VolumeChange::SetPrimary {
        volume: volume.name.clone(),
        primary,
    })])
}

/// Fails if a task on a node that is up may still write to the data that a user is replacing.
fn check_no_task_at_primary(state: &State, volume: &Volume) -> Answer<()> {
    let Some(primary) = volume.primary_node().filter(|it| state.is_up(*it)) else {
        return Ok(());
    };

    let name = &volume.name;
    let volumes = [name.clone()].into();
    match volume_groups::tasks_using(state, primary, &volumes).next() {
        Some(task) => conflict(format!(
            "{} uses {name} on {}: stop its service first, or move the data with `skep volume mv`",
            lookup::slot_name(state, task),
            lookup::node_name(state, primary)
        )),
        None => Ok(()),
    }
}

/// Removes all given volumes, or none if one is in use.
pub fn remove(state: &State, removal: &VolumeRemoval) -> Answer<Vec<Change>> {
    let mut seen = BTreeSet::new();
    let mut changes = Vec::new();

    if removal.nodes.is_empty() && !removal.forget {
        let names = removal.volumes.iter().map(|it| Ok(&find(state, it)?.name));
        changes = copy_removals(state, &names.collect::<Answer<_>>()?);
    }

    for given in removal.volumes.iter().filter(|it| seen.insert(it.as_str())) {
        let volume = find(state, given)?;

        let nodes = holders(state, volume, &removal.nodes)?;
        if removal.forget && volume.primary_node().is_some_and(|it| nodes.contains(&it)) {
            check_no_copy_in_place(state, volume)?;
        }
        let volume = volume.name.clone();

        // With `forget` the volume may be in use: a service may be waiting for data that is lost.
        if removal.forget {
            changes.push(Change::Volume(VolumeChange::Forget { volume, nodes }));
        } else {
            state.check_removable(&volume, &nodes)?;
            changes.push(Change::Volume(VolumeChange::Remove { volume, nodes }));
        }
    }
    Ok(changes)
}

/// Returns what the `changes` of a removal give up beside the live data.
///
/// Like Docker, skep doesn't ask before it removes a volume, unless a snapshot has other data.
/// Users remove single copies and forget volumes in an emergency, when any other copy may be all
/// that is left.
pub fn risks_of_removal(
    draft: &Draft<'_>,
    removal: &VolumeRemoval,
    changes: &[Change],
) -> Vec<Risk> {
    let state = draft.state;
    let Ok(after) = state.dry_run(changes.to_vec()) else {
        return Vec::new();
    };

    let mut risks = Vec::new();
    for snapshot in state.snapshots().filter(|it| it.is_listed()) {
        let relation = snapshot
            .content()
            .map(|it| expiry::relation_to_live_data(draft, it));
        let stays = after.snapshot(snapshot.id).is_some_and(Snapshot::is_listed);

        if !stays && relation != Some(Relation::Ancestor) {
            risks.push(Risk::DataGivenUp {
                what: format!("snapshot {} of {}", snapshot.id, list(&snapshot.volumes)),
                node: lookup::node_name(state, snapshot.node),
            });
        }
    }
    if removal.nodes.is_empty() && !removal.forget {
        return risks;
    }

    for volume in removal.volumes.iter().filter_map(|it| find(state, it).ok()) {
        let name = &volume.name;
        for node in volume.holders.keys().copied() {
            let stays = after.phase_on(name, node) == Some(VolumeHolderPhase::Present);
            if !stays && state.is_unused_beside_primary(volume, node) && !volume.is_leaving(node) {
                risks.push(Risk::DataGivenUp {
                    what: format!("the files of {}", name.describe()),
                    node: state.holder_name(name, node),
                });
            }
        }

        for standby in state
            .standbys_of(name)
            .filter(|it| after.standby(it.id).is_none())
        {
            risks.push(Risk::standby_not_used(state, name, standby.node));
        }
    }
    risks
}

/// Returns the changes that delete the standbys and snapshots of volumes that a user removes from
/// all nodes. One stays if it also has a volume that is not removed.
fn copy_removals(state: &State, removed: &BTreeSet<&VolumeName>) -> Vec<Change> {
    let is_removed = |name: &VolumeName| {
        let has_holder = state
            .volume(name)
            .is_some_and(|it| it.holders.keys().any(|node| !it.is_leaving(*node)));
        removed.contains(name) || (!has_holder && state.services_with_volume(name).next().is_none())
    };

    let goes = |volumes: &BTreeSet<VolumeName>| {
        volumes.iter().any(|it| removed.contains(it)) && volumes.iter().all(is_removed)
    };

    let mut changes = Vec::new();
    for standby in state.standbys().filter(|it| goes(&it.volumes)) {
        changes.push(StandbyChange::Retire(standby.id).into());
        changes.push(SnapshotChange::Remove(standby.id).into());
    }
    for snapshot in state
        .snapshots()
        .filter(|it| it.is_listed() && goes(&it.volumes))
    {
        changes.push(SnapshotChange::Remove(snapshot.id).into());
    }
    changes
}

/// Fails if an empty volume would take the place of data that the primary has lost.
pub(crate) fn check_not_lost(draft: &Draft<'_>, name: &VolumeName, node: NodeId) -> Answer<()> {
    let state = draft.state;
    let is_lost = state.primary(name) == Some(node)
        && state.phase_on(name, node) == Some(VolumeHolderPhase::Present)
        && draft.volume_state(node, name) == Some(PathState::Missing);

    if is_lost {
        return conflict(format!(
            "{name} is missing on {}, and a new one would be empty (see `skep status`)",
            lookup::node_name(state, node)
        ));
    }
    Ok(())
}

/// Fails if another node has the volume. One without a primary gets the node that has it, so those
/// files would silently replace the data that a user gives up.
fn check_no_copy_in_place(state: &State, volume: &Volume) -> Answer<()> {
    let name = &volume.name;
    let Some(node) = copy_in_place(state, volume) else {
        return Ok(());
    };

    let node = lookup::node_name(state, node);
    conflict(format!(
        "{node} has other files as {name}, which tasks would start with: use them with `skep volume \
         update --primary {node} {name}`, or first run `skep volume rm --node {node} {name}`"
    ))
}

/// Returns a node with files that tasks would start with if the volume had no primary.
pub(crate) fn copy_in_place(state: &State, volume: &Volume) -> Option<NodeId> {
    let has_files = |node: &NodeId| {
        volume.phase_on(*node) == Some(VolumeHolderPhase::Present)
            && volume.name.kind() != VolumeKind::Device
            && state.is_up(*node)
            && state.is_unused_beside_primary(volume, *node)
    };
    volume.holders.keys().copied().find(has_files)
}

/// Returns the change that sends the service's new data to the node on which the user deploys. A
/// new path such as `/mnt/usb/db` most likely means that node's disk.
pub(crate) fn prefer_node(state: &State, service: &Service, node: NodeId) -> Option<Change> {
    let volumes = primaries::volumes_of_service(state, service);
    let has_new_data = volumes
        .iter()
        .any(|it| it.tie == Tie::Primary && state.primary(&it.name).is_none());

    let is_news = has_new_data && state.deployed_on(service) != Some(node);
    is_news.then(|| {
        let service = service.spec.name.clone();
        Change::Volume(VolumeChange::DeployedOn { service, node })
    })
}

/// The relative paths of a service that was deployed on `node`.
#[derive(Debug, Default)]
pub(super) struct RelativePaths {
    /// New paths get that node as their primary.
    pub(super) changes: Vec<Change>,
    /// The others keep theirs.
    pub(super) warnings: Vec<String>,
}

pub(super) fn relative_paths(state: &State, service: &Service, node: NodeId) -> RelativePaths {
    let mut paths = RelativePaths::default();
    let mut volumes = primaries::volumes_of_service(state, service);
    volumes.retain(|it| it.source.is_relative && it.tie == Tie::Primary);

    for volume in volumes.into_iter().map(|it| it.name) {
        match state.primary(&volume) {
            None => {
                let primary = Primary {
                    node,
                    reason: PrimaryReason::RelativePath,
                };
                paths
                    .changes
                    .push(Change::Volume(VolumeChange::SetPrimary { volume, primary }));
            }
            Some(primary) if primary == node => {}
            Some(primary) => paths.warnings.push(format!(
                "it keeps using {} on {}, not the files on {}",
                volume.source(),
                state.describe_holder(&volume, primary),
                lookup::node_name(state, node),
            )),
        }
    }
    paths
}

/// The holders that the user has named, or all of them. A removed node keeps its name here.
fn holders(state: &State, volume: &Volume, given: &[String]) -> Answer<BTreeSet<NodeId>> {
    let all = || volume.holders.keys().copied();
    if given.is_empty() {
        return Ok(all().collect());
    }

    let name = &volume.name;
    let mut nodes = BTreeSet::new();
    for given in given {
        let member = lookup::node(state, given).map(|it| it.id);
        let holding = all().find(|it| member == Ok(*it));
        let Some(node) =
            holding.or_else(|| all().find(|it| state.holder_name(name, *it) == *given))
        else {
            let node = lookup::node_name(state, member?);
            return conflict(format!(
                "{node} has no volume {name} (`skep volume inspect {name}` shows which nodes have it)"
            ));
        };
        nodes.insert(node);
    }
    Ok(nodes)
}
