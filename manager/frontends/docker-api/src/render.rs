//! Services and tasks as programs expect them. `skep service inspect` is for people, and so has
//! names where the API has IDs.

use crate::error::value;
use crate::spec::privileges;
use client::docker_json;
use client::views::{NetworkView, ServiceView};
use common::NetworkId;
use common::network::{INGRESS, Port};
use common::service::{Service, TaskSpec};
use common::status::TaskView;
use common::task::{Failure, Slot, TaskState, assignment};
use common::time::calendar::rfc3339;
use serde_json::{Value, json};
use std::net::IpAddr;

pub(crate) fn service(view: &ServiceView, networks: &[NetworkView]) -> Value {
    let service = &view.service;
    let mut document = value(docker_json::service(view));

    document["Spec"]["TaskTemplate"] = task_spec(&service.spec.task);
    if let Some(previous) = service.history.last() {
        document["PreviousSpec"]["TaskTemplate"] = task_spec(&previous.spec.task);
    }

    let virtual_ip = |(id, address): (&NetworkId, &IpAddr)| json!({ "NetworkID": id.to_string(), "Addr": with_prefix(networks, *id, *address) });
    let virtual_ips = service.endpoint.virtual_ips.iter().map(virtual_ip);
    document["Endpoint"]["VirtualIPs"] = virtual_ips.collect();

    if service.spec.mode.is_job() {
        document["JobStatus"] = json!({
            "JobIteration": { "Index": service.template },
            "LastExecution": rfc3339(service.renewed.wall),
        });
    }
    if !has_current_update(service) {
        remove(&mut document, "UpdateStatus");
    }
    document
}

/// Swarm drops the status with each change. Clients take any status for that of their own change,
/// so `docker service scale` would end at once with the result of an earlier update.
fn has_current_update(service: &Service) -> bool {
    let Some(update) = &service.update else {
        return false;
    };

    let is_current = update.state.is_under_way() || update.since.at >= service.updated.at;
    is_current && !service.spec.mode.is_job()
}

pub(crate) fn task_spec(spec: &TaskSpec) -> Value {
    let mut document = value(docker_json::task_spec(spec));

    if let Some(privileges) = privileges::render(&spec.container.kernel.security_options) {
        document["ContainerSpec"]["Privileges"] = privileges;
    }

    if let Some(Value::Array(attachments)) = document.get_mut("Networks") {
        // Users do not ask for the ingress network, so it is no part of their spec.
        attachments.retain(|it| it["Target"] != INGRESS);

        for attachment in attachments {
            let name = attachment["Target"].as_str().unwrap_or_default();
            if let Some(id) = spec.networks.get(name).and_then(|it| it.network) {
                attachment["Target"] = id.to_string().into();
            }
        }
    }
    document
}

/// `container` is the ID of the task's container, if it is on this node.
pub(crate) fn task(
    task: &TaskView,
    service: &Service,
    networks: &[NetworkView],
    container: Option<&str>,
) -> Value {
    let attachments = task.addresses.iter().filter_map(|(id, address)| {
        Some(json!({
            "Network": network(find(networks, *id)?),
            "Addresses": [with_prefix(networks, *id, *address)],
        }))
    });

    let mut document = json!({
        "ID": task.id.to_string(),
        "Version": { "Index": task.since.at },
        "CreatedAt": rfc3339(task.created.wall),
        "UpdatedAt": rfc3339(task.since.wall),
        "Labels": {},
        "Spec": task_spec(service.task_spec(task.template)),
        "ServiceID": task.service.to_string(),
        "Status": status(task, container),
        "DesiredState": desired_state(task),
        "NetworksAttachments": attachments.collect::<Value>(),
    });

    if let Slot::Replica(number) = task.slot {
        // Swarm counts the slots of jobs from zero, and its client adds one.
        document["Slot"] = number.saturating_sub(task.is_job.into()).into();
    }
    if let Some(node) = task.node {
        document["NodeID"] = node.to_string().into();
    }
    if task.is_job {
        document["JobIteration"] = json!({ "Index": task.template });
    }
    document
}

pub(crate) fn desired_state(task: &TaskView) -> String {
    task.docker_desired_state().as_str().to_lowercase()
}

/// A task that waits for its node is not running, and a proxy must not send requests to it.
pub(crate) fn state(task: &TaskView) -> TaskState {
    if task.node_is_down && !task.state.is_terminal() {
        return TaskState::Orphaned;
    }
    task.state
}

pub(crate) fn container_name(task: &TaskView) -> String {
    assignment::container_name(&task.service_name, task.slot, task.id)
}

fn status(task: &TaskView, container: Option<&str>) -> Value {
    let state = state(task);
    let word = state.as_str().to_lowercase();
    let message = match task.remark.as_str() {
        "" => &word,
        remark => remark,
    };
    let ports = task.host_ports.iter().map(host_port);

    let mut status = json!({
        "Timestamp": rfc3339(task.since.wall),
        "State": word,
        "Message": message,
        "PortStatus": { "Ports": ports.collect::<Value>() },
    });

    let is_in_trouble = matches!(state, TaskState::Pending | TaskState::Orphaned);
    if task.failure.is_some() || is_in_trouble {
        status["Err"] = task.remark.as_str().into();
    }

    if state >= TaskState::Ready && state != TaskState::Rejected && task.node.is_some() {
        let exit_code = match task.failure {
            Some(Failure::Exited { code, .. }) => code,
            _ => 0,
        };

        // Managers have no IDs of containers. The engine of the task's node accepts the name too.
        let id = container.map_or_else(|| container_name(task), str::to_owned);
        status["ContainerStatus"] = json!({ "ContainerID": id, "PID": 0, "ExitCode": exit_code });
    }
    status
}

fn host_port(port: &Port) -> Value {
    json!({
        "Protocol": port.protocol.as_str(),
        "TargetPort": port.target,
        "PublishedPort": port.published.unwrap_or_default(),
        "PublishMode": port.mode.as_str(),
    })
}

/// Within a task, a network has another form than in `/networks`.
fn network(view: &NetworkView) -> Value {
    let network = &view.network;
    let spec = &network.spec;
    let driver = json!({ "Name": spec.driver.as_str() });
    let pools = view
        .allocated
        .map(|(subnet, gateway)| json!({ "Subnet": subnet.to_string(), "Gateway": gateway }));

    json!({
        "ID": network.id.to_string(),
        "Version": { "Index": network.version },
        "CreatedAt": rfc3339(network.created.wall),
        "UpdatedAt": rfc3339(network.updated.wall),
        "Spec": {
            "Name": spec.name,
            "Labels": spec.labels,
            "DriverConfiguration": driver,
            "Internal": spec.internal,
            "Attachable": spec.attachable,
            "Ingress": spec.name.as_str() == INGRESS,
            "Scope": docker_json::NETWORK_SCOPE,
        },
        "DriverState": driver,
        "IPAMOptions": { "Driver": { "Name": "default" }, "Configs": Vec::from_iter(pools) },
    })
}

pub(crate) fn find(networks: &[NetworkView], id: NetworkId) -> Option<&NetworkView> {
    networks.iter().find(|it| it.network.id == id)
}

pub(crate) fn prefix_bits(network: &NetworkView) -> u8 {
    network.allocated.map_or(32, |(it, _)| it.prefix_bits())
}

fn with_prefix(networks: &[NetworkView], network: NetworkId, address: IpAddr) -> String {
    let bits = find(networks, network).map_or(32, prefix_bits);
    format!("{address}/{bits}")
}

pub(crate) fn remove(document: &mut Value, key: &str) {
    if let Some(fields) = document.as_object_mut() {
        fields.remove(key);
    }
}
