//! Load balancing: each connection selects one of 60 slots, and each slot holds a task's address.
//! 60 has many divisors, so the shares are equal for most numbers of tasks.

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::net::Ipv4Addr;

pub const SLOTS: usize = 60;

/// Destination of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub address: Ipv4Addr,
    /// `None` keeps the destination port of the connection.
    pub port: Option<u16>,
}

/// The load-balancing table of one frontend. Each new connection goes to the target in one of its
/// slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BalancingTable(Box<[Option<Target>; SLOTS]>);

impl Default for BalancingTable {
    fn default() -> Self {
        BalancingTable(Box::new([None; SLOTS]))
    }
}

impl BalancingTable {
    /// Distributes the slots over new targets and changes as few slots as equal shares allow. Only
    /// the first 60 targets are used.
    pub fn rebalanced(&self, targets: &[Target]) -> BalancingTable {
        let targets = &targets[..targets.len().min(SLOTS)];
        let mut shares = self.shares(targets);
        let mut slots = BalancingTable::default();

        // A slot keeps its target until that target has its share.
        for (slot, old) in slots.0.iter_mut().zip(self.iter()) {
            if let Some(old) = old
                && let Some(index) = targets.iter().position(|it| *it == old)
                && shares[index] > 0
            {
                shares[index] -= 1;
                *slot = Some(old);
            }
        }

        // The other slots go to the targets that do not have their share yet.
        let mut missing = targets
            .iter()
            .zip(shares)
            .flat_map(|(target, count)| repeat_n(*target, count));
        for slot in slots.0.iter_mut().filter(|it| it.is_none()) {
            *slot = missing.next();
        }
        slots
    }

    /// Returns the number of slots for each target. If they cannot be equal, targets that already
    /// have more slots keep them.
    fn shares(&self, targets: &[Target]) -> Vec<usize> {
        if targets.is_empty() {
            return Vec::new();
        }

        let share_min = SLOTS / targets.len();
        let spare_slots = SLOTS % targets.len();
        let has_more = |index: &usize| self.slot_count(targets[*index]) > share_min;
        let (larger, smaller): (Vec<_>, Vec<_>) = (0..targets.len()).partition(has_more);

        let mut shares = vec![share_min; targets.len()];
        for index in larger.into_iter().chain(smaller).take(spare_slots) {
            shares[index] += 1;
        }
        shares
    }

    fn slot_count(&self, target: Target) -> usize {
        self.iter().filter(|it| *it == Some(target)).count()
    }

    pub fn set(&mut self, slot: usize, target: Target) {
        if let Some(it) = self.0.get_mut(slot) {
            *it = Some(target);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Option<Target>> {
        self.0.iter().copied()
    }

    /// Whether no slot has a target.
    pub fn is_empty(&self) -> bool {
        self.iter().all(|it| it.is_none())
    }

    /// Returns the distinct targets.
    pub fn targets(&self) -> BTreeSet<Target> {
        self.iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn targets(addresses: impl IntoIterator<Item = u8>) -> Vec<Target> {
        let target = |it| Target {
            address: [10, 0, 0, it].into(),
            port: None,
        };
        addresses.into_iter().map(target).collect()
    }

    /// (fewest slots of a target, most slots of a target)
    fn shares(slots: &BalancingTable) -> (usize, usize) {
        let mut shares = BTreeMap::<Target, usize>::new();
        for target in slots.iter().flatten() {
            *shares.entry(target).or_default() += 1;
        }
        let count = |it: Option<&usize>| it.copied().unwrap_or_default();
        (count(shares.values().min()), count(shares.values().max()))
    }

    #[test]
    fn shares_are_equal_and_few_slots_change() {
        // (old targets, new targets, fewest and most slots of a target, slots that change)
        for (before, after, expected, changed) in [
            (vec![], vec![], (0, 0), 0),
            (vec![], vec![1, 2, 3], (20, 20), 60),
            (vec![1, 2, 3], vec![1, 2, 3], (20, 20), 0),
            (vec![1, 2, 3], vec![3, 1, 2], (20, 20), 0),
            (vec![1, 2, 3], vec![1, 3], (30, 30), 20),
            (vec![1, 2, 3], vec![1, 2, 3, 4], (15, 15), 15),
            (vec![1, 2, 3], vec![1, 2, 4], (20, 20), 20),
            (
                vec![1, 2, 3, 4, 5, 6, 7],
                vec![1, 2, 3, 4, 5, 6, 7],
                (8, 9),
                0,
            ),
            (
                vec![1, 2, 3, 4, 5, 6, 7],
                vec![2, 3, 4, 5, 6, 7],
                (10, 10),
                9,
            ),
            (vec![1], vec![], (0, 0), 60),
            ((1..=61).collect(), (1..=61).collect(), (1, 1), 0),
        ] {
            let old = BalancingTable::default().rebalanced(&targets(before.clone()));
            let new = old.rebalanced(&targets(after.clone()));
            let differing = old
                .iter()
                .zip(new.iter())
                .filter(|(old, new)| old != new)
                .count();
            assert_eq!(
                (shares(&new), differing),
                (expected, changed),
                "{before:?} {after:?}"
            );
            assert_eq!(new.rebalanced(&targets(after)), new);
        }
    }
}
