//! The configs and secrets of tasks: cached as the managers sent them, and written to a tmpfs for
//! as long as a task may read them. The same holds for the files that a deployment sends along.

mod folder;
mod initial_data;
mod templates;

use crate::engine::OperationResult;
use agent_core::container::OperationFailure;
use common::config::{ConfigKind, ConfigRef, ConfigSet, DeliveredConfig, Extent};
use common::container::{Access, BindMount, Mount, MountSource};
use common::file_tree::FileTree;
use common::service::placeholder::secrets::{self, SecretPlaceholder, Variables};
use common::service::placeholder::{BadPlaceholder, PlaceholderContext};
use common::task::assignment::Assignment;
use common::task::{Failure, Observation};
use common::{ConfigId, TaskId, secret::Secret};
use runtime::codec::{self, CodecError};
use runtime::sealing::{SealingError, SecretsKey};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{io, sync::Arc};
use zeroize::Zeroizing;

const FOLDER: &str = "files";

pub(crate) struct ConfigStore {
    /// Contains one folder per task.
    root: PathBuf,
    held: BTreeMap<ConfigId, DeliveredConfig>,
    key: Option<Secret>,
    /// The tasks that have a folder or get one soon.
    tasks: BTreeSet<TaskId>,
}

impl ConfigStore {
    /// Finds the folders of a previous agent: its tasks may still use them.
    pub(crate) fn open(run_dir: &Path) -> ConfigStore {
        let root = run_dir.join(FOLDER);
        let tasks = folder::tasks(&root);
        ConfigStore {
            root,
            held: BTreeMap::new(),
            key: None,
            tasks,
        }
    }

    pub(crate) fn update(&mut self, set: ConfigSet) {
        let ConfigSet { extent, key, put } = set;
        match extent {
            Extent::Complete => {
                self.held.clear();
                self.key = None;
            }
            Extent::Changes { remove } => self.held.retain(|file, _| !remove.contains(file)),
        }

        if key.is_some() {
            self.key = key;
        }
        self.held.extend(put.into_iter().map(|it| (it.file, it)));

        // The key is only kept while there is a secret to decrypt.
        let has_only_configs = self
            .held
            .values()
            .all(|it| !it.content.kind().is_encrypted());
        if has_only_configs {
            self.key = None;
        }
    }

    /// Returns all that the managers have sent. The secrets are still encrypted.
    pub(crate) fn delivered(&self) -> ConfigSet {
        ConfigSet {
            extent: Extent::Complete,
            key: self.key.clone(),
            put: self.held.values().cloned().collect(),
        }
    }

    /// Returns the files to write for a task with configs or secrets.
    pub(crate) fn mounts_for(&mut self, assignment: &Assignment) -> Option<ConfigMounts> {
        let config_refs = &assignment.spec.container.config_refs;
        if config_refs.is_empty() {
            return None;
        }

        // This happens here and not in `write_files`, which runs for several tasks at once.
        let mut storage = Ok(());
        if config_refs.iter().any(is_file) {
            storage = folder::ensure_in_memory(&self.root).map_err(Arc::new);
            self.tasks.insert(assignment.task);
        }

        Some(ConfigMounts {
            storage,
            ..self.configs_of(assignment)
        })
    }

    /// Takes the passwords of a task out of its report. The engine quotes a command that it cannot
    /// run, and the output of a health check can have anything.
    pub(crate) fn hide_secrets(&self, assignment: &Assignment, observation: &mut Observation) {
        let mut texts = vec![&mut observation.message];
        if let Some(Failure::Unhealthy { detail } | Failure::EngineRefused { detail }) =
            &mut observation.failure
        {
            texts.push(detail);
        }
        texts.retain(|it| !it.is_empty());

        for text in texts {
            let configs = self.configs_of(assignment);
            secrets::hide(text, &assignment.spec.container, |placeholder, source| {
                configs.value_of(placeholder, source).ok()
            });
        }
    }

    fn configs_of(&self, assignment: &Assignment) -> ConfigMounts {
        let config_refs = &assignment.spec.container.config_refs;
        let delivery = |it: &ConfigRef| (it.clone(), self.held.get(&it.file).cloned());

        ConfigMounts {
            root: self.root.clone(),
            task: assignment.task,
            configs: config_refs.iter().map(delivery).collect(),
            key: self.key.clone(),
            storage: Ok(()),
        }
    }

    /// Removes the folders of all tasks that cannot read them any more.
    pub(crate) fn retain(&mut self, may_read: impl Fn(TaskId) -> bool) {
        if self.tasks.is_empty() {
            return;
        }

        self.tasks.retain(|task| {
            let stays = may_read(*task);
            if !stays && let Err(error) = folder::remove(&self.root, *task) {
                tracing::warn!(%error, %task, "cannot remove the configs and secrets of a task");
            }
            stays
        });

        if self.tasks.is_empty()
            && let Err(error) = folder::unmount(&self.root)
        {
            let root = self.root.display();
            tracing::warn!(%error, %root, "the tmpfs for secrets cannot be unmounted");
        }
    }
}

/// Whether the task needs it each time that it starts. Variables are part of its container.
pub(super) fn is_file(config_ref: &ConfigRef) -> bool {
    config_ref.kind != ConfigKind::Variables
}

/// Erases the configs and secrets of all tasks, and unmounts their tmpfs.
pub(crate) fn erase_all(run_dir: &Path) -> io::Result<()> {
    let root = run_dir.join(FOLDER);
    for task in folder::tasks(&root) {
        folder::remove(&root, task)?;
    }

    folder::unmount(&root)?;
    runtime::files::if_exists(std::fs::remove_dir(root)).map(drop)
}

/// The configs and secrets of one task, and where to write them.
#[derive(Clone)]
pub(crate) struct ConfigMounts {
    root: PathBuf,
    task: TaskId,
    configs: Vec<(ConfigRef, Option<DeliveredConfig>)>,
    key: Option<Secret>,
    /// This is an error if `root` is on a disk: configs may be stored there, secrets may not.
    storage: Result<(), Arc<io::Error>>,
}

#[derive(Debug, thiserror::Error)]
enum ConfigWriteError {
    #[error("no manager has sent it: it may have been removed, or autolock keeps it off the disk")]
    NotSent,
    #[error("no manager has sent the key that decrypts it")]
    NoKey,
    #[error(transparent)]
    Sealing(#[from] SealingError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(
        "{} is on a disk, but secrets must stay in memory, and no tmpfs can be mounted there \
         ({source}): start skep with a --run-dir on a tmpfs, such as /run/skep", path.display()
    )]
    OnDisk {
        path: PathBuf,
        source: Arc<io::Error>,
    },
    #[error("cannot write {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("it is not text, so it cannot be part of a variable, a command or a template")]
    NoText,
    #[error("there is no value of {0}")]
    NoVariable(String),
    #[error(transparent)]
    Template(#[from] BadPlaceholder),
    #[error("its template has a placeholder that is not supported, or not closed")]
    SecretTemplate,
}

impl ConfigWriteError {
    fn for_task(&self, config_ref: &ConfigRef) -> OperationFailure {
        let ConfigRef { kind, name, .. } = config_ref;
        OperationFailure::Refused {
            detail: format!("{kind} {name}: {self}"),
        }
    }
}

impl ConfigMounts {
    /// Puts the passwords into the variables and commands. Only the engine may get the result.
    pub(crate) fn fill_in_secrets(&self, assignment: &mut Assignment) -> OperationResult {
        let filled = secrets::fill_in(&assignment.spec.container, |placeholder, source| {
            let value = self.value_of(placeholder, source);
            value.map_err(|it| it.for_task(source))
        })?;

        Arc::make_mut(&mut assignment.spec).container = filled;
        Ok(())
    }

    fn value_of(
        &self,
        placeholder: SecretPlaceholder<'_>,
        source: &ConfigRef,
    ) -> Result<String, ConfigWriteError> {
        let content = self.plain_content(source)?;

        let value = match placeholder {
            // As with `$(cat FILE)`, the end of the line is no part of a password.
            SecretPlaceholder::Secret(_) => {
                let text = str::from_utf8(&content).map_err(|_| ConfigWriteError::NoText)?;
                text.trim_end_matches('\n').to_owned()
            }
            SecretPlaceholder::Variable(name) => {
                let mut variables: Variables = codec::decode(&content)?;
                let missing = || ConfigWriteError::NoVariable(name.to_owned());
                variables.remove(name).ok_or_else(missing)?
            }
        };

        // The engine would refuse it with an error that has the whole value.
        if value.contains('\0') {
            return Err(ConfigWriteError::NoText);
        }
        Ok(value)
    }

    /// Writes the files, and returns the assignment with a read-only bind mount for each.
    pub(crate) fn write_files(
        &self,
        assignment: &Assignment,
        context: &PlaceholderContext,
    ) -> OperationResult<Assignment> {
        let written = runtime::threads::run_blocking(|| self.write_all(assignment, context));
        let mounts = written.map_err(|(config_ref, error)| {
            // The container is not created, so remove what was already written.
            drop(folder::remove(&self.root, self.task));
            error.for_task(config_ref)
        })?;

        let mut assignment = assignment.clone();
        Arc::make_mut(&mut assignment.spec)
            .container
            .mounts
            .extend(mounts);
        Ok(assignment)
    }

    fn write_all(
        &self,
        assignment: &Assignment,
        context: &PlaceholderContext,
    ) -> Result<Vec<Mount>, (&ConfigRef, ConfigWriteError)> {
        let mut mounts = Vec::new();

        let files = self.configs.iter().filter(|(it, _)| is_file(it));
        for (number, (config_ref, _)) in files.enumerate() {
            let content = if config_ref.is_template {
                self.expand_template(config_ref, assignment, context)
            } else {
                self.plain_content(config_ref)
            };

            let mount = content.and_then(|it| self.write(number, config_ref, &it));
            mounts.extend(mount.map_err(|it| (config_ref, it))?);
        }
        Ok(mounts)
    }

    /// Returns the mount that the container needs for it. It has one for initial data already.
    fn write(
        &self,
        number: usize,
        config_ref: &ConfigRef,
        content: &[u8],
    ) -> Result<Option<Mount>, ConfigWriteError> {
        let fails = |path: &Path| {
            let path = path.to_owned();
            move |source| ConfigWriteError::Io { path, source }
        };

        if number == 0 {
            // A previous attempt may have left files.
            folder::remove(&self.root, self.task).map_err(fails(&self.root))?;
        }
        let folder = folder::make(&self.root, self.task).map_err(fails(&self.root))?;
        let path = folder.join(number.to_string());

        match config_ref.kind {
            ConfigKind::Config | ConfigKind::Secret => {
                folder::write(&path, content, config_ref).map_err(fails(&path))?;
            }
            ConfigKind::Files => {
                let tree: FileTree = codec::decode(content)?;
                runtime::file_tree::write(&tree, &path).map_err(fails(&path))?;
            }
            ConfigKind::InitialData => {
                let tree: FileTree = codec::decode(content)?;
                let on_node = PathBuf::from(config_ref.path());
                initial_data::create_if_missing(&tree, &on_node).map_err(fails(&on_node))?;
                return Ok(None);
            }
            ConfigKind::Variables => unreachable!("they are no file"),
        }

        Ok(Some(Mount {
            target: config_ref.path(),
            access: Access::ReadOnly,
            source: MountSource::Bind(BindMount::of_path(path.display().to_string())),
        }))
    }

    fn plain_content(&self, source: &ConfigRef) -> Result<Zeroizing<Vec<u8>>, ConfigWriteError> {
        let mut deliveries = self.configs.iter().filter_map(|(_, it)| it.as_ref());
        let delivery = deliveries.find(|it| it.file == source.file);
        let delivery = delivery.ok_or(ConfigWriteError::NotSent)?;

        let blob = delivery.content.blob();
        if !delivery.content.kind().is_encrypted() {
            return Ok(Zeroizing::new(blob.bytes().to_vec()));
        }

        self.storage.clone().map_err(|source| {
            let path = self.root.clone();
            ConfigWriteError::OnDisk { path, source }
        })?;
        let key = self.key.as_ref().ok_or(ConfigWriteError::NoKey)?;
        Ok(SecretsKey::new(key)?.unseal(&delivery.name, blob)?)
    }
}

#[cfg(test)]
mod tests;
