//! Services and tasks as programs expect them. `skep service inspect` is for people, and so has
//! names where the API has IDs.

use crate::error::value;
use client::docker_json::{self, Audience, with_prefix};
use client::views::{NetworkView, ServiceView};
use common::NetworkId;
use common::network::{INGRESS, Port};
use common::service::Service;
use common::status::TaskView;
use common::task::{Failure, Slot, TaskState, assignment};
use common::time::calendar::rfc3339;
use serde_json::{Value, json};

pub(crate) fn service(view: &ServiceView, networks: &[NetworkView]) -> Value {
    value(docker_json::service(view, Audience::Programs(networks)))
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

    let spec = service.task_spec(task.template);
    let mut document = json!({
        "ID": task.id.to_string(),
        "Version": { "Index": task.since.at },
        "CreatedAt": rfc3339(task.created.wall),
        "UpdatedAt": rfc3339(task.since.wall),
        "Labels": {},
        "Spec": docker_json::task_spec(spec, Audience::Programs(networks)),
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
    match &task.container_name {
        Some(name) if task.state == TaskState::Running => name.clone(),
        Some(_) | None => assignment::task_name(&task.service_name, task.slot, task.id),
    }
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

pub(crate) fn remove(document: &mut Value, key: &str) {
    if let Some(fields) = document.as_object_mut() {
        fields.remove(key);
    }
}
