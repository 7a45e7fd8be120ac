//! The order of the states of a volume. It depends on no clock, size or file time.
//!
//! The primary keeps a [`Marker`] next to the data, and counts each snapshot in it before a standby
//! commits that. The count goes back together with the data, as when a node boots from an old disk
//! image. So each run of the agent counts on a new *branch*, and so does each node that the data
//! arrives on. Two states then never get the same [`Lineage`].

use serde::{Deserialize, Serialize};

/// With no more branches than this, a marker fits into one disk sector.
const BRANCHES_MAX: usize = 32;

/// Identifies a state of a volume, and lists its ancestors. The default is an unknown state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The volume's [epoch](super::Volume::epoch) when it was in this state.
    pub epoch: u64,
    /// How many older branches are no longer listed.
    pub forgotten: u32,
    /// The oldest comes first.
    pub branches: Vec<Branch>,
    /// Set if the last branch isn't in any marker: the run of the agent that saw its writes.
    pub uncounted_in: Option<u64>,
}

/// The epoch, the number of branches, and the count on the last one.
pub type Rank = (u64, u64, u32);

/// A stretch of history on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    pub id: u32,
    /// How many snapshots had been taken on the branch, in this state or when the next one began.
    pub count: u32,
}

/// How a snapshot relates to later data. A group has the last relation that any volume has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// The data is in this state, or has been.
    Ancestor,
    Unknown,
    Diverged,
}

/// The record next to the live data of a volume. The data is in the state `lineage`, apart from
/// what has been written since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub lineage: Lineage,
    /// The run of the agent that began the last branch.
    run: u64,
    /// Nothing has been written since, for as long as the files have this fingerprint.
    fingerprint: Option<Fingerprint>,
}

/// A hash that changes with every write to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(pub u64);

/// What a node needs to update a marker.
#[derive(Debug, Clone, Copy, Default)]
pub struct Author {
    /// A random number that identifies the run of the agent.
    pub run: u64,
    pub epoch: u64,
    /// A random number, in case a branch begins.
    pub branch: u32,
}

impl Lineage {
    pub fn relation_to(&self, later: &Lineage) -> Relation {
        let Some(tip) = self.branches.last() else {
            return Relation::Unknown;
        };
        let Some(position) = (self.depth() - 1).checked_sub(later.forgotten.into()) else {
            return Relation::Unknown;
        };

        let same_depth = usize::try_from(position).ok();
        match same_depth.and_then(|it| later.branches.get(it)) {
            Some(branch) if branch.id == tip.id && branch.count >= tip.count => Relation::Ancestor,
            None if later.branches.is_empty() => Relation::Unknown,
            Some(_) | None => Relation::Diverged,
        }
    }

    pub fn is_ancestor_of(&self, later: &Lineage) -> bool {
        self.relation_to(later) == Relation::Ancestor
    }

    /// Sorts each state after its ancestors, and after the states that the cluster has abandoned.
    pub fn rank(&self) -> Rank {
        let count = self.branches.last().map_or(0, |it| it.count);
        (self.epoch, self.depth(), count)
    }

    /// Returns the last state that a marker has recorded.
    #[must_use]
    pub fn counted(&self) -> Lineage {
        let mut counted = self.clone();
        if counted.uncounted_in.take().is_some() {
            counted.branches.pop();
        }
        counted
    }

    /// Returns the state after writes that no marker has recorded.
    #[must_use]
    pub fn with_uncounted_writes(mut self, run: u64, branch: u32) -> Lineage {
        self.branches.push(Branch {
            id: branch,
            count: 1,
        });
        self.uncounted_in = Some(run);
        self
    }

    /// Returns the state that a primary's marker must have reached, before a sync may replace a
    /// standby's snapshot that is in this state.
    ///
    /// No marker can vouch for uncounted writes. The primary has them only as long as it is the
    /// same run of the agent or the same read-only disk. After that, it may be an old disk image.
    #[must_use]
    pub fn required_of_primary(&self, run: u64, is_read_only: bool) -> Lineage {
        let counted = self.counted();
        let has_never_had_marker = counted.branches.is_empty();

        if self.uncounted_in == Some(run) || is_read_only || has_never_had_marker {
            counted
        } else {
            self.clone()
        }
    }

    /// A snapshot may have one branch more than the marker that it came from.
    pub(super) fn is_plausible(&self) -> bool {
        self.branches.len() <= BRANCHES_MAX + 1
    }

    fn depth(&self) -> u64 {
        u64::from(self.forgotten) + self.branches.len() as u64
    }

    fn begin_branch(&mut self, author: Author) {
        self.epoch = self.epoch.max(author.epoch);
        self.uncounted_in = None;
        self.branches.push(Branch {
            id: author.branch,
            count: 0,
        });

        while self.branches.len() > BRANCHES_MAX {
            self.branches.remove(0);
            self.forgotten = self.forgotten.saturating_add(1);
        }
    }
}

impl Marker {
    /// Returns the marker for a snapshot that has just become the live data.
    pub fn of_installed(mut lineage: Lineage, author: Author, files: Fingerprint) -> Marker {
        lineage.begin_branch(author);
        Marker {
            lineage,
            run: author.run,
            fingerprint: Some(files),
        }
    }

    /// Counts a snapshot of the files, unless it equals the last one. They have a fingerprint only
    /// while nothing writes to them.
    pub fn count_snapshot(&mut self, author: Author, files: Option<Fingerprint>) {
        if files.is_some() && files == self.fingerprint {
            return;
        }

        let is_own_branch = self.run == author.run && self.lineage.epoch >= author.epoch;
        if !is_own_branch || self.lineage.branches.is_empty() {
            self.lineage.begin_branch(author);
            self.run = author.run;
        }

        let tip = self
            .lineage
            .branches
            .last_mut()
            .expect("a branch has begun");
        tip.count = tip.count.saturating_add(1);
        self.fingerprint = files;
    }

    /// Records that the files, which are at rest, still equal the snapshot.
    pub fn confirm(&mut self, snapshot: &Lineage, files: Fingerprint) {
        if self.lineage == *snapshot {
            self.fingerprint = Some(files);
        }
    }

    /// Returns the state of files that are no longer the live data.
    pub fn state_of(&self, files: Fingerprint, branch: u32) -> Lineage {
        let mut lineage = self.lineage.clone();
        if self.fingerprint != Some(files) {
            return lineage.with_uncounted_writes(self.run, branch);
        }

        // Data that was installed and never changed is still the snapshot that it came from.
        while let [_, .., tip] = lineage.branches[..]
            && tip.count == 0
        {
            lineage.branches.pop();
        }
        lineage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: Fingerprint = Fingerprint(1);
    const OTHER_FILES: Fingerprint = Fingerprint(2);

    fn author(run: u32) -> Author {
        Author {
            run: run.into(),
            epoch: 0,
            branch: run,
        }
    }

    fn snapshot(marker: &mut Marker, run: u32) -> Lineage {
        marker.count_snapshot(author(run), None);
        marker.lineage.clone()
    }

    #[test]
    fn an_old_disk_image_never_catches_up_by_counting() {
        let mut marker = Marker::default();
        let shared = snapshot(&mut marker, 1);
        let mut image = marker.clone();
        let newer = snapshot(&mut marker, 1);
        assert_eq!(newer.relation_to(&image.lineage), Relation::Diverged);

        for _ in 0..5 {
            snapshot(&mut image, 2);
        }
        assert_eq!(newer.relation_to(&image.lineage), Relation::Diverged);
        assert_eq!(shared.relation_to(&image.lineage), Relation::Ancestor);
    }

    #[test]
    fn replaced_files_are_an_ancestor_only_if_they_have_not_changed() {
        let mut former = Marker::default();
        former.count_snapshot(author(1), Some(FILES));
        let live = Marker::of_installed(former.lineage.clone(), author(2), OTHER_FILES).lineage;

        assert!(former.state_of(FILES, 3).is_ancestor_of(&live));

        let changed = former.state_of(OTHER_FILES, 3);
        assert_eq!(changed.relation_to(&live), Relation::Diverged);
        assert!(changed.counted().is_ancestor_of(&live));
    }

    #[test]
    fn installed_files_that_never_changed_equal_their_snapshot() {
        let restored = snapshot(&mut Marker::default(), 1);
        let marker = Marker::of_installed(restored.clone(), author(2), FILES);
        assert_eq!(marker.state_of(FILES, 3), restored);
    }

    #[test]
    fn nothing_is_known_about_a_snapshot_on_a_forgotten_branch() {
        let mut marker = Marker::default();
        let first = snapshot(&mut marker, 1);
        let second = snapshot(&mut marker, 2);
        for run in 3..=BRANCHES_MAX as u32 + 1 {
            snapshot(&mut marker, run);
        }

        assert_eq!(first.relation_to(&marker.lineage), Relation::Unknown);
        assert_eq!(second.relation_to(&marker.lineage), Relation::Ancestor);
    }
}
