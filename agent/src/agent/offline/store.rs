//! What a node keeps on its disk in order to start its tasks after a reboot without a leader.
//!
//! Only root can read the folder. A file is written only if its content has changed, so neither an
//! idle cluster nor a new session wears a card.

use crate::agent::configs;
use crate::agent::settings::AgentConfig;
use crate::membership::Membership;
use crate::network;
use crate::waiting::sleep_until;
use agent_core::offline::may_restart;
use common::NodeId;
use common::Version;
use common::config::{Blob, ConfigContent, ConfigRef, ConfigSet, DeliveredConfig, Extent};
use common::network::PublicKey;
use common::network::map::NetworkMap;
use common::task::assignment::Assignment;
use common::volume::primary_report::PrimaryReport;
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
    /// The tasks have the data leases of this version.
    pub(super) lease_version: Version,
}

/// The content of `tasks.json`: the tasks that the node has last been assigned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tasks {
    /// The paths of mounts may have a placeholder for it.
    pub(super) node_name: String,
    pub assignments: Vec<Assignment>,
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
        primary: watch::Sender<PrimaryReport>,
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
                continue;
            }

            let saved = snapshot.lease_version;
            primary.send_if_modified(|it| std::mem::replace(&mut it.lease_version, saved) != saved);
        }
    }

    fn save(&self, snapshot: &Snapshot, mut map: NetworkMap) -> io::Result<()> {
        let Snapshot {
            tasks, from_leader, ..
        } = snapshot;
        let Some(from_leader) = from_leader else {
            // Without a leader, tasks can only be given up.
            if !self.folder.join(TASKS).exists() {
                return Ok(());
            }
            return self.replace_or_erase(TASKS, tasks);
        };

        let has_networks = map.needs_overlay() || map.floating != Default::default();
        let is_needed = has_networks || !tasks.assignments.is_empty();

        if !is_needed || from_leader.autolock == Autolock::OnManager {
            return remove_other_files(&self.folder, &BTreeSet::new());
        }

        let stores_secrets = from_leader.autolock == Autolock::Off;
        let key = self.needed_key(&map).filter(|_| stores_secrets);
        let mut configs: Vec<&ConfigRef> = config_refs(tasks.assignments.iter()).collect();
        configs.retain(|it| stores_secrets || !it.kind.is_encrypted());

        if !stores_secrets {
            let proxy = Arc::make_mut(&mut map.proxy);
            proxy.certificates.clear();
            proxy.challenges.clear();
            proxy.logins.clear();
        }

        let mut names = BTreeSet::from([TASKS.to_owned(), MAP.to_owned()]);
        names.extend(key.map(|_| WIREGUARD_KEY.to_owned()));
        names.extend(configs.iter().map(|it| file_name(it)));

        // Each of these may take something off the disk, so a failure must not skip the others.
        let tasks_saved = self.replace_or_erase(TASKS, tasks);
        let others_removed = remove_other_files(&self.folder, &names);
        let map_saved = self.replace_or_erase(MAP, &map);
        tasks_saved.and(others_removed).and(map_saved)?;

        for config_ref in configs {
            self.save_config(config_ref, &from_leader.configs)?;
        }
        if let Some(key) = key {
            self.keys_in_use.copy_to(&self.stored_keys(), key)?;
        }
        Ok(())
    }

    /// On a full disk, no file is better than an old one, with tasks whose data may have moved.
    fn replace_or_erase(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let written = self.write_if_changed(name, &serde_json::to_vec(value)?);
        if written.is_err() {
            files::erase(&self.folder.join(name))?;
        }
        written
    }

    /// A config never changes, so it is written once.
    fn save_config(&self, config_ref: &ConfigRef, delivered: &ConfigSet) -> io::Result<()> {
        let path = self.folder.join(file_name(config_ref));
        let found = delivered.put.iter().find(|it| it.file == config_ref.file);
        let Some(config) = found.filter(|_| !path.exists()) else {
            return Ok(());
        };

        let blob = config.content.blob();
        if !config.content.kind().is_encrypted() {
            return files::write_atomic(&path, blob.bytes());
        }

        let key = delivered
            .key
            .as_ref()
            .ok_or_else(|| io::Error::other("no manager has sent the key of the secrets"))?;
        let content = SecretsKey::new(key).and_then(|it| it.unseal(&config.name, blob));
        files::write_atomic(&path, &content.map_err(io::Error::other)?)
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
        .filter(|it| configs::is_file(it))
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
