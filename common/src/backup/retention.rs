//! Decides which snapshots are kept.

use super::{Backup, BackupId};
use crate::WallTime;
use crate::time::calendar::month;
use crate::volume::VolumeName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const DAY_MILLIS: u64 = 86_400_000;
/// The first day of 1970 was a Thursday, and weeks begin on Monday.
const DAYS_SINCE_MONDAY: u64 = 3;

/// How many snapshots are kept: the latest ones, and daily, weekly and monthly ones. As in restic,
/// only those days, weeks and months count that have a snapshot. They are in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub last: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
}

impl Retention {
    /// `snapshots` are in the order in which they were made, which holds even if a clock was wrong.
    ///
    /// Each volume has its own history. So one whose backups fail keeps its old snapshots.
    pub fn expired(self, snapshots: &[Backup]) -> Vec<BackupId> {
        let mut histories: BTreeMap<Option<&VolumeName>, Vec<&Backup>> = BTreeMap::new();
        for snapshot in snapshots.iter().rev() {
            if snapshot.volumes.is_empty() {
                histories.entry(None).or_default().push(snapshot);
            }
            for volume in &snapshot.volumes {
                histories.entry(Some(volume)).or_default().push(snapshot);
            }
        }

        let kept: BTreeSet<&BackupId> = histories
            .iter()
            .flat_map(|(volume, history)| self.kept(*volume, history))
            .map(|it| &it.id)
            .collect();
        let all = snapshots.iter().map(|it| &it.id);
        all.filter(|it| !kept.contains(it)).cloned().collect()
    }

    fn kept<'a>(self, volume: Option<&VolumeName>, newest_first: &[&'a Backup]) -> Vec<&'a Backup> {
        let last = self.last.max(1) as usize;
        let mut kept: Vec<&Backup> = newest_first.iter().copied().take(last).collect();

        kept.extend(newest_of_periods(newest_first, self.daily, day));
        kept.extend(newest_of_periods(newest_first, self.weekly, week));
        kept.extend(newest_of_periods(newest_first, self.monthly, month));

        // A disk that is not mounted can look like an empty volume for months.
        let is_empty = |it: &Backup| volume.is_some_and(|volume| it.empty.contains(volume));
        let with_data = || newest_first.iter().copied().filter(|it| !is_empty(it));
        kept.extend(with_data().next());
        kept.extend(with_data().find(|it| !it.has_failed_hook));
        kept
    }
}

fn newest_of_periods<'a, P: PartialEq>(
    newest_first: &[&'a Backup],
    count: u32,
    period_of: fn(WallTime) -> P,
) -> Vec<&'a Backup> {
    let mut newest = newest_first.to_vec();
    newest.dedup_by_key(|it| period_of(it.time));
    newest.truncate(count as usize);
    newest
}

fn day(time: WallTime) -> u64 {
    time.0 / DAY_MILLIS
}

fn week(time: WallTime) -> u64 {
    (day(time) + DAYS_SINCE_MONDAY) / 7
}

impl Default for Retention {
    fn default() -> Retention {
        Retention {
            last: 3,
            daily: 7,
            weekly: 4,
            monthly: 6,
        }
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Retention {
            last,
            daily,
            weekly,
            monthly,
        } = self;
        write!(
            f,
            "the last {last}, {daily} daily, {weekly} weekly and {monthly} monthly"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    const TWO_DAYS: Retention = Retention {
        last: 1,
        daily: 2,
        weekly: 0,
        monthly: 0,
    };

    fn snapshot(day: u64, volume: &str) -> Backup {
        Backup {
            id: format!("{day:04}{:04}", volume.len()).parse().unwrap(),
            time: WallTime(day * DAY_MILLIS),
            volumes: [VolumeName::new(volume)].into(),
            node: NodeId(1),
            empty: BTreeSet::new(),
            has_failed_hook: false,
            size_bytes: 1,
        }
    }

    fn kept_days(retention: Retention, snapshots: &[Backup]) -> Vec<u64> {
        let expired = retention.expired(snapshots);
        let kept = snapshots.iter().filter(|it| !expired.contains(&it.id));
        kept.map(|it| day(it.time)).collect()
    }

    #[test]
    fn the_last_snapshot_of_each_period_stays() {
        let daily: Vec<Backup> = (0..70).map(|it| snapshot(it, "db")).collect();
        let retention = Retention {
            weekly: 3,
            monthly: 3,
            ..TWO_DAYS
        };

        // January and February end on the days 30 and 58. The days 59 and 66 are Sundays.
        assert_eq!(kept_days(retention, &daily), [30, 58, 59, 66, 68, 69]);
    }

    #[test]
    fn a_volume_whose_backups_fail_keeps_its_snapshots() {
        let mut snapshots = vec![snapshot(0, "photos"), snapshot(1, "photos")];
        snapshots.extend((2..9).map(|it| snapshot(it, "db")));

        assert_eq!(kept_days(TWO_DAYS, &snapshots), [0, 1, 7, 8]);
    }

    #[test]
    fn doubtful_snapshots_do_not_replace_the_last_good_one() {
        let mut snapshots: Vec<Backup> = (0..9).map(|it| snapshot(it, "db")).collect();
        for (day, snapshot) in snapshots.iter_mut().enumerate() {
            snapshot.volumes.insert(VolumeName::new("settings"));
            snapshot.has_failed_hook = day > 1;
            if day > 3 {
                snapshot.empty.insert(VolumeName::new("db"));
            }
        }

        assert_eq!(kept_days(TWO_DAYS, &snapshots), [1, 3, 7, 8]);
    }
}
