//! The mounts of a service.

use super::ServiceConverter;
use crate::model::{Owner, Volume};
use crate::problem::quote;
use crate::spec::stack::{fault, stack_labels};
use common::backup::BackupPolicy;
use common::container::{Access, Mount, MountSource, VolumeMount, is_volume_name};
use common::service::placeholder::has_placeholders;
use common::volume::standby::StandbyPolicy;
use common::volume::{VolumePolicy, anonymous, is_system_path};
use std::collections::BTreeMap;

impl ServiceConverter<'_> {
    pub(super) fn mounts(&self) -> Vec<Mount> {
        let mut mounts = Vec::new();

        // Docker Compose drops a repeated mount too. Two different ones at a path stay an error.
        for mount in self.service.mounts.iter().map(|it| self.mount(it)) {
            if !mounts.contains(&mount) {
                mounts.push(mount);
            }
        }
        mounts
    }

    fn mount(&self, mount: &Mount) -> Mount {
        let source = match &mount.source {
            MountSource::Volume(VolumeMount {
                name: Some(key),
                nocopy,
                subpath,
                ..
            }) => {
                let nocopy = *nocopy;
                let subpath = subpath.clone();
                MountSource::Volume(VolumeMount {
                    nocopy,
                    subpath,
                    ..self.volume(key)
                })
            }
            MountSource::Bind(_) | MountSource::Volume(_) | MountSource::Tmpfs(_) => {
                mount.source.clone()
            }
        };

        Mount {
            source,
            ..mount.clone()
        }
    }

    /// Returns the policies of the service's paths, and the `x-volume-policy` of each mounted
    /// volume that has one. A volume is listed under its name in the cluster.
    pub(super) fn volume_policies(&self) -> BTreeMap<String, VolumePolicy> {
        let mounted = self.mounted_volumes();
        let mut policies = self.service.task.volume_policies.clone();
        policies.extend(mounted.filter_map(|it| Some((it.owner.name().to_owned(), it.policy?))));
        policies
    }

    /// Returns the `x-standby` of the service's paths and volumes, with the same keys.
    pub(super) fn standby_policies(&self) -> BTreeMap<String, StandbyPolicy> {
        let mounted = self.mounted_volumes();
        let mut policies = self.service.task.standby_policies.clone();
        policies.extend(mounted.filter_map(|it| Some((it.owner.name().to_owned(), it.standby?))));

        // The volumes of a service are copied together, so the settings of one hold for all.
        let has_own_settings = policies.values().any(|it| it.copies > 0);
        if !has_own_settings && let Some(of_file) = self.loaded.project.standby {
            for source in self
                .service
                .mounts
                .iter()
                .filter_map(|it| self.written_source(it))
            {
                policies.entry(source.to_owned()).or_insert(of_file);
            }

            // The image may declare a `VOLUME`. Beside other volumes, that is copied with them.
            if policies.is_empty() && !self.service.mode.is_job() {
                policies.insert(anonymous::POLICY_KEY.to_owned(), of_file);
            }
        }
        policies
    }

    /// Returns the name or the path of the mount's data, if the service may write to it.
    fn written_source<'a>(&'a self, mount: &'a Mount) -> Option<&'a str> {
        if mount.access != Access::ReadWrite {
            return None;
        }

        match &mount.source {
            MountSource::Volume(volume) => Some(
                self.loaded.project.volumes[volume.name.as_ref()?]
                    .owner
                    .name(),
            ),
            MountSource::Bind(bind) if !is_system_path(&bind.path) => Some(&bind.path),
            MountSource::Bind(_) | MountSource::Tmpfs(_) => None,
        }
    }

    /// Adds the volumes with `x-backup: false` to the service's own policy.
    pub(super) fn backup_policy(&self) -> BackupPolicy {
        let mounted = self.mounted_volumes();
        let excluded = mounted.filter(|it| it.is_excluded_from_backups);

        let mut policy = self.service.task.backup.clone();
        policy
            .excluded
            .extend(excluded.map(|it| it.owner.name().to_owned()));
        policy
    }

    fn mounted_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.service
            .mounts
            .iter()
            .filter_map(|it| match &it.source {
                MountSource::Volume(volume) => {
                    Some(&self.loaded.project.volumes[volume.name.as_ref()?])
                }
                MountSource::Bind(_) | MountSource::Tmpfs(_) => None,
            })
    }

    /// Returns a mount of the top-level volume with this key. It has a driver, options and labels
    /// only if the stack creates the volume.
    fn volume(&self, key: &str) -> VolumeMount {
        let volume = &self.loaded.project.volumes[key];
        let name = volume.owner.name();
        if !has_placeholders(name) && !is_volume_name(name) {
            let text = format!("{} is not a valid volume name", quote(name));
            let fault = fault(self.loaded, &["volumes", key, "name"], text);
            self.report
                .error(fault.hint("use at least two letters, digits, `_`, `.` or `-`"));
        }

        let name = Some(name.to_owned());
        match &volume.owner {
            Owner::External { .. } => VolumeMount {
                name,
                ..VolumeMount::default()
            },
            Owner::Stack { .. } => VolumeMount {
                name,
                driver: volume.driver.clone(),
                options: volume.driver_options.clone(),
                labels: stack_labels(self.loaded, &volume.labels),
                ..VolumeMount::default()
            },
        }
    }
}
