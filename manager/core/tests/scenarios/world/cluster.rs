//! What all scenarios share: the clocks, changes of the state, and queries.

use super::World;
use common::container::ContainerSpec;
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::service::{Mode, Service, ServiceSpec, TaskSpec};
use common::task::{DesiredState, Failure, Observation, Task, TaskState};
use common::{NodeId, Stamp, Version};
use manager_core::leader::Input;
use manager_core::requests;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::outcome::Applied;
use manager_core::status::{self, ClusterView};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

pub(super) const ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 7373);

/// A service with the image `web:1`.
pub(crate) fn spec(name: &str, mode: Mode) -> ServiceSpec {
    let image = "web:1".parse().expect("an image");
    let task = TaskSpec::of_container(ContainerSpec::of_image(image));
    ServiceSpec::new(name.parse().expect("a name"), mode, task)
}

pub(crate) fn web(replicas: u32) -> ServiceSpec {
    spec("web", Mode::Replicated { replicas })
}

/// The state to which an agent brings the task.
pub(super) fn target_state(task: &Task) -> TaskState {
    match task.desired {
        DesiredState::Ready => TaskState::Ready,
        DesiredState::Running => TaskState::Running,
        DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
    }
}

/// What an agent reports when a container exits with this code.
pub(super) fn exited(code: i64) -> Observation {
    if code == 0 {
        return Observation::of(TaskState::Complete);
    }

    let failure = Failure::Exited {
        code,
        out_of_memory: false,
    };
    Observation::failed(TaskState::Failed, failure)
}

impl World {
    pub(super) fn stamp(&self) -> Stamp {
        Stamp {
            at: self.now,
            wall: self.wall,
        }
    }

    /// Advances both clocks, and runs nothing.
    pub(crate) fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        self.wall.0 += common::time::millis(time);
    }

    /// Takes a millisecond, so that the times of commits are ordered.
    pub(crate) fn commit(&mut self, changes: Vec<Change>) {
        if self.shows_risks {
            if let Some(refusal) = self.refusal_for_policy(&changes) {
                return self.show(&[format!("refuses: {refusal}")]);
            }
            self.show_risks(&changes);
        }
        self.advance(Duration::from_millis(1));

        let batch = Batch::new(self.stamp(), Atomicity::BestEffort, changes);
        let applied = self.apply(&batch);
        assert_eq!(
            applied.refused,
            vec![],
            "the state refuses a part of {batch:?}"
        );
    }

    /// Changes the state, and notifies the leader or the planner.
    pub(super) fn apply(&mut self, batch: &Batch) -> Applied {
        let version = Version(self.state.version().0 + 1);
        let mut applied = self.state.apply(version, batch);

        let events = std::mem::take(&mut applied.events);
        if self.raft.leader.is_some() {
            let state = Arc::new(self.state.clone());
            self.input(Input::StateChanged { state, events });
        } else {
            for event in events {
                self.planner.on_event(&self.state, event);
            }
        }
        applied
    }

    /// Returns a node with the next ID, which is not in the state yet.
    pub(super) fn new_node(&mut self, name: &str, role: Role) -> Node {
        self.nodes += 1;
        let name = name.parse().expect("a name");
        let spec = NodeSpec::of_role(role);
        Node::joining(NodeId(self.nodes), name, spec, ADDRESS, NodeKind::Full)
    }

    /// Returns the changes with which a user creates a service.
    pub(crate) fn creation(&mut self, spec: ServiceSpec) -> Vec<Change> {
        let created = requests::create_service(&self.state, spec, &mut self.ids);
        created.expect("the spec is valid").changes
    }

    /// Returns the changes with which a user edits a service.
    pub(crate) fn edit(&self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Vec<Change> {
        let service = self.service(name);
        let mut spec = service.spec.clone();
        edit(&mut spec);

        let update = requests::update_service(&self.state, service.id, service.version, spec);
        update.expect("the spec is valid").0
    }

    /// Returns the changes with which a user edits a node.
    pub(crate) fn edit_node(&self, name: &str, edit: impl FnOnce(&mut NodeSpec)) -> Vec<Change> {
        let node = self.node(name).id;
        let base = self.node(name).version;
        let mut spec = self.node(name).spec.clone();
        edit(&mut spec);
        vec![Change::SetNodeSpec { node, base, spec }]
    }

    pub(crate) fn service(&self, name: &str) -> &Arc<Service> {
        let service = self.state.service_named(name);
        service.unwrap_or_else(|| panic!("no service {name}"))
    }

    /// The running tasks of all services.
    pub(crate) fn all_running(&self) -> Vec<Arc<Task>> {
        let running = self.state.tasks().filter(|it| is_running(it));
        running.cloned().collect()
    }

    pub(crate) fn running(&self, name: &str) -> impl Iterator<Item = &Arc<Task>> {
        let tasks = self.state.tasks_of(self.service(name).id);
        tasks.filter(|it| is_running(it))
    }

    pub(crate) fn view(&self) -> ClusterView<'_> {
        let mut view = ClusterView {
            state: &self.state,
            reported: &self.reported,
            waiting: &self.waiting,
            now: self.stamp(),
        };
        if self.raft.managers > 0 {
            let leader = self.raft.leader.as_ref().expect("there is a leader");
            view.reported = leader.reported();
            view.waiting = leader.waiting();
        }
        view
    }

    /// The running tasks of each node.
    pub(crate) fn spread(&self, name: &str) -> Vec<usize> {
        let on = |node| {
            self.running(name)
                .filter(|it| it.placement.node() == Some(node))
                .count()
        };
        self.state.nodes().map(|it| on(it.id)).collect()
    }

    /// The lines of `skep status` of this kind.
    pub(crate) fn problems(&self, kind: &str) -> Vec<String> {
        let problems = self.all_problems().into_iter();
        problems
            .filter(|it| it.kind.as_str() == kind)
            .map(|it| it.text())
            .collect()
    }

    pub(crate) fn why(&self, name: &str) -> Vec<String> {
        let diagnosis = status::diagnose(self.view(), self.service(name), None);
        diagnosis
            .findings
            .into_iter()
            .map(|it| it.problem.text())
            .collect()
    }
}

fn is_running(task: &Task) -> bool {
    task.is_live() && task.status.state == TaskState::Running
}
