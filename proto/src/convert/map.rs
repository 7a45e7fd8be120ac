//! The network map and its updates.

use super::Malformed;
use super::field::{Field, messages, same_messages};
use crate::v1;
use common::network::floating::{FloatingAddress, MappedAddress, MappedAddresses};
use common::network::map::{
    BlockRows, Edits, MapUpdate, MappedEndpoint, MappedRoute, MappedService, MappedTask, Peer,
    PublishedPort, Segment, ServiceRows,
};
use common::secret::Secret;
use std::collections::BTreeMap;
use std::sync::Arc;

same_messages! {
    "block_rows": BlockRows;
    "service_rows": ServiceRows;
    "peer": Peer;
    "segment": Segment;
    "mapped_service": MappedService;
    "endpoint": MappedEndpoint;
    "published_port": PublishedPort;
    "mapped_route": MappedRoute;
    "floating_address": FloatingAddress;
    "mapped_address": MappedAddress;
    "mapped_addresses": MappedAddresses;
}

messages! {
    "mapped_task": v1::MappedTask = MappedTask { slot node serves addresses, id = task }
}

/// Combines the two fields that protobuf has for each part of the map.
fn read_edits<WireMap, WireKey, K, V>(
    put: WireMap,
    gone: Vec<WireKey>,
) -> Result<Edits<K, V>, Malformed>
where
    K: Field<WireKey>,
    BTreeMap<K, Arc<V>>: Field<WireMap>,
{
    Ok(Edits {
        put: Field::read(put, "map")?,
        remove: Field::read(gone, "map")?,
    })
}

impl TryFrom<v1::MapUpdate> for MapUpdate {
    type Error = Malformed;

    fn try_from(wire: v1::MapUpdate) -> Result<MapUpdate, Malformed> {
        Ok(MapUpdate {
            is_complete: wire.complete,
            key: wire.key.map(Secret::new),
            peers: read_edits(wire.peers, wire.peers_gone)?,
            segments: read_edits(wire.segments, wire.segments_gone)?,
            services: read_edits(wire.services, wire.services_gone)?,
            proxy: Field::read(wire.proxy, "map")?,
            floating: Field::read(wire.floating, "map")?,
            block_rows: Field::read(wire.block_rows, "map")?,
            service_rows: Field::read(wire.service_rows, "map")?,
            keeps_networks: wire.keeps_networks,
            keeps_peers: wire.keeps_peers,
        })
    }
}

impl From<&MapUpdate> for v1::MapUpdate {
    fn from(update: &MapUpdate) -> v1::MapUpdate {
        v1::MapUpdate {
            complete: update.is_complete,
            key: update.key.as_ref().map(|it| it.reveal().to_vec()),
            peers: update.peers.put.write(),
            peers_gone: update.peers.remove.write(),
            segments: update.segments.put.write(),
            segments_gone: update.segments.remove.write(),
            services: update.services.put.write(),
            services_gone: update.services.remove.write(),
            proxy: update.proxy.write(),
            floating: update.floating.write(),
            block_rows: update.block_rows.write(),
            service_rows: update.service_rows.write(),
            keeps_networks: update.keeps_networks,
            keeps_peers: update.keeps_peers,
        }
    }
}
