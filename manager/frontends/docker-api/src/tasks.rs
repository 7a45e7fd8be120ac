//! The calls for tasks.

use crate::error::{Answer, Error, ok, only};
use crate::filters::Filters;
use crate::render;
use client::Client;
use client::views::NetworkView;
use common::service::Service;
use common::status::TaskView;
use common::{NodeId, ServiceId, TaskId};
use docker_socket::{Call, Query};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

const FILTERS: [&str; 8] = [
    "id",
    "name",
    "label",
    "service",
    "node",
    "desired-state",
    "runtime",
    // The progress display of Docker's client uses it.
    "_up-to-date",
];
/// The label of a container with the ID of its task.
pub(crate) const TASK_LABEL: &str = "com.docker.swarm.task.id";
/// The list of tasks does not wait for a slow engine, and then has the names of the containers.
const ENGINE_LIMIT: Duration = Duration::from_secs(2);

/// Tasks, with the objects that they refer to.
pub(crate) struct Tasks {
    tasks: Vec<TaskView>,
    services: BTreeMap<ServiceId, Service>,
    pub(crate) networks: Vec<NetworkView>,
}

impl Tasks {
    /// No names mean all services.
    pub(crate) async fn of_services(client: &Client, names: &[String]) -> Result<Tasks, Error> {
        // The tasks come first, so that the later answers have their specs and networks.
        let tasks = client.tasks(names).await?.value;
        let views = client.inspect_services(names).await?.value;
        let networks = client.networks(&[]).await?;

        let services = views.into_iter().map(|it| (it.service.id, it.service));
        Ok(Tasks {
            tasks,
            services: services.collect(),
            networks,
        })
    }

    /// Leaves out the tasks of removed services.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&TaskView, &Service)> {
        let with_service = |task| Some((task, self.service_of(task)?));
        self.tasks.iter().filter_map(with_service)
    }

    /// Finds a task by the beginning of its ID, or by the name of its container.
    pub(crate) fn find(&self, given: &str) -> Result<(&TaskView, &Service), Error> {
        let matches = |task: &TaskView| {
            task.id.to_string().starts_with(given) || render::container_name(task) == given
        };

        let mut found: Vec<_> = self.iter().filter(|(task, _)| matches(task)).collect();
        if found.len() > 1 {
            found.clear();
        }
        only(found, "task", given)
    }

    fn service_of(&self, task: &TaskView) -> Option<&Service> {
        self.services.get(&task.service)
    }
}

pub(crate) async fn list(client: &Client, call: &Call) -> Answer {
    let filters = Filters::of(&call.query, &FILTERS)?;
    let tasks = Tasks::of_services(client, filters.values("service")).await?;
    let containers = local_containers(call).await;

    let nodes = find_nodes(client, filters.values("node")).await?;
    let is_on_nodes = |task: &TaskView| task.node.is_some_and(|it| nodes.contains(&it));

    let mut documents = Vec::new();
    for (task, service) in tasks.iter() {
        if passes(task, service, &filters) && (nodes.is_empty() || is_on_nodes(task)) {
            let container = containers.get(&task.id).map(String::as_str);
            documents.push(render::task(task, service, &tasks.networks, container));
        }
    }
    ok(documents)
}

/// Compares the names here, so that a long filter is no work for the managers.
async fn find_nodes(client: &Client, names: &[String]) -> Result<Vec<NodeId>, Error> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let nodes = client.nodes(&[]).await?.value;

    let find = |name: &String| {
        let named = nodes.iter().filter(|it| it.name.as_str() == name);
        let mut found: Vec<NodeId> = named.map(|it| it.id).collect();
        if found.is_empty() {
            let ids = nodes.iter().map(|it| it.id);
            found.extend(ids.filter(|it| it.to_string().starts_with(name)));
        }
        only(found, "node", name)
    };
    names.iter().map(find).collect()
}

fn passes(task: &TaskView, service: &Service, filters: &Filters) -> bool {
    let spec = service.task_spec(task.template);
    let is_up_to_date = service.spec.task.is_satisfied_by(spec);

    filters.prefix("id", &task.id.to_string())
        && filters.prefix("name", &render::container_name(task))
        && filters.labels("label", &service.spec.labels)
        && filters.equal("desired-state", &render::desired_state(task))
        && filters.equal("runtime", "container")
        && filters.any("_up-to-date", |_| is_up_to_date)
}

pub(crate) async fn inspect(client: &Client, call: &Call, id: &str) -> Answer {
    let tasks = Tasks::of_services(client, &[]).await?;
    let (task, service) = tasks.find(id)?;

    let containers = local_containers(call).await;
    let container = containers.get(&task.id).map(String::as_str);
    ok(render::task(task, service, &tasks.networks, container))
}

/// Returns the IDs of the containers on this node.
async fn local_containers(call: &Call) -> BTreeMap<TaskId, String> {
    let query = Query::default().with("all", "1");
    let listing = call.engine.get(&["containers", "json"], &query);
    let Ok(Ok(Value::Array(containers))) = tokio::time::timeout(ENGINE_LIMIT, listing).await else {
        return BTreeMap::new();
    };

    let entry = |container: &Value| {
        let task = container["Labels"][TASK_LABEL].as_str()?.parse().ok()?;
        Some((task, container["Id"].as_str()?.to_owned()))
    };
    containers.iter().filter_map(entry).collect()
}
