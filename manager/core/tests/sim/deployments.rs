//! Deployments with a migration, while leaders, nodes and users get in their way.

use crate::bootstrap;
use crate::world::World;
use crate::{faults, users};
use common::command::Command;
use common::container::ContainerSpec;
use common::image::ImageRef;
use common::service::{Dependency, DependencyCondition, Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::task::TaskState;
use common::{IdGen, Name, NodeId, TaskId};
use manager_core::features::deployments;
use manager_core::requests::{self, stacks};
use manager_core::state::State;
use manager_core::state::deployments::{DeploymentStep, StopReason};
use manager_core::status::{self, Quorum};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SEEDS: u64 = 120;
const TICK_MS: u64 = 100;
const JOB: &str = "shop_web-before-update";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    RolledOut,
    Cancelled,
    JobRemoved,
    MigrationFailed,
}

#[test]
fn a_migration_runs_at_most_once_and_before_its_rollout() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut case = Case::migrating(seed);
        for _ in 0..60 {
            case.disturb();
            case.tick();
        }
        case.recover();
        outcomes.insert(case.outcome());
    }

    // Otherwise the faults would have missed the migration.
    let all = [
        Outcome::RolledOut,
        Outcome::Cancelled,
        Outcome::JobRemoved,
        Outcome::MigrationFailed,
    ];
    assert_eq!(outcomes, BTreeSet::from(all));
}

#[test]
fn the_next_leader_finishes_a_deployment() {
    for seed in 0..10 {
        let mut case = Case::migrating(seed);
        faults::lose_leader(&mut case.world);
        case.recover();

        assert_eq!(case.outcome(), Outcome::RolledOut, "seed {seed}");
    }
}

#[test]
fn a_deployment_that_was_planned_before_another_one_began_is_refused() {
    let mut case = Case::deployed(0);
    let mut without_migration = case.stack(3);
    without_migration.migrations.clear();
    let late = stacks::deploy(
        case.state(),
        without_migration,
        false,
        &mut IdGen::from_seed(1),
    );

    case.deploy(2);

    let late = late.expect("no other deployment had begun");
    assert!(case.state().dry_run(late.changes).is_err());
}

#[test]
fn a_migration_waits_for_the_end_of_the_previous_rollout() {
    let mut case = Case::migrating(0);
    case.run_until_rollout();

    let mut ids = IdGen::from_seed(1);
    let refusal = stacks::deploy(case.state(), case.stack(3), false, &mut ids).unwrap_err();
    assert!(
        refusal.to_string().contains("still being updated"),
        "{refusal}"
    );

    let repeated = stacks::deploy(case.state(), case.stack(2), false, &mut ids).unwrap();
    assert_eq!(
        repeated.changes,
        [],
        "it must not replace the running deployment"
    );
}

#[test]
fn a_failed_rollout_keeps_its_job_but_not_the_leader_busy() {
    let mut case = Case::migrating(0);
    case.run_until_rollout();
    assert!(deployments::is_in_progress(
        case.world.view().unwrap(),
        &name("shop")
    ));

    let rollback = requests::roll_back(case.state(), "shop_web", None).unwrap();
    case.world.commit_unconditionally(vec![rollback.change]);
    case.recover();

    assert_eq!(deployments::unfinished(case.state()).count(), 1);
    assert!(!deployments::is_in_progress(
        case.world.view().unwrap(),
        &name("shop")
    ));

    let problems = status::problems(case.world.view().unwrap(), Quorum::default());
    let of_stack = problems
        .iter()
        .find(|it| it.subject.to_string() == JOB)
        .unwrap();
    assert_eq!(
        of_stack.summary,
        "the rollout of stack shop has failed after its migration"
    );
    assert_eq!(
        of_stack.reason.as_deref(),
        Some("the data may not fit the version that runs now")
    );
}

#[test]
fn a_rollback_after_a_cancelled_deployment_keeps_the_running_version() {
    let mut case = Case::migrating(0);
    case.recover();
    case.deploy(3);
    let cancelled = stacks::cancel(case.state(), &name("shop")).unwrap();
    case.world.commit_unconditionally(cancelled);

    let rollback = stacks::roll_back(case.state(), &name("shop"), None, &mut IdGen::from_seed(1));
    case.world.commit_unconditionally(rollback.unwrap().changes);

    assert_eq!(case.version(), Some(2));
}

#[test]
fn a_stack_can_be_deployed_again_after_a_cancelled_deployment() {
    let mut case = Case::migrating(0);
    let cancelled = stacks::cancel(case.state(), &name("shop")).expect("it migrates");
    case.world.commit_unconditionally(cancelled);
    case.recover();
    assert_eq!(case.outcome(), Outcome::Cancelled);
    assert_eq!(case.started_jobs.len(), 0);

    case.deploy(2);
    case.recover();
    assert_eq!(case.outcome(), Outcome::RolledOut);
}

#[test]
fn a_stopped_stack_stays_stopped_through_failures_until_it_is_deployed() {
    for seed in 0..10 {
        let mut case = Case::migrating(seed);
        assert!(stacks::stop_services(case.state(), &name("shop"), &[]).is_err());
        case.run_until_rollout();

        let stop = stacks::stop_services(case.state(), &name("shop"), &[]).unwrap();
        case.world.commit_unconditionally(stop);
        faults::lose_leader(&mut case.world);
        case.recover();
        assert_eq!(case.running_tasks(), 0, "seed {seed}");

        // The next version has a migration, which needs the database.
        case.started_jobs.clear();
        case.deploy(3);
        case.recover();
        assert_eq!(case.version(), Some(3), "seed {seed}");
        assert_eq!(case.running_tasks(), 2, "seed {seed}");
    }
}

struct Case {
    world: World,
    seed: u64,
    image: ImageRef,
    /// The tasks of the migration that have run.
    started_jobs: BTreeSet<TaskId>,
    has_migrated: bool,
}

impl Case {
    /// Version 1 runs, and its own migration is over.
    fn deployed(seed: u64) -> Case {
        let mut world = World::without_faults(seed);
        let mut case = Case {
            image: bootstrap::any_image(&mut world),
            world,
            seed,
            started_jobs: BTreeSet::new(),
            has_migrated: false,
        };
        case.world.run_for(10_000);

        case.deploy(1);
        case.recover();
        assert_eq!(case.version(), Some(1), "seed {seed}");

        case.started_jobs.clear();
        case.has_migrated = false;
        case
    }

    /// The cluster has just accepted version 2.
    fn migrating(seed: u64) -> Case {
        let mut case = Case::deployed(seed);
        case.deploy(2);
        case
    }

    fn stack(&self, version: u64) -> StackSpec {
        let service = |service_name| {
            let container = ContainerSpec::of_image(self.image.clone());
            let task = TaskSpec::of_container(container);
            ServiceSpec {
                stack: Some(name("shop")),
                ..ServiceSpec::new(name(service_name), Mode::Replicated { replicas: 1 }, task)
            }
        };

        let mut web = service("shop_web");
        web.labels.insert("version".to_owned(), version.to_string());
        Arc::make_mut(&mut web.task).container.args = Some(vec![version.to_string()]);
        web.depends_on.push(Dependency {
            service: name("shop_db"),
            condition: DependencyCondition::Started,
            required: true,
        });

        StackSpec {
            name: name("shop"),
            services: vec![service("shop_db"), web],
            migrations: BTreeMap::from([(name("shop_web"), vec!["migrate".to_owned()])]),
            configs: Vec::new(),
            networks: Vec::new(),
            prune: false,
            is_partial: false,
            file: Default::default(),
            node: None,
        }
    }

    fn deploy(&mut self, version: u64) {
        let mut ids = IdGen::from_seed(self.world.rng.next_u64());
        let command = users::deploy(self.stack(version), None);
        let decided = self.world.decide_with_consent(&command, &mut ids);

        let decision = decided
            .expect("there is a leader")
            .expect("the stack is valid");
        self.world.commit_unconditionally(decision.changes);
    }

    fn running_tasks(&self) -> usize {
        let services = stacks::services(self.state(), &name("shop"));
        let tasks = services.iter().flat_map(|it| self.state().tasks_of(it.id));
        tasks
            .filter(|it| it.status.state == TaskState::Running)
            .count()
    }

    fn disturb(&mut self) {
        let shop = name("shop");
        let deployment = self.state().deployment(&shop).expect("the stack exists");
        if deployment.is_migrating() {
            let mut ids = IdGen::from_seed(0);
            assert!(stacks::deploy(self.state(), self.stack(3), false, &mut ids).is_err());
            assert!(stacks::roll_back(self.state(), &shop, Some(1), &mut ids).is_err());
        }

        let node = NodeId(self.world.between(1, self.world.machines.len() as u64));
        match self.world.rng.below(100) {
            0..=3 => faults::lose_leader(&mut self.world),
            4..=7 if node != bootstrap::STEADY_NODE => faults::lose_machine(&mut self.world, node),
            8..=11 => faults::power_on(&mut self.world),
            12 => self
                .world
                .execute(&Command::CancelDeployment { stack: shop }),
            13 => {
                let services = vec![JOB.to_owned()];
                self.world.execute(&Command::RemoveServices { services });
            }
            _ => {}
        }
    }

    fn run_until_rollout(&mut self) {
        for _ in 0..300 {
            if self.version() == Some(2) {
                return;
            }
            self.tick();
        }
        panic!("the rollout has not begun");
    }

    fn recover(&mut self) {
        faults::power_on(&mut self.world);
        for _ in 0..90_000 / TICK_MS {
            self.tick();
        }
    }

    /// Lets a moment pass, and checks the rules.
    fn tick(&mut self) {
        self.world.run_for(TICK_MS);
        let violations: Vec<_> = self
            .world
            .violations
            .iter()
            .map(ToString::to_string)
            .collect();
        assert!(violations.is_empty(), "seed {}: {violations:?}", self.seed);
        self.observe_job();

        assert!(
            self.started_jobs.len() <= 1,
            "seed {}: it ran twice",
            self.seed
        );
        if self.version() == Some(2) {
            assert!(
                self.has_migrated,
                "seed {}: the rollout came first",
                self.seed
            );
        }
    }

    fn observe_job(&mut self) {
        let state = self.world.log.state();
        let Some(job) = state.service_named(JOB) else {
            return;
        };

        for task in state.tasks_of(job.id) {
            let is_complete = task.status.state == TaskState::Complete;
            self.has_migrated |= is_complete;
            if is_complete || task.ran.is_some() {
                self.started_jobs.insert(task.id);
            }
        }
    }

    /// Checks that the deployment has ended, and that the status tells the truth about it.
    fn outcome(&self) -> Outcome {
        let seed = self.seed;
        let state = self.state();
        assert_eq!(deployments::unfinished(state).count(), 0, "seed {seed}");

        let deployment = state.deployment(&name("shop")).expect("the stack exists");
        let outcome = match &deployment.step {
            DeploymentStep::Rollout(_) => Outcome::RolledOut,
            DeploymentStep::Stopped(StopReason::Cancelled) => Outcome::Cancelled,
            DeploymentStep::Stopped(StopReason::JobRemoved) => Outcome::JobRemoved,
            DeploymentStep::Stopped(StopReason::MigrationFailed(_)) => Outcome::MigrationFailed,
            step @ (DeploymentStep::Stopped(
                StopReason::RolloutRefused(_) | StopReason::DataRollbackFailed(_),
            )
            | DeploymentStep::DataRollback(_)
            | DeploymentStep::Migration(_)) => panic!("seed {seed}: {step:?}"),
        };

        let version = if outcome == Outcome::RolledOut { 2 } else { 1 };
        assert_eq!(self.version(), Some(version), "seed {seed}");
        assert_eq!(
            state.stack_history(&name("shop")).len() as u64,
            version,
            "seed {seed}"
        );

        let view = self.world.view().expect("there is a leader");
        let problems = status::problems(view, Quorum::default());
        let is_reported = problems.iter().any(|it| it.summary.contains("stack shop"));
        assert_eq!(
            is_reported,
            state.service_named(JOB).is_some(),
            "seed {seed}: {problems:?}"
        );
        outcome
    }

    fn version(&self) -> Option<u64> {
        let web = self.state().service_named("shop_web")?;
        web.spec.labels["version"].parse().ok()
    }

    fn state(&self) -> &State {
        self.world.log.state()
    }
}

fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}
