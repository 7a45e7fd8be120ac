//! Jobs and migrations on a node that stops responding.

use crate::world::{World, spec};
use common::service::schedule::{RunState, Schedule};
use common::service::{Mode, RestartCondition, ServiceSpec, UPDATE_HOOK_LABEL};
use common::status::Progress;
use common::task::{Observation, TaskState};
use common::{NodeId, TaskId};
use expect_test::expect;
use manager_core::requests;
use manager_core::state::change::Change;
use manager_core::status::{self, Goal};
use std::assert_matches;
use std::sync::Arc;

const ONCE: Mode = Mode::ReplicatedJob {
    completions: 1,
    concurrent_max: 0,
};

fn on_rasp3(mut spec: ServiceSpec) -> World {
    let is_scheduled = spec.schedule.is_some();
    Arc::make_mut(&mut spec.task).constraints = vec!["node.role==worker".parse().expect("valid")];

    let mut cluster = World::with_leader(2, 1);
    cluster.deploy(spec);
    if is_scheduled {
        let run = requests::schedule::run_now(&cluster.state, "job");
        cluster.request(vec![run.expect("it has a schedule")]);
    }
    cluster.run(1_000);

    // A replacement would have a node to run on.
    cluster.join();
    cluster.run(1_000);
    cluster.created.clear();
    cluster
}

fn scheduled(mode: Mode) -> ServiceSpec {
    let mut spec = spec("job", mode);
    spec.schedule = Some(Schedule::new("0 3 1 1 *".parse().expect("a schedule")));
    Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::Never;
    spec
}

fn migration() -> ServiceSpec {
    let mut spec = spec("job", ONCE);
    spec.labels
        .insert(UPDATE_HOOK_LABEL.to_owned(), "web".to_owned());
    spec.task = Arc::new(spec.task.for_one_off());
    spec
}

fn task_on(cluster: &World, node: u64) -> Option<TaskId> {
    cluster
        .running("job")
        .find(|it| it.placement.node() == Some(NodeId(node)))
        .map(|it| it.id)
}

#[test]
fn a_short_pause_neither_stops_a_job_nor_starts_it_twice() {
    for spec in [
        spec("job", ONCE),
        scheduled(ONCE),
        scheduled(Mode::GlobalJob),
        migration(),
    ] {
        for pause in [1_300, 15_000] {
            let mut cluster = on_rasp3(spec.clone());
            let task = task_on(&cluster, 3).expect("the job runs");

            cluster.cut(&[3]);
            if let Some(other) = task_on(&cluster, 4) {
                cluster.report_to_leader(other, Observation::of(TaskState::Complete));
            }
            cluster.run(pause);
            assert!(!cluster.state.is_up(NodeId(3)), "it must get no traffic");

            cluster.heal(&[3]);
            cluster.run(90_000);
            assert_eq!(task_on(&cluster, 3), Some(task), "{spec:?}");
            assert_eq!(cluster.created, [], "{spec:?}");

            cluster.report_to_leader(task, Observation::of(TaskState::Complete));
            cluster.run(1_000);
            let runs = &cluster.service("job").schedule.runs;
            assert!(
                runs.iter().all(|it| it.state == RunState::Succeeded),
                "{runs:?}"
            );
        }
    }
}

#[test]
fn a_job_runs_again_after_a_minute() {
    let mut cluster = on_rasp3(spec("job", ONCE));

    cluster.cut(&[3]);
    cluster.run(20_000);
    expect![[r#"
        [
            "waits 41 s for its node, because the job may still run",
        ]
    "#]]
    .assert_debug_eq(&cluster.why("job"));

    let took = 20_000 + cluster.run_until(|it| task_on(it, 4).is_some());
    assert_eq!(took / 1_000, 60);
}

#[test]
fn a_migration_is_never_started_again() {
    let mut cluster = on_rasp3(migration());

    cluster.cut(&[3]);
    cluster.run(200_000);
    expect![[r#"
        [
            "waits for its node, because a migration must not run twice",
        ]
    "#]]
    .assert_debug_eq(&cluster.why("job"));

    let removal = requests::remove_node(&cluster.state, "rasp3", true);
    cluster.request(removal.expect("the node is down"));
    cluster.run(5_000);

    let status = status::service(cluster.view(), cluster.service("job"), Goal::Spec);
    assert_matches!(status.progress, Progress::Failed { .. });
    assert_eq!(cluster.created, []);
}

#[test]
fn a_new_migration_waits_for_a_removed_one_that_may_still_run() {
    let mut cluster = on_rasp3(migration());
    cluster.cut(&[3]);
    cluster.run(5_000);

    let old = cluster.service("job");
    cluster.request(vec![Change::RemoveService {
        service: old.id,
        base: old.version,
    }]);
    cluster.deploy(migration());
    cluster.run(200_000);
    assert_eq!(cluster.running("job").count(), 0);

    cluster.heal(&[3]);
    cluster.run_until(|it| it.running("job").count() == 1);
}
