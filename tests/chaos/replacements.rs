//! The harm of a fault: it may replace the tasks of the nodes that it affects, and no others.
//!
//! The service `idle` shows that. No command changes it during a round, and it is not rebalanced.

use crate::checks::eventually;
use crate::faults::Fault;
use crate::workload::try_command;
use crate::{HOSTS, workload::CREATE};
use anyhow::ensure;
use std::collections::BTreeMap;
use tests::cluster::{running, skep, text};
use tests::hosts::Lab;

/// One on each host but the last, which commands drain.
const REPLICAS: usize = HOSTS - 1;

/// The name of the node of each running task, by its ID.
pub(crate) struct IdleTasks(BTreeMap<String, String>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Replacements {
    pub(crate) replaced: usize,
    /// The tasks that were on the affected nodes.
    pub(crate) allowed: usize,
}

pub(crate) fn create_service(lab: &Lab) {
    let placement = format!("--no-rebalance --constraint node.hostname!=rasp{HOSTS}");
    skep(
        lab,
        &format!("{CREATE} idle --replicas {REPLICAS} {placement} box:1"),
    )
    .ok();
}

impl IdleTasks {
    pub(crate) fn now(lab: &Lab) -> IdleTasks {
        eventually(|| {
            let tasks = running(lab.host(1), "idle");
            ensure!(tasks.len() == REPLICAS, "idle does not have its tasks");
            let located = tasks
                .iter()
                .map(|it| (text(it, "ID").into(), text(it, "Node").into()));
            Ok(IdleTasks(located.collect()))
        })
    }

    /// Call this when the cluster has converged after the faults.
    pub(crate) fn check(&self, lab: &Lab, faults: &[Fault]) -> Replacements {
        let affected: Vec<&str> = faults
            .iter()
            .flat_map(Fault::affected_hosts)
            .map(|it| lab.host(it).name())
            .collect();
        let after = IdleTasks::now(lab);
        let replaced = self
            .0
            .iter()
            .filter(|(task, _)| !after.0.contains_key(*task));

        for (task, node) in replaced.clone() {
            assert!(
                affected.contains(&&**node),
                "{task} was replaced, but {node} had no fault"
            );
        }
        let replaced = replaced.count();
        if replaced > 0 {
            spread_again(lab);
        }

        let allowed = self
            .0
            .values()
            .filter(|it| affected.contains(&it.as_str()))
            .count();
        Replacements { replaced, allowed }
    }
}

/// Otherwise the tasks would gather on a few nodes, and most faults would miss them.
fn spread_again(lab: &Lab) {
    for replicas in [0, REPLICAS] {
        eventually(|| {
            ensure!(try_command(
                lab.host(1),
                &format!("service scale -d idle={replicas}")
            ));
            Ok(())
        });
        eventually(|| {
            ensure!(
                running(lab.host(1), "idle").len() == replicas,
                "idle is not scaled"
            );
            Ok(())
        });
    }
}
