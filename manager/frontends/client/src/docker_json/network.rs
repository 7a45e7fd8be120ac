//! A network as `docker network inspect` prints it.

use super::value::{Object, object};
use crate::views::NetworkView;
use common::NetworkId;
use common::network::{AddressPool, INGRESS, Network};
use common::status::network::AttachedContainer;
use common::time::calendar::rfc3339;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Docker's scope for networks that span all nodes.
pub const NETWORK_SCOPE: &str = "swarm";

pub fn network(view: &NetworkView) -> Object {
    let Network {
        id, created, spec, ..
    } = &view.network;
    // Docker only has this key with `--verbose`, and with more details.
    let services: BTreeMap<_, _> = view
        .services
        .iter()
        .map(|name| (name.clone(), object(&[])))
        .collect();
    let containers: BTreeMap<_, _> = view
        .containers
        .iter()
        .map(|it| (it.id.clone(), container(view, it)))
        .collect();
    let ipam = object(&[("Driver", &"default"), ("Config", &Some(pools(view)))]);

    object(&[
        ("Name", &spec.name.as_str()),
        ("Id", &id.to_string()),
        ("Created", &rfc3339(created.wall)),
        ("Scope", &NETWORK_SCOPE),
        ("Driver", &spec.driver.as_str()),
        ("EnableIPv4", &true),
        ("EnableIPv6", &Some(spec.ipv6)),
        ("IPAM", &ipam),
        ("Internal", &Some(spec.internal)),
        ("Attachable", &Some(spec.attachable)),
        ("Ingress", &Some(spec.name.as_str() == INGRESS)),
        ("Options", &Some(spec.options())),
        ("Labels", &Some(spec.labels.clone())),
        ("Containers", &Some(containers)),
        ("Services", &Some(services)),
    ])
}

/// Returns an address with the prefix length of its network, as in `10.0.1.7/24`.
pub fn with_prefix(networks: &[NetworkView], network: NetworkId, address: IpAddr) -> String {
    let found = networks.iter().find(|it| it.network.id == network);
    format!("{address}/{}", found.map_or(32, NetworkView::prefix_bits))
}

/// Lists the requested subnets, and the allocated one.
fn pools(view: &NetworkView) -> Vec<Object> {
    let mut pools = view.network.spec.pools.clone();
    if let Some((subnet, gateway)) = view.allocated {
        if pools.iter().all(|it| it.subnet != subnet) {
            let pool = AddressPool {
                subnet,
                range: None,
                gateway: None,
                taken: BTreeMap::new(),
            };
            pools.insert(0, pool);
        }
        for pool in pools.iter_mut().filter(|it| it.subnet == subnet) {
            pool.gateway = Some(gateway);
        }
    }

    pools.iter().map(address_pool).collect()
}

fn address_pool(pool: &AddressPool) -> Object {
    object(&[
        ("Subnet", &pool.subnet.to_string()),
        ("IPRange", &pool.range.map(|it| it.to_string())),
        ("Gateway", &pool.gateway),
        ("AuxiliaryAddresses", &pool.taken),
    ])
}

/// As in Docker, the address ends with the prefix length.
fn container(view: &NetworkView, attached: &AttachedContainer) -> Object {
    let prefix_bits = view.prefix_bits();
    let address = format!("{}/{prefix_bits}", attached.address);

    object(&[("Name", &attached.name), ("IPv4Address", &address)])
}
