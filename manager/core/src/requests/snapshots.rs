//! Requests that restore or remove a snapshot, whether it is on a node or in the backups.

use super::replications::{Proposal, check_not_moving, check_target, unleased_writer_risks};
use super::{Answer, backups, conflict};
use crate::planner::draft::Draft;
use crate::planner::replications::{expiry, failover};
use crate::state::change::Change;
use crate::state::lookup::{self, node_name};
use crate::state::restore_points::PointCopy;
use crate::state::snapshots::{Snapshot, SnapshotChange};
use crate::state::standbys::{Standby, StandbyChange};
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::volume_operations::{OperationChange, OperationKind};
use crate::state::{State, primaries};
use common::command::VolumeRestore;
use common::time::calendar::rfc3339;
use common::volume::lineage::{Lineage, Relation};
use common::volume::replication::{Restore, RestoreSource};
use common::volume::snapshot::SnapshotContent;
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{IdGen, Name, NodeId, SnapshotId, WallTime};
use std::collections::BTreeSet;

/// What a restore needs to know about a snapshot, wherever that is.
#[derive(Debug)]
pub(super) struct Restorable {
    pub(super) source: RestoreSource,
    pub(super) volumes: BTreeSet<VolumeName>,
    pub(super) time: Option<WallTime>,
    pub(super) size_bytes: u64,
    /// The node that becomes the primary.
    pub(super) target: NodeId,
    /// These changes must come first.
    pub(super) preparation: Vec<Change>,
    /// Why it may not have what a user expects.
    pub(super) doubts: Vec<String>,
}

/// What an ID stands for on the nodes.
#[derive(Clone, Copy)]
enum Found<'a> {
    Standby(&'a Standby),
    Snapshot(&'a Snapshot),
}

/// Starts to restore a volume. In its place, the others of its group come from the same snapshot.
pub fn restore(draft: &Draft<'_>, given: &VolumeRestore, ids: &mut IdGen) -> Answer<Proposal> {
    let state = draft.state;
    let name = VolumeName::new(given.volume.trim_end_matches('/'));
    let on_node = match &given.snapshot {
        Some(id) => find(state, id)?,
        None => None,
    };
    let snapshot = match on_node {
        Some(found) => restorable(draft, found, &name, given)?,
        None => backups::restorable(state, &name, given)?,
    };

    let (volumes, mut risks) = match &given.new_name {
        Some(new_name) => ([unused_name(state, new_name)?].into(), Vec::new()),
        None => plan_in_place(draft, &name, &snapshot)?,
    };
    risks.extend(snapshot.doubts);

    let is_whole = given.new_name.is_none() && snapshot.volumes.is_subset(&volumes);
    let restore = Restore {
        source: snapshot.source,
        saved_as: given.new_name.is_some().then_some(name),
        size_bytes: if is_whole { snapshot.size_bytes } else { 0 },
        keeps_existing: false,
    };

    let mut changes = snapshot.preparation;
    changes.push(Change::VolumeOperation(OperationChange::Start {
        id: ids.snapshot(),
        kind: OperationKind::Restore(restore),
        volumes,
        target: snapshot.target,
        epoch: draft.reported.next_epoch(state),
        rank: Vec::new(),
    }));
    Ok(Proposal {
        changes,
        risks,
        ..Proposal::default()
    })
}

pub fn remove(draft: &Draft<'_>, given: &str) -> Answer<Proposal> {
    let state = draft.state;
    let Some(found) = find(state, given)? else {
        let mut backups = state.backups().snapshots.iter();
        if !given.is_empty() && backups.any(|it| it.id.to_string().starts_with(given)) {
            return conflict(format!(
                "{given} is a backup, and those expire by the retention of `skep backup setup`"
            ));
        }
        return conflict(format!(
            "no such snapshot: {given} (see `skep snapshot ls`)"
        ));
    };

    let mut changes = found.retirement();
    changes.push(SnapshotChange::Remove(found.id()).into());
    state.dry_run(changes.clone())?;

    let mut risk = format!("this deletes {}", found.describe(state));
    if !is_contained_in_live_data(draft, found) {
        risk += ", which may have data that exists nowhere else";
    }
    if state.is_from_last_upgrade(&PointCopy::Snapshot(found.id())) {
        risk += ". Without it, `skep stack rollback --with-data` can't undo the last upgrade";
    }

    Ok(Proposal {
        changes,
        risks: vec![risk],
        ..Proposal::default()
    })
}

/// Returns those of `all` that a snapshot has, also as a path inside another one.
pub(super) fn saved_in(
    saved: &BTreeSet<VolumeName>,
    all: &BTreeSet<VolumeName>,
) -> BTreeSet<VolumeName> {
    let listed = all & saved;
    let is_saved = |volume: &&VolumeName| {
        listed.contains(volume) || listed.iter().any(|it| primaries::contains_path(it, volume))
    };
    all.iter().filter(is_saved).cloned().collect()
}

pub(crate) fn list(volumes: &BTreeSet<VolumeName>) -> String {
    let names = Vec::from_iter(volumes.iter().map(VolumeName::as_str));
    names.join(", ")
}

impl<'a> Found<'a> {
    fn id(self) -> SnapshotId {
        match self {
            Found::Standby(standby) => standby.id,
            Found::Snapshot(snapshot) => snapshot.id,
        }
    }

    fn node(self) -> NodeId {
        match self {
            Found::Standby(standby) => standby.node,
            Found::Snapshot(snapshot) => snapshot.node,
        }
    }

    fn volumes(self) -> &'a BTreeSet<VolumeName> {
        match self {
            Found::Standby(standby) => &standby.volumes,
            Found::Snapshot(snapshot) => &snapshot.volumes,
        }
    }

    /// A standby must stop changing before its snapshot can be copied or deleted.
    fn retirement(self) -> Vec<Change> {
        match self {
            Found::Standby(standby) => vec![StandbyChange::Retire(standby.id).into()],
            Found::Snapshot(_) => Vec::new(),
        }
    }

    fn describe(self, state: &State) -> String {
        let what = match self {
            Found::Standby(_) => "the standby".to_owned(),
            Found::Snapshot(snapshot) => format!("snapshot {}", snapshot.id),
        };
        format!(
            "{what} of {} on {}",
            list(self.volumes()),
            node_name(state, self.node())
        )
    }
}

/// Returns `None` if no node has a snapshot whose ID begins like this.
fn find<'a>(state: &'a State, given: &str) -> Answer<Option<Found<'a>>> {
    let standbys = state.standbys().map(Found::Standby);
    let snapshots = state
        .snapshots()
        .filter(|it| it.is_listed())
        .map(Found::Snapshot);
    let is_meant = |id: String| !given.is_empty() && id.starts_with(given);

    let mut matching = standbys
        .chain(snapshots)
        .filter(|it| is_meant(it.id().to_string()));
    let first = matching.next();

    let mut backups = state.backups().snapshots.iter();
    let is_ambiguous = matching.next().is_some() || backups.any(|it| is_meant(it.id.to_string()));
    if first.is_some() && is_ambiguous {
        return conflict(format!("the IDs of several snapshots begin with {given}"));
    }
    Ok(first)
}

fn restorable(
    draft: &Draft<'_>,
    found: Found<'_>,
    volume: &VolumeName,
    given: &VolumeRestore,
) -> Answer<Restorable> {
    let state = draft.state;
    let id = found.id();
    let node = node_name(state, found.node());

    if !found
        .volumes()
        .iter()
        .any(|it| it == volume || primaries::contains_path(it, volume))
    {
        return conflict(format!("{} doesn't have {volume}", found.describe(state)));
    }
    if let Some(wanted) = &given.node
        && lookup::node(state, wanted)?.id != found.node()
    {
        return conflict(format!(
            "snapshot {id} is on {node}: restore it there, and then move the volume"
        ));
    }
    if !state.is_up(found.node()) {
        return conflict(format!(
            "snapshot {id} is on {node}, which is down: start it first"
        ));
    }

    let report = draft.reported.last_report_on(id);
    let Some(content) = report.and_then(|it| it.content.as_ref()) else {
        return conflict(match report.and_then(|it| it.failure.as_ref()) {
            Some(failure) => format!("snapshot {id} cannot be used on {node}: {}", failure.text),
            None => format!("{node} doesn't have a complete snapshot {id} at the moment"),
        });
    };

    Ok(Restorable {
        source: RestoreSource::Snapshot(id),
        volumes: found.volumes().clone(),
        time: match found {
            Found::Standby(_) => content.time,
            Found::Snapshot(snapshot) => snapshot.time,
        },
        size_bytes: content.size_bytes,
        target: found.node(),
        preparation: found.retirement(),
        doubts: empty_volumes(content),
    })
}

/// A node that had only some volumes of a group has made its snapshot with empty ones for the rest.
fn empty_volumes(content: &SnapshotContent) -> Vec<String> {
    let absent = content
        .lineages
        .iter()
        .filter(|(_, it)| content.is_plain && **it == Lineage::default());

    absent
        .map(|(name, _)| {
            format!(
                "the snapshot lacks {}, which will be empty",
                name.describe()
            )
        })
        .collect()
}

fn is_contained_in_live_data(draft: &Draft<'_>, found: Found<'_>) -> bool {
    let state = draft.state;
    let has_primary = |it| {
        state
            .primary(it)
            .is_some_and(|primary| state.is_up(primary))
    };
    let content = draft.reported.content_of(found.id());

    found.volumes().iter().all(has_primary)
        && content.is_some_and(|it| expiry::relation_to_live_data(draft, it) == Relation::Ancestor)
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
    snapshot: &Restorable,
) -> Answer<(BTreeSet<VolumeName>, Vec<String>)> {
    let state = draft.state;
    let node = node_name(state, snapshot.target);
    let when = snapshot
        .time
        .map_or_else(|| "a snapshot of unknown age".to_owned(), rfc3339);

    let Some(group) = volume_groups::group_of(state, name) else {
        if state.primary(name).is_some() {
            return conflict(format!(
                "{name} has a driver or options now, or shares its folder: restore it under \
                 another name with --as"
            ));
        }

        let mut volumes = snapshot.volumes.clone();
        volumes.retain(|it| state.primary(it).is_none());
        let mut risks = vec![format!("{} on {node} goes back to {when}", list(&volumes))];

        if let Some(other) = draft.reported.node_with_newest_data(state, name) {
            risks.push(format!(
                "{} has the newest data of {name}: to use that, just deploy its service",
                node_name(state, other)
            ));
        }
        return Ok((volumes, risks));
    };

    check_not_moving(state, &group)?;
    let volumes = saved_in(&snapshot.volumes, &group.volumes);
    if snapshot.target != group.primary {
        check_target(draft, &group, snapshot.target)?;
    }

    let mut risks = vec![format!(
        "{} goes back to {when}, on {node}. Its services restart, and the current data is kept as \
         a snapshot",
        list(&volumes)
    )];
    risks.extend(newer_data_elsewhere(draft, name, &group, snapshot));
    risks.extend(side_effects(state, &group, &volumes, snapshot.target));
    if !state.is_up(group.primary) {
        risks.extend(unleased_writer_risks(draft, &group, &volumes));
    }
    Ok((volumes, risks))
}

/// A user who replaces lost data by a backup may not know that a node still has some.
fn newer_data_elsewhere(
    draft: &Draft<'_>,
    name: &VolumeName,
    group: &VolumeGroup,
    restored: &Restorable,
) -> Option<String> {
    let state = draft.state;
    let is_backup = matches!(restored.source, RestoreSource::Backup(_));
    let is_lost = !state.is_up(group.primary) || failover::is_missing_on_primary(draft, group);
    let has_copy =
        state.standbys_of(name).next().is_some() || state.snapshots_of(name).next().is_some();

    (is_backup && is_lost && has_copy).then(|| {
        format!("a standby or a snapshot may have newer data: see `skep snapshot ls {name}`")
    })
}

/// Describes the volumes that a restore changes along the way, or leaves out.
fn side_effects(
    state: &State,
    group: &VolumeGroup,
    restored: &BTreeSet<VolumeName>,
    target: NodeId,
) -> Vec<String> {
    let mut risks = Vec::new();
    for missing in group.volumes.difference(restored) {
        let mut risk = format!(
            "the snapshot lacks {}, which stays as it is",
            missing.describe()
        );
        if target != group.primary {
            let node = node_name(state, target);
            risk += &format!(". Its service can't start until that is on {node} too");
        }
        risks.push(risk);
    }

    for other in state
        .volumes()
        .filter(|it| !group.volumes.contains(&it.name))
    {
        let mut records = restored.iter().filter_map(|it| state.volume(it));
        if target == group.primary && records.any(|it| volume_groups::share_files(it, other)) {
            risks.push(format!(
                "{} shares files with it, which go back too",
                other.name
            ));
        }
    }
    risks
}
