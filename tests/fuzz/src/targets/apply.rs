//! `State::apply` with any changes, also those that no leader would propose, and the planner on
//! the result. A panic in `apply` would stop all managers.

use crate::Verdict;
use crate::cluster::Cluster;
use crate::generator::generate;
use crate::stacks;
use common::ServiceId;
use common::service::ServiceSpec;
use common::stack::StackSpec;
use manager_core::state::change::{Atomicity, Change};
use serde::Deserialize;
use std::sync::LazyLock;
use std::time::Duration;

/// Ends a step, so that a mutation of one step leaves the others as they are.
const SEPARATOR: u8 = 0xff;
const STEPS_MAX: usize = 16;

static STACKS: LazyLock<Vec<StackSpec>> = LazyLock::new(|| {
    stacks::messages()
        .filter_map(|it| it.try_into().ok())
        .collect()
});

#[derive(Deserialize)]
enum Step {
    /// As a part of a plan.
    Change(Change),
    /// As the request of a user.
    Transaction(Vec<Change>),
    CreateService(Box<ServiceSpec>),
    /// Replaces the spec, except for what an update cannot change.
    UpdateService(ServiceId, Box<ServiceSpec>),
    Deploy(u8),
    RunTasks,
    Wait(Duration),
}

pub(crate) fn run(input: &[u8]) -> Verdict {
    let mut cluster = Cluster::example();

    for bytes in input.split(|it| *it == SEPARATOR).take(STEPS_MAX) {
        let step = generate(bytes, cluster.state());
        take(step, &mut cluster);
    }

    cluster.read_everything();
    cluster.check_snapshot();
    Verdict::Accepted
}

fn take(step: Step, cluster: &mut Cluster) {
    match step {
        Step::Change(change) => {
            cluster.request(Atomicity::BestEffort, vec![change]);
        }
        Step::Transaction(changes) => {
            cluster.request(Atomicity::AllOrNothing, changes);
        }
        Step::CreateService(spec) => {
            cluster.create_service(*spec);
        }
        Step::UpdateService(service, mut spec) => {
            let Some(old) = cluster.state().service(service) else {
                return;
            };
            spec.name = old.spec.name.clone();
            if !spec.mode.is_same_kind(old.spec.mode) {
                spec.mode = old.spec.mode;
            }

            let change = Change::SetServiceSpec {
                service,
                base: old.version,
                spec,
            };
            cluster.request(Atomicity::AllOrNothing, vec![change]);
        }
        Step::Deploy(number) => {
            cluster.deploy(STACKS[usize::from(number) % STACKS.len()].clone());
        }
        Step::RunTasks => cluster.run_tasks(),
        Step::Wait(duration) => cluster.wait(duration),
    }
}

/// The simplest change of each kind, and each stack. Then tasks run, and a minute passes.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // The first byte of a step is the position of its variant.
    let changes = (0..48).map(|variant| [0, variant]);
    let deployments = (0..8).map(|number| [4, number]);
    let afterwards = [SEPARATOR, 5, SEPARATOR, 6, 4];

    changes
        .chain(deployments)
        .map(|step| [&step[..], &afterwards].concat())
        .collect()
}
