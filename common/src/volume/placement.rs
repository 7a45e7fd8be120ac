//! The placement table: what each kind of mount means for where a service's tasks run.
//!
//! The answer depends only on the service's own spec. So a user can predict it from the Compose
//! file, and a change to one service never changes the rule for another.

use super::{VolumePolicy, is_system_path};
use crate::container::{Access, Device, Mount, MountSource, VolumeMount};
use crate::service::ServiceSpec;
use crate::service::placeholder::{depends_on_slot, has_placeholders};
use std::collections::BTreeMap;

/// What the `VOLUME` of an image mounts.
static VOLUME_OF_IMAGE: VolumeMount = VolumeMount {
    name: None,
    driver: None,
    options: BTreeMap::new(),
    labels: BTreeMap::new(),
    nocopy: false,
    subpath: None,
};

/// What a mount means for the placement of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tie {
    /// The task runs only on the volume's primary. Without a primary, the task's node becomes it.
    Primary,
    /// Each node has its own data, as in Docker Swarm.
    EachNode,
    /// All nodes see the same data.
    Shared,
}

/// A mount or device as the spec has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source<'a> {
    /// A name or a path, which may contain placeholders. It is empty for an anonymous volume.
    pub text: &'a str,
    /// The path in the container.
    pub target: &'a str,
    pub is_writable: bool,
    pub is_relative: bool,
    pub named: Option<&'a VolumeMount>,
}

/// A row of the table. Uploaded files and tmpfs mounts have no [`Source`], and so need none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A named or anonymous volume, a host path or a device.
    Local,
    /// A local one with `{{.Task.Slot}}` in its name, so that each replica has its own.
    PerReplica,
    /// A path in the project's directory, which only one node has.
    ProjectPath,
    /// NFS and the like.
    Network,
    /// A socket or a part of the operating system.
    System,
}

/// Looks a mount up in the table. `None` means that it has no effect on placement.
pub fn tie(service: &ServiceSpec, source: Source<'_>, policy: Option<VolumePolicy>) -> Option<Tie> {
    let tie = match (policy, source.kind()) {
        (Some(VolumePolicy::Shared), _) | (None, Kind::Network) => Tie::Shared,
        (Some(VolumePolicy::None), _) => Tie::EachNode,
        (None, Kind::System) => return None,
        (_, Kind::ProjectPath) => Tie::Primary,
        // Each task of a global service belongs to its node anyway.
        _ if service.mode.is_per_node() => Tie::EachNode,
        (Some(VolumePolicy::Strict), _) | (None, Kind::PerReplica) => Tie::Primary,
        (None, Kind::Local) if service.has_several_replicas() => Tie::EachNode,
        (None, Kind::Local) => Tie::Primary,
    };
    Some(tie)
}

/// Returns `/srv/pg` for `/srv/pg/` and `/srv//pg`.
pub fn normalized_path(path: &str) -> String {
    let parts = path.split('/').filter(|it| !matches!(*it, "" | "."));
    format!("/{}", Vec::from_iter(parts).join("/"))
}

impl Tie {
    /// Whether the task's node becomes the primary of a volume that has none.
    pub fn sets_primary(self) -> bool {
        self == Tie::Primary
    }
}

impl<'a> Source<'a> {
    /// Returns `None` for a tmpfs.
    pub fn of_mount(mount: &'a Mount) -> Option<Source<'a>> {
        let target = mount.target.trim_end_matches('/');
        let is_writable = mount.access == Access::ReadWrite;

        match &mount.source {
            MountSource::Bind(bind) => Some(Source {
                text: &bind.path,
                target,
                is_writable,
                is_relative: bind.is_relative,
                named: None,
            }),
            MountSource::Volume(volume) => Some(Source {
                text: volume.name.as_deref().unwrap_or_default(),
                target,
                is_writable,
                is_relative: false,
                named: Some(volume),
            }),
            MountSource::Tmpfs(_) => None,
        }
    }

    pub fn of_image_volume(target: &'a str) -> Source<'a> {
        Source {
            text: "",
            target,
            is_writable: true,
            is_relative: false,
            named: Some(&VOLUME_OF_IMAGE),
        }
    }

    pub fn of_device(device: &'a Device) -> Source<'a> {
        Source {
            text: &device.source,
            target: &device.target,
            is_writable: true,
            is_relative: false,
            named: None,
        }
    }

    pub fn is_anonymous(&self) -> bool {
        self.named.is_some_and(|it| it.name.is_none())
    }

    pub fn is_per_slot(&self) -> bool {
        depends_on_slot(self.text)
    }

    fn kind(&self) -> Kind {
        if self.is_relative {
            Kind::ProjectPath
        } else if self.named.is_some_and(VolumeMount::is_on_network) {
            Kind::Network
        } else if self.named.is_none() && is_system_path(&normalized_path(self.text)) {
            Kind::System
        } else if self.is_per_slot() {
            Kind::PerReplica
        } else {
            Kind::Local
        }
    }
}

impl ServiceSpec {
    /// Whether the service has several replicas or completions, or autoscaling can add some.
    pub fn has_several_replicas(&self) -> bool {
        self.mode.slot_count() > 1 || self.scales_out()
    }

    /// Returns the mounts that have a name or a path, each with its tie.
    pub(crate) fn ties(&self) -> impl Iterator<Item = (Source<'_>, Tie)> {
        let mounts = self.task.container.mounts.iter();

        mounts
            .filter_map(Source::of_mount)
            .filter(|it| !it.is_anonymous())
            .filter_map(|source| {
                let policy = self.task.volume_policies.get(source.text).copied();
                Some((source, tie(self, source, policy)?))
            })
    }

    /// Whether the tasks write to data that pins them. A name with a placeholder doesn't count,
    /// because it may mean other data for each task or node.
    pub(crate) fn writes_pinning_data(&self) -> bool {
        self.ties().any(|(source, tie)| {
            tie == Tie::Primary && source.is_writable && !has_placeholders(source.text)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::ContainerSpec;
    use crate::service::{Mode, TaskSpec};

    #[test]
    fn each_kind_of_mount_has_its_row() {
        use Tie::{EachNode, Primary, Shared};

        let path = |text| Source {
            text,
            named: None,
            ..Source::of_image_volume("/data")
        };
        let anonymous = Source::of_image_volume("/data");
        let read_only = Source {
            is_writable: false,
            ..path("/mnt/films")
        };
        let relative = Source {
            is_relative: true,
            ..path("/opt/shop/data")
        };
        let nfs = VolumeMount {
            options: [("type".to_owned(), "nfs".to_owned())].into(),
            ..VolumeMount::default()
        };
        let on_network = Source {
            named: Some(&nfs),
            ..anonymous
        };

        let local = [Some(Primary), Some(EachNode), Some(EachNode)];
        let on_one_node = [Some(Primary), Some(Primary), Some(EachNode)];
        let cases = [
            (anonymous, None, local),
            (path("/srv/db"), None, local),
            (path("/dev/ttyUSB0"), None, local),
            (read_only, None, local),
            (path("/srv/{{.Task.Slot}}"), None, on_one_node),
            (relative, None, [Some(Primary); 3]),
            (on_network, None, [Some(Shared); 3]),
            (path("//var/run/docker.sock"), None, [None; 3]),
            (path("/etc/localtime"), None, [None; 3]),
            (on_network, Some(VolumePolicy::Strict), on_one_node),
            (relative, Some(VolumePolicy::None), [Some(EachNode); 3]),
            (read_only, Some(VolumePolicy::Shared), [Some(Shared); 3]),
        ];

        let modes = [
            Mode::Replicated { replicas: 1 },
            Mode::Replicated { replicas: 2 },
            Mode::Global,
        ];
        let services = modes.map(|mode| {
            let container = ContainerSpec::of_image("db".parse().expect("it is an image"));
            let name = "db".parse().expect("it is a name");
            ServiceSpec::new(name, mode, TaskSpec::of_container(container))
        });
        for (source, policy, expected) in cases {
            let ties = services.each_ref().map(|it| tie(it, source, policy));
            assert_eq!(ties, expected, "{source:?} with {policy:?}");
        }
    }
}
