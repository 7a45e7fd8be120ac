//! The calls with which a client puts its own containers on a network of the cluster.
//!
//! The engine has a bridge for such a network. It has the same name, but another ID than the one
//! that `docker network ls` shows on a manager.

use crate::answer::{Answer, ApiError};
use crate::call::{Call, Query};
use crate::engine::Engine;
use common::network::NETWORK_LABEL;
use serde_json::{Value, json};

/// Docker prints so many characters of an ID. Fewer could also be the name of another network.
const SHORT_ID_LENGTH: usize = 12;

/// The engine's networks that belong to the cluster.
#[derive(Debug)]
pub struct Bridges(Vec<Value>);

impl Bridges {
    pub async fn list(engine: &Engine) -> Result<Bridges, ApiError> {
        let filters = json!({ "label": [NETWORK_LABEL] }).to_string();
        let query = Query::default().with("filters", &filters);

        let listed = engine.get(&["networks"], &query).await?;
        Ok(Bridges(listed.as_array().cloned().unwrap_or_default()))
    }

    /// Finds a bridge by its name, or by its ID in the cluster or in the engine.
    pub fn find(&self, given: &str) -> Option<&Value> {
        let is_id = |id: &Value| {
            given.len() >= SHORT_ID_LENGTH && id.as_str().is_some_and(|it| it.starts_with(given))
        };

        let mut bridges = self.0.iter();
        bridges.find(|it| {
            it["Name"] == given || is_id(&it["Id"]) || is_id(&it["Labels"][NETWORK_LABEL])
        })
    }

    /// Returns the name in the engine. That of any other network stays as it is.
    fn name_of(&self, given: &str) -> String {
        let name = self.find(given).and_then(|it| it["Name"].as_str());
        name.unwrap_or(given).to_owned()
    }

    fn gateway_of(&self, given: &str) -> Option<&str> {
        self.find(given)?["IPAM"]["Config"][0]["Gateway"].as_str()
    }
}

pub(crate) async fn create_container(mut call: Call) -> Answer {
    let mut container = call.document().await?;
    let bridges = Bridges::list(&call.engine).await?;

    let networks = translate_networks(&mut container, &bridges);
    if let Some(gateway) = networks.iter().find_map(|it| bridges.gateway_of(it)) {
        set_name_servers(&mut container, gateway);
    }
    call.engine
        .post(&call.path(), &call.query, &container)
        .await
}

/// Answers `connect` and `disconnect`.
pub(crate) async fn change_connection(mut call: Call) -> Answer {
    let document = call.document().await?;
    let bridges = Bridges::list(&call.engine).await?;

    let mut path = call.path();
    let name = bridges.name_of(path[1]);
    path[1] = &name;
    call.engine.post(&path, &call.query, &document).await
}

/// Keeps the bridges out of `docker network prune`: the engine takes one for unused while all
/// containers of its network are on other nodes.
pub(crate) fn protect_from_prune(query: Query) -> Query {
    let given = serde_json::from_str(query.get("filters").unwrap_or("{}"));
    let Ok(Value::Object(mut filters)) = given else {
        return query;
    };

    // All filters of a request must have the same form.
    let label = if filters.values().any(Value::is_array) {
        json!([NETWORK_LABEL])
    } else {
        json!({ NETWORK_LABEL: true })
    };

    // With a second label, the engine would keep only the networks that have both. So that of the
    // user wins, and the agent creates its bridges again.
    filters.entry("label!").or_insert(label);
    query.with("filters", &Value::Object(filters).to_string())
}

/// Gives the networks of a new container their names in the engine, and returns these.
fn translate_networks(container: &mut Value, bridges: &Bridges) -> Vec<String> {
    let mut names = Vec::new();

    if let Some(Value::String(first)) = container.pointer_mut("/HostConfig/NetworkMode") {
        *first = bridges.name_of(first);
        names.push(first.clone());
    }

    if let Some(Value::Object(endpoints)) =
        container.pointer_mut("/NetworkingConfig/EndpointsConfig")
    {
        for (given, endpoint) in std::mem::take(endpoints) {
            let name = bridges.name_of(&given);
            endpoints.insert(name.clone(), endpoint);
            names.push(name);
        }
    }
    names
}

/// Without `--dns`, Docker Engine 28 sends a container's queries from the host, where the agent
/// cannot tell whose they are. The usual servers follow, in case the container leaves the network.
fn set_name_servers(container: &mut Value, gateway: &str) {
    let Some(Value::Object(host)) = container.get_mut("HostConfig") else {
        return;
    };

    let servers = host.entry("Dns").or_insert(Value::Null);
    if servers.as_array().is_none_or(Vec::is_empty) {
        let usual = dns::engine_name_servers()
            .into_iter()
            .map(|it| it.to_string());
        *servers = [gateway.to_owned()].into_iter().chain(usual).collect();
    }
}
