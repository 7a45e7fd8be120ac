//! Warns about services that are valid, but behave differently in a cluster than on one machine.

use super::stack::fault;
use crate::load::Loaded;
use crate::problem::Report;
use common::container::{DockerApi, HostAddress};
use common::service::ServiceSpec;

/// A key of a service that probably does not do what its author meant.
struct Pitfall {
    key: &'static str,
    text: &'static str,
    hint: &'static str,
}

pub(super) fn warn(loaded: &Loaded, services: &[ServiceSpec], report: &Report) {
    let prefix = format!("{}_", loaded.project.name);

    for spec in services {
        let service = spec.name.as_str().trim_prefix(&prefix);
        let pitfalls = [
            of_socket(spec),
            of_vpn(spec, services),
            of_host_gateway(spec),
        ];

        for Pitfall { key, text, hint } in pitfalls.into_iter().flatten() {
            report.warn(fault(loaded, &["services", service, key], text).hint(hint));
        }
    }
}

fn of_socket(spec: &ServiceSpec) -> Option<Pitfall> {
    let container = &spec.task.container;
    let has_socket = container.mounts.iter().any(|it| it.is_docker_socket());
    let has_chosen_api = matches!(
        container.docker_api,
        DockerApi::AllNodes | DockerApi::Engine
    );

    (has_socket && !has_chosen_api && runs_anywhere(spec)).then_some(Pitfall {
        key: "volumes",
        text: "the Docker socket only shows this service the containers on its own node",
        hint: "choose the node with a constraint, or list the tasks of all nodes with \
               `x-docker-api: all-nodes`",
    })
}

/// A service that may change its routes and has sidecars is most likely a VPN.
fn of_vpn(spec: &ServiceSpec, services: &[ServiceSpec]) -> Option<Pitfall> {
    let container = &spec.task.container;
    let has_sidecar = services
        .iter()
        .any(|it| it.task.container.network.owner() == Some(&spec.name));
    let changes_routes = container
        .kernel
        .capabilities_added
        .iter()
        .any(|it| it.to_ascii_uppercase().ends_with("NET_ADMIN"));
    let has_own_dns = container.image.as_given().contains("gluetun");

    (changes_routes && has_sidecar && !has_own_dns).then_some(Pitfall {
        key: "cap_add",
        text: "the node looks up names for this service and its sidecars, outside of any VPN",
        hint: "let the image write the VPN's DNS server to /etc/resolv.conf",
    })
}

/// On one machine, this is how a container reaches a program outside of Docker.
fn of_host_gateway(spec: &ServiceSpec) -> Option<Pitfall> {
    let mut addresses = spec.task.container.extra_hosts.values().flatten();
    let has_gateway = addresses.any(|it| *it == HostAddress::HostGateway);

    (has_gateway && runs_anywhere(spec)).then_some(Pitfall {
        key: "extra_hosts",
        text: "`host-gateway` is the node that happens to run the task",
        hint: "write the address of the machine that you mean, or choose the node with a constraint",
    })
}

fn runs_anywhere(spec: &ServiceSpec) -> bool {
    !spec.mode.is_per_node() && spec.task.constraints.is_empty()
}
