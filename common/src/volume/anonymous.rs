//! Anonymous volumes: mounts without a source, and each `VOLUME` of an image that nothing replaces.
//!
//! A database without `volumes:` has all of its data in one. So those of a first replica or of a
//! global service get a name, such as `shop_db-anonymous-var-lib-mysql`, and are named volumes from
//! then on. The name follows from the service and the path.
//!
//! The managers cannot see an image. So the node reports each `VOLUME` that is new to the service,
//! and creates the container only once they have recorded it. If it did not wait, and failed before
//! the report arrived, the database would start again on another node, without its data.
//!
//! A volume that a service has taken over from Docker Compose keeps the name that Docker gave it.
//!
//! A service keeps each such path as if its file had a mount there, also if a later image does not
//! declare it. So nothing that a node reports can take data away from a service. Only a return to
//! an earlier image drops the paths that later images have added.

use super::VolumePolicy;
use super::placement::Tie;
use crate::config::{ConfigKind, ConfigRef};
use crate::container::{Access, ContainerSpec, Mount, MountSource, VolumeMount};
use crate::service::{Mode, Service, ServiceSpec, TaskSpec};
use crate::task::Slot;
use crate::task::assignment::Assignment;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// The key in [`TaskSpec::standby_policies`] for the volumes that no file can name. It is neither a
/// valid name nor a path.
pub const POLICY_KEY: &str = "anonymous volumes";

/// The paths at which a service has an anonymous volume even if its spec has no mount there, each
/// with the name of that volume in the first replica.
pub type ImageVolumes = BTreeMap<String, String>;

/// These limit what a hostile node can add to the state of a service.
const PATHS_MAX: usize = 32;
const PATH_BYTES_MAX: usize = 200;

/// Returns those of the paths that may be added to a service which has `known` ones already.
pub fn within_limits(
    paths: impl IntoIterator<Item = impl AsRef<str>>,
    known: usize,
) -> BTreeSet<String> {
    paths
        .into_iter()
        .map(|it| it.as_ref().to_owned())
        .filter(|it| it.starts_with('/') && it.len() <= PATH_BYTES_MAX)
        .take(PATHS_MAX.saturating_sub(known))
        .collect()
}

/// Whether the anonymous volumes of the slot get a name. Further replicas must not have the same
/// name, because they can run on the same node.
fn has_names(slot: Slot) -> bool {
    match slot {
        Slot::Replica(number) => number == 1,
        Slot::Node(_) => true,
    }
}

/// Returns the name of the volume at this path of the service's containers.
///
/// Each path has its own name: `/a/b` becomes `-a-b`, and `/a-b` becomes `-a.2db`.
pub fn name(service: &str, target: &str) -> String {
    let mut name = format!("{service}-anonymous");
    for byte in target.trim_end_matches('/').bytes() {
        match byte {
            b'/' => name.push('-'),
            b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'_' => name.push(char::from(byte)),
            _ => write!(name, ".{byte:02x}").expect("strings can be written"),
        }
    }
    name
}

/// Returns what all names of the service's anonymous volumes begin with.
pub fn name_prefix(service: &str) -> String {
    name(service, "") + "-"
}

/// Whether Docker has chosen the name: it uses 64 hexadecimal digits.
pub fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit())
}

impl ContainerSpec {
    /// Returns the paths in the container that get an anonymous volume.
    pub fn anonymous_volumes<'a>(
        &'a self,
        of_image: impl IntoIterator<Item = &'a String>,
    ) -> BTreeSet<&'a str> {
        let of_image = of_image.into_iter().map(|it| it.trim_end_matches('/'));
        let mut targets: BTreeSet<&str> = of_image.filter(|it| !self.has_mount_at(it)).collect();

        for mount in &self.mounts {
            let target = mount.target.trim_end_matches('/');
            if matches!(&mount.source, MountSource::Volume(it) if it.name.is_none()) {
                targets.insert(target);
            } else {
                targets.remove(target);
            }
        }
        targets
    }

    /// Returns the paths at which only the image asks for a volume, and that the service lacks.
    ///
    /// The node waits for these paths, and the leader records them. Both must agree, or the node
    /// would wait forever.
    pub fn unrecorded_volumes<'a>(
        &'a self,
        of_image: impl IntoIterator<Item = &'a String>,
        recorded: &'a ImageVolumes,
    ) -> BTreeSet<String> {
        let declared = self.anonymous_volumes(of_image);
        let known = self.anonymous_volumes(recorded.keys());

        within_limits(declared.difference(&known), recorded.len())
    }

    /// Whether something takes the place of an image's `VOLUME` at this path. That includes the
    /// files which a deployment has sent along, and which only the node turns into a mount.
    pub fn has_mount_at(&self, path: &str) -> bool {
        let is_path = |target: &str| target.trim_end_matches('/') == path;
        let is_mounted = |it: &ConfigRef| match it.kind {
            ConfigKind::Config | ConfigKind::Secret | ConfigKind::Files => is_path(&it.path()),
            ConfigKind::InitialData | ConfigKind::Variables => false,
        };

        self.mounts.iter().any(|it| is_path(&it.target)) || self.config_refs.iter().any(is_mounted)
    }

    /// Turns these into named volumes of the service.
    fn name_anonymous_volumes(&mut self, service: &str, known: &ImageVolumes) {
        let targets = self.anonymous_volumes(known.keys());

        for target in Vec::from_iter(targets.into_iter().map(str::to_owned)) {
            let known = known.get(&target).cloned();
            let name = known.unwrap_or_else(|| name(service, &target));
            self.anonymous_volume_mut(&target).name = Some(name);
        }
    }

    /// Returns the volume at one of those paths. Adds a mount if only the image declares it.
    pub fn anonymous_volume_mut(&mut self, target: &str) -> &mut VolumeMount {
        let is_at_target = |it: &Mount| it.target.trim_end_matches('/') == target;
        if !self.mounts.iter().any(is_at_target) {
            self.mounts.push(Mount {
                target: target.to_owned(),
                access: Access::ReadWrite,
                source: MountSource::Volume(VolumeMount::default()),
            });
        }

        let mount = self.mounts.iter_mut().rfind(|it| is_at_target(it));
        match mount.map(|it| &mut it.source) {
            Some(MountSource::Volume(volume)) => volume,
            Some(MountSource::Bind(_) | MountSource::Tmpfs(_)) | None => {
                unreachable!("{target} is the path of an anonymous volume")
            }
        }
    }
}

impl ServiceSpec {
    /// Whether the service has at most one replica, also if it scales by itself.
    pub fn has_single_replica(&self) -> bool {
        matches!(self.mode, Mode::Replicated { replicas: 0 | 1 }) && !self.scales_out()
    }

    /// Returns the task spec for a job that works on the service's data, such as a migration. If
    /// each of several replicas has its own anonymous volumes, the job has its own too.
    pub fn task_for_job(&self, image_volumes: &ImageVolumes) -> TaskSpec {
        let mut task = TaskSpec::clone(&self.task);
        if self.has_single_replica() {
            task.container
                .name_anonymous_volumes(self.name.as_str(), image_volumes);
        }

        // Lock files name a host. With the same name, the job would take the task's for stale.
        if self.has_automatic_hostname() {
            task.container.hostname = None;
        }

        // The job is a single task, but must not pin data of which each node has its own.
        for (source, _) in self.ties().filter(|(_, tie)| *tie == Tie::EachNode) {
            task.volume_policies
                .insert(source.text.to_owned(), VolumePolicy::None);
        }
        task
    }
}

impl Service {
    /// Returns the paths of the anonymous volumes that outlive a task with this spec. A job has
    /// none: each of its tasks starts with empty ones.
    pub fn anonymous_volumes<'a>(&'a self, spec: &'a TaskSpec) -> BTreeSet<&'a str> {
        if self.spec.mode.is_job() {
            return BTreeSet::new();
        }
        spec.container.anonymous_volumes(self.image_volumes.keys())
    }

    /// Whether the anonymous volumes of the slot get a name.
    pub fn names_anonymous_volumes(&self, slot: Slot) -> bool {
        !self.spec.mode.is_job() && has_names(slot)
    }
}

impl Assignment {
    /// Whether the anonymous volumes of the task get a name.
    pub fn names_anonymous_volumes(&self) -> bool {
        !self.is_job && has_names(self.slot)
    }

    /// Returns those volumes of the image that the managers must record before the task starts.
    pub fn unrecorded_volumes<'a>(
        &'a self,
        of_image: impl IntoIterator<Item = &'a String>,
    ) -> BTreeSet<String> {
        if !self.names_anonymous_volumes() {
            return BTreeSet::new();
        }

        let container = &self.spec.container;
        container.unrecorded_volumes(of_image, &self.image_volumes)
    }

    /// Adds the paths that the task's image declares, also those that the managers do not record.
    pub fn add_image_volumes(&mut self, paths: impl IntoIterator<Item = String>) {
        for path in paths {
            let target = path.trim_end_matches('/');
            self.image_volumes
                .entry(target.to_owned())
                .or_insert_with(|| name(&self.service_name, target));
        }
    }

    /// Returns the spec with these names.
    pub fn spec_with_named_volumes(&self) -> TaskSpec {
        let mut spec = TaskSpec::clone(&self.spec);
        if self.names_anonymous_volumes() {
            spec.container
                .name_anonymous_volumes(&self.service_name, &self.image_volumes);
        }
        spec
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::is_volume_name;

    #[test]
    fn files_that_are_sent_along_replace_the_volume_of_an_image() {
        let mut container = ContainerSpec::of_image("web".parse().expect("it is an image"));
        container.config_refs.push(ConfigRef {
            file: crate::ConfigId::default(),
            kind: ConfigKind::Files,
            name: "settings".parse().expect("it is a name"),
            target: "/config".to_owned(),
            uid: 0,
            gid: 0,
            mode: 0,
            is_template: false,
        });

        let of_image = ["/config/".to_owned(), "/data".to_owned()];
        assert_eq!(container.anonymous_volumes(&of_image), ["/data"].into());
    }

    #[test]
    fn each_path_has_its_own_valid_name() {
        for (target, expected) in [
            ("/var/lib/mysql/", "db-anonymous-var-lib-mysql"),
            ("/app/node_modules", "db-anonymous-app-node_modules"),
            ("/a/b", "db-anonymous-a-b"),
            ("/a-b", "db-anonymous-a.2db"),
            ("/a.2db", "db-anonymous-a.2e2db"),
            ("/ä", "db-anonymous-.c3.a4"),
        ] {
            assert_eq!(name("db", target), expected);
            assert!(is_volume_name(expected));
        }
    }
}
