//! Docker's bridge networks: creates one for each network of the cluster, and connects containers.

use super::convert::{has_labels, owner_filter, owner_labels};
use crate::engine::{ExistingNetwork, NetworkAttachment, NetworkAttachments, Owner};
use agent_core::network::{bridge_name, plan::TUNNEL_OVERHEAD, tunnel::WIREGUARD_OVERHEAD};
use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HostConfig, Ipam, IpamConfig,
    Network, NetworkConnectRequest, NetworkCreateRequest, NetworkingConfig,
};
use bollard::query_parameters::{ListNetworksOptions, ListNetworksOptionsBuilder};
use bollard::{ClientVersion, Docker, errors::Error};
use common::{NetworkId, network::Subnet, network::map::Segment};
use std::{collections::HashMap, net::IpAddr};

const MTU_DEFAULT: u16 = 1_500 - TUNNEL_OVERHEAD as u16;
/// Encrypted packets also have the headers of WireGuard.
const MTU_ENCRYPTED: u16 = MTU_DEFAULT - WIREGUARD_OVERHEAD as u16;
pub(super) const NETWORK_LABEL: &str = "skep.network.id";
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

    let found = networks.into_iter().filter_map(|listed| {
        let network: NetworkId = listed.labels?.get(NETWORK_LABEL)?.parse().ok()?;
        let is_open = listed
            .options
            .is_some_and(|it| it.contains_key(GATEWAY_MODE));
        Some(ExistingNetwork {
            network,
            name: listed.name?,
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
    let has_same_name = |it: &Network| it.name.as_ref() == Some(&request.name);
    if existing.iter().any(has_same_name) {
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
    for network in existing.iter().filter(|it| conflicts(it, owner, subnet)) {
        let Some(name) = &network.name else { continue };
        match client.remove_network(name).await {
            Ok(()) => tracing::info!(network = %name, "removed an old network"),
            Err(error) => {
                tracing::warn!(%error, network = %name, "cannot remove an old network")
            }
        }
    }
}

/// Returns whether skep has created the network for another owner, and it overlaps with `subnet`.
fn conflicts(network: &Network, owner: Owner, subnet: Subnet) -> bool {
    let Some(labels) = &network.labels else {
        return false;
    };
    if !labels.contains_key(NETWORK_LABEL) {
        return false;
    }
    if has_labels(labels, &owner_labels(owner)) {
        return false;
    }

    let ranges = network.ipam.iter().flat_map(|it| &it.config).flatten();
    let mut subnets = ranges.filter_map(|it| it.subnet.as_ref()?.parse::<Subnet>().ok());
    subnets.any(|it| it.overlaps(subnet))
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
    let mtu = segment.mtu.unwrap_or(mtu_default);

    let option = |name: &str, value: &str| (format!("com.docker.network.{name}"), value.to_owned());
    let mut options = HashMap::from([
        option("bridge.name", &bridge_name(network)),
        option("driver.mtu", &mtu.to_string()),
        // Masquerading would hide the client's address from tasks on other nodes. The agent has its
        // own rules for that.
        option("bridge.enable_ip_masquerade", "false"),
    ]);
    if version >= API_VERSION_GATEWAY_MODES {
        options.insert(GATEWAY_MODE.to_owned(), "nat-unprotected".to_owned());
    }

    let mut labels: HashMap<String, String> = owner_labels(owner)
        .map(|(label, value)| (label.to_owned(), value))
        .into();
    labels.insert(NETWORK_LABEL.to_owned(), network.to_string());

    // The range is always set: the engine cannot change it if the network becomes attachable.
    let external_range = segment.reserved_external_range(owner.node);
    let addresses = IpamConfig {
        subnet: Some(segment.subnet.to_string()),
        ip_range: external_range.map(|it| it.to_string()),
        gateway: Some(segment.gateway.to_string()),
        ..IpamConfig::default()
    };

    NetworkCreateRequest {
        name: segment.name.to_string(),
        driver: Some("bridge".to_owned()),
        internal: Some(segment.internal),
        ipam: Some(Ipam {
            config: Some(vec![addresses]),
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
        // For names outside the cluster, this server queries the name servers of the service.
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
    let mut fixed = EndpointIpamConfig::default();
    match attachment.address {
        IpAddr::V4(address) => fixed.ipv4_address = Some(address.to_string()),
        IpAddr::V6(address) => fixed.ipv6_address = Some(address.to_string()),
    }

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
