//! Containers: those of the engine with the IDs of the cluster's networks, and for
//! `x-docker-api: all-nodes` also the running tasks of the other nodes.
//!
//! The container of another node is derived from its task. It has what a proxy needs: labels,
//! addresses and ports. Its name is also its ID.

use crate::error::{Answer, Error, ok};
use crate::events::Event;
use crate::filters::Filters;
use crate::tasks::{TASK_LABEL, Tasks};
use crate::{networks, render};
use client::Client;
use common::NodeId;
use common::network::INGRESS;
use common::service::{STACK_LABEL, Service};
use common::status::TaskView;
use common::task::{DesiredState, TaskState};
use common::time::calendar::rfc3339;
use docker_socket::{ApiError, Call, Query};
use futures_util::{Stream, StreamExt as _, stream};
use http::StatusCode;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// No container of another node passes any other filter.
const FILTERS: [&str; 4] = ["id", "name", "label", "status"];
/// The managers have no events for tasks that start or stop, so a stream compares their lists.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Labels = BTreeMap<String, String>;

/// A running task of another node.
struct Remote<'a> {
    task: &'a TaskView,
    service: &'a Service,
    tasks: &'a Tasks,
}

pub(crate) async fn list(client: &Client, call: &Call, this_node: NodeId) -> Answer {
    let listed = call
        .engine
        .get(&["containers", "json"], &call.query)
        .await?;
    let Value::Array(mut containers) = listed else {
        return ok(listed);
    };

    let network_ids = network_ids(call).await?;
    for container in &mut containers {
        replace_network_ids(container, &network_ids);
    }
    if !call.settings.sees_all_nodes() {
        return ok(containers);
    }

    for labels in containers.iter_mut().filter_map(|it| it.get_mut("Labels")) {
        add_compose_labels(labels);
    }

    let filters = Filters::unchecked(&call.query)?;
    let tasks = Tasks::of_services(client, &[]).await?;
    let remotes = remotes(&tasks, this_node).filter(|it| it.passes(&filters));
    containers.extend(remotes.map(|it| it.summary()));
    ok(containers)
}

pub(crate) async fn inspect(client: &Client, call: &Call, this_node: NodeId, name: &str) -> Answer {
    let path = ["containers", name, "json"];
    let mut container = match call.engine.get(&path, &call.query).await {
        Ok(container) => container,
        Err(ApiError::EngineRefused { status, .. })
            if status == StatusCode::NOT_FOUND && call.settings.sees_all_nodes() =>
        {
            return inspect_remote(client, call, this_node, name).await;
        }
        Err(error) => return Err(error.into()),
    };

    replace_network_ids(&mut container, &network_ids(call).await?);
    if call.settings.sees_all_nodes()
        && let Some(labels) = container.pointer_mut("/Config/Labels")
    {
        add_compose_labels(labels);
    }
    ok(container)
}

async fn inspect_remote(client: &Client, call: &Call, this_node: NodeId, name: &str) -> Answer {
    let not_found = || Error::NotFound {
        kind: "container",
        name: name.to_owned(),
    };

    // The name is `SERVICE.SLOT.TASK`.
    let service = name.rsplitn(3, '.').nth(2).ok_or_else(not_found)?;
    let tasks = Tasks::of_services(client, &[service.to_owned()]).await?;
    let remote = remotes(&tasks, this_node).find(|it| it.name() == name);
    let remote = remote.ok_or_else(not_found)?;

    // A proxy takes the port from the image if no label names it. This node may not have the image.
    let image = remote.task.image.split('@').next().unwrap_or_default();
    let query = Query::default();
    let image = call.engine.get(&["images", image, "json"], &query).await;
    ok(remote.details(&image.unwrap_or_default()))
}

/// Returns `start` and `die` for the tasks of the other nodes.
pub(crate) async fn events(
    client: &Client,
    this_node: NodeId,
) -> Result<impl Stream<Item = Event> + Send + 'static, Error> {
    let first = running_names(client, this_node).await?;

    let batches = stream::unfold(
        (client.clone(), first),
        move |(client, before)| async move {
            tokio::time::sleep(POLL_INTERVAL).await;

            // The next attempt after an election finds all changes since the last answer.
            let now = running_names(&client, this_node).await;
            let now = now.unwrap_or_else(|_| before.clone());

            let started = now.difference(&before).map(|it| event("start", it));
            let ended = before.difference(&now).map(|it| event("die", it));
            let events: Vec<Event> = started.chain(ended).collect();
            Some((stream::iter(events), (client, now)))
        },
    );
    Ok(batches.flatten())
}

async fn running_names(client: &Client, this_node: NodeId) -> Result<BTreeSet<String>, Error> {
    let tasks = client.tasks(&[]).await?.value;
    let running = tasks.iter().filter(|it| runs_elsewhere(it, this_node));
    Ok(running.map(render::container_name).collect())
}

fn event(action: &'static str, name: &str) -> Event {
    Event {
        kind: "container",
        action,
        id: name.to_owned(),
        attributes: [("name".to_owned(), name.to_owned())].into(),
        time: runtime::clock::wall(),
    }
}

fn runs_elsewhere(task: &TaskView, this_node: NodeId) -> bool {
    task.node != Some(this_node)
        && task.desired == DesiredState::Running
        && render::state(task) == TaskState::Running
}

fn remotes(tasks: &Tasks, this_node: NodeId) -> impl Iterator<Item = Remote<'_>> {
    let running = tasks
        .iter()
        .filter(move |(task, _)| runs_elsewhere(task, this_node));

    running.map(move |(task, service)| Remote {
        task,
        service,
        tasks,
    })
}

/// Returns the IDs of the cluster's networks, by those of their bridges.
async fn network_ids(call: &Call) -> Result<BTreeMap<String, String>, Error> {
    let bridges = call.engine.get(&["networks"], &Query::default()).await?;

    let ids = |bridge: &Value| {
        let in_engine = bridge["Id"].as_str()?.to_owned();
        Some((in_engine, networks::cluster_id(bridge)?.to_owned()))
    };
    Ok(bridges
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(ids)
        .collect())
}

/// Proxies compare the networks of their own container with those of tasks.
fn replace_network_ids(container: &mut Value, ids: &BTreeMap<String, String>) {
    let Some(Value::Object(endpoints)) = container.pointer_mut("/NetworkSettings/Networks") else {
        return;
    };

    for endpoint in endpoints.values_mut() {
        if let Some(id) = endpoint["NetworkID"].as_str().and_then(|it| ids.get(it)) {
            endpoint["NetworkID"] = id.as_str().into();
        }
    }
}

/// Proxies find by Compose's labels which containers are replicas of one service.
fn add_compose_labels(labels: &mut Value) {
    let Some(service) = labels[SERVICE_LABEL].as_str().map(str::to_owned) else {
        return;
    };
    let stack = labels[STACK_LABEL].as_str().unwrap_or(&service).to_owned();
    let short_name = service.strip_prefix(&format!("{stack}_"));

    labels["com.docker.compose.service"] = short_name.unwrap_or(&service).into();
    labels["com.docker.compose.project"] = stack.into();
}

impl Remote<'_> {
    fn name(&self) -> String {
        render::container_name(self.task)
    }

    fn passes(&self, filters: &Filters) -> bool {
        let name = self.name();
        let labels: Labels = serde_json::from_value(self.labels()).expect("labels are strings");

        filters.names().all(|it| FILTERS.contains(&it))
            && filters.prefix("id", &name)
            && (filters.pattern("name", &name) || filters.pattern("name", &format!("/{name}")))
            && filters.labels("label", &labels)
            && filters.equal("status", "running")
    }

    fn summary(&self) -> Value {
        let port = |it: &common::network::Port| json!({ "PrivatePort": it.target, "Type": it.protocol.as_str() });

        json!({
            "Id": self.name(),
            "Names": [format!("/{}", self.name())],
            "Image": self.task.image,
            "ImageID": "",
            "Command": "",
            "Created": self.task.created.wall.0 / 1000,
            "Ports": self.service.spec.ports.iter().map(port).collect::<Value>(),
            "Labels": self.labels(),
            "State": "running",
            "Status": format!("Up on {}", self.task.node_name),
            "HostConfig": { "NetworkMode": self.network_mode() },
            "NetworkSettings": { "Networks": self.endpoints() },
            "Mounts": [],
        })
    }

    /// `image` is the engine's description of the task's image, or null.
    fn details(&self, image: &Value) -> Value {
        let exposed = image["Config"]["ExposedPorts"].as_object();
        let mut ports: BTreeSet<String> =
            exposed.into_iter().flat_map(Map::keys).cloned().collect();
        for port in &self.service.spec.ports {
            ports.insert(format!("{}/{}", port.target, port.protocol));
        }
        let each_port =
            |it: Value| Map::from_iter(ports.iter().map(|port| (port.clone(), it.clone())));

        json!({
            "Id": self.name(),
            "Name": format!("/{}", self.name()),
            "Created": rfc3339(self.task.created.wall),
            "Image": self.task.image,
            "State": {
                "Status": "running",
                "Running": true,
                "StartedAt": rfc3339(self.task.since.wall),
            },
            "Config": {
                "Image": self.task.image,
                "Labels": self.labels(),
                "Env": self.service.task_spec(self.task.template).container.env,
                "ExposedPorts": each_port(json!({})),
            },
            "HostConfig": { "NetworkMode": self.network_mode() },
            "NetworkSettings": { "Ports": each_port(Value::Null), "Networks": self.endpoints() },
            "Mounts": [],
        })
    }

    fn labels(&self) -> Value {
        let spec = self.service.task_spec(self.task.template);
        let mut labels = json!(spec.container.labels);

        labels[SERVICE_LABEL] = self.task.service_name.as_str().into();
        labels["com.docker.swarm.service.id"] = self.task.service.to_string().into();
        labels[TASK_LABEL] = self.task.id.to_string().into();
        labels["com.docker.swarm.task.name"] = self.name().into();
        labels["com.docker.swarm.node.id"] = self
            .task
            .node
            .map_or_else(String::new, |it| it.to_string())
            .into();
        if let Some(stack) = self.service.spec.labels.get(STACK_LABEL) {
            labels[STACK_LABEL] = stack.as_str().into();
        }

        add_compose_labels(&mut labels);
        labels
    }

    /// It is never `host`: a proxy would then send the requests to its own node.
    fn network_mode(&self) -> &str {
        let networks = self.service.task_spec(self.task.template).networks.keys();
        let mut names = networks.map(String::as_str);
        names.find(|it| *it != INGRESS).unwrap_or("none")
    }

    fn endpoints(&self) -> Map<String, Value> {
        let mut endpoints = Map::new();

        for (id, address) in &self.task.addresses {
            if let Some(view) = render::find(&self.tasks.networks, *id) {
                let endpoint = json!({
                    "NetworkID": id.to_string(),
                    "IPAddress": address,
                    "IPPrefixLen": view.prefix_bits(),
                });
                endpoints.insert(view.network.spec.name.to_string(), endpoint);
            }
        }
        endpoints
    }
}
