//! Requests for backups, and for restoring volumes from them.

use super::replications::{Proposal, check_not_moving, unleased_writer_risks};
use super::{Answer, conflict, invalid, thefts};
use crate::planner::draft::Draft;
use crate::planner::replications::{failover, target};
use crate::state::backups::BackupChange;
use crate::state::change::Change;
use crate::state::lookup::{self, node_name, service_name};
use crate::state::replications::ReplicationChange;
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::{State, homes};
use common::backup::{Backup, BackupId, BackupRepository, BackupSettings, BackupSettingsUpdate};
use common::command::VolumeRestore;
use common::secret::Secret;
use common::time::calendar::rfc3339;
use common::volume::replication::Restore;
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{IdGen, Name, NodeId};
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

    let is_restoring = state.replications().any(|it| it.restore.is_some());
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
            "this repository has backups already, so a thief may have its key: choose an empty \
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

/// Starts to restore a volume. In its place, the others of its group come from the same snapshot.
pub fn restore(draft: &Draft<'_>, given: &VolumeRestore, ids: &mut IdGen) -> Answer<Proposal> {
    let state = draft.state;
    settings(state)?;

    let name = VolumeName::new(given.volume.trim_end_matches('/'));
    let snapshot = find_snapshot(state, &name, given)?;
    let target = match &given.node {
        Some(node) => lookup::node(state, node)?.id,
        None => state.home(&name).unwrap_or(snapshot.node),
    };
    if state.node(target).is_none() {
        return conflict(format!(
            "the node that had {name} was removed: choose another one with --node"
        ));
    }
    if !state.is_up(target) {
        return conflict(format!(
            "{} is down: start it, or choose another node with --node",
            state.holder_name(&name, target)
        ));
    }

    let (saved, mut risks) = match &given.new_name {
        Some(_) => ([name.clone()].into(), Vec::new()),
        None => plan_in_place(draft, &name, snapshot, target)?,
    };
    risks.extend(doubts(state, snapshot, &saved));

    let mut restore = Restore::of(snapshot, &saved);
    let mut volumes = saved;
    if let Some(new_name) = &given.new_name {
        restore.saved_as = Some(name);
        volumes = [unused_name(state, new_name)?].into();
    }

    let change = ReplicationChange::Restore {
        id: ids.replication(),
        volumes,
        target,
        restore,
    };
    Ok(Proposal {
        changes: vec![Change::Replication(change)],
        risks,
        ..Proposal::default()
    })
}

fn find_snapshot<'a>(
    state: &'a State,
    volume: &VolumeName,
    given: &VolumeRestore,
) -> Answer<&'a Backup> {
    let is_wanted = |it: &&Backup| {
        it.volumes.contains(volume)
            && given.snapshot.as_ref().is_none_or(|id| id.matches(&it.id))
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
                None => format!("{volume} has no snapshot (see `skep backup ls`)"),
            })
        }
        None => conflict(format!(
            "{volume} has no such snapshot (see `skep backup ls {volume}`)"
        )),
    }
}

/// A restore that has failed leaves a record without data, whose name may be used again.
fn unused_name(state: &State, name: &Name) -> Answer<VolumeName> {
    let name = VolumeName::new(name.as_str());
    let is_used = state.volume(&name).is_some_and(|volume| {
        let mut phases = volume.holders.values().map(|it| it.phase);
        !volume.owners.is_empty() || phases.any(|it| it != VolumeHolderPhase::Expected)
    });

    if is_used {
        return conflict(format!("the volume {name} exists: choose another name"));
    }
    Ok(name)
}

/// Returns the volumes to restore, and the risks of that.
fn plan_in_place(
    draft: &Draft<'_>,
    name: &VolumeName,
    snapshot: &Backup,
    target: NodeId,
) -> Answer<(BTreeSet<VolumeName>, Vec<String>)> {
    let state = draft.state;

    let Some(group) = volume_groups::group_of(state, name) else {
        if state.home(name).is_some() {
            return conflict(format!(
                "{name} has a driver or options now, or shares its folder: restore it under \
                 another name with --as"
            ));
        }
        let mut volumes = snapshot.volumes.clone();
        volumes.retain(|it| state.home(it).is_none());

        let node = node_name(state, target);
        let risk = format!(
            "{} on {node} goes back to {}",
            list(&volumes),
            rfc3339(snapshot.time)
        );
        return Ok((volumes, vec![risk]));
    };
    check_not_moving(state, &group)?;
    let volumes = saved_in(snapshot, &group.volumes);

    if target != group.home
        && let Err(cause) = target::check_can_run(draft, &group, target)
        && !cause.is_temporary()
    {
        return conflict(format!("{} {cause}", node_name(state, target)));
    }

    let risks = risks_in_place(draft, &group, &volumes, snapshot, target);
    Ok((volumes, risks))
}

fn risks_in_place(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    volumes: &BTreeSet<VolumeName>,
    snapshot: &Backup,
    target: NodeId,
) -> Vec<String> {
    let state = draft.state;
    let home = state.holder_name(group.name(), group.home);

    let mut risks = vec![format!(
        "the data of {} goes back to {}; the current data stays on {home} until you remove it",
        list(volumes),
        rfc3339(snapshot.time)
    )];
    if target != group.home {
        risks.push(format!("{} becomes the home", node_name(state, target)));
    }
    for service in &group.services {
        risks.push(format!("{} restarts", service_name(state, *service)));
    }

    for other in state
        .volumes()
        .filter(|it| !group.volumes.contains(&it.name))
    {
        let mut restored = volumes.iter().filter_map(|it| state.volume(it));
        if target == group.home && restored.any(|it| volume_groups::share_files(it, other)) {
            risks.push(format!(
                "{} shares files with it, which go back too",
                other.name
            ));
        }
    }

    if !state.is_up(group.home) {
        risks.extend(unleased_writer_risks(draft, group, volumes));
    }
    if (!state.is_up(group.home) || failover::is_missing_at_home(draft, group))
        && let Some(newest) = failover::candidates(draft, group).first()
        && newest.point.wall >= snapshot.time
    {
        risks.push(format!(
            "{} has a standby of {}, which `skep volume failover {}` would use",
            node_name(state, newest.replication.target),
            rfc3339(newest.point.wall),
            group.name()
        ));
    }

    for missing in group.volumes.difference(volumes) {
        let missing = missing.describe();
        risks.push(format!(
            "the snapshot lacks {missing}, which stays on {home} as it is"
        ));
    }
    risks
}

/// For a restored cluster: each home gets the volumes that it lacks from their newest snapshot.
/// Returns the changes, and sentences that describe them.
pub(super) fn restore_lost_volumes(state: &State, ids: &mut IdGen) -> (Vec<Change>, Vec<String>) {
    let mut changes = Vec::new();
    let mut summary = Vec::new();

    for replication in state.replications().filter(|it| it.step.changes_home()) {
        changes.push(Change::Replication(ReplicationChange::Abort {
            id: replication.id,
            base: replication.version,
            reason: "the cluster was restored".to_owned(),
        }));
    }

    for group in volume_groups::groups(state) {
        let home = state.holder_name(group.name(), group.home);

        // Once tasks have written to the snapshot's data, the two histories cannot be joined.
        if let Some(standby) = group.standbys(state).next() {
            let name = group.name();
            let node = node_name(state, standby.target);
            summary.push(format!(
                "{name} is not restored yet, because its standby on {node} may be newer than the \
                 backup. If {home} lacks the data, its tasks wait until you choose: `skep volume \
                 failover {name}` if {node} still has its disk, or else `skep volume restore \
                 --node NODE {name}`."
            ));
            continue;
        }

        let mut left = group.volumes.clone();

        // Volumes that have joined the group since may be in snapshots of their own.
        for snapshot in state.backups().snapshots.iter().rev() {
            let volumes = saved_in(snapshot, &left);
            if volumes.is_empty() || state.node(group.home).is_none() {
                continue;
            }
            left = &left - &volumes;

            let time = rfc3339(snapshot.time);
            summary.push(format!("{home} gets {} as of {time}.", list(&volumes)));
            for doubt in doubts(state, snapshot, &volumes) {
                summary.push(format!("Warning: {doubt}."));
            }

            let restore = Restore {
                keeps_existing: true,
                ..Restore::of(snapshot, &volumes)
            };
            changes.push(Change::Replication(ReplicationChange::Restore {
                id: ids.replication(),
                volumes,
                target: group.home,
                restore,
            }));
        }

        if !left.is_empty() {
            summary.push(format!(
                "Not restored: {} on {home}. If it is lost, tasks wait for `skep volume rm --forget`.",
                list(&left)
            ));
        }
    }

    let not_saved = state.not_saved_volumes();
    if !not_saved.is_empty() {
        summary.push(format!("In no backup: {}.", list(&not_saved)));
    }

    summary.push("Mount all USB disks first, or their data is restored to the cards.".to_owned());
    summary.push("A node that still has a volume keeps it. Images are in no backup.".to_owned());
    (changes, summary)
}

/// Returns why these volumes of the snapshot may not have what a user expects.
fn doubts(state: &State, snapshot: &Backup, volumes: &BTreeSet<VolumeName>) -> Vec<String> {
    let id = &snapshot.id;
    let empty = snapshot.empty.intersection(volumes);
    let mut doubts: Vec<String> = empty
        .map(|it| format!("{it} is empty in the snapshot {id:.8}"))
        .collect();

    if let Some(volume) = volumes
        .iter()
        .find(|it| state.has_undone_writes(snapshot, it))
    {
        let mut doubt = format!(
            "the snapshot {id:.8} has changes to {volume} that you have undone since, by going \
             back to older data"
        );
        if let Some(best) = state
            .best_snapshot(volume)
            .filter(|it| !state.has_undone_writes(it, volume))
        {
            let time = rfc3339(best.time);
            doubt += &format!(
                "; `--snapshot {:.8}`, of {time}, does not have them",
                best.id
            );
        }
        doubts.push(doubt);
    }

    if snapshot.has_failed_hook {
        doubts.push(format!(
            "`x-before-backup` has failed for the snapshot {id:.8}"
        ));
    }
    doubts
}

/// Returns those of `all` that the snapshot has, also as a path inside another one.
fn saved_in(snapshot: &Backup, all: &BTreeSet<VolumeName>) -> BTreeSet<VolumeName> {
    let listed = all & &snapshot.volumes;
    let is_saved = |volume: &&VolumeName| {
        listed.contains(volume) || listed.iter().any(|it| homes::contains_path(it, volume))
    };
    all.iter().filter(is_saved).cloned().collect()
}

fn list(volumes: &BTreeSet<VolumeName>) -> String {
    let names: Vec<&str> = volumes.iter().map(VolumeName::as_str).collect();
    names.join(", ")
}
