//! Joins the groups of one stack on one node, so that their standbys have the same point in time.
//!
//! Otherwise, after a failover, a database could list an upload that its folder lacks. Groups stay
//! apart if one would keep the other from failing over, such as with a device or a constraint.

use super::VolumeGroup;
use crate::state::State;
use common::volume::standby::StandbyPolicy;
use common::{Name, NodeId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// What joined groups have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    stack: &'a Name,
    primary: NodeId,
    is_automatic: bool,
    constraints: BTreeSet<String>,
}

pub(super) fn join(state: &State, groups: Vec<VolumeGroup>) -> Vec<VolumeGroup> {
    let mut joined: Vec<VolumeGroup> = Vec::new();
    let mut positions: BTreeMap<Key<'_>, usize> = BTreeMap::new();

    for group in groups {
        match key(state, &group).map(|it| positions.entry(it)) {
            Some(Entry::Occupied(position)) => add(state, &mut joined[*position.get()], group),
            Some(Entry::Vacant(position)) => {
                position.insert(joined.len());
                joined.push(group);
            }
            None => joined.push(group),
        }
    }
    joined
}

/// Returns `None` for a group that stays by itself.
fn key<'a>(state: &'a State, group: &VolumeGroup) -> Option<Key<'a>> {
    let (policy, _) = group.standby_policy(state)?;
    if policy.copies == 0 || !group.anchors.is_empty() || !group.exists(state) {
        return None;
    }

    let specs = || {
        group
            .services
            .iter()
            .filter_map(|it| Some(&state.service(*it)?.spec))
    };
    let stack = specs().next()?.stack.as_ref()?;

    // The volumes of a service's replicas are meant to be on different nodes.
    if group.is_of_one_replica || specs().any(|it| it.stack.as_ref() != Some(stack)) {
        return None;
    }

    Some(Key {
        stack,
        primary: group.primary,
        is_automatic: policy.is_automatic(),
        constraints: specs()
            .flat_map(|it| &it.task.constraints)
            .map(ToString::to_string)
            .collect(),
    })
}

fn add(state: &State, group: &mut VolumeGroup, other: VolumeGroup) {
    let policies = group.standby_policy(state).zip(other.standby_policy(state));
    group.of_stack = policies.map(|((own, origin), (theirs, _))| (combine(own, theirs), origin));

    group.volumes.extend(other.volumes);
    group.written.extend(other.written);
    group.services.extend(other.services);
    group.writers.extend(other.writers);
}

/// Of each setting, this takes the one that protects the data better.
fn combine(one: StandbyPolicy, other: StandbyPolicy) -> StandbyPolicy {
    StandbyPolicy {
        copies: one.copies.max(other.copies),
        every: one.every.min(other.every),
        max_pause: one.max_pause.max(other.max_pause),
        failover: one.failover,
        failover_after: one.failover_after.max(other.failover_after),
        max_loss: Some(one.loss_limit().min(other.loss_limit())),
    }
}
