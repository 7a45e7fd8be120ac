//! Chooses the primary of volumes that have none yet.
//!
//! This placement is permanent, and it also decides where all services run that share the volumes.
//! So existing data comes first, then the needs of that whole group, and then the node on which the
//! user has deployed.

use super::{REPORTS_WAIT, SLOW_ENGINE_WAIT, TaskData, await_reports, has_content, prefer, refuse};
use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use crate::planner::scheduler::candidate::Candidate;
use crate::planner::scheduler::filter;
use crate::state::primaries::{self, FIRST_SLOT, TaskVolume, Tie};
use common::NodeId;
use common::node::resources::Resources;
use common::node::{Node, NodeState};
use common::service::Service;
use common::volume::lineage::Lineage;
use common::volume::{PathState, VolumeHolderPhase, VolumeKind, VolumeName};
use std::collections::BTreeSet;
use std::time::Duration;

/// A service, and the volumes whose primary it needs.
struct Member<'a> {
    service: &'a Service,
    volumes: Vec<VolumeName>,
}

pub(super) fn annotate(
    draft: &mut Draft<'_>,
    data: &TaskData<'_>,
    unplaced: &[(&Service, VolumeName)],
    candidates: &mut [Candidate],
) {
    let others = other_members(draft, data);

    let of_others = others.iter().flat_map(|it| &it.volumes);
    for name in unplaced.iter().map(|(_, name)| name).chain(of_others) {
        if draft.primary(name).is_none() {
            let wait = reports_wait(draft, name);
            await_reports(draft, data, name, wait, candidates);
        }
    }

    for (service, name) in unplaced {
        require_existing(draft, service, name, candidates);
    }
    for member in &others {
        suit_volumes(draft, data, member, candidates);
    }
    for member in &others {
        let suits = |candidate: &Candidate| {
            let node = draft.node(candidate.node);
            node.is_some_and(|it| member.service.spec.task.allows(it))
        };
        narrow(draft, data, member, candidates, suits);
    }
    suit_reservations(draft, data, &others, candidates);

    // Further replicas with volumes of their own spread over the nodes.
    if data.task.slot == FIRST_SLOT
        && let Some(node) = draft.state.deployed_on(data.group.service)
    {
        for candidate in candidates {
            candidate.volume_affinity.is_away_from_user = candidate.node != node;
        }
    }
}

fn reports_wait(draft: &Draft<'_>, name: &VolumeName) -> Duration {
    let is_listing = |node: &Node| {
        node.status.state == NodeState::Ready
            && draft.reported.is_up_to_date(node.id)
            && draft.reported.volumes_of(node.id).is_none()
    };

    if name.kind() == VolumeKind::Named && draft.nodes().any(is_listing) {
        SLOW_ENGINE_WAIT
    } else {
        REPORTS_WAIT
    }
}

/// Refuses the nodes without the volume, if some node has it already.
fn require_existing(
    draft: &Draft<'_>,
    service: &Service,
    name: &VolumeName,
    candidates: &mut [Candidate],
) {
    let state_on = |node| draft.volume_state(node, name);
    if name.kind() == VolumeKind::Device {
        let missing = Refusal::DeviceMissing {
            device: name.clone(),
        };
        let is_missing = |node| state_on(node) == Some(PathState::Missing);
        refuse(candidates, &missing, is_missing);
        return;
    }

    let holders = nodes_with(draft, service, name);
    if holders.is_empty() {
        // A user may have prepared the directory, or mounted a new disk there.
        prefer(candidates, |node| state_on(node) == Some(PathState::Empty));
        return;
    }

    let names: Vec<String> = holders
        .iter()
        .map(|it| draft.state.holder_name(name, *it))
        .collect();
    let elsewhere = Refusal::VolumeOnOtherNode {
        volume: name.clone(),
        on: names.join(", "),
    };
    refuse(candidates, &elsewhere, |node| !holders.contains(&node));
}

/// Returns the nodes that are up and have data for a volume without a primary.
fn nodes_with(draft: &Draft<'_>, service: &Service, name: &VolumeName) -> BTreeSet<NodeId> {
    // A path such as `/data` may hold anything on a node that the user has excluded.
    let is_named = name.kind() == VolumeKind::Named;
    let possible = draft
        .nodes()
        .filter(|it| is_named || service.spec.task.allows(it));
    let up = possible
        .filter(|it| !it.status.state.is_down())
        .map(|it| it.id);

    let has_data = |node: &NodeId| match draft.volume_state(*node, name) {
        Some(_) => has_content(draft, name, *node),
        None => draft.state.phase_on(name, *node) == Some(VolumeHolderPhase::Present),
    };
    let mut nodes = BTreeSet::from_iter(up.filter(has_data));

    // After a recovery, a former primary may have the volume too. Markers tell which is newer.
    let rank_on = |node: &NodeId| draft.reported.lineage_on(*node, name).map(Lineage::rank);
    let newest = nodes.iter().filter_map(rank_on).max();
    nodes.retain(|it| rank_on(it).is_none() || rank_on(it) == newest);
    nodes
}

/// Returns the other services that must run on the same node, directly or through a third one.
fn other_members<'a>(draft: &Draft<'a>, data: &TaskData<'a>) -> Vec<Member<'a>> {
    let state = draft.state;
    let member = |service, volumes: &[TaskVolume<'_>]| {
        let tied = volumes.iter().filter(|it| it.tie == Tie::Primary);
        Member {
            service,
            volumes: tied.map(|it| it.name.clone()).collect(),
        }
    };

    let mut outside = Vec::new();
    for service in state.active_services() {
        if service.id == data.group.service.id {
            continue;
        }
        let volumes = primaries::volumes(state, service, &service.spec.task, FIRST_SLOT);
        if !volumes.is_empty() || state.sharing_network(service).count() > 1 {
            outside.push(member(&**service, &volumes));
        }
    }

    // The group grows from the service of the task, which is left out of the result.
    let mut group = vec![member(data.group.service, &data.volumes)];
    let mut checked = 0;
    while let Some(current) = group.get(checked) {
        let is_joining = |other: &mut Member<'_>| {
            let mut neighbors = state.sharing_network(current.service);
            share_data(current, other) || neighbors.any(|it| it.id == other.service.id)
        };
        let joining: Vec<_> = outside.extract_if(.., is_joining).collect();
        group.extend(joining);
        checked += 1;
    }
    group.split_off(1)
}

fn share_data(one: &Member<'_>, other: &Member<'_>) -> bool {
    let is_same = |a, b| primaries::is_same_data((one.service, a), (other.service, b));
    one.volumes
        .iter()
        .any(|a| other.volumes.iter().any(|b| is_same(a, b)))
}

/// Refuses the nodes that do not have the volumes of another member.
fn suit_volumes(
    draft: &Draft<'_>,
    data: &TaskData<'_>,
    member: &Member<'_>,
    candidates: &mut [Candidate],
) {
    for name in &member.volumes {
        let nodes = match draft.primary(name) {
            Some(primary) => BTreeSet::from([primary]),
            None => nodes_with(draft, member.service, name),
        };
        narrow(draft, data, member, candidates, |it| {
            nodes.contains(&it.node)
        });
    }
}

/// Refuses the nodes without room for this task and for the members that have no node yet.
fn suit_reservations(
    draft: &Draft<'_>,
    data: &TaskData<'_>,
    others: &[Member<'_>],
    candidates: &mut [Candidate],
) {
    let mut needed = data.group.spec.reservations;
    for member in others {
        let tasks = draft.tasks_of(member.service.id);
        let unplaced = tasks.filter(|it| it.is_live() && it.placement.node().is_none());
        let reservations = unplaced.map(|it| draft.state.reservation(it));
        needed = reservations.fold(needed, Resources::saturating_add);
        narrow(draft, data, member, candidates, |it| {
            it.free().shortage_for(needed).is_none()
        });
    }
}

/// Refuses the nodes that do not suit another member. If none of this task's nodes does, the group
/// cannot run together anyway. Then this task runs, and the other member shows why it waits.
fn narrow(
    draft: &Draft<'_>,
    data: &TaskData<'_>,
    member: &Member<'_>,
    candidates: &mut [Candidate],
    suits: impl Fn(&Candidate) -> bool,
) {
    let is_possible = |candidate: &Candidate| {
        let node = draft.node(candidate.node);
        candidate.volume_affinity.refusal.is_none()
            && node.is_some_and(|node| filter::check_constraints(node, data.group.spec).is_ok())
    };
    if !candidates.iter().any(|it| is_possible(it) && suits(it)) {
        return;
    }

    let unsuitable = candidates
        .iter_mut()
        .filter(|it| is_possible(it) && !suits(it));
    for candidate in unsuitable {
        let service = member.service.spec.name.clone();
        candidate.volume_affinity.refusal = Some(Refusal::UnsuitableForGroup { service });
    }
}
