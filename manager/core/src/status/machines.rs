//! Whether the nodes reach the machines outside the cluster to which domains lead.

use super::ClusterView;
use common::Name;
use common::domains::Route;
use common::service::Service;
use common::status::problem::{Problem, ProblemKind, Subject};
use std::net::SocketAddr;

pub(super) fn problem(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    service.spec.domains.iter().find_map(|route| {
        let summary = format!("{}: {}", route.name, fault(view, route.machine()?)?);
        let subject = Subject::Domain(route.name.clone());
        Some(Problem::new(
            ProblemKind::Domain,
            subject,
            summary,
            "skep domain ls",
        ))
    })
}

/// Returns a text unless the route's machine is known to accept connections.
pub(super) fn of_route(view: ClusterView<'_>, route: &Route) -> Option<String> {
    let machine = route.machine()?;
    if results(view, machine).is_empty() {
        return Some(format!("no node has reached {machine} yet"));
    }
    fault(view, machine)
}

/// Returns a machine of the service on which no node has reported.
pub(super) fn unchecked(view: ClusterView<'_>, service: &Service) -> Option<SocketAddr> {
    let mut machines = service.spec.domains.iter().filter_map(Route::machine);
    machines.find(|it| results(view, *it).is_empty())
}

fn fault(view: ClusterView<'_>, machine: SocketAddr) -> Option<String> {
    let results = results(view, machine);
    let (node, _) = results.iter().find(|(_, answers)| !answers)?;

    Some(if results.iter().any(|(_, answers)| *answers) {
        format!("{machine} accepts no connection from node {node}: check its firewall")
    } else {
        format!("{machine} accepts no connection: check that it is on, and the port")
    })
}

/// Returns the nodes that are up and have a result, each with whether the machine answers it.
fn results(view: ClusterView<'_>, machine: SocketAddr) -> Vec<(&Name, bool)> {
    let nodes = view.state.nodes().filter(|it| view.state.is_up(it.id));
    let results = nodes.filter_map(|node| {
        let report = view.reported.networks.get(&node.id)?;
        Some((&node.name, *report.machines.get(&machine)?))
    });
    results.collect()
}
