//! The kept copies as users see them, and the losses of data that they have saved from.

use super::ClusterView;
use crate::planner::draft::Draft;
use crate::planner::replications::removal::{self, Fate, is_gone};
use crate::requests::kept_copies::{node_of, time};
use crate::state::kept_copies::KeptCopy;
use crate::state::volume_groups::main_volume;
use common::cluster::alert::{Problem, ProblemKind};
use common::formats::text::quoted;
use common::formats::units::display_bytes;
use common::time::calendar::rfc3339;
use common::volume::VolumeName;
use common::volume::kept::{KEPT_FOR, KeptReason};
use common::{NodeId, ReplicationId, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An emptied volume is a problem for this long. Its kept copy stays listed afterwards.
const EMPTIED_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptCopyView {
    pub id: ReplicationId,
    pub volumes: BTreeSet<VolumeName>,
    pub node: NodeId,
    pub node_name: String,
    /// The copy has no write from after this time.
    pub time: WallTime,
    pub size_bytes: Option<u64>,
    pub reason: KeptReason,
    /// It is `None` if the copy stays until a user removes it.
    pub expires_in: Option<Duration>,
}

pub fn kept_copies(view: ClusterView<'_>) -> Vec<KeptCopyView> {
    let all = view.state.kept_copies();

    view.with_draft(|draft| {
        let describe = |copy: &KeptCopy<'_>| KeptCopyView {
            id: copy.kept.id,
            volumes: removal::present_volumes(draft, copy),
            node: copy.node,
            node_name: node_of(view.state, copy),
            time: time(draft, copy),
            size_bytes: size_bytes(draft, &all, copy),
            reason: copy.kept.reason,
            expires_in: match removal::fate(draft, &all, copy) {
                Fate::Stays => None,
                Fate::Expires(at) => Some(at.since(view.now.at)),
                Fate::Empty => Some(Duration::ZERO),
            },
        };
        all.iter()
            .filter(|it| !is_gone(draft, it))
            .map(describe)
            .collect()
    })
}

/// Nodes do not measure data in its usual place. But a former home has about as much as its
/// standby, which was kept at the same moment.
fn size_bytes(draft: &Draft<'_>, all: &[KeptCopy<'_>], copy: &KeptCopy<'_>) -> Option<u64> {
    let is_its_standby = |it: &&KeptCopy<'_>| {
        removal::is_replica(it)
            && it.kept.version == copy.kept.version
            && it.kept.reason == copy.kept.reason
            && it.volumes == copy.volumes
    };
    std::iter::once(copy)
        .chain(all.iter().filter(is_its_standby))
        .find_map(|it| removal::size_bytes(draft, it))
}

pub(super) fn problems(view: ClusterView<'_>) -> Vec<Problem> {
    if view.state.volumes().next().is_none() {
        return Vec::new();
    }

    let mut all = view.state.kept_copies();
    view.with_draft(|draft| all.retain(|it| !is_gone(draft, it)));

    let mut subjects = BTreeSet::new();
    let mut problems = doubts_after_recovery(view, &all);

    // After several losses in a row, the first copy is the one with the real data.
    for copy in &all {
        let Some(what) = describe_loss(view, &all, copy) else {
            continue;
        };
        let name = main_volume(&copy.volumes);
        if !subjects.insert(name) {
            continue;
        }

        let id = copy.kept.id;
        let node = node_of(view.state, copy);
        let size = display_bytes(copy.kept.size_bytes.unwrap_or(0));

        // skep cannot tell which of several copies has the data that matters.
        let later = all.iter().filter(|it| {
            it.kept.reason == KeptReason::Emptied
                && it.volumes == copy.volumes
                && it.kept.version > copy.kept.version
        });
        let mut advice = match later.count() {
            0 => format!(
                "`skep volume kept use {id}` goes back to that, and `skep volume kept rm {id}` \
                 gives it up"
            ),
            count => format!(
                "there are {} such copies: choose one for `skep volume kept use` before it expires",
                count + 1
            ),
        };

        if copy.kept.reason == KeptReason::Emptied {
            advice += ". A copy lacks the files that were deleted before its time";
            if let Some(snapshot) = view
                .state
                .backups()
                .snapshots_of(name)
                .find(|it| it.time < copy.kept.time)
            {
                advice += &format!("; there is also a backup of {}", rfc3339(snapshot.time));
            }
        }

        problems.push(Problem {
            kind: ProblemKind::DataLost,
            subject: name.to_string(),
            summary: format!(
                "{name} {what}; {node} keeps its {size} as of {}",
                rfc3339(copy.kept.time)
            ),
            reason: Some(advice),
            command: format!("skep volume kept ls {}", quoted(name)),
        });
    }
    problems
}

/// Returns a problem for each volume whose data a user has yet to choose after a recovery.
fn doubts_after_recovery(view: ClusterView<'_>, all: &[KeptCopy<'_>]) -> Vec<Problem> {
    let state = view.state;
    let Some(time) = state.recovered_state_time() else {
        return Vec::new();
    };

    let mut by_volume: BTreeMap<&VolumeName, Vec<String>> = BTreeMap::new();
    for copy in all
        .iter()
        .filter(|it| it.kept.reason == KeptReason::Recovered)
    {
        let choice = format!(
            "If it was last used on {}, run `skep volume kept use {}`.",
            node_of(state, copy),
            copy.kept.id
        );
        by_volume
            .entry(main_volume(&copy.volumes))
            .or_default()
            .push(choice);
    }

    let describe = |(name, choices): (&VolumeName, Vec<String>)| {
        let home = state.holder_name(name, state.home(name)?);
        Some(Problem {
            kind: ProblemKind::OldData,
            subject: name.to_string(),
            summary: format!(
                "{name} may have old data on {home}, if it has moved after {}",
                rfc3339(time)
            ),
            reason: Some(format!(
                "the cluster was recovered with its state of that time. {} If the data on {home} \
                 is right, confirm that with `skep volume update --home {home} {}`",
                choices.join(" "),
                quoted(name)
            )),
            command: format!("skep volume kept ls {}", quoted(name)),
        })
    };
    by_volume.into_iter().filter_map(describe).collect()
}

/// Returns `None` unless the copy has saved from a loss of which a user should know.
fn describe_loss(
    view: ClusterView<'_>,
    all: &[KeptCopy<'_>],
    copy: &KeptCopy<'_>,
) -> Option<&'static str> {
    let kept = copy.kept;
    if kept.reason == KeptReason::WentBack {
        return Some("has gone back to older data, as after a start from an old image of a card");
    }

    if may_be_newer_than_home(view, all, copy) {
        return Some(
            "may have gone back to older data, as its home does not remember the last move",
        );
    }

    // The user has chosen other data since.
    let is_answer = |it: &KeptCopy<'_>| {
        matches!(
            it.kept.reason,
            KeptReason::HomeChanged | KeptReason::Restored
        ) && !removal::is_replica(it)
            && copy.volumes.is_subset(&it.volumes)
    };
    let answered_at = all
        .iter()
        .filter(|it| is_answer(it))
        .map(|it| it.kept.version)
        .max();
    if answered_at > Some(kept.version) {
        return None;
    }

    // An inbox is emptied daily, which is worth one alarm. A loss that a user has undone was no
    // routine.
    let is_precedent = |it: &KeptCopy<'_>| {
        it.kept.reason == KeptReason::Emptied
            && it.volumes == copy.volumes
            && it.kept.version < kept.version
            && Some(it.kept.version) > answered_at
            && kept.since < it.kept.since + KEPT_FOR
            && it.kept.size_bytes >= kept.size_bytes.map(|size| size / 2)
    };
    let is_news = view.now.at < kept.since + EMPTIED_SHOWN_FOR && !all.iter().any(is_precedent);
    (kept.reason == KeptReason::Emptied && is_news).then_some("was emptied or mostly replaced")
}

/// Whether the copy is what the last move has left, and the home may be from before that move. A
/// later copy is better evidence.
fn may_be_newer_than_home(
    view: ClusterView<'_>,
    all: &[KeptCopy<'_>],
    copy: &KeptCopy<'_>,
) -> bool {
    let name = main_volume(&copy.volumes);
    let is_later =
        |it: &KeptCopy<'_>| it.volumes.contains(name) && it.kept.version > copy.kept.version;

    copy.kept.reason == KeptReason::Moved
        && copy.replication.is_none()
        && !all.iter().any(is_later)
        && view.with_draft(|it| removal::has_home_forgotten(it, name))
}
