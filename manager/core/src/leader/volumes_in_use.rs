//! The named volumes that services have. Their nodes protect them from Docker's prune commands.
//!
//! A node cannot derive them from its assignments, because a service may be without a task there:
//! while it is stopped, waits for something, or its data moves.

use crate::state::outcome::Event;
use crate::state::{State, primaries};
use common::service::Service;
use common::volume::{VolumeKind, VolumeName};
use common::{NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};

/// The named volumes in the specs of all services. It is a cache, because each round of messages
/// needs them for each node.
#[derive(Debug, Default)]
pub(super) struct VolumesInUse {
    by_service: BTreeMap<ServiceId, BTreeSet<VolumeName>>,
    all: BTreeSet<VolumeName>,
    has_changed: bool,
}

impl VolumesInUse {
    pub(super) fn new(state: &State) -> VolumesInUse {
        let by_service = state.services().map(|it| (it.id, named_volumes(state, it)));
        VolumesInUse {
            by_service: by_service.collect(),
            all: BTreeSet::new(),
            has_changed: true,
        }
    }

    pub(super) fn on_event(&mut self, state: &State, event: Event) {
        if let Event::ServiceChanged(id) = event {
            let old = self.by_service.remove(&id).unwrap_or_default();

            if let Some(service) = state.service(id) {
                let new = named_volumes(state, service);
                self.has_changed |= new != old;
                self.by_service.insert(id, new);
            } else {
                self.has_changed |= !old.is_empty();
            }
        } else if event == Event::Resync {
            *self = VolumesInUse::new(state);
        }
    }

    /// Applies the events so far. Returns whether the volumes of any node may have changed.
    pub(super) fn refresh(&mut self) -> bool {
        if !std::mem::take(&mut self.has_changed) {
            return false;
        }

        self.all = self.by_service.values().flatten().cloned().collect();
        true
    }

    /// Returns those that the node has or is getting. On other nodes, a volume with the same name
    /// belongs to the user.
    pub(super) fn on(&self, state: &State, node: NodeId) -> BTreeSet<String> {
        let held = self
            .all
            .iter()
            .filter(|it| state.phase_on(it, node).is_some());

        let arriving = state
            .volume_operations()
            .filter(|it| it.target == node)
            .flat_map(|it| &it.volumes);

        let taken_over = state
            .stacks_taking_over()
            .filter_map(|it| state.takeover_under_way(it))
            .filter(|it| it.project.node == node)
            .flat_map(|it| &it.project.volumes);

        let expected = arriving.chain(taken_over);
        let in_use = held.chain(expected.filter(|it| self.all.contains(it)));
        in_use.map(ToString::to_string).collect()
    }
}

fn named_volumes(state: &State, service: &Service) -> BTreeSet<VolumeName> {
    let volumes = primaries::volumes_of_service(state, service).into_iter();
    let names = volumes.map(|it| it.name);
    names.filter(|it| it.kind() == VolumeKind::Named).collect()
}
