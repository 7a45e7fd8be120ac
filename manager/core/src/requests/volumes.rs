//! Requests for volumes: validated against the state and converted to changes.

use crate::requests::{Answer, conflict};
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::lookup::{self, NotFound};
use common::NodeId;
use common::container::VolumeMount;
use common::volume::Volume;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeRemoval {
    pub volumes: Vec<String>,
    /// Remove the volumes only from these nodes. Empty: from all nodes.
    pub nodes: Vec<String>,
    /// Remove the records immediately, without waiting until the nodes have removed the data.
    pub forget: bool,
}

pub fn find<'a>(state: &'a State, given: &str) -> Answer<&'a Volume> {
    let nothing = || NotFound::Nothing { kind: "volume", given: given.to_owned() };
    Ok(state.volume(given).ok_or_else(nothing)?)
}

/// Returns the node that must create the volume. As in Docker, it may have it already.
pub fn create(state: &State, node: &str, mount: VolumeMount) -> Answer<(NodeId, Vec<Change>)> {
    let node = lookup::node(state, node)?.id;
    let Some(name) = mount.local_name().map(str::to_owned) else {
        return super::invalid(
            "a network volume must exist on every node: put its driver and options in the service's \
             `--mount`, or under `volumes` in the Compose file",
        );
    };
    match state.volume(&name) {
        Some(volume) if volume.is_leaving(node) => {
            conflict(format!("{name} is being removed: try again"))
        }
        Some(volume) if volume.holders.contains_key(&node) => Ok((node, Vec::new())),
        Some(_) => conflict(format!("{name} exists on another node: see `skep volume ls`")),
        None => {
            Ok((node, vec![Change::Volume(VolumeChange::Create { volume: name, node, mount })]))
        }
    }
}

/// Removes all of them, or none if one is in use.
pub fn remove(state: &State, removal: &VolumeRemoval) -> Answer<Vec<Change>> {
    let mut nodes = BTreeSet::new();
    for given in &removal.nodes {
        nodes.insert(lookup::node(state, given)?.id);
    }
    let mut seen = BTreeSet::new();
    let mut changes = Vec::new();
    for given in removal.volumes.iter().filter(|it| seen.insert(it.as_str())) {
        let volume = find(state, given)?;
        // With `forget` the volume may be in use: a service may be waiting for data that is lost.
        if !removal.forget {
            state.check_volume_unused(given)?;
        }
        let nodes = holders(state, volume, &nodes)?;
        let volume = given.clone();
        changes.push(Change::Volume(match removal.forget {
            true => VolumeChange::Forget { volume, nodes },
            false => VolumeChange::Remove { volume, nodes },
        }));
    }
    Ok(changes)
}

fn holders(state: &State, volume: &Volume, given: &BTreeSet<NodeId>) -> Answer<BTreeSet<NodeId>> {
    if given.is_empty() {
        return Ok(volume.holders.keys().copied().collect());
    }
    match given.iter().find(|it| !volume.holders.contains_key(it)) {
        Some(node) => conflict(format!(
            "{} has no volume {} (`skep volume inspect {}` shows which nodes have it)",
            lookup::node_name(state, *node),
            volume.name,
            volume.name
        )),
        None => Ok(given.clone()),
    }
}
