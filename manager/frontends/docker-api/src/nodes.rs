//! The calls for nodes.

use crate::error::{Answer, Error, check_version, ok, only, value};
use crate::fields::Fields;
use crate::filters::Filters;
use client::views::NodeView;
use client::{Client, Risks, docker_json};
use common::command::{Command, NodeUpdate};
use common::node::{Availability, Role};
use docker_socket::Call;
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;

const FILTERS: [&str; 6] = ["id", "name", "label", "node.label", "role", "membership"];

pub(crate) async fn list(client: &Client, call: &Call) -> Answer {
    let filters = Filters::of(&call.query, &FILTERS)?;
    let nodes = client.nodes(&[]).await?.value;

    let passes = |node: &&NodeView| {
        filters.prefix("id", &node.id.to_string())
            && filters.prefix("name", &node.name)
            && filters.labels("label", &node.description.engine.labels)
            && filters.labels("node.label", &node.spec.labels)
            && filters.equal("role", node.spec.role.as_str())
            && filters.equal("membership", "accepted")
    };
    ok(nodes.iter().filter(passes).map(render).collect::<Value>())
}

pub(crate) async fn inspect(client: &Client, name: &str) -> Answer {
    ok(render(&find(client, name).await?))
}

pub(crate) async fn update(client: &Client, call: &mut Call, name: &str) -> Answer {
    let document = call.document().await?;
    let spec = Fields::new(&document, call.version)?;
    let node = find(client, name).await?;
    check_version(call, &node.name, node.version)?;

    let given_name: Option<String> = spec.non_empty("Name")?;
    if given_name.is_some_and(|it| it != node.name) {
        return Err(Error::Renamed { kind: "node" });
    }

    let labels: BTreeMap<String, String> = spec.get("Labels")?;
    let removed = node.spec.labels.keys();
    let removed = removed.filter(|it| !labels.contains_key(*it));
    let availability = spec.choice("Availability", Availability::VALUES)?;
    let role = spec.choice("Role", Role::VALUES)?;

    let change = NodeUpdate {
        availability: availability.filter(|it| *it != node.spec.availability),
        role: role.filter(|it| *it != node.spec.role),
        labels_remove: removed.cloned().collect(),
        labels_put: labels,
        down_after: None,
    };
    let id = node.id.to_string();
    client.update_node(&id, &change, Risks::Refuse).await?;
    Ok(docker_socket::empty(StatusCode::OK))
}

pub(crate) async fn remove(client: &Client, call: &Call, name: &str) -> Answer {
    let command = Command::RemoveNode {
        node: name.to_owned(),
        force: call.query.is_set("force"),
    };
    client.execute(&command, Risks::Refuse).await?;
    Ok(docker_socket::empty(StatusCode::OK))
}

async fn find(client: &Client, name: &str) -> Result<NodeView, Error> {
    only(client.nodes(&[name.to_owned()]).await?.value, "node", name)
}

fn render(node: &NodeView) -> Value {
    let mut document = value(docker_json::node(node));

    // Clients show the host name, and use it in constraints. For both, skep has the node's name.
    document["Description"]["Hostname"] = node.name.as_str().into();
    document
}
