//! Caches the network map for an agent that starts while no manager is reachable. The file is on a
//! tmpfs, because the map is outdated after a reboot. A node that then finds no leader falls back
//! to the copy of `agent::offline`.

use common::network::map::NetworkMap;
use runtime::files;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct NetworkMapCache {
    path: PathBuf,
}

impl NetworkMapCache {
    pub(super) fn at(run_dir: &Path) -> NetworkMapCache {
        NetworkMapCache {
            path: run_dir.join("network.json"),
        }
    }

    /// Returns an empty map if none is cached, or if another version has written it.
    pub(super) fn load(&self) -> NetworkMap {
        self.read().unwrap_or_else(|error| {
            tracing::info!(%error, path = %self.path.display(), "ignoring the cached network map");
            NetworkMap::default()
        })
    }

    fn read(&self) -> std::io::Result<NetworkMap> {
        match files::if_exists(std::fs::read(&self.path))? {
            Some(json) => Ok(serde_json::from_slice(&json)?),
            None => Ok(NetworkMap::default()),
        }
    }

    pub(super) fn save(&self, map: &NetworkMap) {
        let written = serde_json::to_vec(map)
            .map_err(std::io::Error::other)
            .and_then(|text| files::write_atomic(&self.path, &text));
        if let Err(error) = written {
            tracing::warn!(%error, "cannot cache the network map");
        }
    }

    pub(super) fn erase(&self) -> std::io::Result<()> {
        files::erase(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::network::map::{Peer, Segment};
    use common::secret::Secret;
    use common::{NetworkId, NodeId};
    use std::sync::Arc;

    #[test]
    fn the_map_is_cached_until_it_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let cache = NetworkMapCache::at(folder.path());
        assert_eq!(cache.load(), NetworkMap::default());
        let subnet = |text: &str| text.parse().unwrap();
        let segment = Segment {
            name: "back".parse().unwrap(),
            subnet: subnet("10.1.0.0/20"),
            gateway: [10, 1, 0, 1].into(),
            virtual_ips: subnet("10.1.15.0/24"),
            internal: false,
            attachable: true,
            encrypted: false,
            mtu: None,
            blocks: [(subnet("10.1.0.0/26"), NodeId(7))].into(),
        };
        let peer = Peer {
            address: [192, 168, 1, 7].into(),
            inner: [10, 0, 0, 1].into(),
            number: 1,
            public_key: None,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        };
        let map = NetworkMap {
            proxy: Default::default(),
            floating: Default::default(),
            key: Some(Secret::new(vec![1, 2, 3])),
            peers: [(NodeId(7), Arc::new(peer))].into(),
            segments: [(NetworkId(9), Arc::new(segment))].into(),
            services: [].into(),
        };
        cache.save(&map);
        assert_eq!(cache.load(), map);
        std::fs::write(folder.path().join("network.json"), "{\"peers\": 3").unwrap();
        assert_eq!(cache.load(), NetworkMap::default());
        cache.erase().unwrap();
        assert!(!folder.path().join("network.json").exists());
    }
}
