//! Conflicts between published ports: two services cannot publish the same ingress port.

use crate::state::State;
use crate::state::outcome::{Conflict, Event};
use common::network::Protocol;
use common::service::{Service, ServicePhase};

type PortKey = (u16, Protocol);

/// Finds a port that the batch newly publishes for a service while another service has it, too,
/// after the whole batch. Ingress ports that the service already had before the batch are ignored.
pub(crate) fn conflict(before: &State, after: &State, events: &[Event]) -> Option<Conflict> {
    events.iter().find_map(|event| {
        let Event::ServiceChanged(id) = event else {
            return None;
        };
        let service = after
            .service(*id)
            .filter(|it| it.phase == ServicePhase::Active)?;
        conflict_of(before, after, service)
    })
}

fn conflict_of(before: &State, after: &State, service: &Service) -> Option<Conflict> {
    let previous: Vec<PortKey> = match before.service(service.id) {
        Some(old) => ingress_ports_of(old).collect(),
        None => Vec::new(),
    };
    let others = || after.active_services().filter(|it| it.id != service.id);

    for requested in ingress_ports_of(service).filter(|it| !previous.contains(it)) {
        if let Some(owner) = others().find(|it| publishes(it, requested)) {
            return Some(port_taken(service, requested, owner));
        }
    }

    // Two services may publish the same host port: their tasks run on different nodes.
    for requested in host_ports_of(service) {
        let owner = others().find(|other| ingress_ports_of(other).any(|it| it == requested));
        if let Some(owner) = owner {
            return Some(port_taken(service, requested, owner));
        }
    }
    None
}

fn port_taken(service: &Service, requested: PortKey, owner: &Service) -> Conflict {
    let (port, protocol) = requested;
    Conflict::PortTaken {
        name: service.spec.name.clone(),
        port,
        protocol,
        owner: owner.spec.name.clone(),
    }
}

pub(super) fn publishes(service: &Service, requested: PortKey) -> bool {
    ingress_ports_of(service)
        .chain(host_ports_of(service))
        .any(|it| it == requested)
}

/// Ports published in ingress mode.
fn ingress_ports_of(service: &Service) -> impl Iterator<Item = PortKey> {
    service
        .ingress_ports()
        .map(|(number, port)| (number, port.protocol))
}

/// Ports published in host mode: only on the nodes that run the service's tasks.
fn host_ports_of(service: &Service) -> impl Iterator<Item = PortKey> {
    service
        .spec
        .task
        .host_ports
        .iter()
        .filter_map(|it| Some((it.published?, it.protocol)))
}
