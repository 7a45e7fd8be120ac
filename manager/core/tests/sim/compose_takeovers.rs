//! Takeovers from Docker Compose, while leaders, nodes and users get in their way.

use crate::bootstrap;
use crate::faults;
use crate::world::World;
use common::container::ContainerSpec;
use common::image::ImageRef;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::stack::compose_project::{ComposeContainer, ComposeData, ComposeProject};
use common::task::{Slot, TaskState};
use common::volume::standby::StandbyPolicy;
use common::volume::{VolumeName, anonymous};
use common::{IdGen, Name, NodeId};
use manager_core::features::compose_takeovers::{self, NextStep, NodeRequest};
use manager_core::requests::replications;
use manager_core::requests::stacks::{self, TakeoverPlan};
use manager_core::state::change::Change;
use manager_core::state::{State, homes};
use std::collections::BTreeSet;
use std::sync::Arc;

const SEEDS: u64 = 60;
const TICK_MS: u64 = 200;
const ANONYMOUS: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

#[test]
fn the_application_never_runs_twice_and_runs_once_in_the_end() {
    let mut outcomes = BTreeSet::new();

    for seed in 0..SEEDS {
        let mut case = Case::requested(seed);
        for _ in 0..40 {
            case.disturb();
            case.tick();
        }
        case.recover();

        assert_eq!(case.state().stacks_taking_over().count(), 0, "seed {seed}");
        let instances = case.running_tasks() + usize::from(case.is_container_running);
        assert_eq!(instances, 1, "seed {seed}");
        outcomes.insert(case.is_container_running);
    }

    assert_eq!(outcomes.len(), 2, "some are given back, and some are not");
}

#[test]
fn later_deployments_keep_the_anonymous_volume() {
    let mut case = Case::requested(0);
    case.recover();
    assert_eq!(case.volumes_of(Slot::Replica(1)), [ANONYMOUS]);
    assert_eq!(
        case.state().home(&VolumeName::new(ANONYMOUS)),
        Some(case.node)
    );

    assert_eq!(case.deployment(case.stack()), []);

    let removal = stacks::remove(case.state(), &["shop".to_owned()]).unwrap();
    case.world.commit_unconditionally(removal);
    case.recover();

    let again = case.deployment(case.stack());
    case.world.commit_unconditionally(again);
    assert_eq!(case.volumes_of(Slot::Replica(1)), [ANONYMOUS]);
}

#[test]
fn data_cannot_move_while_the_old_container_may_need_it_again() {
    let mut case = Case::requested(0);
    let other = case.state().nodes().find(|it| it.id != case.node);
    let other = other.unwrap().name.to_string();

    let try_move = |case: &Case| {
        let mut ids = IdGen::from_seed(0);
        let view = case.world.view().unwrap();
        let moved = view.with_draft(|it| replications::start_move(it, ANONYMOUS, &other, &mut ids));
        moved.err().map(|it| it.to_string()).unwrap_or_default()
    };
    assert!(try_move(&case).contains("taking over"));

    case.recover();
    assert!(!try_move(&case).contains("taking over"));
}

#[test]
fn only_the_first_replica_has_the_anonymous_volume() {
    let mut case = Case::requested(0);
    case.recover();

    let mut scaled = case.stack();
    scaled.services[0].mode = Mode::Replicated { replicas: 3 };
    let changes = case.deployment(scaled);
    case.world.commit_unconditionally(changes);

    assert_eq!(case.volumes_of(Slot::Replica(1)), [ANONYMOUS]);
    assert_eq!(case.volumes_of(Slot::Replica(2)), [""; 0]);
}

#[test]
fn the_standby_of_the_file_covers_the_anonymous_volume() {
    let mut case = Case::requested(0);
    case.recover();

    let mut with_standby = case.stack();
    let task = Arc::make_mut(&mut with_standby.services[0].task);
    let policy = StandbyPolicy {
        copies: 1,
        ..StandbyPolicy::default()
    };
    task.standby_policies
        .insert(anonymous::POLICY_KEY.to_owned(), policy);

    let changes = case.deployment(with_standby);
    case.world.commit_unconditionally(changes);
    case.recover();

    let volume = VolumeName::new(ANONYMOUS);
    let mut standbys = case.state().replications();
    assert!(standbys.any(|it| it.volumes.contains(&volume)));
}

struct Case {
    world: World,
    seed: u64,
    image: ImageRef,
    /// The node with the container of Docker Compose.
    node: NodeId,
    is_container_running: bool,
    has_failing_engine: bool,
    /// Changes that a leader has decided, but whose commit is late.
    delayed: Vec<Vec<Change>>,
}

impl Case {
    fn requested(seed: u64) -> Case {
        let mut world = World::without_faults(seed);
        world.run_for(10_000);
        let mut case = Case {
            image: bootstrap::any_image(&mut world),
            node: NodeId(world.between(1, world.machines.len() as u64)),
            world,
            seed,
            is_container_running: true,
            has_failing_engine: false,
            delayed: Vec::new(),
        };

        let mut spec = case.stack();
        let found = [(case.node, case.project())].into();
        let takeover = TakeoverPlan::new(case.state(), &mut spec, found).expect("it is valid");
        let takeover = takeover.expect("the project runs");

        let mut ids = IdGen::from_seed(case.world.rng.next_u64());
        let deploy = |state: &State| stacks::deploy(state, spec, true, &mut ids);
        let plan = takeover.with_anonymous_volumes(case.state(), deploy);

        let mut changes = plan.expect("the stack is valid").changes;
        let after = case.state().dry_run(changes.clone()).expect("it is valid");
        changes.extend(takeover.changes(&after).expect("the data has no home"));
        case.world.commit_unconditionally(changes);
        case
    }

    fn project(&self) -> ComposeProject {
        let container = ComposeContainer {
            name: "shop-db-1".to_owned(),
            service: "db".to_owned(),
            image: Some(self.image.clone()),
            is_running: true,
            restart_policy: "always".to_owned(),
            data: vec![ComposeData {
                source: ANONYMOUS.to_owned(),
                target: "/data".to_owned(),
                bytes: Some(1),
            }],
        };

        ComposeProject {
            containers: vec![container],
            ..ComposeProject::default()
        }
    }

    fn stack(&self) -> StackSpec {
        let task = TaskSpec::of_container(ContainerSpec::of_image(self.image.clone()));
        let name = "shop_db".parse().expect("a name");
        let database = ServiceSpec {
            stack: Some(shop()),
            ..ServiceSpec::new(name, Mode::Replicated { replicas: 1 }, task)
        };

        StackSpec {
            name: shop(),
            services: vec![database],
            migrations: Default::default(),
            configs: Vec::new(),
            networks: Vec::new(),
            prune: false,
            is_partial: false,
            file: Default::default(),
            node: None,
        }
    }

    fn deployment(&mut self, spec: StackSpec) -> Vec<Change> {
        let mut ids = IdGen::from_seed(self.world.rng.next_u64());
        let plan = stacks::deploy(self.state(), spec, true, &mut ids);
        plan.expect("the stack is valid").changes
    }

    fn disturb(&mut self) {
        self.has_failing_engine = self.world.one_in(20);

        let node = self.node;
        let command = match self.world.rng.below(100) {
            0..=3 => return faults::lose_leader(&mut self.world),
            4..=6 if node != bootstrap::STEADY_NODE => {
                return faults::lose_machine(&mut self.world, node);
            }
            7..=12 => return faults::power_on(&mut self.world),
            // A second cancellation would leave the old container to the user.
            13 if self.state().deployment(&shop()).is_some() => {
                stacks::cancel(self.state(), &shop())
            }
            14 => stacks::remove(self.state(), &["shop".to_owned()]),
            _ => return,
        };

        if let Ok(changes) = command {
            self.world.request(changes);
        }
    }

    fn recover(&mut self) {
        self.has_failing_engine = false;
        faults::power_on(&mut self.world);

        for _ in 0..120_000 / TICK_MS {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.world.run_for(TICK_MS);
        let violations = Vec::from_iter(self.world.violations.iter().map(ToString::to_string));
        assert!(violations.is_empty(), "seed {}: {violations:?}", self.seed);

        let changes = self.take_next_step();
        self.delayed.extend(changes.filter(|it| !it.is_empty()));

        // So a step is often decided several times, and committed after the state has changed.
        if self.world.one_in(3) {
            for changes in std::mem::take(&mut self.delayed) {
                self.world.request(changes);
            }
        }

        let runs_twice = self.is_container_running && self.running_tasks() > 0;
        assert!(!runs_twice, "seed {}", self.seed);
    }

    /// Does what the leader's loop for takeovers and the node do.
    fn take_next_step(&mut self) -> Option<Vec<Change>> {
        let view = self.world.view()?;
        let state = view.state;

        let takeover = state.compose_takeover(&shop())?;
        let request = match compose_takeovers::next_step(view, &shop(), takeover)? {
            NextStep::Commit(changes) => return Some(changes),
            NextStep::Ask(request) => request,
        };
        let takeover = takeover.clone();

        let mut answer = Ok(());
        match request {
            _ if self.has_failing_engine => answer = Err("the engine has failed".to_owned()),
            NodeRequest::GetImages(_) => {}
            NodeRequest::StopContainers => self.is_container_running = false,
            NodeRequest::RestoreContainers => self.is_container_running = true,
        }
        Some(compose_takeovers::answered(
            self.state(),
            &shop(),
            &takeover,
            answer,
        ))
    }

    fn volumes_of(&self, slot: Slot) -> Vec<String> {
        let service = stacks::services(self.state(), &shop())[0];
        let volumes = homes::volumes(self.state(), service, &service.spec.task, slot);
        volumes.iter().map(|it| it.name.to_string()).collect()
    }

    /// Also counts the tasks of services that are being removed.
    fn running_tasks(&self) -> usize {
        let state = self.state();
        let services = state.services().filter(|it| it.spec.stack == Some(shop()));
        let tasks = services.flat_map(|it| state.tasks_of(it.id));

        tasks
            .filter(|it| it.status.state == TaskState::Running)
            .count()
    }

    fn state(&self) -> &State {
        self.world.log.state()
    }
}

fn shop() -> Name {
    "shop".parse().expect("a name")
}
