//! The names of the nftables sets and maps, as `nft list ruleset` shows them. They are part of the
//! table's version. Older kernels limit them to 31 bytes.

/// The addresses of containers, virtual IPs and tunnels.
pub(super) const CLUSTER_SUBNETS: &str = "cluster_subnets";
/// The virtual IPs of the networks that have a bridge on this node.
pub(super) const VIRTUAL_IPS: &str = "virtual_ips";
/// The subnets of encrypted networks.
pub(super) const ENCRYPTED_SUBNETS: &str = "encrypted_subnets";
/// The addresses of all nodes on the host network.
pub(super) const NODE_IPS: &str = "node_ips";
/// Further addresses of nodes, from which no tunnel packets are accepted.
pub(super) const SECONDARY_NODE_IPS: &str = "secondary_node_ips";
/// The devices of this node on the host network, if it has several.
pub(super) const UPLINKS: &str = "uplinks";
/// Bridges, each with the tunnel addresses of the other nodes on its network.
pub(super) const BRIDGE_PEERS: &str = "bridge_peers";
/// Bridges, each with the subnet of its network.
pub(super) const BRIDGE_SUBNETS: &str = "bridge_subnets";
/// The bridges of networks without access to the outside.
pub(super) const INTERNAL_BRIDGES: &str = "internal_bridges";
/// The addresses of containers that are not tasks.
pub(super) const EXTERNAL_CONTAINERS: &str = "external_containers";
/// The upstream name servers of Docker Engine.
pub(super) const DOCKER_DNS_SERVERS: &str = "docker_dns_servers";
/// Each task of this node as both source and destination: it connects to itself.
pub(super) const HAIRPIN_PAIRS: &str = "hairpin_pairs";
/// Maps a node's MAC address in the tunnel to the mark of the connections that come through it.
pub(super) const INGRESS_NODE_MARKS: &str = "ingress_node_marks";
/// The ports of local tasks to which a published port leads.
pub(super) const PUBLISHED_TARGETS: &str = "published_targets";
/// The ports of local tasks that only some sources may use, each with those sources.
pub(super) const LIMITED_TARGETS: &str = "limited_targets";
/// The TCP ports of the tasks on all nodes to which a domain leads.
pub(super) const ROUTE_TARGETS: &str = "route_targets";
/// The ports on which this node's proxy answers.
pub(super) const PROXY_PORTS: &str = "proxy_ports";
/// The floating addresses, no matter which nodes hold them.
pub(super) const FLOATING_IPS: &str = "floating_ips";
/// The published ports that only some sources may use.
pub(super) const LIMITED_PORTS: &str = "limited_ports";
/// The limited ports, each with its allowed sources.
pub(super) const ALLOWED_SOURCES: &str = "allowed_sources";
/// The limited ports that the containers of this node may use.
pub(super) const OPEN_TO_CONTAINERS: &str = "open_to_containers";
/// The virtual IPs that have no serving task at the moment.
pub(super) const NO_ENDPOINT_DROP_IPS: &str = "no_endpoint_drop_ips";
/// The published ports that have no serving task at the moment.
pub(super) const NO_ENDPOINT_DROP_PORTS: &str = "no_endpoint_drop_ports";
/// The published ports that have had no serving task for a while.
pub(super) const NO_ENDPOINT_REJECT_PORTS: &str = "no_endpoint_reject_ports";
/// The published ports on which another program listens at `localhost`.
pub(super) const LOOPBACK_PORTS: &str = "loopback_ports";
/// Maps a network's subnet to the MAC address of its bridge.
pub(super) const GATEWAY_MACS: &str = "gateway_macs";
/// The clients whose first attempt was refused. The kernel fills it.
pub(super) const REFUSED_CLIENTS: &str = "refused_clients";
/// The devices and nodes whose tunnel packets were verified recently. The kernel fills it.
pub(super) const VERIFIED_VXLAN_SOURCES: &str = "verified_vxlan_sources";
/// Maps a virtual IP and a slot to the address of a task.
pub(super) const VIRTUAL_IP_ENDPOINTS: &str = "virtual_ip_endpoints";
/// Maps a published port and a slot to the address and port of a task.
pub(super) const PUBLISHED_PORT_ENDPOINTS: &str = "published_port_endpoints";
