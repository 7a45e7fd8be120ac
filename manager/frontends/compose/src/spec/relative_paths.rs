//! Decides what becomes of bind mounts with relative paths, such as `./data:/data`.
//!
//! - What containers only read is **sent along**: the cluster stores a copy, and mounts it on any
//!   node. A new content replaces the tasks.
//! - All other paths are **data** in the stack's directory on one node. If the stack is deployed on
//!   a node, that is the project directory itself. Otherwise it is below [`STACKS_DIRECTORY`], and
//!   the files on the user's machine are only its first content.
//!
//! The services remember the stack's directory in a label, so a deployment from a machine that is
//! not a node finds the same data.

mod names;

use super::stack::{fault, stack, stack_labels};
use crate::load::Loaded;
use crate::model::Pairs;
use crate::problem::{Report, quote};
use common::config::{ConfigKind, ConfigRef};
use common::container::{Access, BindMount, MissingPath, Mount, MountSource};
use common::file_tree::{FILE_TREES_BYTES_MAX, FileTree, Unsendable};
use common::service::{STACK_DIRECTORY_LABEL, ServiceSpec, TaskSpec};
use common::{ConfigId, Name, NodeId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const STACKS_DIRECTORY: &str = "/srv/skep";

/// The machine and the cluster in which a project is deployed.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings<'a> {
    /// The node on which the command runs, if this machine is a node.
    pub node: Option<NodeId>,
    /// All services of the cluster.
    pub services: &'a [ServiceSpec],
    /// The paths of the bind mounts that have a primary.
    pub paths_with_data: &'a [String],
    /// Reads a path on this machine, if it has at most that many bytes.
    pub read: fn(&Path, usize) -> Result<FileTree, Unsendable>,
}

/// The content of a relative path, for the cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct SentFiles {
    pub kind: ConfigKind,
    pub name: Name,
    pub labels: Pairs,
    pub tree: FileTree,
}

/// What becomes of a relative path of a service.
#[derive(Debug, PartialEq, Eq)]
pub struct PathRemark {
    pub service: Name,
    /// The path as the Compose file would have it, such as `./data`.
    pub path: String,
    pub text: String,
    /// Whether a plan shows it: the treatment is new, or a user may expect edits to be sent.
    pub is_notable: bool,
}

pub(super) struct RelativePaths<'a> {
    loaded: &'a Loaded,
    surroundings: &'a Surroundings<'a>,
    report: &'a Report,
    /// What corresponds to the project directory on the nodes.
    stack_directory: PathBuf,
    /// This machine, if the data is in the project directory itself.
    pub(super) node: Option<NodeId>,
    pub(super) files: Vec<SentFiles>,
    pub(super) remarks: Vec<PathRemark>,
}

/// A mount with a relative path.
#[derive(Clone, Copy)]
struct RelativeMount<'a> {
    service: &'a ServiceSpec,
    mount: &'a Mount,
    bind: &'a BindMount,
}

/// Why a path is not sent along as read-only files. The texts follow the path in a sentence.
#[derive(Debug, thiserror::Error)]
enum NotSent {
    #[error("is writable")]
    Writable,
    #[error("is written by another mount")]
    WrittenElsewhere,
    #[error("has a volume policy")]
    HasPolicy,
    #[error("was a path of the node in the previous deployment")]
    AsBefore,
    #[error("is a hidden path outside the project directory")]
    Private,
    #[error("is empty")]
    Empty,
    #[error(transparent)]
    Unsendable(Unsendable),
}

/// Why a path cannot be mounted from a machine that is not the node with the data.
struct Refusal {
    text: String,
    hint: &'static str,
}

impl Surroundings<'static> {
    /// An empty cluster, and a node on which no relative path exists yet.
    pub fn of_node(node: NodeId) -> Surroundings<'static> {
        Surroundings {
            node: Some(node),
            services: &[],
            paths_with_data: &[],
            read: |_, _| Err(Unsendable::Missing),
        }
    }
}

/// Without relative paths, the specs do not depend on the paths of the [`Surroundings`].
pub fn has_relative_paths(loaded: &Loaded) -> bool {
    let mounts = loaded.project.services.values().flat_map(|it| &it.mounts);
    mounts.filter_map(bind_of).any(|it| it.is_relative)
}

impl<'a> RelativePaths<'a> {
    pub(super) fn new(
        loaded: &'a Loaded,
        surroundings: &'a Surroundings<'a>,
        report: &'a Report,
    ) -> RelativePaths<'a> {
        let stack = stack(loaded);
        let default = Path::new(STACKS_DIRECTORY).join(stack.as_str());
        let previous = surroundings
            .services
            .iter()
            .filter(|it| it.stack.as_ref() == Some(&stack))
            .find_map(|it| it.labels.get(STACK_DIRECTORY_LABEL))
            .map(PathBuf::from);

        // The data of a removed stack stays, and must be found again.
        let has_data = |it: &String| Path::new(it).starts_with(&default);
        let is_in_default = match &previous {
            Some(previous) => *previous == default,
            None => surroundings.paths_with_data.iter().any(has_data),
        };

        let stack_directory = match surroundings.node {
            Some(_) if !is_in_default => loaded.directory.clone(),
            Some(_) | None => previous.unwrap_or(default),
        };
        RelativePaths {
            loaded,
            surroundings,
            report,
            node: surroundings
                .node
                .filter(|_| stack_directory == loaded.directory),
            stack_directory,
            files: Vec::new(),
            remarks: Vec::new(),
        }
    }

    /// Replaces the relative paths in the spec of the service with this key.
    pub(super) fn apply(&mut self, key: &str, spec: &mut ServiceSpec) {
        let given = spec.clone();
        let task = Arc::make_mut(&mut spec.task);
        task.container.mounts.clear();

        for (index, mount) in given.task.container.mounts.iter().enumerate() {
            let Some(bind) = bind_of(mount).filter(|it| it.is_relative) else {
                task.container.mounts.push(mount.clone());
                continue;
            };
            let relative = RelativeMount {
                service: &given,
                mount,
                bind,
            };

            let sent = self.send(relative);
            let is_notable = self.is_notable(relative, &sent);

            let remark = match sent {
                Ok(files) => {
                    task.container.config_refs.push(files);
                    Ok("uploaded with the deployment, so the tasks can run on any node".to_owned())
                }
                Err(reason) => {
                    let directory = self.stack_directory.display().to_string();
                    spec.labels
                        .insert(STACK_DIRECTORY_LABEL.to_owned(), directory);
                    self.mount_as_data(relative, &reason, task)
                }
            };

            let path = self.shown(&bind.path);
            match remark {
                Ok(text) => {
                    let service = given.name.clone();
                    self.remarks.push(PathRemark {
                        service,
                        path,
                        text,
                        is_notable,
                    });
                }
                Err(Refusal { text, hint }) => {
                    let place = ["services", key, "volumes", &index.to_string(), "source"];
                    let fault = fault(self.loaded, &place, format!("{} {text}", quote(&path)));
                    self.report.error(fault.hint(hint));
                }
            }
        }
    }

    /// Computes [`PathRemark::is_notable`].
    fn is_notable(&self, relative: RelativeMount<'_>, sent: &Result<ConfigRef, NotSent>) -> bool {
        match sent {
            Ok(files) => !self.has_deployed_files(relative.service, &files.name),
            Err(_) if self.previous_mount(relative).is_none() => true,
            // The tasks use the user's files themselves, or the user has none.
            Err(_) if self.node.is_some() || !self.loaded.is_trusted => false,
            Err(NotSent::Writable) => self.is_small_file(&relative.bind.path),
            Err(_) => true,
        }
    }

    /// Sends the path along as read-only files, and returns the reference that mounts them.
    fn send(&mut self, relative: RelativeMount<'_>) -> Result<ConfigRef, NotSent> {
        let RelativeMount {
            service,
            mount,
            bind,
        } = relative;

        if mount.access == Access::ReadWrite {
            return Err(NotSent::Writable);
        }
        if service.task.volume_policies.contains_key(&bind.path) {
            return Err(NotSent::HasPolicy);
        }
        if self.is_written(&bind.path) {
            return Err(NotSent::WrittenElsewhere);
        }

        // A folder that is filled later, such as one with music, must not change its treatment.
        let was_read_on_node = self
            .previous_mount(relative)
            .is_some_and(|it| it.access == Access::ReadOnly);
        let has_primary = self.surroundings.paths_with_data.contains(&bind.path);
        if (was_read_on_node || has_primary) && self.node.is_some() {
            return Err(NotSent::AsBefore);
        }
        if self.is_private(&bind.path) {
            return Err(NotSent::Private);
        }

        let name = self.name(&bind.path);
        if !self.is_sent(ConfigKind::Files, &name) && !self.keeps_deployed_files(service, &name) {
            let mut tree = self.read(&bind.path).map_err(NotSent::Unsendable)?;
            if tree.is_empty_folder() && (was_read_on_node || self.node.is_some()) {
                return Err(NotSent::Empty);
            }

            tree.normalize_for_readers();
            self.add_files(ConfigKind::Files, name.clone(), tree);
        }

        let target = mount.target.trim_end_matches('/');
        Ok(reference(ConfigKind::Files, name, target))
    }

    /// A project without files beside it, such as one from the dashboard's editor, continues with
    /// those that an earlier deployment has sent.
    fn keeps_deployed_files(&self, service: &ServiceSpec, name: &Name) -> bool {
        !self.loaded.is_trusted && self.has_deployed_files(service, name)
    }

    fn has_deployed_files(&self, service: &ServiceSpec, name: &Name) -> bool {
        let deployed = self.deployed(service).into_iter();
        let mut references = deployed.flat_map(|it| &it.task.container.config_refs);

        references.any(|it| it.kind == ConfigKind::Files && it.name == *name)
    }

    /// Adds a bind mount of the path on the node to the task, and returns the remark on it.
    fn mount_as_data(
        &mut self,
        relative: RelativeMount<'_>,
        reason: &NotSent,
        task: &mut TaskSpec,
    ) -> Result<String, Refusal> {
        let RelativeMount { mount, bind, .. } = relative;

        if self.node.is_some() {
            task.container.mounts.push(mount.clone());
            return Ok(match reason {
                NotSent::Writable if self.is_small_file(&bind.path) => {
                    "data on its node; if it is only read, add `:ro` to run on any node".to_owned()
                }
                NotSent::Writable => "data on its node".to_owned(),
                NotSent::WrittenElsewhere
                | NotSent::HasPolicy
                | NotSent::AsBefore
                | NotSent::Private
                | NotSent::Empty
                | NotSent::Unsendable(_) => format!("stays on its node, because it {reason}"),
            });
        }

        let previous = self.previous_mount(relative).and_then(bind_of);
        if let NotSent::Unsendable(unsendable) = reason
            && previous.is_none()
        {
            let hint = if *unsendable == Unsendable::TooLarge {
                "build it into an image, or mount an absolute path of the nodes"
            } else {
                "if it is on the nodes, mount its absolute path"
            };
            let text = unsendable.to_string();
            return Err(Refusal { text, hint });
        }
        let path = self.path_on_node(&bind.path);
        if previous.is_none() && !Path::new(&bind.path).starts_with(&self.loaded.directory) {
            return Err(if let NotSent::Private = reason {
                Refusal {
                    text: reason.to_string(),
                    hint: "use a secret, or an absolute path of the nodes",
                }
            } else {
                Refusal {
                    text: format!("{reason}, but is outside the project directory"),
                    hint: "use a named volume, or an absolute path of the nodes",
                }
            });
        }

        // Nothing chooses one node for global services, so each of their nodes has its own data.
        let is_one_directory = match previous {
            Some(previous) => previous.is_relative,
            None => !self.has_only_global_users(&bind.path),
        };
        let on_node = BindMount {
            path: path.clone(),
            is_relative: is_one_directory,
            ..bind.clone()
        };
        task.container.mounts.push(Mount {
            source: MountSource::Bind(on_node),
            ..mount.clone()
        });
        rename_policies(task, &bind.path, &path);

        let content = self.add_initial_data(relative, task)?;
        Ok(match reason {
            NotSent::Writable if self.is_small_file(&bind.path) => {
                format!("data in {path}, {content}; edits are sent only with `:ro`")
            }
            NotSent::Writable => format!("data in {path}, {content}"),
            NotSent::WrittenElsewhere
            | NotSent::HasPolicy
            | NotSent::AsBefore
            | NotSent::Private
            | NotSent::Empty
            | NotSent::Unsendable(_) => {
                format!("data in {path}, {content}; edits are not sent, because it {reason}")
            }
        })
    }

    /// Lets a node create new data from the files on this machine. Returns a remark on the content.
    fn add_initial_data(
        &mut self,
        relative: RelativeMount<'_>,
        task: &mut TaskSpec,
    ) -> Result<&'static str, Refusal> {
        let path = relative.bind.path.as_str();
        let on_node = PathBuf::from(self.path_on_node(path));

        // The references stay, because a change would replace the tasks.
        let deployed = self.deployed(relative.service).into_iter();
        for previous in deployed.flat_map(|it| &it.task.container.config_refs) {
            if previous.kind == ConfigKind::InitialData && on_node.starts_with(&previous.target) {
                add_initial_data_ref(task, previous.name.clone(), &previous.target);
            }
        }
        if self.existing_data().any(|it| it.starts_with(&on_node)) {
            return Ok("which already exists");
        }

        // The first task creates the whole directory, even if it mounts only a part of it.
        let outermost = self.outermost_data(path);
        let outermost_on_node = self.path_on_node(outermost);
        let is_in_existing_data = self
            .existing_data()
            .any(|it| overlap(it, &outermost_on_node));
        let root = if is_in_existing_data { path } else { outermost };

        let name = self.name(root);
        if !self.is_sent(ConfigKind::InitialData, &name) {
            match self.read(root) {
                Ok(tree) => self.add_files(ConfigKind::InitialData, name.clone(), tree),
                Err(Unsendable::Missing | Unsendable::Forbidden) if is_in_existing_data => {
                    return Ok("which is part of existing data");
                }
                Err(unsendable @ (Unsendable::Missing | Unsendable::Forbidden)) => {
                    return match relative.bind.missing {
                        MissingPath::Create => Ok("which starts empty"),
                        MissingPath::Reject => Err(Refusal {
                            text: unsendable.to_string(),
                            hint: "to start empty, set `create_host_path: true` in its `bind`",
                        }),
                    };
                }
                Err(unsendable) => {
                    return Err(Refusal {
                        text: format!("is the first content of its data, but {unsendable}"),
                        hint: "move it away to start empty, and copy it in with `skep cp`",
                    });
                }
            }
        }

        add_initial_data_ref(task, name, &self.path_on_node(root));
        Ok(if is_in_existing_data {
            "which starts with the content on this machine, unless it exists"
        } else {
            "which starts with the content on this machine"
        })
    }

    fn read(&self, path: &str) -> Result<FileTree, Unsendable> {
        if !self.loaded.is_trusted {
            return Err(Unsendable::Forbidden);
        }

        let bytes_used: usize = self.files.iter().map(|it| it.tree.size_bytes()).sum();
        (self.surroundings.read)(Path::new(path), FILE_TREES_BYTES_MAX - bytes_used)
    }

    /// Such a file is usually a configuration whose mount lacks `:ro`.
    fn is_small_file(&self, path: &str) -> bool {
        self.read(path)
            .is_ok_and(|it| it.entries.len() == 1 && !it.is_empty_folder())
    }

    fn is_sent(&self, kind: ConfigKind, name: &Name) -> bool {
        let mut files = self.files.iter();
        files.any(|it| it.kind == kind && it.name == *name)
    }

    fn add_files(&mut self, kind: ConfigKind, name: Name, tree: FileTree) {
        self.files.push(SentFiles {
            kind,
            name,
            labels: stack_labels(self.loaded, &Pairs::new()),
            tree,
        });
    }

    /// Whether a container writes to the path, or above or below it. A copy would get outdated.
    fn is_written(&self, path: &str) -> bool {
        // A file server for all of `/srv` is not the one that writes the files of each project.
        let is_around_stack = |other: &str| {
            let parent = self.stack_directory.parent();
            parent.is_some_and(|it| it.starts_with(other))
        };
        let is_overlapping =
            |other: &str| overlap(other, self.path_on_node(path)) && !is_around_stack(other);
        let is_replaced = |service: &ServiceSpec| {
            let mut keys = self.loaded.project.services.keys();
            keys.any(|key| service.name.as_str() == format!("{}_{key}", self.loaded.project.name))
        };

        let mut own = written_paths(self.project_mounts());
        let is_written_by_project = own.any(|it| {
            if it.is_relative {
                overlap(&it.path, path)
            } else {
                is_overlapping(&it.path)
            }
        });

        let others = self
            .surroundings
            .services
            .iter()
            .filter(|it| !is_replaced(it));
        let mut foreign = written_paths(others.flat_map(|it| &it.task.container.mounts));
        is_written_by_project || foreign.any(|it| is_overlapping(&it.path))
    }

    /// Whether the path is one such as `~/.ssh`. With `docker compose`, it stays on its machine,
    /// and a user does not expect a deployment to upload it.
    fn is_private(&self, path: &str) -> bool {
        let directory = &self.loaded.directory;
        let path = Path::new(path);
        let shared = path.iter().zip(directory).take_while(|(a, b)| a == b);
        let mut others = path.iter().skip(shared.count());

        !path.starts_with(directory) && others.any(|it| it.as_encoded_bytes().starts_with(b"."))
    }

    fn has_only_global_users(&self, path: &str) -> bool {
        let services = self.loaded.project.services.values();
        let others = services.filter(|it| !it.mode.is_per_node());
        let mut binds = others.flat_map(|it| &it.mounts).filter_map(bind_of);
        !binds.any(|it| it.is_relative && overlap(&it.path, path))
    }

    /// Returns the paths in the stack's directory that are in use or have been.
    fn existing_data(&self) -> impl Iterator<Item = &Path> {
        let services = self.surroundings.services.iter();
        let of_stack = services.filter(|it| it.stack == Some(stack(self.loaded)));
        let mounts = of_stack.flat_map(|it| &it.task.container.mounts);
        let mounted = mounts.filter_map(bind_of).map(|it| &it.path);

        let paths = mounted.chain(self.surroundings.paths_with_data);
        paths
            .map(Path::new)
            .filter(|it| it.starts_with(&self.stack_directory))
    }

    /// Returns the shortest relative path of the project that is data and contains this one.
    fn outermost_data<'p>(&self, path: &'p str) -> &'p str
    where
        'a: 'p,
    {
        let binds = self.project_mounts().filter_map(bind_of);
        let around = binds
            .filter(|it| it.is_relative && Path::new(path).starts_with(&it.path))
            .map(|it| it.path.as_str())
            .filter(|it| Path::new(it).starts_with(&self.loaded.directory) && self.is_written(it));
        around.min_by_key(|it| it.len()).unwrap_or(path)
    }

    fn project_mounts(&self) -> impl Iterator<Item = &'a Mount> + use<'a> {
        let services = self.loaded.project.services.values();
        services.flat_map(|it| &it.mounts)
    }

    fn deployed(&self, service: &ServiceSpec) -> Option<&'a ServiceSpec> {
        let mut services = self.surroundings.services.iter();
        services.find(|it| it.name == service.name)
    }

    /// Returns the deployed service's bind mount of the same path.
    fn previous_mount(&self, relative: RelativeMount<'_>) -> Option<&'a Mount> {
        let path = self.path_on_node(&relative.bind.path);
        let mounts = &self.deployed(relative.service)?.task.container.mounts;
        mounts
            .iter()
            .find(|it| bind_of(it).is_some_and(|bind| bind.path == path))
    }

    fn path_on_node(&self, path: &str) -> String {
        let Ok(inside) = Path::new(path).strip_prefix(&self.loaded.directory) else {
            return path.to_owned();
        };

        // `join` would add a slash to the directory itself.
        let on_node: PathBuf = self.stack_directory.iter().chain(inside).collect();
        on_node.display().to_string()
    }

    fn shown(&self, path: &str) -> String {
        match Path::new(path).strip_prefix(&self.loaded.directory) {
            Ok(inside) => format!("./{}", inside.display()),
            Err(_) => path.to_owned(),
        }
    }

    /// The name does not depend on where the project is, such as in a temporary checkout.
    fn name(&self, path: &str) -> Name {
        let mut ancestors = self.loaded.directory.ancestors().enumerate();
        let relative = ancestors.find_map(|(levels, ancestor)| {
            let rest = Path::new(path).strip_prefix(ancestor).ok()?;
            Some(format!("./{}{}", "../".repeat(levels), rest.display()))
        });

        names::of_path(&stack(self.loaded), relative.as_deref().unwrap_or(path))
    }
}

fn bind_of(mount: &Mount) -> Option<&BindMount> {
    match &mount.source {
        MountSource::Bind(bind) => Some(bind),
        MountSource::Volume(_) | MountSource::Tmpfs(_) => None,
    }
}

/// Leaves out system paths: a container with `/:/host` does not write to every project.
fn written_paths<'a>(
    mounts: impl Iterator<Item = &'a Mount>,
) -> impl Iterator<Item = &'a BindMount> {
    let writable = mounts.filter(|it| it.access == Access::ReadWrite);
    writable
        .filter_map(bind_of)
        .filter(|it| it.is_relative || !common::volume::is_system_path(&it.path))
}

/// Whether the paths are equal, or one lies inside the other.
fn overlap(one: impl AsRef<Path>, other: impl AsRef<Path>) -> bool {
    one.as_ref().starts_with(&other) || other.as_ref().starts_with(&one)
}

fn add_initial_data_ref(task: &mut TaskSpec, name: Name, on_node: &str) {
    let initial_data = reference(ConfigKind::InitialData, name, on_node);
    if !task.container.config_refs.contains(&initial_data) {
        task.container.config_refs.push(initial_data);
    }
}

fn reference(kind: ConfigKind, name: Name, target: &str) -> ConfigRef {
    ConfigRef {
        target: target.to_owned(),
        ..ConfigRef::of(ConfigId::default(), kind, name)
    }
}

/// The settings of a bind mount are listed under its path.
fn rename_policies(task: &mut TaskSpec, from: &str, to: &str) {
    fn rename<T>(policies: &mut BTreeMap<String, T>, from: &str, to: &str) {
        if let Some(policy) = policies.remove(from) {
            policies.insert(to.to_owned(), policy);
        }
    }

    rename(&mut task.volume_policies, from, to);
    rename(&mut task.standby_policies, from, to);
    if task.backup.excluded.remove(from) {
        task.backup.excluded.insert(to.to_owned());
    }
}
