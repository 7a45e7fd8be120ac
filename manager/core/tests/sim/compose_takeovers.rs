//! Takeovers from Docker Compose, while leaders, nodes and users get in their way.

use crate::bootstrap;
use crate::compose::Project;
use crate::world::World;
use crate::{faults, users};
use common::command::Command;
use common::container::ContainerSpec;
use common::image::ImageRef;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::task::{Slot, TaskState};
use common::volume::standby::StandbyPolicy;
use common::volume::writers::{RunningWriter, WritableMount};
use common::volume::{VolumeName, VolumePolicy, anonymous};
use common::{IdGen, Name, NodeId};
use manager_core::requests::replications;
use manager_core::requests::stacks;
use manager_core::state::change::Change;
use manager_core::state::{State, primaries};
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
        let instances = case.running_tasks() + usize::from(case.world.is_compose_running());
        assert_eq!(instances, 1, "seed {seed}");
        outcomes.insert(case.world.is_compose_running());
    }

    assert_eq!(outcomes.len(), 2, "some are given back, and some are not");
}

#[test]
fn later_deployments_keep_the_anonymous_volume() {
    let mut case = Case::requested(0);
    case.recover();
    assert_eq!(case.volumes_of(Slot::Replica(1)), [ANONYMOUS]);
    assert_eq!(
        case.state().primary(&VolumeName::new(ANONYMOUS)),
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
    let task = Arc::make_mut(&mut scaled.services[0].task);
    task.volume_policies
        .insert(ANONYMOUS.to_owned(), VolumePolicy::None);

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
    let mut standbys = case.state().standbys();
    assert!(standbys.any(|it| it.volumes.contains(&volume)));
}

struct Case {
    world: World,
    seed: u64,
    image: ImageRef,
    /// The node with the container of Docker Compose.
    node: NodeId,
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
        };

        let container = RunningWriter {
            container: "shop-db-1".to_owned(),
            task: None,
            compose_service: Some("db".to_owned()),
            image: case.image.to_string(),
            mounts: vec![WritableMount {
                source: ANONYMOUS.to_owned(),
                target: "/data".to_owned(),
            }],
        };
        case.world.compose_up(Project {
            name: shop(),
            node: case.node,
            container,
            has_failing_engine: false,
        });

        let changes = case.deployment(case.stack());
        case.world.commit_unconditionally(changes);
        assert!(case.state().takeover_under_way(&shop()).is_some());
        case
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
        let decided = self
            .world
            .decide_with_consent(&users::deploy(spec, None), &mut ids);
        decided
            .expect("there is a leader")
            .expect("the stack is valid")
            .changes
    }

    fn disturb(&mut self) {
        let is_failing = self.world.one_in(20);
        self.set_failing_engine(is_failing);

        let node = self.node;
        let command = match self.world.rng.below(100) {
            0..=3 => return faults::lose_leader(&mut self.world),
            4..=6 if node != bootstrap::STEADY_NODE => {
                return faults::lose_machine(&mut self.world, node);
            }
            7..=12 => return faults::power_on(&mut self.world),
            // A second cancellation would leave the old container to the user.
            13 if self.state().deployment(&shop()).is_some() => {
                Command::CancelDeployment { stack: shop() }
            }
            14 => Command::RemoveStacks {
                stacks: vec!["shop".to_owned()],
            },
            _ => return,
        };
        self.world.execute(&command);
    }

    fn set_failing_engine(&mut self, is_failing: bool) {
        let project = self.world.compose.as_mut().expect("it is never removed");
        project.has_failing_engine = is_failing;
    }

    fn recover(&mut self) {
        self.set_failing_engine(false);
        faults::power_on(&mut self.world);

        for _ in 0..120_000 / TICK_MS {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.world.run_for(TICK_MS);
        let violations = Vec::from_iter(self.world.violations.iter().map(ToString::to_string));
        assert!(violations.is_empty(), "seed {}: {violations:?}", self.seed);

        let runs_twice = self.world.is_compose_running() && self.running_tasks() > 0;
        assert!(!runs_twice, "seed {}", self.seed);
    }

    fn volumes_of(&self, slot: Slot) -> Vec<String> {
        let service = stacks::services(self.state(), &shop())[0];
        let volumes = primaries::volumes(self.state(), service, &service.spec.task, slot);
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
