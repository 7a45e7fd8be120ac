//! A service with a single replica prefers the node with its stack's data.
//!
//! A web server is useless without its database. On two boards, either one could take the site
//! down. On one, the site runs whenever that board does, as it would under Docker alone.

use super::candidate::Candidate;
use super::{TaskGroup, filter};
use crate::planner::draft::Draft;
use crate::state::primaries::{self, Tie};
use common::NodeId;
use common::container::ContainerNetwork;
use common::network::Port;
use common::service::{Mode, Service};
use std::collections::BTreeSet;

pub(super) fn annotate(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    let service = group.service;
    if !applies_to(service) {
        return;
    }

    let preferred = preferred_nodes(draft, service);
    if preferred.is_empty() {
        return;
    }

    for candidate in candidates {
        candidate.is_away_from_stack = !preferred.contains(&candidate.node);

        // After a blackout, the task must not flee from a node whose data it needs in any case.
        candidate.is_only_choice |=
            !candidate.is_away_from_stack && depends_on_data_of(draft, service, candidate.node);
    }
}

pub(crate) fn applies_to(service: &Service) -> bool {
    service.spec.stack.is_some() && is_single(service)
}

fn preferred_nodes(draft: &Draft<'_>, service: &Service) -> BTreeSet<NodeId> {
    let state = draft.state;

    let members: Vec<_> = state
        .active_services()
        .filter(|it| it.spec.stack == service.spec.stack && is_single(it))
        .collect();

    let mut with_data = Vec::new();
    let mut primaries = BTreeSet::new();
    for member in &members {
        for volume in primaries::volumes_of_service(state, member) {
            if volume.tie.sets_primary() {
                with_data.push(member);
                primaries.extend(draft.primary(&volume.name));
            }
        }
    }

    // That node has the images, and its users may rely on its address. But a user may have put the
    // data elsewhere meanwhile.
    if let Some(takeover) = state.takeover_of(service)
        && (primaries.is_empty() || primaries.contains(&takeover.project.node))
    {
        return [takeover.project.node].into();
    }

    let of_localhost = nodes_reached_by_localhost(draft, service);
    if !of_localhost.is_empty() {
        return of_localhost;
    }

    if with_data.is_empty() || !primaries.is_empty() {
        return primaries;
    }

    // In a first deployment, the data goes to the user's node. Without one, it follows the task
    // that gets its node first.
    let allowed: BTreeSet<NodeId> = draft
        .nodes()
        .filter(|node| with_data.iter().any(|it| it.spec.task.allows(node)))
        .map(|it| it.id)
        .collect();
    let is_usable = |id: &NodeId| {
        let node = draft.node(*id);
        allowed.contains(id) && node.is_some_and(|it| filter::check_availability(it).is_ok())
    };
    let mut of_user = with_data.iter().filter_map(|it| state.deployed_on(it));
    if let Some(node) = of_user.find(is_usable) {
        return [node].into();
    }

    let in_use: BTreeSet<NodeId> = members
        .iter()
        .flat_map(|it| draft.tasks_of(it.id))
        .filter(|it| it.is_live())
        .filter_map(|it| it.placement.node())
        .filter(|it| allowed.contains(it))
        .collect();
    if in_use.is_empty() { allowed } else { in_use }
}

/// For a service on the host's network, returns the nodes of its dependencies that publish a port
/// such as `127.0.0.1:3306`. It cannot reach them from any other node.
fn nodes_reached_by_localhost(draft: &Draft<'_>, service: &Service) -> BTreeSet<NodeId> {
    if service.spec.task.container.network != ContainerNetwork::Host {
        return BTreeSet::new();
    }
    let is_on_loopback = |port: &Port| port.host_ip.is_some_and(|it| it.is_loopback());

    let dependencies = service.spec.depends_on.iter();
    dependencies
        .filter_map(|it| draft.state.service_named(it.service.as_str()))
        .filter(|it| it.spec.ports.iter().any(is_on_loopback))
        .flat_map(|it| draft.tasks_of(it.id))
        .filter(|it| it.is_live())
        .filter_map(|it| it.placement.node())
        .collect()
}

/// Whether the service is a single replica that depends on one whose data is on the node.
pub(crate) fn depends_on_data_of(draft: &Draft<'_>, service: &Service, node: NodeId) -> bool {
    let state = draft.state;
    let mut seen = BTreeSet::new();
    let mut open: Vec<_> = service
        .spec
        .depends_on
        .iter()
        .filter(|_| is_single(service))
        .collect();

    while let Some(dependency) = open.pop() {
        let found = state.service_named(dependency.service.as_str());
        let Some(other) = found.filter(|it| is_single(it) && seen.insert(it.id)) else {
            continue;
        };

        let volumes = primaries::volumes_of_service(state, other);
        if volumes
            .iter()
            .any(|it| it.tie == Tie::Primary && state.primary(&it.name) == Some(node))
        {
            return true;
        }
        open.extend(&other.spec.depends_on);
    }
    false
}

pub(crate) fn is_single(service: &Service) -> bool {
    service.spec.mode == (Mode::Replicated { replicas: 1 }) && !service.spec.scales_out()
}
