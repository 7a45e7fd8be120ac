//! Lists the containers that are on a network of the cluster, but are not tasks.

use super::convert::task_of;
use super::volume_files::name_of;
use super::{Docker, health_checks};
use crate::engine::EngineResult;
use bollard::models::{ContainerSummary, EndpointSettings, Network};
use bollard::query_parameters::{ListContainersOptionsBuilder, ListNetworksOptions};
use common::NetworkId;
use common::network::external::{ExternalContainer, ExternalEndpoint};
use common::network::{NETWORK_LABEL, Subnet};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

/// The engine's network for containers that name none.
const DEFAULT_BRIDGE: &str = "bridge";

impl Docker {
    pub(super) async fn list_external_containers(&self) -> EngineResult<Vec<ExternalContainer>> {
        let client = self.client().await?;
        let networks = self
            .quickly(client.list_networks(None::<ListNetworksOptions>))
            .await?;
        if networks.iter().all(|it| cluster_id(it).is_none()) {
            return Ok(Vec::new());
        }

        let all = ListContainersOptionsBuilder::new().all(true).build();
        let listed = self.quickly(client.list_containers(Some(all))).await?;

        let mut found = Vec::new();
        for summary in listed.iter().filter(|it| is_external(it, &networks)) {
            // The list has no aliases, and lags behind a start or an exit.
            let id = summary.id.as_deref().unwrap_or_default();
            let inspected = Box::pin(health_checks::inspect(&client, id)).await;
            let inspected = health_checks::if_possible(inspected).map_err(|it| self.error(it))?;

            if let Some(endpoints) = inspected.and_then(|it| it.network_settings?.networks) {
                found.push(convert(name_of(summary), &endpoints, &networks));
            }
        }

        // A list that is too long loses its end, so the stopped ones come last.
        found.sort_by_key(|it| it.endpoints.values().all(|it| it.address.is_none()));
        Ok(found)
    }
}

fn is_external(container: &ContainerSummary, networks: &[Network]) -> bool {
    let names = container.names.iter().flatten().map(String::as_str);
    let task = container.labels.as_ref().and_then(|it| task_of(it, names));

    let endpoints = container
        .network_settings
        .iter()
        .flat_map(|it| &it.networks)
        .flatten();
    let mut joined = endpoints.filter_map(|(name, _)| find(networks, name));
    task.is_none() && joined.any(|it| cluster_id(it).is_some())
}

fn convert(
    name: &str,
    endpoints: &HashMap<String, EndpointSettings>,
    networks: &[Network],
) -> ExternalContainer {
    let mut container = ExternalContainer {
        name: name.to_owned(),
        endpoints: BTreeMap::new(),
        other_subnets: BTreeSet::new(),
    };

    for (network_name, endpoint) in endpoints {
        let Some(network) = find(networks, network_name) else {
            continue;
        };
        let address = endpoint.ip_address.as_ref().and_then(|it| it.parse().ok());

        if let Some(id) = cluster_id(network) {
            let aliases = endpoint.aliases.iter().flatten().cloned().collect();
            container
                .endpoints
                .insert(id, ExternalEndpoint { address, aliases });
        } else {
            container
                .other_subnets
                .extend(source_of_queries(network, address));
        }
    }
    container
}

/// Returns where DNS queries come from if the container's default route uses this network.
fn source_of_queries(network: &Network, address: Option<IpAddr>) -> Option<Subnet> {
    if network.driver.as_deref() != Some("bridge") || network.internal == Some(true) {
        return None;
    }

    // On the default bridge, the other containers have nothing to do with this one.
    if address.is_some() || network.name.as_deref() == Some(DEFAULT_BRIDGE) {
        return address.map(Subnet::single);
    }

    let ranges = network.ipam.iter().flat_map(|it| &it.config).flatten();
    let mut subnets = ranges.filter_map(|it| it.subnet.as_ref()?.parse::<Subnet>().ok());
    subnets.find(|it| it.first().is_ipv4())
}

/// Until its first start, a container refers to a network as its user has.
fn find<'a>(networks: &'a [Network], given: &str) -> Option<&'a Network> {
    networks
        .iter()
        .find(|it| it.name.as_deref() == Some(given) || it.id.as_deref() == Some(given))
}

fn cluster_id(network: &Network) -> Option<NetworkId> {
    network.labels.as_ref()?.get(NETWORK_LABEL)?.parse().ok()
}
