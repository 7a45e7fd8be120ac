//! Conflicts between published ports: two services cannot publish the same ingress port.

use crate::state::State;
use crate::state::change::{Conflict, Event};
use common::network::Protocol;
use common::service::{Service, ServicePhase};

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
    let previous: Vec<PortKey> = before
        .service(service.id)
        .into_iter()
        .flat_map(|it| ingress_ports_of(it))
        .collect();
    let others = || after.active_services().filter(|it| it.id != service.id);
    let ingress = ingress_ports_of(service).filter(|it| !previous.contains(it));
    let ingress =
        ingress.map(|requested| (requested, others().find(|it| publishes(it, requested))));
    // Two services may publish the same host port: their tasks run on different nodes.
    let host = host_ports_of(service).map(|requested| {
        (
            requested,
            others().find(|it| ingress_ports_of(it).any(|taken| taken == requested)),
        )
    });
    ingress.chain(host).find_map(|((port, protocol), owner)| {
        let (name, owner) = (service.spec.name.clone(), owner?.spec.name.clone());
        Some(Conflict::PortTaken {
            name,
            port,
            protocol,
            owner,
        })
    })
}

type PortKey = (u16, Protocol);

fn publishes(service: &Service, requested: PortKey) -> bool {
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
