//! Requests for backups, and for restoring volumes from them.

use super::snapshots::{Restorable, list, saved_in};
use super::{Answer, conflict, invalid, thefts};
use crate::state::State;
use crate::state::backups::BackupChange;
use crate::state::change::Change;
use crate::state::lookup::{self, node_name};
use crate::state::volume_groups::{self};
use crate::state::volume_operations::{OperationChange, OperationKind};
use common::IdGen;
use common::backup::{Backup, BackupId, BackupRepository, BackupSettings, BackupSettingsUpdate};
use common::command::VolumeRestore;
use common::secret::Secret;
use common::time::calendar::rfc3339;
use common::volume::VolumeName;
use common::volume::replication::{Restore, RestoreSource};
use std::collections::BTreeSet;

const NOT_SET_UP: &str = "there is no target for backups: run `skep backup setup TARGET`";
pub(crate) const HELD: &str = "backups are on hold, because a thief can read the repository";
pub(crate) const HELD_REMEDY: &str = "first restore the volumes that you need from it. Then run \
    `skep backup setup TARGET` with an empty folder or bucket, a new passphrase, and a new key \
    for its server";

pub fn settings(state: &State) -> Answer<&BackupSettings> {
    match &state.backups().settings {
        Some(settings) => Ok(settings),
        None => conflict(NOT_SET_UP),
    }
}

/// Returns the new settings. The nodes get `random_password` if the repository is another one.
pub fn update_settings(
    state: &State,
    update: &BackupSettingsUpdate,
    random_password: Secret,
) -> Answer<BackupSettings> {
    let mut settings = match &update.repository {
        Some(given) => with_repository(state, given, random_password)?,
        None => settings(state)?.clone(),
    };
    update.apply_to(&mut settings);

    if settings.retention.last == 0 {
        return invalid("--keep-last must be at least 1");
    }
    if settings.max_pause.is_zero() {
        return invalid("--max-pause must be longer than 0s");
    }
    Ok(settings)
}

fn with_repository(
    state: &State,
    given: &BackupRepository,
    random_password: Secret,
) -> Answer<BackupSettings> {
    let passphrase = given.password.clone();
    let mut repository = BackupRepository {
        password: random_password,
        ..given.clone()
    };
    let Some(current) = &state.backups().settings else {
        thefts::check_keys_replaced(state)?;
        return Ok(BackupSettings::new(repository, passphrase));
    };

    // A user may return to a stolen repository for a restore, which holds the backups again.
    let stolen = &state.backups().stolen;
    if !stolen.locations.contains(&given.location) {
        thefts::check_keys_replaced(state)?;
        if stolen.passphrases.contains(&passphrase) {
            return conflict("a thief may have this passphrase: choose a new one");
        }
        if given
            .access_key()
            .is_some_and(|it| stolen.access_keys.contains(it))
        {
            return conflict(
                "a thief may have this SSH or S3 key, and could delete the new backups: revoke it \
                 on the server, and use a new one",
            );
        }
    } else if !stolen.passphrases.contains(&passphrase) {
        return conflict(
            "a thief can read this repository, whatever its passphrase is: choose an empty folder \
             or bucket",
        );
    }

    let is_restoring = state.volume_operations().any(|it| it.restore().is_some());
    if current.repository.location == given.location {
        // restic tries only the first twenty passwords of a repository.
        repository.password = current.repository.password.clone();
    } else if is_restoring {
        return conflict("a volume is being restored from the current target: wait for that");
    }

    Ok(BackupSettings {
        repository,
        passphrase,
        ..current.clone()
    })
}

pub fn start(state: &State) -> Answer<Change> {
    settings(state)?;
    if state.backups().are_held() {
        return conflict(format!("{HELD}: {HELD_REMEDY}"));
    }
    Ok(Change::Backup(BackupChange::Start))
}

/// Call this if a new target has backups already. It may be a stolen repository or a copy of one.
pub fn check_may_reuse_repository(state: &State) -> Answer<()> {
    if state.backups().has_had_theft() {
        return conflict(
            "this repository already has backups, so a thief may have its key: choose an empty \
             folder or bucket",
        );
    }
    Ok(())
}

pub fn repository_to_check(state: &State) -> Answer<BackupRepository> {
    // restic locks the whole repository for a check.
    if !state.backups().pending.is_empty() {
        return conflict("a backup is running: check the repository when it has ended");
    }
    Ok(settings(state)?.repository.clone())
}

/// Also fails for what an earlier check has found, and the last one could not find.
pub fn check_no_damage(state: &State) -> Answer<()> {
    match &state.backups().damage {
        Some(damage) => conflict(damage.to_string()),
        None => Ok(()),
    }
}

pub fn check_none_lost(lost: &[BackupId]) -> Answer<()> {
    if lost.is_empty() {
        return Ok(());
    }
    conflict(format!(
        "the repository has lost {} of its snapshots, which are no longer listed: mount its \
         disk and check again, or make new ones with `skep backup run`",
        lost.len()
    ))
}

/// Returns the backup that a restore of the volume uses.
pub(super) fn restorable(
    state: &State,
    name: &VolumeName,
    given: &VolumeRestore,
) -> Answer<Restorable> {
    if given.snapshot.is_none() && state.snapshots_of(name).next().is_none() {
        settings(state)?;
    }

    let backup = find_snapshot(state, name, given)?;
    let target = match &given.node {
        Some(node) => lookup::node(state, node)?.id,
        None => state.primary(name).unwrap_or(backup.node),
    };

    if state.node(target).is_none() {
        return conflict(format!(
            "the node that had {name} was removed: choose another one with --node"
        ));
    }
    if !state.is_up(target) {
        return conflict(format!(
            "{} is down: start it, or choose another node with --node",
            state.holder_name(name, target)
        ));
    }

    let group = volume_groups::group_of(state, name).filter(|_| given.new_name.is_none());
    let restored = group.map_or_else(|| [name.clone()].into(), |it| it.volumes);
    Ok(Restorable {
        source: RestoreSource::Backup(backup.id.clone()),
        volumes: backup.volumes.clone(),
        time: Some(backup.time),
        size_bytes: backup.size_bytes,
        target,
        preparation: Vec::new(),
        doubts: doubts(backup, &restored),
    })
}

fn find_snapshot<'a>(
    state: &'a State,
    volume: &VolumeName,
    given: &VolumeRestore,
) -> Answer<&'a Backup> {
    let is_wanted = |it: &&Backup| {
        it.volumes.contains(volume)
            && given
                .snapshot
                .as_ref()
                .is_none_or(|id| it.id.to_string().starts_with(id))
            && given.not_after.is_none_or(|time| it.time <= time)
    };

    match state.backups().snapshots.iter().rfind(is_wanted) {
        Some(snapshot) => Ok(snapshot),
        None if state.backups().snapshots_of(volume).next().is_none() => {
            conflict(match state.backups().former_location_of(volume) {
                Some(location) => format!(
                    "{volume} has snapshots only in the earlier repository {location}: return to \
                     that with `skep backup setup`"
                ),
                None => format!("{volume} has no such backup (see `skep snapshot ls {volume}`)"),
            })
        }
        None => conflict(format!(
            "{volume} has no such snapshot (see `skep snapshot ls {volume}`)"
        )),
    }
}

/// For a restored cluster: each primary gets the volumes that it lacks from their newest snapshot.
/// Returns the changes, and sentences that describe them.
pub(super) fn restore_lost_volumes(state: &State, ids: &mut IdGen) -> (Vec<Change>, Vec<String>) {
    let mut changes = Vec::new();
    let mut summary = Vec::new();

    for group in volume_groups::groups(state)
        .iter()
        .filter(|it| !it.is_busy(state))
    {
        let primary = state.holder_name(group.name(), group.primary);

        // Once tasks have written to the snapshot's data, the two histories cannot be joined.
        if let Some(standby) = group.standbys(state).next() {
            let name = group.name();
            let node = node_name(state, standby.node);
            summary.push(format!(
                "{name} is not restored yet, because its standby on {node} may be newer than the \
                 backup. If {primary} lacks the data, its tasks wait, and `skep why` shows which \
                 copy to continue with."
            ));
            continue;
        }

        let mut left = group.volumes.clone();

        // Volumes that have joined the group since may be in snapshots of their own.
        for snapshot in state.backups().snapshots.iter().rev() {
            let volumes = saved_in(&snapshot.volumes, &left);
            if volumes.is_empty() || state.node(group.primary).is_none() {
                continue;
            }
            left = &left - &volumes;

            let time = rfc3339(snapshot.time);
            summary.push(format!("{primary} gets {} as of {time}.", list(&volumes)));
            for doubt in doubts(snapshot, &volumes) {
                summary.push(format!("Warning: {doubt}."));
            }

            let restore = Restore {
                source: RestoreSource::Backup(snapshot.id.clone()),
                saved_as: None,
                size_bytes: if snapshot.volumes == volumes {
                    snapshot.size_bytes
                } else {
                    0
                },
                keeps_existing: true,
            };

            // The epoch stays, because no user has decided against a newer snapshot on some node.
            changes.push(Change::VolumeOperation(OperationChange::Start {
                id: ids.snapshot(),
                kind: OperationKind::Restore(restore),
                volumes,
                target: group.primary,
                epoch: 0,
                rank: Vec::new(),
            }));
        }

        if !left.is_empty() {
            summary.push(format!(
                "Not restored: {} on {primary}. If it is lost, tasks wait for `skep volume rm --forget`.",
                list(&left)
            ));
        }
    }

    let not_saved = state.not_saved_volumes();
    if !not_saved.is_empty() {
        summary.push(format!("In no backup: {}.", list(&not_saved)));
    }

    summary.push(
        "Mount all USB disks first, or their data is restored to the system disks.".to_owned(),
    );
    summary
        .push("A node that still has a volume keeps it. Backups don't include images.".to_owned());
    (changes, summary)
}

/// Returns why these volumes of the snapshot may not have what a user expects.
fn doubts(snapshot: &Backup, volumes: &BTreeSet<VolumeName>) -> Vec<String> {
    let id = &snapshot.id;
    let empty = snapshot.empty.intersection(volumes);
    let mut doubts: Vec<String> = empty
        .map(|it| format!("{it} is empty in the snapshot {id:.8}"))
        .collect();

    if snapshot.has_failed_hook {
        doubts.push(format!(
            "`x-before-backup` has failed for the snapshot {id:.8}"
        ));
    }
    doubts
}
