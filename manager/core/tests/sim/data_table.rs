//! Each kind of data in each event: a task never starts without its data, nor beside another
//! writer. `databases` checks both at every start.

use crate::bootstrap::MANAGERS;
use crate::databases::{self, KINDS, Kind};
use crate::world::World;
use crate::{faults, users};
use common::NodeId;
use common::command::NodeUpdate;
use common::node::Availability;
use common::task::{Slot, TaskState};
use manager_core::requests::{self, risks};
use manager_core::state::change::Change;
use std::sync::Arc;

const SEEDS: u64 = 4;
/// Longer than a lease, a restart delay and the pause of a node that has returned.
const SETTLE_MS: u64 = 40_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    ShortPause,
    LongPause,
    PowerLoss,
    Reboot,
    Drain,
    NodeRemoval,
    Scaling,
    Update,
    OtherManager,
    StackRemoval,
}

const EVENTS: [Event; 10] = [
    Event::ShortPause,
    Event::LongPause,
    Event::PowerLoss,
    Event::Reboot,
    Event::Drain,
    Event::NodeRemoval,
    Event::Scaling,
    Event::Update,
    Event::OtherManager,
    Event::StackRemoval,
];

#[test]
fn no_event_separates_a_task_from_its_data() {
    for kind in KINDS {
        for event in EVENTS {
            for seed in 0..SEEDS {
                Case::deployed(kind, event, seed).run();
            }
        }
    }
}

struct Case {
    world: World,
    kind: Kind,
    event: Event,
    seed: u64,
}

impl Case {
    /// The database runs on a worker, which can be removed.
    fn deployed(kind: Kind, event: Event, seed: u64) -> Case {
        let mut case = Case {
            world: World::without_faults(seed),
            kind,
            event,
            seed,
        };
        case.wait(10_000);

        let managers = || (1..=MANAGERS).map(NodeId);
        managers().for_each(|it| drop(case.set_availability(it, Availability::Pause)));
        case.deploy(NodeId(MANAGERS + 1));
        case.wait(SETTLE_MS);
        managers().for_each(|it| drop(case.set_availability(it, Availability::Active)));
        case
    }

    fn run(mut self) {
        let node = self.node_of_database();
        let has_primary = self.kind != Kind::Shared;
        match self.event {
            Event::ShortPause => self.pause(node, 1_300),
            Event::LongPause => self.pause(node, 15_000),
            Event::PowerLoss => {
                faults::lose_machine(&mut self.world, node);
                self.wait(120_000);
                faults::power_on(&mut self.world);
            }
            Event::Reboot => {
                faults::shut_down(&mut self.world, node);
                self.wait(20_000);
                faults::power_on(&mut self.world);
            }
            Event::Drain => {
                let risks = self.set_availability(node, Availability::Drain);
                self.expect_confirmation(&risks, has_primary);
                // The task of a short drain has not stopped yet.
                self.wait([100, 30_000][self.seed as usize % 2]);
                self.set_availability(node, Availability::Active);
            }
            Event::NodeRemoval => {
                let removal = requests::remove_node(self.state(), &node.to_string(), true);
                let risks = risks::of_changes(self.state(), &removal.expect("it is a worker"));
                self.expect_confirmation(&risks, has_primary);
                users::remove_node(&mut self.world, node);
                self.wait(SETTLE_MS);
                databases::join_again(&mut self.world, node);
            }
            Event::Scaling => self.scale_up_and_down(node),
            Event::Update => self.update(),
            Event::OtherManager => {
                self.deploy(NodeId(2));
                self.update();
            }
            Event::StackRemoval => {
                let removal = requests::stacks::remove(self.state(), &[self.kind.stack()]);
                self.commit(removal.expect("the stack exists"));
                // After the short time, the task has not stopped yet.
                self.wait([10, 30_000][self.seed as usize % 2]);
                self.deploy(NodeId(2));
            }
        }

        self.wait(SETTLE_MS);
        self.node_of_database();
        let is_pause = matches!(self.event, Event::ShortPause | Event::LongPause);
        let restarts = self.world.ledger.restarts;
        assert!(
            is_pause || restarts > 0,
            "{}: the task was never replaced",
            self.name()
        );
        assert!(
            !is_pause || !has_primary || restarts == 0,
            "{}: a pause has replaced it",
            self.name()
        );
    }

    fn pause(&mut self, node: NodeId, millis: u64) {
        self.world.machine_mut(node).is_cut = true;
        self.wait(millis);
        self.world.machine_mut(node).is_cut = false;
    }

    /// The service is scaled down while its first replica does not run.
    fn scale_up_and_down(&mut self, node: NodeId) {
        let service = self.kind.service();
        let up = requests::scale(self.state(), &[(service.clone(), 3)]);

        let needs_policy = !matches!(self.kind, Kind::PerSlot | Kind::Shared);
        assert_eq!(up.is_err(), needs_policy, "{}: {up:?}", self.name());
        if let Ok(changes) = up {
            let risks = self.commit(changes);
            self.expect_confirmation(&risks, self.kind == Kind::Shared);
        }
        self.wait(SETTLE_MS);

        faults::lose_machine(&mut self.world, node);
        self.wait(10_000);
        let down = requests::scale(self.state(), &[(service, 1)]).expect("it exists");
        self.commit(down);
        self.wait(10_000);
        faults::power_on(&mut self.world);
    }

    fn update(&mut self) {
        let service = self
            .state()
            .service_named(&self.kind.service())
            .expect("it exists");
        let mut spec = service.spec.clone();
        Arc::make_mut(&mut spec.task).force += 1;
        let updated = requests::update_service(self.state(), service.id, service.version, spec);
        let risks = self.commit(updated.expect("the spec is valid").0);
        self.expect_confirmation(&risks, false);
    }

    fn deploy(&mut self, on: NodeId) {
        let changes = databases::deployment(&mut self.world, self.kind, on);
        let risks = self.commit(changes);
        self.expect_confirmation(&risks, false);
    }

    fn set_availability(&mut self, node: NodeId, to: Availability) -> Vec<risks::Risk> {
        let update = NodeUpdate {
            availability: Some(to),
            ..NodeUpdate::default()
        };
        let updated = requests::update_node(self.state(), &node.to_string(), update, |_| true);
        self.commit(updated.expect("the node exists").0)
    }

    fn commit(&mut self, changes: Vec<Change>) -> Vec<risks::Risk> {
        let risks = risks::of_changes(self.state(), &changes);
        self.world.commit_unconditionally(changes);
        risks
    }

    fn expect_confirmation(&self, risks: &[risks::Risk], is_expected: bool) {
        assert_eq!(!risks.is_empty(), is_expected, "{}: {risks:?}", self.name());
    }

    fn wait(&mut self, millis: u64) {
        self.world.run_until(self.world.now + millis);
        let violations: Vec<_> = self
            .world
            .violations
            .iter()
            .map(ToString::to_string)
            .collect();
        assert!(violations.is_empty(), "{}: {violations:?}", self.name());
    }

    /// Fails unless the first replica runs.
    fn node_of_database(&self) -> NodeId {
        let service = self
            .state()
            .service_named(&self.kind.service())
            .expect("it exists");
        let mut tasks = self.state().tasks_of(service.id).filter(|it| it.is_live());
        let has_right_slot = |slot| slot == Slot::Replica(1) || self.kind == Kind::Shared;
        let task =
            tasks.find(|it| has_right_slot(it.slot) && it.status.state == TaskState::Running);
        let node = task.and_then(|it| it.placement.node());
        node.unwrap_or_else(|| panic!("{}: the database does not run", self.name()))
    }

    fn state(&self) -> &manager_core::state::State {
        self.world.log.state()
    }

    fn name(&self) -> String {
        format!("{:?}, {:?}, seed {}", self.kind, self.event, self.seed)
    }
}
