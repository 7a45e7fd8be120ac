//! Simulates autoscaling, schedules and alerts over hours or a year. The planner and the state are
//! real, and the agents obey at once.

#[path = "../over_time/alerts.rs"]
mod alerts;
#[path = "../over_time/autoscaling.rs"]
mod autoscaling;
#[path = "../over_time/schedules.rs"]
mod schedules;
#[path = "../over_time/traffic.rs"]
mod traffic;

use common::container::ContainerSpec;
use common::node::resources::Resources;
use common::node::{DownReason, Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::{Mode, Service, ServiceSpec, TaskSpec};
use common::task::{DesiredState, Failure, Observation, Task, TaskState};
use common::{IdGen, NodeId, Stamp, Version};
use manager_core::planner::{Planner, draft::Draft, reported_state::ReportedState};
use manager_core::requests;
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::outcome::Event;
use std::sync::Arc;
use std::time::Duration;

const NAME: &str = "web";

struct Cluster {
    state: State,
    reported: ReportedState,
    planner: Planner,
    ids: IdGen,
    now: Stamp,
    /// The changes of autoscaling, schedules, updates and rebalancing that the state has accepted.
    log: Vec<(Stamp, Change)>,
}

fn spec(mode: Mode) -> ServiceSpec {
    let task = TaskSpec::of_container(ContainerSpec::of_image("web:1".parse().expect("an image")));
    ServiceSpec::new(NAME.parse().expect("a name"), mode, task)
}

fn is_logged(change: &Change) -> bool {
    matches!(
        change,
        Change::Autoscaling { .. }
            | Change::Schedule { .. }
            | Change::ImageUpdate { .. }
            | Change::Rebalancing { .. }
    )
}

impl Cluster {
    /// Three nodes with 2 GiB each, and one service.
    fn new(spec: ServiceSpec, now: Stamp) -> Cluster {
        let state = State::default();
        let reported = <_>::default();
        let planner = Planner::new(1_000);
        let mut it = Cluster {
            state,
            reported,
            planner,
            ids: IdGen::from_seed(1),
            now,
            log: vec![],
        };
        for id in 1..=3 {
            let name = format!("rasp{id}").parse().expect("a name");
            let address = ([10, 0, 0, 1], 7373).into();
            let mut node = Node::joining(
                NodeId(id),
                name,
                NodeSpec::of_role(Role::Worker),
                address,
                NodeKind::Full,
            );
            node.description.resources = Resources {
                cpu_nanos: 4 << 30,
                memory_bytes: 2 << 30,
            };
            node.status.state = NodeState::Ready;
            it.commit(vec![Change::AddNode(Box::new(node))]);
        }
        let created = requests::create_service(&it.state, spec, &mut it.ids);
        it.commit(created.expect("the spec is valid").changes);
        it.elect();
        it.settle();
        it
    }

    fn service(&self) -> Arc<Service> {
        Arc::clone(self.state.service_named(NAME).expect("it exists"))
    }

    fn running(&self) -> Vec<Arc<Task>> {
        let runs = |it: &&Arc<Task>| it.is_live() && it.status.state == TaskState::Running;
        self.state.tasks().filter(runs).cloned().collect()
    }

    /// A new leader has nothing but the state.
    fn elect(&mut self) {
        self.planner = Planner::new(1_000);
        self.reported = ReportedState::default();
        self.state
            .nodes()
            .for_each(|it| self.reported.set_up_to_date(it.id, true));
        self.planner.on_event(&self.state, Event::Resync);
    }

    fn advance(&mut self, time: Duration) {
        self.now.at = self.now.at + time;
        self.now.wall.0 += common::time::millis(time);
    }

    fn commit(&mut self, changes: Vec<Change>) {
        let batch = Batch::new(self.now, Atomicity::BestEffort, changes);
        let applied = self
            .state
            .apply(Version(self.state.version().0 + 1), &batch);
        for (position, change) in batch.changes.into_iter().enumerate() {
            if is_logged(&change) && applied.refused.iter().all(|(it, _)| *it != position) {
                self.log.push((self.now, change));
            }
        }
        applied
            .events
            .into_iter()
            .for_each(|it| self.planner.on_event(&self.state, it));
        self.now.at = self.now.at + Duration::from_millis(1);
    }

    fn settle(&mut self) {
        for _ in 0..50 {
            let draft = Draft::new(&self.state, &self.reported, self.now, &mut self.ids);
            let mut changes = self.planner.plan(draft).changes;
            changes.extend(self.state.tasks().filter_map(|it| self.obey(it)));
            if changes.is_empty() {
                return;
            }
            // A proposal whose answer was lost can be in the log twice.
            let repeated = changes.iter().filter(|it| is_logged(it));
            changes.extend(repeated.cloned().collect::<Vec<_>>());
            self.commit(changes);
        }
        panic!("planning does not end");
    }

    fn obey(&self, task: &Task) -> Option<Change> {
        let state = match task.desired {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running => TaskState::Running,
            DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
        };
        let node = task.placement.node().filter(|it| self.state.is_up(*it))?;
        task.check_transition(state).ok()?;
        Some(Change::ObserveTask {
            task: task.id,
            node,
            observed: Observation::of(state),
        })
    }

    /// All running tasks exit with this code.
    fn exit(&mut self, code: i64) {
        let observed = match code {
            0 => Observation::of(TaskState::Complete),
            _ => Observation::failed(
                TaskState::Failed,
                Failure::Exited {
                    code,
                    out_of_memory: false,
                },
            ),
        };
        for task in self.running() {
            let node = task.placement.node().expect("it runs");
            let observed = observed.clone();
            self.commit(vec![Change::ObserveTask {
                task: task.id,
                node,
                observed,
            }]);
        }
        self.settle();
    }

    fn set_up(&mut self, node: u64, is_up: bool) {
        let state = if is_up {
            NodeState::Ready
        } else {
            NodeState::Down(DownReason::ShutDown)
        };
        let node = NodeId(node);
        let schedulable_at = self.now.at;
        self.commit(vec![Change::SetNodeState {
            node,
            state,
            schedulable_at,
            flaps: 0,
        }]);
        self.settle();
    }
}
