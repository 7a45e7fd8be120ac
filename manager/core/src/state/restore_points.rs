//! The snapshots of a stack's data from just before one of its images has changed.
//!
//! Any new image may migrate data, also one without a volume, through the database. So the
//! deployment waits until they are saved. A *restore point* ties them to the version of the stack
//! that has written the data. Each of its parts names a backup, or a snapshot on a standby's node.

use crate::state::State;
use crate::state::backups::BackupPart;
use crate::state::change::Change;
use crate::state::outcome::{Conflict, Event, Outcome};
use crate::state::snapshots::{Snapshot, SnapshotState};
use crate::state::volume_groups::{self, VolumeGroup};
use common::backup::{Backup, BackupId};
use common::service::{Service, TaskSpec};
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{Name, NodeId, ServiceId, SnapshotId, Stamp, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The backups from before earlier upgrades outlast the retention for this long, because it may
/// take days to notice which upgrade has ruined the data.
const BACKUPS_KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The restore points of one stack, including the one that is being saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoints {
    /// The oldest comes first.
    pub saved: Vec<RestorePoint>,
    /// Those from before `stack rm`. Their versions are gone, but their snapshots must stay.
    pub former: Vec<RestorePoint>,
    pub saving: Option<RestorePoint>,
}

/// The data of a stack from just before one of its images has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The version of the stack that has written the data.
    pub stack_version: u32,
    pub since: Stamp,
    pub saved_at: Option<Timestamp>,
    pub parts: Vec<PointPart>,
}

/// Volumes that are saved at the same instant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointPart {
    pub volumes: BTreeSet<VolumeName>,
    pub copy: PointCopy,
}

/// The backup or snapshot with the data of a part, or which of them the part waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointCopy {
    /// The run of the backups with this number has begun too early to count.
    AwaitsBackup {
        after_run: u64,
    },
    Backup(BackupId),
    AwaitsStandby,
    Snapshot(SnapshotId),
}

/// A change to the restore points of a stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointChange {
    /// It comes before the other changes of a deployment.
    Begin,
    /// All parts of the point that has begun at this time are saved.
    Finish { since: Timestamp },
    /// A user lets the upgrade go on without a point.
    Skip,
}

impl PointChange {
    pub(crate) fn of(self, stack: &Name) -> Change {
        Change::RestorePoint {
            stack: stack.clone(),
            change: self,
        }
    }
}

impl RestorePoints {
    fn add(&mut self, point: RestorePoint, now: Timestamp) {
        self.saved.push(RestorePoint {
            saved_at: Some(now),
            ..point
        });
    }
}

impl RestorePoint {
    /// After that, its backups expire like any others.
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.saved_at
            .is_some_and(|it| now.since(it) > BACKUPS_KEPT_FOR)
    }
}

impl PointPart {
    pub(crate) fn name(&self) -> &VolumeName {
        volume_groups::main_volume(&self.volumes)
    }

    fn awaits_snapshot_of(&self, volumes: &BTreeSet<VolumeName>) -> bool {
        self.copy == PointCopy::AwaitsStandby && self.volumes.is_subset(volumes)
    }

    pub(crate) fn backup_part(&self) -> BackupPart {
        BackupPart::Volumes(self.name().clone())
    }
}

/// Whether the specs run different code, which may keep its data in different forms.
pub(crate) fn has_other_image(old: &TaskSpec, new: &TaskSpec) -> bool {
    let old = &old.container.image;
    let new = &new.container.image;

    match old.digest().zip(new.digest()) {
        Some((old, new)) => old != new,
        None => old != new,
    }
}

impl State {
    /// The oldest comes first.
    pub fn restore_points(&self, stack: &Name) -> &[RestorePoint] {
        self.tables
            .restore_points
            .get(stack)
            .map_or(&[], |it| &it.saved)
    }

    /// Whether this has the data from before the last upgrade of a stack, which never expires.
    pub(crate) fn is_from_last_upgrade(&self, copy: &PointCopy) -> bool {
        let all = self.tables.restore_points.values();
        let mut last = all.flat_map(|it| it.saved.last().into_iter().chain(&it.saving));
        last.any(|point| point.parts.iter().any(|it| it.copy == *copy))
    }

    /// Returns the point of the last upgrade, if that has given this service its image.
    pub(crate) fn point_before_upgrade_of(&self, service: &Service) -> Option<&RestorePoint> {
        let stack = service.spec.stack.as_ref()?;
        let point = self.restore_points(stack).last()?;

        let mut versions = self.stack_history(stack).iter();
        let version = versions.find(|it| it.number == point.stack_version)?;
        let before = version
            .services
            .iter()
            .find(|it| it.name == service.spec.name)?;

        has_other_image(&before.task, &service.spec.task).then_some(point)
    }

    /// Returns the points whose snapshots and backups all exist.
    pub(crate) fn usable_points(&self, stack: &Name) -> Vec<&RestorePoint> {
        let exists = |copy: &PointCopy| match copy {
            PointCopy::Backup(id) => self.backups().snapshots.iter().any(|it| it.id == *id),
            PointCopy::Snapshot(id) => self.snapshot(*id).is_some_and(Snapshot::is_listed),
            PointCopy::AwaitsBackup { .. } | PointCopy::AwaitsStandby => false,
        };

        let points = self.restore_points(stack).iter();
        points
            .filter(|point| point.parts.iter().all(|it| exists(&it.copy)))
            .collect()
    }

    pub fn point_being_saved(&self, stack: &Name) -> Option<&RestorePoint> {
        self.tables.restore_points.get(stack)?.saving.as_ref()
    }

    pub(crate) fn points_being_saved(&self) -> impl Iterator<Item = (&Name, &RestorePoint)> {
        let all = self.tables.restore_points.iter();
        all.filter_map(|(stack, it)| Some((stack, it.saving.as_ref()?)))
    }

    /// Whether the service is a migration, or another new part of a deployment that must wait.
    pub(crate) fn awaits_restore_point(&self, service: &Service) -> bool {
        let stack = service.spec.stack.as_ref();
        let point = stack.and_then(|it| self.point_being_saved(it));
        point.is_some_and(|it| it.since == service.created)
    }

    pub(crate) fn is_part_of_restore_point(&self, copy: &PointCopy) -> bool {
        self.is_from_last_upgrade(copy)
            || self
                .tables
                .restore_points
                .values()
                .flat_map(|it| it.saved.iter().chain(&it.former).chain(&it.saving))
                .filter(|it| !it.has_expired(self.clock().at))
                .any(|point| point.parts.iter().any(|it| it.copy == *copy))
    }

    /// Whether an upgrade waits until a standby is asked for a snapshot of these volumes.
    pub(crate) fn upgrade_awaits_snapshot_of(&self, volumes: &BTreeSet<VolumeName>) -> bool {
        let mut parts = self.points_being_saved().flat_map(|(_, it)| &it.parts);
        parts.any(|it| it.awaits_snapshot_of(volumes))
    }

    /// Returns the parts for which no run of the backups has begun yet.
    pub(crate) fn snapshots_due(&self) -> BTreeSet<BackupPart> {
        let after_run = self.backups().run;

        self.points_being_saved()
            .flat_map(|(_, it)| &it.parts)
            .filter(|it| it.copy == PointCopy::AwaitsBackup { after_run })
            .map(PointPart::backup_part)
            .collect()
    }

    /// Returns the group of the volume, joined with those that a point needs in the same snapshot.
    pub(crate) fn group_for_snapshot(&self, volume: &VolumeName) -> Option<VolumeGroup> {
        let groups = volume_groups::groups(self);
        let mut joined = groups
            .iter()
            .find(|it| it.volumes.contains(volume))?
            .clone();

        let parts = self
            .points_being_saved()
            .flat_map(|(_, it)| &it.parts)
            .filter(|it| matches!(it.copy, PointCopy::AwaitsBackup { .. }));
        for part in parts.filter(|it| it.name() == volume) {
            for group in &groups {
                if group.primary == joined.primary && !group.volumes.is_disjoint(&part.volumes) {
                    joined.volumes.extend(group.volumes.iter().cloned());
                    joined.services.extend(&group.services);
                }
            }
        }
        Some(joined)
    }

    /// Returns the groups to which a service of the stack may write.
    pub(crate) fn data_of_stack(&self, stack: &Name) -> Vec<VolumeGroup> {
        let is_of_stack = |id: &ServiceId| {
            let service = self.service(*id);
            service.is_some_and(|it| it.spec.stack.as_ref() == Some(stack))
        };

        let mut groups = volume_groups::groups(self);
        groups.retain(|it| it.writers.iter().any(is_of_stack));
        groups
    }

    /// Returns what a new point would save. Backups are preferred, because a snapshot needs only
    /// the time and the space of what has changed.
    pub(crate) fn parts_of_new_point(&self, stack: &Name) -> Vec<PointPart> {
        let backups = self.backups();
        let has_backups =
            backups.settings.is_some() && !backups.are_held() && backups.damage.is_none();
        let excluded = self.excluded_from_backups();

        let mut parts = Vec::new();
        let mut snapshots: BTreeMap<NodeId, BTreeSet<VolumeName>> = BTreeMap::new();

        for group in self.data_of_stack(stack) {
            let mut backed_up = &group.volumes - &excluded;
            backed_up
                .retain(|it| self.phase_on(it, group.primary) == Some(VolumeHolderPhase::Present));

            if has_backups && !backed_up.is_empty() {
                snapshots
                    .entry(group.primary)
                    .or_default()
                    .extend(backed_up);
            } else if group.wants_and_has_standby(self) {
                parts.push(PointPart {
                    volumes: group.volumes,
                    copy: PointCopy::AwaitsStandby,
                });
            }
        }

        let after_run = backups.run;
        for volumes in snapshots.into_values() {
            let copy = PointCopy::AwaitsBackup { after_run };
            parts.push(PointPart { volumes, copy });
        }
        parts
    }
}

impl VolumeGroup {
    /// After a failover or a change of the mounts, the standby may be yet to come.
    fn wants_and_has_standby(&self, state: &State) -> bool {
        let has_had_one = |volume| {
            state.standbys_of(volume).next().is_some()
                || state.snapshots_of(volume).next().is_some()
        };
        let policy = self.standby_policy(state);
        policy.is_some_and(|(it, _)| it.copies > 0) && self.volumes.iter().any(has_had_one)
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    pub(super) fn change_restore_point(&mut self, stack: &Name, change: PointChange) -> Outcome {
        match change {
            PointChange::Begin => {
                self.drop_unsaved_point(stack);
                self.begin_point(stack)?;
                Ok(Event::VolumesChanged)
            }
            PointChange::Finish { since } => {
                let saving = self
                    .point_being_saved(stack)
                    .filter(|it| it.since.at == since);
                let point = saving.cloned().ok_or(Conflict::Outdated)?;

                let now = self.clock().at;
                let others = Vec::from_iter(self.usable_points(stack).into_iter().cloned());

                let points = self.points_mut(stack);
                points.saved = others;
                points.add(point, now);
                points.saving = None;
                Ok(Event::VolumesChanged)
            }
            PointChange::Skip => {
                self.point_being_saved(stack).ok_or(Conflict::Outdated)?;

                self.drop_unsaved_point(stack);
                Ok(Event::VolumesChanged)
            }
        }
    }

    /// Call this when the last service of a stack is removed.
    pub(super) fn retire_points(&mut self, stack: &Name) {
        let Some(points) = Arc::make_mut(&mut self.tables.restore_points).remove(stack) else {
            return;
        };

        let mut former = [points.former, points.saved].concat();
        former.retain(|it| !it.has_expired(self.clock().at));
        if !former.is_empty() {
            self.points_mut(stack).former = former;
        }
    }

    pub(super) fn drop_unsaved_point(&mut self, stack: &Name) {
        let Some(point) = self.point_being_saved(stack).cloned() else {
            return;
        };
        self.points_mut(stack).saving = None;

        // A snapshot that is made later may have the data from after the upgrade.
        for part in point.parts {
            if let PointCopy::Snapshot(id) = part.copy
                && let Some(snapshot) = self.snapshot(id).filter(|it| !it.is_listed()).cloned()
            {
                self.store_snapshot(snapshot, SnapshotState::Removing);
            }
        }
    }

    pub(super) fn add_backup_to_points(&mut self, run: u64, snapshot: &Backup) {
        for part in self.parts_being_saved_mut() {
            if let PointCopy::AwaitsBackup { after_run } = part.copy
                && run > after_run
                && part.volumes.is_subset(&snapshot.volumes)
                && !snapshot.has_failed_hook
            {
                part.copy = PointCopy::Backup(snapshot.id.clone());
            }
        }
    }

    pub(super) fn add_snapshot_to_points(&mut self, snapshot: &Snapshot) -> Result<(), Conflict> {
        if !self.upgrade_awaits_snapshot_of(&snapshot.volumes) {
            return Err(Conflict::Outdated);
        }

        for part in self.parts_being_saved_mut() {
            if part.awaits_snapshot_of(&snapshot.volumes) {
                part.copy = PointCopy::Snapshot(snapshot.id);
            }
        }
        Ok(())
    }

    /// Call this when a standby is gone that was asked for this snapshot. The next one is asked.
    pub(super) fn remove_snapshot_from_points(&mut self, id: SnapshotId) {
        for part in self.parts_being_saved_mut() {
            if part.copy == PointCopy::Snapshot(id) {
                part.copy = PointCopy::AwaitsStandby;
            }
        }
    }

    fn begin_point(&mut self, stack: &Name) -> Result<(), Conflict> {
        // After a change by hand, no version has the specs that run.
        let last = self.stack_history(stack).last();
        let file = last.map(|it| it.file.clone()).unwrap_or_default();
        self.record_stack(stack, None, &file, "")?;

        let version = self
            .stack_history(stack)
            .last()
            .expect("it was just recorded");
        let point = RestorePoint {
            stack_version: version.number,
            since: self.clock(),
            saved_at: None,
            parts: self.parts_of_new_point(stack),
        };
        self.points_mut(stack).saving = Some(point);
        Ok(())
    }

    fn parts_being_saved_mut(&mut self) -> impl Iterator<Item = &mut PointPart> {
        let all = Arc::make_mut(&mut self.tables.restore_points).values_mut();
        all.flat_map(|it| &mut it.saving)
            .flat_map(|it| &mut it.parts)
    }

    fn points_mut(&mut self, stack: &Name) -> &mut RestorePoints {
        let all = Arc::make_mut(&mut self.tables.restore_points);
        all.entry(stack.clone()).or_default()
    }
}
