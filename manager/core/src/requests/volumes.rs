//! Requests for volumes: validated against the state and converted to changes.

use crate::requests::kept_copies::node_of;
use crate::requests::risks::Risk;
use crate::requests::{Answer, conflict};
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::homes::{self, Tie};
use crate::state::lookup::{self, NotFound};
use crate::state::replications::ReplicationChange;
use common::NodeId;
use common::command::VolumeRemoval;
use common::container::VolumeMount;
use common::service::Service;
use common::volume::kept::Kept;
use common::volume::replication::{Replication, ReplicationStep};
use common::volume::{Home, HomeReason, Volume, VolumeHolderPhase, VolumeName};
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

/// Makes the node the volume's home. It copies no data.
pub fn set_home(state: &State, given: &str, node: &str) -> Answer<Vec<Change>> {
    let volume = find(state, given)?;
    let node = lookup::node(state, node)?.id;
    if volume.home_node() == Some(node) && state.copies_in_doubt(&volume.name).is_empty() {
        return Ok(Vec::new());
    }

    let home = Home {
        node,
        reason: HomeReason::Command,
    };
    Ok(vec![Change::Volume(VolumeChange::SetHome {
        volume: volume.name.clone(),
        home,
    })])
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

        // On a node with a standby and a kept copy, the first command removes only the latter.
        let mut of_holders = Vec::new();
        for node in &removal.nodes {
            match standby_removals(state, volume, node) {
                Some(removals) => {
                    check_home_is_up(state, volume)?;
                    changes.extend(removals);
                }
                None => of_holders.push(node.clone()),
            }
        }
        if of_holders.is_empty() && !removal.nodes.is_empty() {
            continue;
        }

        let nodes = holders(state, volume, &of_holders)?;
        if removal.forget && volume.home_node().is_some_and(|it| nodes.contains(&it)) {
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

/// Returns what the `changes` of a removal give up beside the data in use.
///
/// Like Docker, skep does not ask before it removes a whole volume, unless a kept copy has other
/// writes. Users remove single copies and forget volumes in an emergency, when any other copy may
/// be all that is left.
pub fn risks_of_removal(state: &State, removal: &VolumeRemoval, changes: &[Change]) -> Vec<Risk> {
    let Ok(after) = state.dry_run(changes.to_vec()) else {
        return Vec::new();
    };
    if removal.nodes.is_empty() && !removal.forget {
        return removed_histories(state, &after);
    }

    let mut risks = Vec::new();
    for record in removal.volumes.iter().filter_map(|it| find(state, it).ok()) {
        for node in record.holders.keys().copied() {
            let stays = after.phase_on(&record.name, node) == Some(VolumeHolderPhase::Kept);
            if let Some(kept) = state.kept_in_place(record, node)
                && !stays
            {
                risks.push(Risk::KeptCopyRemoved {
                    kept,
                    node: state.holder_name(&record.name, node),
                });
            }
        }

        for standby in standbys(state, record) {
            let volume = record.name.clone();
            let node = lookup::node_name(state, standby.target);
            let step = after.replication(standby.id).map(|it| it.step);

            if step == Some(ReplicationStep::Removing) {
                let names: Vec<&str> = standby.volumes.iter().map(VolumeName::as_str).collect();
                let volumes = names.join(", ");
                risks.push(Risk::StandbyRemoved { volumes, node });
            } else if step == Some(ReplicationStep::Kept) {
                risks.push(Risk::StandbyNotUsed { volume, node });
            }
        }
    }
    risks
}

/// Returns a risk for each removed copy from which the data in use does not descend.
fn removed_histories(before: &State, after: &State) -> Vec<Risk> {
    let remaining = after.kept_copies();
    let mut removed = before.kept_copies();
    removed.retain(|copy| {
        !remaining
            .iter()
            .any(|it| it.kept.id == copy.kept.id && it.volumes == copy.volumes)
    });

    removed
        .iter()
        .filter(|it| !it.is_ancestor(before))
        .map(|it| Risk::KeptCopyRemoved {
            kept: it.kept,
            node: node_of(before, it),
        })
        .collect()
}

/// Returns the changes that remove the node's standbys, if it has nothing else of the volume.
fn standby_removals(state: &State, volume: &Volume, node: &str) -> Option<Vec<Change>> {
    let node = lookup::node(state, node).ok()?.id;
    if volume.holders.contains_key(&node) {
        return None;
    }

    let on_node = standbys(state, volume).filter(|it| it.target == node);
    let remove = |it| ReplicationChange::step(it, ReplicationStep::Removing);
    let removals: Vec<Change> = on_node.map(remove).collect();
    (!removals.is_empty()).then_some(removals)
}

fn standbys<'a>(state: &'a State, volume: &'a Volume) -> impl Iterator<Item = &'a Replication> {
    state
        .replications_of(&volume.name)
        .filter(|it| it.step == ReplicationStep::Standby)
}

/// Returns the changes that delete the standbys and kept copies of volumes that a user removes from
/// all nodes. A copy stays if it also has a volume that is not removed.
fn copy_removals(state: &State, removed: &BTreeSet<&VolumeName>) -> Vec<Change> {
    let is_removed = |name: &VolumeName| {
        let has_holder = state
            .volume(name)
            .is_some_and(|it| it.holders.keys().any(|node| !it.is_leaving(*node)));
        removed.contains(name) || (!has_holder && state.services_with_volume(name).next().is_none())
    };

    state
        .replications()
        .filter(|it| matches!(it.step, ReplicationStep::Standby | ReplicationStep::Kept))
        .filter(|it| {
            it.volumes.iter().any(|name| removed.contains(name))
                && it.volumes.iter().all(is_removed)
        })
        .map(|it| ReplicationChange::step(it, ReplicationStep::Removing))
        .collect()
}

/// Fails if a standby may be all that is left of the data.
fn check_home_is_up(state: &State, volume: &Volume) -> Answer<()> {
    if volume.home_node().is_some_and(|it| state.is_up(it)) {
        return Ok(());
    }

    let name = &volume.name;
    conflict(format!(
        "the home of {name} is down, so its standby may be all that is left: `skep status` says \
         whether it can take over"
    ))
}

/// Fails if another node has the volume. One without a home gets the node that has it, so that
/// copy would silently replace the data that a user gives up.
fn check_no_copy_in_place(state: &State, volume: &Volume) -> Answer<()> {
    let name = &volume.name;
    let Some((node, kept)) = copy_in_place(state, volume) else {
        return Ok(());
    };

    let node = lookup::node_name(state, node);
    let id = kept.id;
    let way_on = match standbys(state, volume).next() {
        Some(_) => format!("use the standby instead with `skep volume failover {name}`"),
        None => format!("use it with `skep volume kept use {id}`"),
    };
    conflict(format!(
        "{node} has a kept copy of {name}, {}, which tasks would start with: {way_on}, or first \
         remove that copy with `skep volume kept rm {id}`",
        kept.reason
    ))
}

/// Returns a kept copy with which tasks would start if the volume had no home, and its node.
pub(crate) fn copy_in_place(state: &State, volume: &Volume) -> Option<(NodeId, Kept)> {
    let mut reachable = volume
        .holders
        .keys()
        .filter(|it| state.is_up(**it) && state.is_unused_beside_home(volume, **it));
    reachable.find_map(|it| Some((*it, state.kept_in_place(volume, *it)?)))
}

/// Returns the change that sends the service's new data to the node on which the user deploys. A
/// new path such as `/mnt/usb/db` most likely means that node's disk.
pub(crate) fn prefer_node(state: &State, service: &Service, node: NodeId) -> Option<Change> {
    let volumes = homes::volumes_of_service(state, service);
    let has_new_data = volumes
        .iter()
        .any(|it| it.tie == Tie::Home && state.home(&it.name).is_none());

    let is_news = has_new_data && state.deployed_on(service) != Some(node);
    is_news.then(|| {
        let service = service.spec.name.clone();
        Change::Volume(VolumeChange::DeployedOn { service, node })
    })
}

/// The relative paths of a service that was deployed on `node`.
#[derive(Debug, Default)]
pub(super) struct RelativePaths {
    /// New paths get that node as their home.
    pub(super) changes: Vec<Change>,
    /// The others keep theirs.
    pub(super) warnings: Vec<String>,
}

pub(super) fn relative_paths(state: &State, service: &Service, node: NodeId) -> RelativePaths {
    let mut paths = RelativePaths::default();
    let mut volumes = homes::volumes_of_service(state, service);
    volumes.retain(|it| it.source.is_relative && it.tie == Tie::Home);

    for volume in volumes.into_iter().map(|it| it.name) {
        match state.home(&volume) {
            None => {
                let home = Home {
                    node,
                    reason: HomeReason::RelativePath,
                };
                paths
                    .changes
                    .push(Change::Volume(VolumeChange::SetHome { volume, home }));
            }
            Some(home) if home == node => {}
            Some(home) => paths.warnings.push(format!(
                "it keeps using {} on {}, not the files on {}",
                volume.source(),
                state.describe_holder(&volume, home),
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
