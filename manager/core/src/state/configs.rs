//! Configs and secrets in the cluster state: create, update and remove.

use crate::state::State;
use crate::state::change::{Batch, Change, ConfigChange};
use crate::state::outcome::{Conflict, Event, Outcome};
use common::config::{ConfigKind, ConfigObject};
use common::domains::Route;
use common::service::ServiceSpec;
use common::{ConfigId, Version};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Limit for all configs and secrets together: every manager keeps them in memory, and a node may
/// need all of them at once.
pub const CONFIGS_BYTES_MAX: usize = 32 << 20;
/// The part of that for files that stacks have sent along, and that only older versions need.
const OLD_FILES_BYTES_MAX: usize = 8 << 20;

impl Batch {
    /// Size of the configs and secrets in the batch. All other changes are small.
    pub fn configs_bytes(&self) -> usize {
        let sizes = self.changes.iter().map(|change| {
            let Change::Config(ConfigChange::Create(config)) = change else {
                return 0;
            };
            config.content.blob().bytes().len()
        });
        sizes.sum()
    }
}

impl State {
    pub fn config(&self, id: ConfigId) -> Option<&Arc<ConfigObject>> {
        self.tables.configs.get(&id)
    }

    pub fn configs(&self, kind: ConfigKind) -> impl Iterator<Item = &Arc<ConfigObject>> {
        self.tables
            .configs
            .values()
            .filter(move |it| it.kind() == kind)
    }

    /// The newest version of the config or secret with this name.
    pub fn config_named(&self, kind: ConfigKind, name: &str) -> Option<&Arc<ConfigObject>> {
        self.configs(kind)
            .filter(|it| it.name.as_str() == name)
            .max_by_key(|it| it.version)
    }

    /// Fails if a new config of this size exceeds the limit for all of them.
    pub(crate) fn check_configs_size(&self, new: usize) -> Result<(), Conflict> {
        let sizes = self
            .tables
            .configs
            .values()
            .map(|it| it.content.blob().bytes().len());
        let total = sizes.sum::<usize>() + new;
        if total > CONFIGS_BYTES_MAX {
            Err(Conflict::ConfigsTooLarge {
                bytes_max: CONFIGS_BYTES_MAX,
            })
        } else {
            Ok(())
        }
    }

    // --- Mutations: only `apply` calls these methods

    pub(crate) fn change_config(&mut self, change: &ConfigChange) -> Outcome {
        match change {
            ConfigChange::Create(config) => self.create_config(config),
            ConfigChange::SetLabels {
                config,
                base,
                labels,
            } => self.set_config_labels(*config, *base, labels),
            ConfigChange::Remove { config } => self.remove_config(*config),
        }
    }

    fn remove_config(&mut self, id: ConfigId) -> Outcome {
        let Some(config) = self.config(id) else {
            return Err(Conflict::not_found("config or secret", id));
        };
        self.check_config_unused(config)?;

        self.tables.configs.remove(&id);
        Ok(Event::ConfigChanged(id))
    }

    fn create_config(&mut self, config: &ConfigObject) -> Outcome {
        let id = config.id;
        let kind = config.kind();
        if self.config(id).is_some() {
            return Err(Conflict::IdTaken(id.to_string()));
        }
        // A new version of a stack's config takes over the name.
        let is_version = |it: &Arc<ConfigObject>| it.stack.is_some() && it.stack == config.stack;
        let same_name = self.config_named(kind, config.name.as_str());
        if same_name.is_some_and(|it| !is_version(it)) {
            return Err(Conflict::NameTaken {
                kind: kind.as_str(),
                name: config.name.clone(),
            });
        }
        self.check_configs_size(config.content.blob().bytes().len())?;

        let config = ConfigObject {
            version: self.version(),
            created: self.clock(),
            updated: self.clock(),
            ..config.clone()
        };
        self.tables.configs.insert(id, Arc::new(config));
        Ok(Event::ConfigChanged(id))
    }

    fn set_config_labels(
        &mut self,
        id: ConfigId,
        base: Version,
        labels: &BTreeMap<String, String>,
    ) -> Outcome {
        let version = self.version();
        let stamp = self.clock();
        let config = self
            .tables
            .configs
            .get_mut(&id)
            .ok_or_else(|| Conflict::not_found("config or secret", id))?;
        if config.version != base {
            return Err(Conflict::Outdated);
        }

        let config = Arc::make_mut(config);
        config.labels.clone_from(labels);
        config.version = version;
        config.updated = stamp;
        Ok(Event::ConfigChanged(id))
    }

    pub(crate) fn check_config_unused(&self, config: &ConfigObject) -> Result<(), Conflict> {
        let uses_config = |spec: &&ServiceSpec| {
            let references = &spec.task.container.config_refs;
            references.iter().any(|it| it.file == config.id)
                || self.secrets_of_domains(spec).any(|it| it == config.id)
        };

        // A service that waits for a migration needs the config afterwards.
        let current = self.active_services().map(|it| &it.spec);
        let users = current.chain(self.pending_specs()).filter(uses_config);
        let mut names: Vec<String> = Vec::new();
        for name in users.map(|it| it.name.to_string()) {
            if !names.contains(&name) {
                names.push(name);
            }
        }

        if self.dns_secret() == Some(config.id) {
            names.push("`skep domain config`".to_owned());
        }

        Conflict::check_unused(format!("{} {}", config.kind(), config.name), names)
    }

    /// Fails if a referenced config or secret was removed after the request was checked.
    pub(crate) fn check_config_refs(&self, spec: &ServiceSpec) -> Result<(), Conflict> {
        for reference in &spec.task.container.config_refs {
            let found = self.config(reference.file);
            if found.is_none_or(|it| it.kind() != reference.kind || it.name != reference.name) {
                let kind = reference.kind;
                let name = reference.name.clone();
                return Err(Conflict::MissingConfig { kind, name });
            }
        }

        let kind = ConfigKind::Secret;
        for name in spec.domains.iter().flat_map(Route::secrets) {
            if self.config_named(kind, name.as_str()).is_none() {
                let name = name.clone();
                return Err(Conflict::MissingConfig { kind, name });
            }
        }
        Ok(())
    }

    /// Routes use the newest version, so that no rollback brings a replaced key or password back.
    fn secrets_of_domains<'a>(
        &'a self,
        spec: &'a ServiceSpec,
    ) -> impl Iterator<Item = ConfigId> + 'a {
        let names = spec.domains.iter().flat_map(Route::secrets);
        names.filter_map(|it| Some(self.config_named(ConfigKind::Secret, it.as_str())?.id))
    }

    /// Configs and secrets of stacks that no service references, neither in its spec nor in a
    /// previous version to which it can roll back. Also the oldest files beyond their limit.
    pub(crate) fn unused_configs(&self) -> Vec<ConfigId> {
        let mut used = referenced_by(self.specs_with_history());
        used.extend(
            self.specs_with_history()
                .flat_map(|it| self.secrets_of_domains(it)),
        );
        used.extend(self.dns_secret());

        let of_stacks = self.tables.configs.values().filter(|it| it.stack.is_some());
        let (kept, unused): (Vec<_>, Vec<_>) = of_stacks.partition(|it| used.contains(&it.id));

        let unused = unused.into_iter().chain(self.excess_files(kept));
        unused.map(|it| it.id).collect()
    }

    /// Each edit of a folder stores all of it again, so the history alone could fill the cluster.
    fn excess_files<'a>(
        &self,
        mut configs: Vec<&'a Arc<ConfigObject>>,
    ) -> Vec<&'a Arc<ConfigObject>> {
        configs.retain(|it| it.kind() == ConfigKind::Files);
        if configs.is_empty() {
            return configs;
        }

        // An update that fails needs the version before it.
        let recent = self.services().flat_map(|service| {
            let mut good = service.history.iter().filter(|it| !it.has_failed);
            let previous = good.next_back().map(|it| &*it.spec);
            previous.into_iter().chain([&service.spec])
        });
        let needed = referenced_by(recent.chain(self.pending_specs()));
        configs.retain(|it| !needed.contains(&it.id));
        configs.sort_by_key(|it| Reverse(it.version));

        let mut bytes = 0;
        configs.retain(|it| {
            bytes += it.content.blob().bytes().len();
            bytes > OLD_FILES_BYTES_MAX
        });
        configs
    }
}

fn referenced_by<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> BTreeSet<ConfigId> {
    let references = specs.flat_map(|it| &it.task.container.config_refs);
    references.map(|it| it.file).collect()
}
