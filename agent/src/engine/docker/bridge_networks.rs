//! Docker's bridge networks: creates one for each network of the cluster, and connects containers.

use super::convert::{has_labels, owner_filter, owner_labels};
use super::error::is_network_collision;
use super::{Docker, allow_missing};
use crate::engine::{
    EngineError, EngineResult, NetworkAttachment, NetworkAttachments, Owner, within,
};
use agent_core::network::bridges::{BridgeFailure, ExistingNetwork};
use agent_core::network::{bridge_name, plan::TUNNEL_OVERHEAD, tunnel::WIREGUARD_OVERHEAD};
use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HostConfig, Ipam, IpamConfig,
    Network, NetworkConnectRequest, NetworkCreateRequest, NetworkingConfig,
};
use bollard::query_parameters::{ListNetworksOptions, ListNetworksOptionsBuilder};
use bollard::{ClientVersion, errors::Error};
use common::{NetworkId, network::NETWORK_LABEL, network::Subnet, network::map::Segment};
use std::{collections::HashMap, net::IpAddr, time::Duration};

/// The engine runs `iptables` dozens of times for a network, which takes minutes on a busy board.
/// A call that takes even longer is repeated.
const NETWORK_CALL_LIMIT: Duration = Duration::from_secs(600);
const MTU_DEFAULT: u16 = 1_500 - TUNNEL_OVERHEAD as u16;
/// Encrypted packets also have the headers of WireGuard.
const MTU_ENCRYPTED: u16 = MTU_DEFAULT - WIREGUARD_OVERHEAD as u16;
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
/// Since this version, the engine can use nftables instead of iptables.
const API_VERSION_NFTABLES: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 52,
};

impl Docker {
    pub(crate) async fn networks(
        &self,
        owner: Owner,
    ) -> Result<Vec<ExistingNetwork>, BridgeFailure> {
        let client = self.client().await?;
        let filters = HashMap::from([("label", owner_filter(owner))]);
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
        let listed = self
            .network_call(client.list_networks(Some(options)))
            .await?;

        let version = client.client_version();
        let mut found = Vec::new();
        for network in &listed {
            let Some(mut own) = own_network(network, owner, version) else {
                continue;
            };
            if network.internal == Some(true) && version >= API_VERSION_NFTABLES {
                own.is_outdated |= !self.firewall_backend().await?.allows_internal_networks();
            }
            found.push(own);
        }
        Ok(found)
    }

    /// Can be repeated: it adopts the network of an earlier attempt, which it finds by its labels.
    pub(crate) async fn create_network(
        &self,
        owner: Owner,
        network: NetworkId,
        segment: &Segment,
    ) -> Result<ExistingNetwork, BridgeFailure> {
        let client = self.client().await?;
        let version = client.client_version();
        let listing = client.list_networks(None::<ListNetworksOptions>);
        let listed = self.network_call(listing).await?;

        let mut own = listed
            .iter()
            .filter_map(|it| own_network(it, owner, version));
        if let Some(adopted) = own.find(|it| it.network == network) {
            return Ok(adopted);
        }

        let mut request = request(version, owner, network, segment);
        if segment.internal && version >= API_VERSION_NFTABLES {
            request.internal = Some(self.firewall_backend().await?.allows_internal_networks());
        }

        // Some engines would create a second network of the same name, to which no container can
        // be connected.
        let has_same_name = |it: &Network| it.name.as_ref() == Some(&request.name);
        if listed.iter().any(has_same_name) {
            request.name = format!("{}.{network}", request.name);
        }
        let name = request.name.clone();

        let mut is_subnet_taken = false;
        for other in listed.iter().filter(|it| overlaps(it, segment.subnet)) {
            is_subnet_taken |= !self.remove_if_left_over(other, owner).await;
        }

        match self.network_call(client.create_network(request)).await {
            Ok(_) => Ok(ExistingNetwork {
                network,
                name,
                is_outdated: false,
            }),
            Err(error) if is_network_collision(&error) && !is_subnet_taken => {
                let detail = error.to_string();
                Err(BridgeFailure::Collided { detail })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Succeeds if the network does not exist. Fails if it is in use.
    pub(crate) async fn remove_network(&self, name: &str) -> EngineResult {
        let client = self.client().await?;
        let removal = async { allow_missing(client.remove_network(name).await) };
        self.network_call(removal).await
    }

    /// Removes the network if it belongs to a previous membership. Returns whether it is gone: the
    /// engine keeps one that containers still use.
    async fn remove_if_left_over(&self, network: &Network, owner: Owner) -> bool {
        let (Some(name), Some(labels)) = (&network.name, &network.labels) else {
            return false;
        };
        if !labels.contains_key(NETWORK_LABEL) || has_labels(labels, &owner_labels(owner)) {
            return false;
        }

        let removed = self.remove_network(name).await;
        match &removed {
            Ok(()) => tracing::info!(network = %name, "removed an old network"),
            Err(error) => tracing::warn!(%error, network = %name, "cannot remove an old network"),
        }
        removed.is_ok()
    }

    async fn network_call<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> EngineResult<T> {
        let converted = async { call.await.map_err(|error| self.error(error)) };
        within(NETWORK_CALL_LIMIT, converted).await
    }
}

impl From<EngineError> for BridgeFailure {
    fn from(error: EngineError) -> BridgeFailure {
        let detail = error.to_string();
        if error.is_transient() {
            BridgeFailure::Unanswered { detail }
        } else {
            BridgeFailure::Refused { detail }
        }
    }
}

/// Returns `None` unless skep has created the network for this owner.
fn own_network(listed: &Network, owner: Owner, version: ClientVersion) -> Option<ExistingNetwork> {
    let labels = listed.labels.as_ref()?;
    if !has_labels(labels, &owner_labels(owner)) {
        return None;
    }

    let options = listed.options.as_ref();
    let is_open = options.is_some_and(|it| it.contains_key(GATEWAY_MODE));
    Some(ExistingNetwork {
        network: labels.get(NETWORK_LABEL)?.parse().ok()?,
        name: listed.name.clone()?,
        is_outdated: version >= API_VERSION_GATEWAY_MODES && !is_open,
    })
}

fn overlaps(network: &Network, subnet: Subnet) -> bool {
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

    // The default route must not use an internal network, which the engine may take for a normal
    // one. Engines before version 28 ignore the priority.
    let preferred = EndpointSettings {
        gw_priority: Some(1),
        ..endpoint(first)
    };
    let endpoints = HashMap::from([(first.name.clone(), preferred)]);
    body.networking_config = Some(NetworkingConfig {
        endpoints_config: Some(endpoints),
    });
}

fn endpoint(attachment: &NetworkAttachment) -> EndpointSettings {
    let mut fixed = EndpointIpamConfig::default();
    match attachment.address {
        Some(IpAddr::V4(address)) => fixed.ipv4_address = Some(address.to_string()),
        Some(IpAddr::V6(address)) => fixed.ipv6_address = Some(address.to_string()),
        None => {}
    }

    EndpointSettings {
        ipam_config: attachment.address.map(|_| fixed),
        aliases: Some(attachment.aliases.clone()).filter(|it| !it.is_empty()),
        ..EndpointSettings::default()
    }
}

pub(super) async fn connect_networks(
    client: &bollard::Docker,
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
