//! The settings of backups, the snapshots that exist, and how far the current run is.
//!
//! A run is stored, so a new leader continues it. Its parts are done one after the other, which
//! keeps restic's locks from conflicting.

use crate::state::outcome::{Conflict, Event, Outcome};
use crate::state::primaries::Tie;
use crate::state::restore_points::PointCopy;
use crate::state::{State, primaries, volume_groups};
use common::WallTime;
use common::backup::{Backup, BackupId, BackupRepository, BackupSettings, Location};
use common::secret::Secret;
use common::volume::{Volume, VolumeKind, VolumeName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Beyond this number, the records of the oldest lost snapshots are dropped.
const LOST_MAX: usize = 1_000;

/// The settings of the backups, their snapshots, and the progress of the current run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Backups {
    pub settings: Option<BackupSettings>,
    /// The oldest comes first.
    pub snapshots: Vec<Backup>,
    /// The repository lacked these, perhaps only because its disk was not mounted.
    pub lost: Vec<Backup>,
    /// The number of the current run, or of the last one.
    pub run: u64,
    /// What the current run has yet to do.
    pub pending: BTreeSet<BackupPart>,
    pub failures: BTreeMap<BackupPart, BackupFailure>,
    /// What a check has found, until another one no longer finds it.
    pub damage: Option<Damage>,
    /// When the last run of all parts has started. It is `None` for a new repository.
    pub started_at: Option<WallTime>,
    /// When the last part has ended, or when the run has started if none of its parts has.
    pub ended_at: WallTime,
    /// These had `x-backup: false` at the start of a run, or when their service was removed.
    pub excluded: BTreeSet<VolumeName>,
    pub former: Vec<FormerRepository>,
    pub stolen: StolenBackups,
}

/// The finding that files of the repository are missing or corrupt. restic saves each piece of data
/// only once, so later snapshots refer to the same files, and may not be restorable either.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The first errors of restic.
    pub errors: String,
    /// Whether the check has read all data. Only such a check would find the damage again.
    pub has_read_data: bool,
}

/// A check of the repository that has run to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    pub errors: Option<String>,
    pub has_read_data: bool,
}

/// An earlier target. Its snapshots are listed again if a user returns to it for a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerRepository {
    pub location: Location,
    pub snapshots: Vec<Backup>,
    pub damage: Option<Damage>,
}

/// What must never be used for a backup again. All passwords of a repository lead to the same
/// master key, so a new password does not lock a thief out.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StolenBackups {
    pub locations: Vec<Location>,
    pub passphrases: Vec<Secret>,
    /// The SSH and S3 keys. With one of them, a thief could delete a new repository.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_keys: Vec<Secret>,
}

/// The parts of a run, in their order. The state lists the snapshots of the volumes, so it follows
/// them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackupPart {
    /// The group of this volume.
    Volumes(VolumeName),
    State,
    /// Checks that the repository has all files to which the snapshots refer.
    Check,
    /// Deletes the expired snapshots.
    Cleanup,
}

/// Why a part of a backup run has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// The cause and the remedy. It can contain the names of files.
    pub text: String,
    /// The part has made a snapshot all the same, so it is not repeated.
    pub has_snapshot: bool,
}

/// A change to the settings, the runs or the snapshots of the backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupChange {
    Configure(Box<BackupSettings>),
    /// Starts a run of all parts. One that is under way starts again.
    Start,
    /// Starts a run of the parts that have failed.
    Retry,
    EndPart {
        run: u64,
        part: BackupPart,
        result: PartResult,
    },
    /// A user or a restore has checked the repository at this location, or has tried to.
    Checked {
        location: Location,
        result: PartResult,
    },
    /// The repository does not have these snapshots.
    MarkLost(Vec<BackupId>),
    /// The repository has these lost snapshots again.
    MarkFound(Vec<BackupId>),
    /// Starts a run of only the volumes for which a restore point waits. It saves no state, whose
    /// recovery would repeat the deployment.
    StartForRestorePoints,
}

/// The result of one part of a backup run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartResult {
    pub snapshot: Option<Backup>,
    pub forgotten: Vec<BackupId>,
    pub check: Option<CheckResult>,
    pub failure: Option<String>,
}

impl Backups {
    /// Whether a thief can read the repository. Then nothing is saved to it or deleted from it.
    pub fn are_held(&self) -> bool {
        let settings = self.settings.as_ref();
        settings.is_some_and(|it| self.stolen.locations.contains(&it.repository.location))
    }

    /// Whether a thief has the key of any repository. Each copy of that has the same key.
    pub fn has_had_theft(&self) -> bool {
        !self.stolen.locations.is_empty()
    }

    /// Returns the current target and the earlier ones.
    pub fn locations(&self) -> impl Iterator<Item = &Location> {
        let current = self.settings.iter().map(|it| &it.repository.location);
        current.chain(self.former.iter().map(|it| &it.location))
    }

    /// Returns the snapshots that have the volume, the newest first.
    pub fn snapshots_of<'a>(&'a self, volume: &'a VolumeName) -> impl Iterator<Item = &'a Backup> {
        let newest_first = self.snapshots.iter().rev();
        newest_first.filter(|it| it.volumes.contains(volume))
    }

    /// Returns the last of the earlier targets that has data of the volume.
    pub fn former_location_of(&self, volume: &VolumeName) -> Option<&Location> {
        let has_data = |it: &Backup| it.volumes.contains(volume) && !it.empty.contains(volume);
        let found = self
            .former
            .iter()
            .rfind(|it| it.snapshots.iter().any(has_data));
        found.map(|it| &it.location)
    }

    /// Returns the recorded snapshots that are not among those of the repository.
    pub fn lost_snapshots(&self, in_repository: &[BackupId]) -> Vec<BackupId> {
        let recorded = self.snapshots.iter().map(|it| &it.id);
        let lost = recorded.filter(|id| !in_repository.iter().any(|it| it.matches(id)));
        lost.cloned().collect()
    }

    /// Returns the lost snapshots that are among those of the repository.
    pub fn found_snapshots(&self, in_repository: &[BackupId]) -> Vec<BackupId> {
        let lost = self.lost.iter().map(|it| &it.id);
        let found = lost.filter(|id| in_repository.iter().any(|it| it.matches(id)));
        found.cloned().collect()
    }

    /// Returns when the schedule starts the next run.
    pub fn scheduled_at(&self, now: WallTime) -> Option<WallTime> {
        if self.are_held() {
            return None;
        }

        let settings = self.settings.as_ref()?;
        let schedule = settings.schedule.as_ref()?;
        let next_after = |time| schedule.next(&settings.zone, time);

        match self.started_at {
            None => Some(now),
            // The clock was wrong then, or is now. That must not stop the backups.
            Some(started_at) if Some(started_at) > next_after(now) => Some(now),
            Some(started_at) => next_after(started_at),
        }
    }

    /// A volume that has failed before may hang again, so it does not hold up the others.
    pub fn current_part(&self) -> Option<&BackupPart> {
        let is_sound_volume = |it: &&BackupPart| {
            matches!(it, BackupPart::Volumes(_)) && !self.failures.contains_key(it)
        };
        let mut parts = self.pending.iter();
        parts.find(is_sound_volume).or(self.pending.first())
    }

    pub fn parts_to_retry(&self) -> impl Iterator<Item = &BackupPart> {
        let failures = self.failures.iter();
        failures.filter_map(|(part, it)| (!it.has_snapshot).then_some(part))
    }

    fn record(&mut self, part: &BackupPart, result: &PartResult, now: WallTime) {
        self.ended_at = now;
        self.snapshots.extend(result.snapshot.clone());
        self.snapshots
            .retain(|it| !result.forgotten.contains(&it.id));

        // Only a check that reads all data can refute what such a check has found.
        let needs_data = self.damage.as_ref().is_some_and(|it| it.has_read_data);
        if let Some(check) = &result.check
            && (check.has_read_data || !needs_data)
        {
            self.damage = check.damage();
        }

        self.failures.remove(part);
        if let Some(text) = result.failure.clone() {
            let has_snapshot = result.snapshot.is_some();
            let failure = BackupFailure { text, has_snapshot };
            self.failures.insert(part.clone(), failure);
        }
    }
}

impl CheckResult {
    fn damage(&self) -> Option<Damage> {
        Some(Damage {
            errors: self.errors.clone()?,
            has_read_data: self.has_read_data,
        })
    }
}

impl Damage {
    /// This quotes neither restic nor a node.
    pub const SUMMARY: &str =
        "the repository of the backups is damaged, so even new snapshots may not be restorable";

    /// Returns the command that ends the problem after a repair.
    pub fn check_command(&self) -> &'static str {
        if self.has_read_data {
            "skep backup check --read-data"
        } else {
            "skep backup check"
        }
    }

    /// Returns the remedy and the errors.
    pub fn reason(&self) -> String {
        format!(
            "run `skep backup setup` with an empty folder or bucket, or repair it with restic and \
             run `{}` ({})",
            self.check_command(),
            self.errors
        )
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", Damage::SUMMARY, self.reason())
    }
}

impl PartResult {
    pub fn checked(check: CheckResult) -> PartResult {
        PartResult {
            check: Some(check),
            ..PartResult::default()
        }
    }

    pub fn failed(failure: impl ToString) -> PartResult {
        PartResult {
            failure: Some(failure.to_string()),
            ..PartResult::default()
        }
    }
}

impl BackupFailure {
    /// Unlike the text, this quotes neither a container nor a node.
    pub fn summary(&self, part: &BackupPart) -> String {
        match part {
            _ if self.has_snapshot => format!("the backup of {part} may be incomplete"),
            BackupPart::Check => format!("cannot check {part}"),
            BackupPart::Cleanup => format!("cannot delete {part}"),
            BackupPart::Volumes(_) | BackupPart::State => format!("cannot back up {part}"),
        }
    }
}

impl BackupPart {
    /// Returns a text such as `saving shop_data`.
    pub fn activity(&self) -> String {
        match self {
            BackupPart::Volumes(_) | BackupPart::State => format!("saving {self}"),
            BackupPart::Check => format!("checking {self}"),
            BackupPart::Cleanup => format!("deleting {self}"),
        }
    }
}

impl fmt::Display for BackupPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupPart::Volumes(volume) => volume.fmt(f),
            BackupPart::State => f.write_str("the cluster state"),
            BackupPart::Check => f.write_str("the repository"),
            BackupPart::Cleanup => f.write_str("expired snapshots"),
        }
    }
}

impl State {
    pub fn backups(&self) -> &Backups {
        &self.tables.backups
    }

    /// Returns the volumes that have data on a node, and that skep cannot save although no user has
    /// excluded them: each node has its own, or they have a driver or options.
    pub fn not_saved_volumes(&self) -> BTreeSet<VolumeName> {
        let is_saved = |it: &Volume| it.primary.is_some() && volume_groups::is_copyable(self, it);
        let not_saved = self
            .volumes()
            .filter(|it| it.is_data() && !is_saved(it))
            .filter(|it| self.services_with_volume(&it.name).next().is_some())
            .filter(|it| !it.holders.is_empty());
        let mut names: BTreeSet<VolumeName> = not_saved.map(|it| it.name.clone()).collect();

        // A path that each node has for itself has no record. A policy says that this is intended.
        for service in self.active_services() {
            let mut paths = primaries::volumes_of_service(self, service);
            paths.retain(|it| it.name.kind() == VolumeKind::Bind && it.source.is_writable);
            paths.retain(|it| it.tie == Tie::EachNode && it.policy.is_none());
            names.extend(paths.into_iter().map(|it| it.name));
        }

        &names - &self.excluded_from_backups()
    }

    /// Returns the newest backup in which the volume has data.
    pub(crate) fn best_snapshot<'a>(&'a self, volume: &'a VolumeName) -> Option<&'a Backup> {
        let mut snapshots = self.backups().snapshots_of(volume);
        snapshots.find(|it| !it.empty.contains(volume))
    }

    /// Returns the snapshots that the retention no longer keeps, except those that a restore point
    /// needs.
    pub(crate) fn expired_snapshots(&self) -> Vec<BackupId> {
        let Some(settings) = &self.backups().settings else {
            return Vec::new();
        };

        let mut expired = settings.retention.expired(&self.backups().snapshots);
        expired.retain(|it| !self.is_part_of_restore_point(&PointCopy::Backup(it.clone())));
        expired
    }

    /// Leaves out the expired snapshots. A run saves the state before it deletes them, so a
    /// restored state still lists them.
    pub fn unexpectedly_lost_snapshots(&self, in_repository: &[BackupId]) -> Vec<BackupId> {
        let expired = self.expired_snapshots();

        let mut lost = self.backups().lost_snapshots(in_repository);
        lost.retain(|it| !expired.contains(it));
        lost
    }

    pub(crate) fn excluded_from_backups(&self) -> BTreeSet<VolumeName> {
        let mut excluded = self.backups().excluded.clone();
        excluded.retain(|it| {
            self.volume(it).is_some() && self.services_with_volume(it).next().is_none()
        });

        for service in self.services() {
            let sources = &service.spec.task.backup.excluded;
            for volume in primaries::volumes_of_service(self, service) {
                if sources.contains(volume.key()) {
                    excluded.insert(volume.name);
                }
            }
        }
        excluded
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    pub(crate) fn change_backups(&mut self, change: &BackupChange) -> Outcome {
        match change {
            BackupChange::Configure(settings) => self.configure_backups(settings),
            BackupChange::Start | BackupChange::Retry | BackupChange::StartForRestorePoints
                if self.backups().are_held() =>
            {
                return Err(Conflict::Outdated);
            }
            BackupChange::Start => self.start_backup()?,
            BackupChange::StartForRestorePoints => self.start_for_restore_points()?,
            BackupChange::Retry => {
                let parts = self.backups().parts_to_retry().cloned().collect();
                if !self.backups().pending.is_empty() {
                    return Err(Conflict::Outdated);
                }
                self.start_parts(parts);
            }
            BackupChange::EndPart { run, part, result } => self.end_part(*run, part, result)?,
            BackupChange::Checked { location, result } => {
                let settings = self.backups().settings.as_ref();
                if settings.is_none_or(|it| it.repository.location != *location) {
                    return Err(Conflict::Outdated);
                }
                let now = self.clock().wall;
                self.backups_mut().record(&BackupPart::Check, result, now);
            }
            BackupChange::MarkLost(ids) => {
                let Backups {
                    snapshots, lost, ..
                } = self.backups_mut();
                move_snapshots(ids, snapshots, lost);
                lost.drain(..lost.len().saturating_sub(LOST_MAX));
            }
            BackupChange::MarkFound(ids) => {
                let Backups {
                    snapshots, lost, ..
                } = self.backups_mut();
                move_snapshots(ids, lost, snapshots);
            }
        }
        Ok(Event::VolumesChanged)
    }

    fn configure_backups(&mut self, settings: &BackupSettings) {
        let backups = self.backups_mut();
        let location = backups.settings.as_ref().map(|it| &it.repository.location);

        if location != Some(&settings.repository.location) {
            let mut former = std::mem::take(&mut backups.former);
            if let Some(location) = location.cloned() {
                let snapshots = std::mem::take(&mut backups.snapshots);
                former.push(FormerRepository {
                    location,
                    snapshots,
                    damage: backups.damage.take(),
                });
            }

            let is_new_target =
                |it: &mut FormerRepository| it.location == settings.repository.location;
            let known = former.extract_if(.., is_new_target).next();
            let damage = known.as_ref().and_then(|it| it.damage.clone());
            let snapshots = known.map(|it| it.snapshots).unwrap_or_default();

            *backups = Backups {
                snapshots,
                damage,
                former,
                stolen: std::mem::take(&mut backups.stolen),
                run: backups.run,
                excluded: std::mem::take(&mut backups.excluded),
                ..Backups::default()
            };
        }
        backups.settings = Some(settings.clone());
    }

    /// Only the spec of a service has `x-backup: false`, so call this before that is dropped.
    pub(super) fn remember_excluded_volumes(&mut self) {
        let excluded = self.excluded_from_backups();
        if excluded != self.backups().excluded {
            self.backups_mut().excluded = excluded;
        }
    }

    pub(super) fn hold_backups(&mut self) {
        let backups = self.backups_mut();
        backups.pending.clear();
        backups.failures.clear();
        backups.damage = None;

        if let Some(settings) = &backups.settings {
            let access_key = settings.repository.access_key();
            backups.stolen.access_keys.extend(access_key.cloned());
            backups.stolen.passphrases.push(settings.passphrase.clone());
        }
        backups.stolen.locations = backups.locations().cloned().collect();
    }

    fn start_backup(&mut self) -> Result<(), Conflict> {
        self.backups().settings.as_ref().ok_or(Conflict::Outdated)?;

        let excluded = self.excluded_from_backups();
        let mut parts = BTreeSet::from([BackupPart::Cleanup]);
        for group in volume_groups::groups(self) {
            let volumes = &group.volumes - &excluded;
            if !volumes.is_empty() {
                let name = volume_groups::main_volume(&volumes);
                parts.insert(BackupPart::Volumes(name.clone()));
            }
        }

        let now = self.clock().wall;
        let backups = self.backups_mut();
        backups.excluded = excluded;
        backups.started_at = Some(now);
        backups
            .failures
            .retain(|it, _| parts.contains(it) || !matches!(it, BackupPart::Volumes(_)));

        self.start_parts(parts);
        Ok(())
    }

    fn start_for_restore_points(&mut self) -> Result<(), Conflict> {
        if !self.backups().pending.is_empty() {
            return Err(Conflict::Outdated);
        }

        self.remember_excluded_volumes();
        self.start_run(BTreeSet::new());
        Ok(())
    }

    fn start_parts(&mut self, mut parts: BTreeSet<BackupPart>) {
        // Only a saved state makes the new snapshots known to `skep restore`.
        parts.insert(BackupPart::State);
        // A new snapshot may refer to damaged files of earlier ones.
        parts.insert(BackupPart::Check);

        self.start_run(parts);
    }

    fn start_run(&mut self, mut parts: BTreeSet<BackupPart>) {
        parts.extend(self.snapshots_due());

        let now = self.clock().wall;
        let backups = self.backups_mut();
        backups.run += 1;
        backups.ended_at = now;
        backups.pending = parts;
    }

    fn end_part(
        &mut self,
        run: u64,
        part: &BackupPart,
        result: &PartResult,
    ) -> Result<(), Conflict> {
        if self.backups().run != run || !self.backups().pending.contains(part) {
            return Err(Conflict::Outdated);
        }

        // The leader repeats the part on the new primary.
        if let Some(snapshot) = &result.snapshot
            && let mut volumes = snapshot.volumes.iter()
            && volumes.any(|it| self.primary(it) != Some(snapshot.node))
        {
            return Err(Conflict::Outdated);
        }

        let now = self.clock().wall;
        let backups = self.backups_mut();
        backups.pending.remove(part);
        backups.record(part, result, now);

        if let Some(snapshot) = &result.snapshot {
            self.add_backup_to_points(run, snapshot);
        }
        Ok(())
    }

    /// Call this for a state from the repository, which was saved in the middle of a run. The
    /// repository may have another address now, or be a copy.
    pub(crate) fn continue_backups_in(&mut self, repository: &BackupRepository) {
        let backups = self.backups_mut();
        backups.pending.clear();

        if let Some(settings) = &mut backups.settings {
            settings.repository = BackupRepository {
                password: settings.repository.password.clone(),
                ..repository.clone()
            };
        }
    }

    fn backups_mut(&mut self) -> &mut Backups {
        Arc::make_mut(&mut self.tables.backups)
    }
}

/// In both lists, the oldest comes first.
fn move_snapshots(ids: &[BackupId], from: &mut Vec<Backup>, to: &mut Vec<Backup>) {
    for snapshot in from.extract_if(.., |it| ids.contains(&it.id)) {
        let previous = to.iter().rposition(|it| it.time <= snapshot.time);
        to.insert(previous.map_or(0, |it| it + 1), snapshot);
    }
}
