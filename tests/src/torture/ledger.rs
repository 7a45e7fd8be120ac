//! Records acknowledged writes, and writes with an unknown result.
//!
//! Each object has a stage, a number that only increases. One writer changes it, and waits for each
//! answer. So the stage in the cluster must lie between the last acknowledged and the last
//! attempted one. Comparing these numbers finds every lost write without stopping the writers.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The stage of a removed service. The stage of an existing one is its number of replicas.
pub(super) const REMOVED: u32 = u32::MAX;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ExpectedStage {
    pub acknowledged: u32,
    pub attempted: u32,
}

#[derive(Debug, Clone, Default)]
struct Inner {
    services: BTreeMap<String, ExpectedStage>,
    labels: BTreeMap<String, ExpectedStage>,
    counts: Counts,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub acknowledged: u64,
    /// Writes that failed or timed out. The cluster may have made them.
    pub unknown: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Service,
    Label,
}

/// Shared by writers and checks. The mutex is not held during requests.
#[derive(Debug, Default)]
pub struct Ledger {
    inner: Mutex<Inner>,
}

impl Ledger {
    /// Call it before the write is sent.
    pub(super) fn attempt(&self, kind: Kind, name: &str, stage: u32) {
        let mut inner = self.inner();
        let expected = inner.of(kind).entry(name.to_owned()).or_default();
        assert!(expected.attempted <= stage, "the stage of {name} decreases");
        expected.attempted = stage;
    }

    pub(super) fn acknowledge(&self, kind: Kind, name: &str, stage: u32) {
        let mut inner = self.inner();
        inner
            .of(kind)
            .entry(name.to_owned())
            .or_default()
            .acknowledged = stage;
        inner.counts.acknowledged += 1;
    }

    pub fn record_unknown(&self) {
        self.inner().counts.unknown += 1;
    }

    pub fn counts(&self) -> Counts {
        self.inner().counts
    }

    /// Only for objects of the calling writer.
    pub(super) fn expected_stage(&self, kind: Kind, name: &str) -> ExpectedStage {
        self.inner().of(kind).get(name).copied().unwrap_or_default()
    }

    /// Compares the ledger with the cluster's state from `read`. Writes that were acknowledged
    /// before the read must be there. Objects that no writer has attempted until now must not.
    pub(super) fn check<E>(
        &self,
        kind: Kind,
        read: impl FnOnce() -> Result<BTreeMap<String, u32>, E>,
    ) -> Result<Vec<String>, E> {
        let before = self.inner().of(kind).clone();
        let found = read()?;
        let after = self.inner().of(kind).clone();
        Ok(compare(&before, &found, &after))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        // A writer that panicked has failed the test. Its records are still correct.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn of(&mut self, kind: Kind) -> &mut BTreeMap<String, ExpectedStage> {
        match kind {
            Kind::Service => &mut self.services,
            Kind::Label => &mut self.labels,
        }
    }
}

fn compare(
    before: &BTreeMap<String, ExpectedStage>,
    found: &BTreeMap<String, u32>,
    after: &BTreeMap<String, ExpectedStage>,
) -> Vec<String> {
    let mut errors = Vec::new();
    for (name, expected) in before {
        let acknowledged = expected.acknowledged;
        let attempted = after
            .get(name)
            .map_or(expected.attempted, |it| it.attempted);
        let is_valid = match found.get(name) {
            // A removed object exists only if the removal was lost.
            Some(_) if acknowledged == REMOVED => false,
            Some(stage) => (acknowledged..=attempted).contains(stage),
            None => acknowledged == 0 || attempted == REMOVED,
        };
        if !is_valid {
            let found = found.get(name);
            errors.push(format!(
                "{name}: expected {acknowledged}..={attempted}, found {found:?}"
            ));
        }
    }
    let unknown = found.keys().filter(|it| !after.contains_key(*it));
    errors.extend(unknown.map(|name| format!("{name}: no writer created it")));
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_between_acknowledged_and_attempted_are_valid() {
        let stage = |acknowledged, attempted| ExpectedStage {
            acknowledged,
            attempted,
        };
        let cases = [
            (stage(0, 1), None, true),
            (stage(0, 1), Some(1), true),
            (stage(1, 2), Some(1), true),
            (stage(1, 2), Some(2), true),
            (stage(1, 2), None, false),
            (stage(2, 2), Some(1), false),
            (stage(2, 2), Some(3), false),
            (stage(2, REMOVED), None, true),
            (stage(2, REMOVED), Some(2), true),
            (stage(2, REMOVED), Some(1), false),
            (stage(REMOVED, REMOVED), None, true),
            (stage(REMOVED, REMOVED), Some(2), false),
        ];
        for (expected, found, is_valid) in cases {
            let ledger = BTreeMap::from([("a".to_owned(), expected)]);
            let state = found.map(|it| ("a".to_owned(), it)).into_iter().collect();
            let errors = compare(&ledger, &state, &ledger);
            assert_eq!(
                errors.is_empty(),
                is_valid,
                "{expected:?} {found:?}: {errors:?}"
            );
        }
        let found = BTreeMap::from([("b".to_owned(), 1)]);
        assert_eq!(compare(&BTreeMap::new(), &found, &BTreeMap::new()).len(), 1);
    }
}
