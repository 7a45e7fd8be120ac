//! The calls for networks. The cluster's networks take the place of their bridges in the engine.

use crate::error::{Answer, Error, created, ok, value};
use crate::fields::{Fields, Read, invalid};
use crate::filters::Filters;
use client::docker_json::{self, NETWORK_SCOPE};
use client::views::NetworkView;
use client::{Client, ErrorKind};
use common::command::{Command, Risks};
use common::network::{AddressPool, INGRESS, NETWORK_LABEL, NetworkDriver, NetworkSpec};
use docker_socket::{Bridges, Call, Query};
use http::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

const BRIDGE_CHECK_EVERY: Duration = Duration::from_millis(100);
const BRIDGE_CHECKS_MAX: usize = 300;

pub(crate) async fn list(client: &Client, call: &Call) -> Answer {
    let of_engine = call.engine.get(&["networks"], &call.query).await?;
    let filters = Filters::unchecked(&call.query)?;
    let of_cluster = client.networks(&[]).await?;

    let found = of_cluster.iter().filter(|it| passes(it, &filters));
    let mut documents: Vec<Value> = found.map(render).collect();

    // If the engine is in a real swarm too, proxies must not take its networks for skep's.
    let is_local = |it: &&Value| it["Scope"] != NETWORK_SCOPE && cluster_id(it).is_none();
    let of_engine = of_engine.as_array().into_iter().flatten();
    documents.extend(of_engine.filter(is_local).cloned());
    ok(documents)
}

fn passes(view: &NetworkView, filters: &Filters) -> bool {
    let spec = &view.network.spec;
    let is_unused = view.services.is_empty() && view.containers.is_empty();

    filters.prefix("id", &view.network.id.to_string())
        && filters.pattern("name", spec.name.as_str())
        && filters.labels("label", &spec.labels)
        && filters.equal("driver", spec.driver.as_str())
        && filters.equal("scope", NETWORK_SCOPE)
        && filters.equal("type", "custom")
        && filters.any("dangling", |it| matches!(it, "1" | "true") == is_unused)
}

pub(crate) async fn inspect(client: &Client, call: Call, name: &str) -> Answer {
    let scope = call.query.get("scope");

    if scope.is_none_or(|it| it == NETWORK_SCOPE)
        && let Some(network) = find(client, name).await?
    {
        return ok(render(&network));
    }
    if scope != Some(NETWORK_SCOPE) {
        return Ok(call.forward().await?);
    }

    // The client wants an ID for a service, such as that of `host`. It differs between the nodes,
    // so services refer to such a network by its name.
    let query = Query::default();
    let mut network = call.engine.get(&["networks", name], &query).await?;
    if network.is_object() {
        network["Id"] = network["Name"].clone();
    }
    ok(network)
}

pub(crate) async fn create(client: &Client, call: &mut Call) -> Answer {
    let document = call.document().await?;
    let fields = Fields::new(&document, call.version)?;

    if fields.get::<String>("Driver")? != NetworkDriver::Overlay.as_str() {
        return Ok(call
            .engine
            .post(&["networks", "create"], &call.query, &document)
            .await?);
    }

    let spec = spec(fields)?;
    let id = client.create_network(&spec).await?;
    if spec.attachable {
        wait_for_bridge(call, &id.to_string()).await?;
    }

    let warning = spec.unsupported_options().join("; ");
    created(&json!({ "Id": id.to_string(), "Warning": warning }))
}

/// Docker Compose creates its containers right after their network.
async fn wait_for_bridge(call: &Call, id: &str) -> Result<(), Error> {
    for _ in 0..BRIDGE_CHECKS_MAX {
        if Bridges::list(&call.engine).await?.find(id).is_some() {
            break;
        }
        tokio::time::sleep(BRIDGE_CHECK_EVERY).await;
    }
    Ok(())
}

pub(crate) async fn prune(client: &Client, call: Call) -> Answer {
    let filters = Filters::unchecked(&call.query)?;
    let of_engine = docker_socket::read_json(call.forward().await?).await?;
    let mut removed = of_engine["NetworksDeleted"]
        .as_array()
        .cloned()
        .unwrap_or_default();

    // Only the engine reads the many forms of a time, so `until` spares the cluster's networks.
    let is_selected = |spec: &NetworkSpec| {
        filters.labels("label", &spec.labels)
            && !filters.labels("label!", &spec.labels)
            && filters.values("until").is_empty()
            && spec.name.as_str() != INGRESS
    };
    let all = client.networks(&[]).await?;
    let spared = all.iter().filter(|it| !is_selected(&it.network.spec));
    let keep = Vec::from_iter(spared.map(|it| it.network.id));

    let of_cluster = client.prune_networks(&keep).await?;
    removed.extend(of_cluster.into_iter().map(Value::String));
    ok(json!({ "NetworksDeleted": removed }))
}

pub(crate) async fn remove(client: &Client, call: Call, name: &str) -> Answer {
    let Some(view) = find(client, name).await? else {
        return Ok(call.forward().await?);
    };

    let networks = vec![view.network.id.to_string()];
    let command = Command::RemoveNetworks { networks };

    // The managers remove the network of a stack by themselves, after its last service.
    match client.execute(&command, Risks::Refuse).await {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        Ok(_) | Err(_) => Ok(docker_socket::empty(StatusCode::NO_CONTENT)),
    }
}

/// Returns the ID of the cluster's network, if this network of the engine is its bridge.
pub(crate) fn cluster_id(network: &Value) -> Option<&str> {
    network["Labels"][NETWORK_LABEL].as_str()
}

async fn find(client: &Client, name: &str) -> Result<Option<NetworkView>, Error> {
    match client.networks(&[name.to_owned()]).await {
        Ok(found) => Ok(found.into_iter().next()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn render(view: &NetworkView) -> Value {
    value(docker_json::network(view))
}

/// It belongs to no stack, because the managers would remove it before a service refers to it.
fn spec(fields: Fields<'_>) -> Read<NetworkSpec> {
    fields.refuse("ConfigFrom", "give the network its own settings")?;
    fields.refuse("ConfigOnly", "give the network its own settings")?;

    let mut spec = NetworkSpec::new(fields.required("Name")?);
    if spec.name.as_str() != INGRESS {
        fields.refuse(
            "Ingress",
            "the network for published ports is named `ingress`",
        )?;
    }

    spec.labels = fields.get("Labels")?;
    spec.internal = fields.get("Internal")?;
    spec.attachable = fields.get("Attachable")?;
    spec.ipv6 = fields.get("EnableIPv6")?;
    let options = spec.set_options(fields.get("Options")?);
    options.map_err(|it| invalid("Options", it))?;

    for pool in fields.section("IPAM")?.items("Config")? {
        spec.pools.push(AddressPool {
            subnet: pool.required("Subnet")?,
            range: pool.parsed("IPRange")?,
            gateway: pool.parsed("Gateway")?,
            taken: pool.get("AuxiliaryAddresses")?,
        });
    }
    Ok(spec)
}
