//! What a node keeps on its disk in order to start its tasks after a reboot without a leader.
//!
//! Only root can read the folder. A file is written only if its content has changed, so neither an
//! idle cluster nor a new session wears a card.

use crate::agent::settings::AgentConfig;
use crate::membership::Membership;
use crate::network;
use crate::waiting::sleep_until;
use agent_core::offline::may_restart;
use common::NodeId;
use common::config::{Blob, ConfigContent, ConfigRef, ConfigSet, DeliveredConfig, Extent};
use common::network::PublicKey;
use common::network::map::NetworkMap;
use common::task::assignment::Assignment;
use overlay::WireGuardKeys;
use runtime::files::{self, if_exists};
use runtime::sealing::SecretsKey;
use runtime::threads::run_blocking;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::watch;
use tokio::time::Instant;

const FOLDER: &str = "offline";
const TASKS: &str = "tasks.json";
const MAP: &str = "network.json";
const WIREGUARD_KEY: &str = "network-key";

/// The map changes several times for each task in the cluster.
const MAP_DELAY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) tasks: Tasks,
    /// Until a leader has sent this, all files but that of the tasks stay as they are.
    pub(super) from_leader: Option<FromLeader>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tasks {
    /// The paths of mounts may have a placeholder for it.
    pub(super) node_name: String,
    pub(super) assignments: Vec<Assignment>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FromLeader {
    pub(super) autolock: Autolock,
    pub(super) configs: ConfigSet,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Autolock {
    Off,
    /// Secrets, and the keys of domains and encrypted networks, stay off the disk.
    OnWorker,
    /// A locked manager runs nothing, so nothing is stored.
    OnManager,
}

impl Autolock {
    pub(super) fn of(membership: &Membership) -> Autolock {
        if membership.unlock_key.is_some() {
            Autolock::OnManager
        } else if membership.is_autolock_on {
            Autolock::OnWorker
        } else {
            Autolock::Off
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Store {
    folder: PathBuf,
    node: NodeId,
    keys_in_use: WireGuardKeys,
}

/// Erases all that is stored. No agent may run meanwhile.
pub(crate) fn erase(data_dir: &Path) -> io::Result<()> {
    let folder = data_dir.join(FOLDER);
    remove_other_files(&folder, &BTreeSet::new())?;
    if_exists(fs::remove_dir(folder)).map(drop)
}

impl Store {
    pub(super) fn new(config: &AgentConfig) -> Store {
        Store {
            folder: config.data_dir.join(FOLDER),
            node: config.node,
            keys_in_use: network::keys(&config.run_dir),
        }
    }

    pub(super) fn load_tasks(&self) -> Tasks {
        let mut tasks: Tasks = self.read_json(TASKS).unwrap_or_default();

        // A recovery can give the machine another node's place.
        tasks.assignments.retain(|it| it.node == self.node);
        tasks
    }

    /// Secrets are stored decrypted, because their key would also open those of all other tasks.
    pub(super) fn load_configs<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Assignment>,
    ) -> ConfigSet {
        let load = |config_ref: &ConfigRef| {
            let content = self.read(&file_name(config_ref))?;
            Some(DeliveredConfig {
                file: config_ref.file,
                name: config_ref.name.clone(),
                content: ConfigContent::Config(Blob::from(content)),
            })
        };

        ConfigSet {
            extent: Extent::Changes {
                remove: Default::default(),
            },
            key: None,
            put: config_refs(tasks).filter_map(load).collect(),
        }
    }

    /// Returns the map, and puts the WireGuard key to use that the other nodes know from it.
    pub(super) fn load_network(&self) -> Option<NetworkMap> {
        let map: NetworkMap = self.read_json(MAP)?;

        if let Some(public_key) = self.needed_key(&map)
            && let Err(error) = self
                .keys_in_use
                .add_previous(&self.stored_keys(), public_key)
        {
            tracing::warn!(%error, "cannot load the key for encrypted networks");
        }
        map.peers.contains_key(&self.node).then_some(map)
    }

    /// Tasks are saved at once: one that was stopped for a move must not start after a power cut.
    pub(super) async fn save_changes(
        self,
        mut snapshots: watch::Receiver<Snapshot>,
        mut maps: watch::Receiver<NetworkMap>,
    ) {
        let mut save_at = None;
        loop {
            tokio::select! {
                Ok(()) = snapshots.changed() => {}
                () = sleep_until(save_at) => {}
                Ok(()) = maps.changed(), if save_at.is_none() => {
                    save_at = Some(Instant::now() + MAP_DELAY);
                    continue;
                }
            }

            let snapshot = snapshots.borrow_and_update().clone();
            let map = maps.borrow_and_update().clone();
            save_at = None;

            if let Err(error) = run_blocking(|| self.save(&snapshot, map)) {
                tracing::warn!(%error, "cannot save what this node needs to boot without a leader");
                save_at = Some(Instant::now() + RETRY_AFTER);
            }
        }
    }

    fn save(&self, snapshot: &Snapshot, map: NetworkMap) -> io::Result<()> {
        let Snapshot { tasks, from_leader } = snapshot;
        let Some(from_leader) = from_leader else {
            return self.save_tasks(tasks);
        };

        let has_networks = !map.segments.is_empty() || map.floating != Default::default();
        let is_needed = has_networks || !tasks.assignments.is_empty();

        let mut names = BTreeSet::new();
        if is_needed && from_leader.autolock != Autolock::OnManager {
            self.save_tasks(tasks)?;
            names.insert(TASKS.to_owned());

            names.extend(self.save_configs(tasks, from_leader)?);
            names.extend(self.save_network(map, from_leader.autolock)?);
        }
        remove_other_files(&self.folder, &names)
    }

    fn save_tasks(&self, tasks: &Tasks) -> io::Result<()> {
        let saved = self.write_if_changed(TASKS, &serde_json::to_vec(tasks)?);

        // On a full disk, no tasks are better than old ones, whose data may have moved.
        if saved.is_err() {
            files::erase(&self.folder.join(TASKS))?;
        }
        saved
    }

    /// Returns the names of the files. A config never changes, so each is written once.
    fn save_configs(&self, tasks: &Tasks, from_leader: &FromLeader) -> io::Result<Vec<String>> {
        let FromLeader { autolock, configs } = from_leader;
        let mut names = Vec::new();

        for config_ref in config_refs(tasks.assignments.iter()) {
            if config_ref.kind.is_encrypted() && *autolock != Autolock::Off {
                continue;
            }

            let name = file_name(config_ref);
            let path = self.folder.join(&name);
            names.push(name);

            let delivered = configs.put.iter().find(|it| it.file == config_ref.file);
            let Some(config) = delivered.filter(|_| !path.exists()) else {
                continue;
            };

            let blob = config.content.blob();
            if !config.content.kind().is_encrypted() {
                files::write_atomic(&path, blob.bytes())?;
            } else if let Some(key) = &configs.key {
                let content = SecretsKey::new(key).and_then(|it| it.unseal(&config.name, blob));
                files::write_atomic(&path, &content.map_err(io::Error::other)?)?;
            }
        }
        Ok(names)
    }

    /// Returns the names of the files.
    fn save_network(&self, mut map: NetworkMap, autolock: Autolock) -> io::Result<Vec<String>> {
        let mut names = vec![MAP.to_owned()];

        if autolock != Autolock::Off {
            let proxy = Arc::make_mut(&mut map.proxy);
            proxy.certificates.clear();
            proxy.challenges.clear();
            proxy.logins.clear();
        } else if let Some(public_key) = self.needed_key(&map) {
            self.keys_in_use.copy_to(&self.stored_keys(), public_key)?;
            names.push(WIREGUARD_KEY.to_owned());
        }

        self.write_if_changed(MAP, &serde_json::to_vec(&map)?)?;
        Ok(names)
    }

    /// Returns this node's public key in the map, if a network is encrypted.
    fn needed_key(&self, map: &NetworkMap) -> Option<PublicKey> {
        let is_needed = map.segments.values().any(|it| it.encrypted);
        map.peers.get(&self.node)?.public_key.filter(|_| is_needed)
    }

    fn stored_keys(&self) -> WireGuardKeys {
        WireGuardKeys::at(&self.folder.join(WIREGUARD_KEY))
    }

    fn write_if_changed(&self, name: &str, content: &[u8]) -> io::Result<()> {
        if self.read(name).is_some_and(|it| it == content) {
            return Ok(());
        }

        if !self.folder.exists() {
            fs::DirBuilder::new().mode(0o700).create(&self.folder)?;
            files::sync_folder_of(&self.folder)?;
        }
        files::write_atomic(&self.folder.join(name), content)
    }

    /// Returns `None` if the file is missing or unreadable. The next leader sends it all again.
    fn read(&self, name: &str) -> Option<Vec<u8>> {
        let path = self.folder.join(name);
        if_exists(fs::read(&path)).unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "cannot read a file");
            None
        })
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_slice(&self.read(name)?)
            .inspect_err(|error| tracing::warn!(%error, name, "ignoring a damaged file"))
            .ok()
    }
}

fn config_refs<'a>(
    tasks: impl Iterator<Item = &'a Assignment>,
) -> impl Iterator<Item = &'a ConfigRef> {
    tasks
        .filter(|it| may_restart(it))
        .flat_map(|it| &it.spec.container.config_refs)
}

fn file_name(config_ref: &ConfigRef) -> String {
    format!("config-{}", config_ref.file)
}

fn remove_other_files(folder: &Path, names: &BTreeSet<String>) -> io::Result<()> {
    for entry in if_exists(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        if !names.contains(entry.file_name().to_string_lossy().as_ref()) {
            files::erase(&entry.path())?;
        }
    }
    Ok(())
}
