//! A cluster state with its planner, on which the targets use what they have decoded.

use crate::Verdict;
use crate::generator::generate;
use crate::stacks;
use common::cluster::FEATURE_LEVEL;
use common::image::platform::Platform;
use common::network::map::NetworkMap;
use common::node::resources::Resources;
use common::node::{Node, NodeKind, NodeSpec, NodeState, Role};
use common::secret::Secret;
use common::service::ServiceSpec;
use common::stack::StackSpec;
use common::task::{DesiredState, Observation, Task, TaskState};
use common::volume::{PathState, VolumeName};
use common::{IdGen, NodeId, Stamp, TaskId, Version, WallTime};
use manager_core::leader::network_map::NetworkMapBuilder;
use manager_core::leader::{assignments, config_assignments};
use manager_core::planner::Planner;
use manager_core::planner::draft::Draft;
use manager_core::planner::pending_reason::PendingReason;
use manager_core::planner::reported_state::ReportedState;
use manager_core::requests;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::outcome::Event;
use manager_core::state::{State, Tables};
use manager_core::status::{self, ClusterView, Quorum};
use runtime::codec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

/// Far less than in a real leader, so that a service with many replicas is a fast input too.
const CREATED_PER_PLAN_MAX: usize = 16;
const PLANS_MAX: usize = 3;

static EXAMPLE: LazyLock<State> = LazyLock::new(|| {
    let mut cluster = Cluster::without_services();
    assert_eq!(cluster.deploy(stacks::example()), Verdict::Accepted);

    // Each round starts the services whose dependencies run.
    for _ in 0..4 {
        cluster.run_tasks();
    }
    cluster.state
});

pub(crate) struct Cluster {
    state: State,
    reported: ReportedState,
    planner: Planner,
    waiting: BTreeMap<TaskId, PendingReason>,
    ids: IdGen,
    now: Stamp,
}

impl Cluster {
    /// A new leader of this state, to which all nodes are connected.
    pub(crate) fn new(state: State) -> Cluster {
        let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
        planner.on_event(&state, Event::Resync);

        let mut reported = ReportedState::default();
        for node in state.nodes() {
            reported.set_up_to_date(node.id, true);
            reported.set_volumes(node.id, Default::default());
        }

        let ids = IdGen::from_seed(state.version().0);
        let now = state.clock();
        Cluster {
            state,
            reported,
            planner,
            waiting: BTreeMap::new(),
            ids,
            now,
        }
    }

    /// A manager and two workers.
    pub(crate) fn without_services() -> Cluster {
        let mut state = State::default();
        let mut cluster: common::cluster::Cluster = generate(&[], &state);
        cluster.task_history = 2;
        cluster.secrets_key = Secret::new(vec![1; 32]);
        cluster.peer_key = Secret::new(vec![2; 32]);

        let changes = vec![
            Change::InitCluster(Box::new(cluster)),
            Change::AddNode(Box::new(node(1, Role::Manager))),
            Change::AddNode(Box::new(node(2, Role::Worker))),
            Change::AddNode(Box::new(node(3, Role::Worker))),
        ];
        let stamp = Stamp {
            wall: WallTime::PLAUSIBLE,
            ..Stamp::default()
        };
        state.apply(
            Version(1),
            &Batch::new(stamp, Atomicity::AllOrNothing, changes),
        );
        Cluster::new(state)
    }

    /// The same nodes with a running stack.
    pub(crate) fn example() -> Cluster {
        Cluster::new(EXAMPLE.clone())
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn network_map(&self) -> NetworkMap {
        NetworkMapBuilder::new(&self.state).map().clone()
    }

    /// Commits the changes, and the plans that follow from them.
    pub(crate) fn request(&mut self, atomicity: Atomicity, changes: Vec<Change>) -> Verdict {
        let verdict = self.commit(atomicity, changes);
        self.plan();
        verdict
    }

    pub(crate) fn deploy(&mut self, stack: StackSpec) -> Verdict {
        match requests::stacks::deploy(&self.state, stack, false, &mut self.ids) {
            Ok(deployment) => self.request(Atomicity::AllOrNothing, deployment.changes),
            Err(_) => Verdict::Refused,
        }
    }

    pub(crate) fn create_service(&mut self, spec: ServiceSpec) -> Verdict {
        match requests::create_service(&self.state, spec, &mut self.ids) {
            Ok(created) => self.request(Atomicity::AllOrNothing, created.changes),
            Err(_) => Verdict::Refused,
        }
    }

    /// The agents report that all tasks are in their desired state.
    pub(crate) fn run_tasks(&mut self) {
        let changes = self
            .state
            .tasks()
            .filter_map(|it| next_report(it))
            .collect();
        self.request(Atomicity::BestEffort, changes);
    }

    pub(crate) fn wait(&mut self, duration: Duration) {
        // The clocks of a leader are far from their limits.
        self.advance_clocks(duration.min(Duration::from_secs(365 * 24 * 3_600)));
        self.plan();
    }

    pub(crate) fn plan(&mut self) {
        for _ in 0..PLANS_MAX {
            let draft = Draft::new(&self.state, &self.reported, self.now, &mut self.ids);
            let plan = self.planner.plan(draft);
            plan.update_waiting(&mut self.waiting, &self.state);

            let has_new_reports = self.inspect(plan.inspected);
            if plan.changes.is_empty() && !has_new_reports {
                return;
            }
            self.commit(Atomicity::BestEffort, plan.changes);
        }
    }

    /// Derives what a leader sends to agents and shows to users.
    pub(crate) fn read_everything(&self) {
        let Cluster {
            state,
            reported,
            waiting,
            now,
            ..
        } = self;
        let view = ClusterView {
            state,
            reported,
            waiting,
            now: *now,
        };

        self.network_map();
        status::problems(view, Quorum::default());
        for node in state.nodes() {
            assignments::complete(state, node.id);
            config_assignments::complete(state, node.id);
            status::node(view, node);
        }
        for service in state.active_services() {
            status::slots(view, service);
            status::diagnose(view, service, None);
        }
    }

    pub(crate) fn snapshot(&self) -> Vec<u8> {
        codec::encode(self.state.tables()).expect("every state can be written")
    }

    /// A manager that starts from a snapshot must have the same state as the others.
    pub(crate) fn check_snapshot(&self) {
        let tables: Tables = codec::decode(&self.snapshot()).expect("the snapshot can be read");
        assert_eq!(State::from(tables), self.state);
    }

    /// The nodes report that they lack the paths that tasks need. Returns whether there are any.
    fn inspect(&mut self, volumes: BTreeSet<VolumeName>) -> bool {
        self.reported.inspect(volumes, self.now.at);
        let paths = self.reported.inspected_paths();

        for node in self.state.nodes() {
            let missing = paths.iter().map(|it| (it.clone(), PathState::Missing));
            self.reported.set_paths(node.id, missing.collect());
        }
        !paths.is_empty()
    }

    fn commit(&mut self, atomicity: Atomicity, changes: Vec<Change>) -> Verdict {
        self.advance_clocks(Duration::from_millis(1));
        let version = Version(self.state.version().0.saturating_add(1));
        let applied = self
            .state
            .apply(version, &Batch::new(self.now, atomicity, changes));

        for event in applied.events {
            self.planner.on_event(&self.state, event);
        }
        if applied.refused.is_empty() {
            Verdict::Accepted
        } else {
            Verdict::Refused
        }
    }

    fn advance_clocks(&mut self, duration: Duration) {
        self.now.at = self.now.at + duration;
        self.now.wall.0 = self
            .now
            .wall
            .0
            .saturating_add(common::time::millis(duration));
    }
}

pub(crate) fn node(number: u8, role: Role) -> Node {
    let id = NodeId(number.into());
    let name = format!("node{number}").parse().expect("the name is valid");
    let address = ([192, 168, 0, number], 7373).into();

    let mut node = Node::joining(id, name, NodeSpec::of_role(role), address, NodeKind::Full);
    node.status.state = NodeState::Ready;
    node.description.feature_level = FEATURE_LEVEL;
    node.description.platform = Platform::from_machine("linux", "aarch64");
    node.description.resources = Resources {
        cpu_nanos: 4_000_000_000,
        memory_bytes: 4 << 30,
    };
    node
}

fn next_report(task: &Task) -> Option<Change> {
    let node = task.placement.node()?;
    let state = match task.desired {
        DesiredState::Ready => TaskState::Ready,
        DesiredState::Running => TaskState::Running,
        DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
    };

    let is_new = task.status.state < state && !task.status.state.is_terminal();
    is_new.then(|| Change::ObserveTask {
        task: task.id,
        node,
        observed: Observation::of(state),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_has_running_tasks_with_addresses() {
        let cluster = Cluster::example();
        let running = cluster
            .state
            .tasks()
            .filter(|it| it.status.state == TaskState::Running);
        assert!(running.filter(|it| !it.addresses.is_empty()).count() >= 3);
    }
}
