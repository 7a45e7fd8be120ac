//! A network as `docker network inspect` prints it.

use super::value::{Object, object};
use crate::views::NetworkView;
use common::TaskId;
use common::network::{AddressPool, INGRESS, Network};
use common::time::calendar::rfc3339;
use proto::v1::network_view::AttachedTask;
use std::collections::BTreeMap;

/// Docker's scope for networks that span all nodes.
pub const NETWORK_SCOPE: &str = "swarm";

pub fn network(view: &NetworkView) -> Object {
    let Network {
        id, created, spec, ..
    } = &view.network;
    // Docker only has this key with `--verbose`, and with more details.
    let services = view.services.iter().map(|it| (it.clone(), object(&[])));
    let containers = view.attached_tasks.iter().map(|it| container(view, it));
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
        ("Containers", &Some(containers.collect::<BTreeMap<_, _>>())),
        ("Services", &Some(services.collect::<BTreeMap<_, _>>())),
    ])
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

    let pool = |it: &AddressPool| {
        object(&[
            ("Subnet", &it.subnet.to_string()),
            ("IPRange", &it.range.map(|it| it.to_string())),
            ("Gateway", &it.gateway),
            ("AuxiliaryAddresses", &it.taken),
        ])
    };
    pools.iter().map(pool).collect()
}

/// Like Docker, appends the prefix length to the address. The key is the task's ID, because
/// managers do not have container IDs.
fn container(view: &NetworkView, it: &AttachedTask) -> (String, Object) {
    let bits = view
        .allocated
        .map_or(32, |(subnet, _)| subnet.prefix_bits());
    let address = format!("{}/{bits}", it.address);
    (
        TaskId(it.task).to_string(),
        object(&[("Name", &it.name), ("IPv4Address", &address)]),
    )
}
