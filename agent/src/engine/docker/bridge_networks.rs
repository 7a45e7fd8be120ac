//! Docker's bridge networks: creates one for each network of the cluster, and connects containers.

use super::convert::{owner_filter, owner_labels};
use crate::engine::{ExistingNetwork, NetworkAttachment, NetworkAttachments, Owner};
use agent_core::network::{bridge_name, plan::TUNNEL_OVERHEAD, tunnel::WIREGUARD_OVERHEAD};
use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HostConfig, Ipam, IpamConfig,
    Network, NetworkConnectRequest, NetworkCreateRequest, NetworkingConfig,
};
use bollard::query_parameters::{ListNetworksOptions, ListNetworksOptionsBuilder};
use bollard::{ClientVersion, Docker, errors::Error};
use common::{NetworkId, network::Subnet, network::map::Segment};
use std::collections::HashMap;

const MTU_DEFAULT: u16 = 1_500 - TUNNEL_OVERHEAD as u16;
/// Encrypted packets also have the headers of WireGuard.
const MTU_ENCRYPTED: u16 = MTU_DEFAULT - WIREGUARD_OVERHEAD as u16;
const NETWORK_LABEL: &str = "skep.network.id";
const GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv4";
/// Resolver options of containers. While the agent restarts, its DNS server is unavailable for a
/// moment, so clients must retry after one second, not after five. Of two timeouts, glibc uses the
/// last one, for each attempt, and musl the first one, for all attempts together.
const RESOLVER_OPTIONS: [&str; 3] = ["timeout:5", "attempts:5", "timeout:1"];
/// Since this version, the engine drops packets from other nodes to a container, unless the gateway
/// mode allows them.
const API_VERSION_GATEWAY_MODES: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 48,
};

pub(super) async fn list(client: &Docker, owner: Owner) -> Result<Vec<ExistingNetwork>, Error> {
    let filters = HashMap::from([("label", owner_filter(owner))]);
    let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
    let networks = client.list_networks(Some(options)).await?;
    let has_gateway_modes = client.client_version() >= API_VERSION_GATEWAY_MODES;
    let found = networks.into_iter().filter_map(|it| {
        let network: NetworkId = it.labels?.get(NETWORK_LABEL)?.parse().ok()?;
        let is_open = it.options.is_some_and(|it| it.contains_key(GATEWAY_MODE));
        Some(ExistingNetwork {
            network,
            name: it.name?,
            is_outdated: has_gateway_modes && !is_open,
        })
    });
    Ok(found.collect())
}

/// If the machine already has a network of this name, the new one gets another name. Some engines
/// would create a second network of the same name, to which no container can be connected.
pub(super) async fn create(
    client: &Docker,
    owner: Owner,
    network: NetworkId,
    segment: &Segment,
) -> Result<ExistingNetwork, Error> {
    let mut request = request(client.client_version(), owner, network, segment);
    let existing = client.list_networks(None::<ListNetworksOptions>).await?;
    if existing
        .iter()
        .any(|it| it.name.as_ref() == Some(&request.name))
    {
        request.name = format!("{}.{network}", request.name);
    }
    let name = request.name.clone();
    remove_conflicting(client, owner, segment.subnet, &existing).await;
    client.create_network(request).await?;
    Ok(ExistingNetwork {
        network,
        name,
        is_outdated: false,
    })
}

/// Removes the networks of previous memberships that overlap with the new subnet. The engine keeps
/// the ones that containers still use.
async fn remove_conflicting(client: &Docker, owner: Owner, subnet: Subnet, existing: &[Network]) {
    let is_in_the_way = |it: &&Network| {
        let Some(labels) = it
            .labels
            .as_ref()
            .filter(|it| it.contains_key(NETWORK_LABEL))
        else {
            return false;
        };
        let is_ours = owner_labels(owner)
            .iter()
            .all(|(name, value)| labels.get(*name) == Some(value));
        let parts = it.ipam.iter().flat_map(|it| &it.config).flatten();
        let mut subnets = parts.filter_map(|it| it.subnet.as_ref()?.parse::<Subnet>().ok());
        !is_ours && subnets.any(|it| it.overlaps(subnet))
    };
    for network in existing.iter().filter(is_in_the_way) {
        let Some(name) = &network.name else { continue };
        match client.remove_network(name).await {
            Ok(()) => tracing::info!(network = %name, "removed an old network"),
            Err(error) => {
                tracing::warn!(%error, network = %name, "cannot remove an old network")
            }
        }
    }
}

fn request(
    version: ClientVersion,
    owner: Owner,
    network: NetworkId,
    segment: &Segment,
) -> NetworkCreateRequest {
    let mtu_default = if segment.encrypted {
        MTU_ENCRYPTED
    } else {
        MTU_DEFAULT
    };
    let option = |name: &str, value: &str| (format!("com.docker.network.{name}"), value.to_owned());
    let mut options = HashMap::from([
        option("bridge.name", &bridge_name(network)),
        option(
            "driver.mtu",
            &segment.mtu.unwrap_or(mtu_default).to_string(),
        ),
        // It would hide the client's address from tasks on other nodes. The agent has its own
        // rules for that.
        option("bridge.enable_ip_masquerade", "false"),
    ]);
    if version >= API_VERSION_GATEWAY_MODES {
        options.insert(GATEWAY_MODE.to_owned(), "nat-unprotected".to_owned());
    }
    let mut labels: HashMap<String, String> = owner_labels(owner)
        .map(|(label, value)| (label.to_owned(), value))
        .into();
    labels.insert(NETWORK_LABEL.to_owned(), network.to_string());
    NetworkCreateRequest {
        name: segment.name.to_string(),
        driver: Some("bridge".to_owned()),
        internal: Some(segment.internal),
        ipam: Some(Ipam {
            config: Some(vec![IpamConfig {
                subnet: Some(segment.subnet.to_string()),
                // Always set: the engine cannot change it if the network becomes attachable.
                ip_range: segment
                    .reserved_external_range(owner.node)
                    .map(|it| it.to_string()),
                gateway: Some(segment.gateway.to_string()),
                ..IpamConfig::default()
            }]),
            ..Ipam::default()
        }),
        options: Some(options),
        labels: Some(labels),
        ..NetworkCreateRequest::default()
    }
}

/// Sets the first network. Old engines accept only one for a new container, so the others are
/// connected before its start.
pub(super) fn attach(body: &mut ContainerCreateBody, attachments: &NetworkAttachments) {
    let Some(first) = attachments.networks.first() else {
        return;
    };
    let host = body.host_config.get_or_insert_with(HostConfig::default);
    host.network_mode = Some(first.name.clone());
    if let Some(server) = attachments.name_server {
        // For names outside the cluster, it queries the name servers of the service.
        host.dns = Some(vec![server.to_string()]);
        let options = host.dns_options.get_or_insert_default();
        // With `ndots`, the engine itself answers that names with fewer dots do not exist. Names of
        // services have no dots.
        options.retain(|it| !it.starts_with("ndots"));
        let is_retry_option = |it: &String| it.starts_with("timeout") || it.starts_with("attempts");
        if !options.iter().any(is_retry_option) {
            options.extend(RESOLVER_OPTIONS.map(str::to_owned));
        }
    }
    let endpoints = HashMap::from([(first.name.clone(), endpoint(first))]);
    body.networking_config = Some(NetworkingConfig {
        endpoints_config: Some(endpoints),
    });
}

fn endpoint(attachment: &NetworkAttachment) -> EndpointSettings {
    let (mut ipv4_address, mut ipv6_address) = (None, None);
    let address = if attachment.address.is_ipv4() {
        &mut ipv4_address
    } else {
        &mut ipv6_address
    };
    *address = Some(attachment.address.to_string());
    let fixed = EndpointIpamConfig {
        ipv4_address,
        ipv6_address,
        ..EndpointIpamConfig::default()
    };
    EndpointSettings {
        ipam_config: Some(fixed),
        ..EndpointSettings::default()
    }
}

pub(super) async fn connect_networks(
    client: &Docker,
    container: &str,
    attachments: &NetworkAttachments,
) -> Result<(), Error> {
    for attachment in attachments.networks.iter().skip(1) {
        let request = NetworkConnectRequest {
            container: container.to_owned(),
            endpoint_config: Some(endpoint(attachment)),
        };
        match client.connect_network(&attachment.name, request).await {
            // A previous attempt has connected it.
            Err(Error::DockerResponseServerError { message, .. })
                if message.contains("already exists in network") => {}
            connected => connected?,
        }
    }
    Ok(())
}
