//! Runs the real leader in ticks, with simulated elections and agents. The agents obey at once.

use super::cluster::{ADDRESS, exited, target_state};
use super::{START, World, invariants};
use common::node::load::NodeLoad;
use common::node::overload::Overload;
use common::node::resources::Resources;
use common::node::{NodeDescription, NodeKind, Role};
use common::service::ServiceSpec;
use common::task::{Observation, Task, TaskState};
use common::{IdGen, NodeId, TaskId, Timestamp, WallTime};
use manager_core::leader::{Heartbeat, Hello, Input, Leader, Output, PreviousLeader, SessionId};
use manager_core::state::change::{Atomicity, Batch, Change};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const TICK_MS: u64 = 50;
const HEARTBEAT_MS: u64 = 500;
const ANSWER_LIMIT_MS: u64 = 1_500;
/// When nodes report a peer as unresponsive, and when managers elect another leader.
const UNRESPONSIVE_MS: u64 = 650;
/// When a leader without a quorum stops.
const QUORUM_LOSS_MS: u64 = 2_500;

/// The leader and its quorum. There are no managers if only the planner runs.
#[derive(Default)]
pub(crate) struct Raft {
    pub(super) managers: u64,
    pub(super) leader: Option<Leader>,
    leader_node: u64,
    pub(crate) quorum_at: u64,
    /// Proposed without a quorum. Raft commits it when the quorum is back.
    pub(crate) uncommitted: Option<Batch>,
}

/// The connections and the faults of the agents, by the number of their node.
#[derive(Default)]
pub(crate) struct Agents {
    pub(crate) sessions: BTreeMap<u64, SessionId>,
    /// Since when each node is cut off from all others.
    cut_since: BTreeMap<u64, u64>,
    pub(crate) loads: BTreeMap<u64, NodeLoad>,
    /// All tasks on these nodes exit.
    pub(crate) failing: BTreeSet<u64>,
    pub(crate) overloaded: BTreeMap<u64, Starts>,
    /// Starts hang on this node, but it does not report an overload yet.
    pub(crate) unnoticed_hang: Option<u64>,
    /// New tasks on this node wait for their networks, which is no overload.
    pub(crate) creating_networks: Option<u64>,
    pub(crate) booting: Option<u64>,
    /// This node connects before its engine has listed the volumes.
    pub(crate) listing_volumes: Option<u64>,
}

/// What the engine of an overloaded node does with a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Starts {
    Finish,
    Hang,
}

/// What each agent reports about its node.
pub(crate) fn description() -> NodeDescription {
    let resources = Resources {
        cpu_nanos: 4_000_000_000,
        memory_bytes: 4 << 30,
    };
    NodeDescription {
        resources,
        ..NodeDescription::default()
    }
}

impl World {
    /// The nodes are `rasp1`, `rasp2` and so on, the managers first. `rasp1` is the first leader.
    pub(crate) fn with_leader(managers: u64, workers: u64) -> World {
        let mut world = World::new(START, WallTime(1_800_000_000_000 + START.0));
        world.raft.managers = managers;
        world.raft.leader_node = 1;

        for _ in 0..managers + workers {
            world.join();
        }
        world.elect(1);
        world.run(2_000);
        world
    }

    pub(crate) fn join(&mut self) {
        let number = self.nodes + 1;
        let role = if number <= self.raft.managers {
            Role::Manager
        } else {
            Role::Worker
        };

        let node = self.new_node(&format!("rasp{number}"), role);
        self.request(vec![Change::AddNode(Box::new(node))]);
    }

    /// Forgets the tasks that were created so far.
    pub(crate) fn deploy(&mut self, spec: ServiceSpec) {
        let changes = self.creation(spec);
        self.request(changes);
        self.run(2_000);
        self.created.clear();
    }

    pub(crate) fn cut(&mut self, nodes: &[u64]) {
        self.agents
            .cut_since
            .extend(nodes.iter().map(|it| (*it, self.now.0)));
    }

    pub(crate) fn heal(&mut self, nodes: &[u64]) {
        for node in nodes {
            let since = self
                .agents
                .cut_since
                .remove(node)
                .expect("the node is cut off");

            // An agent without answers opens a new session.
            if self.now.0 - since >= ANSWER_LIMIT_MS {
                self.agents.sessions.remove(node);
            }
        }
    }

    pub(crate) fn run(&mut self, millis: u64) {
        for _ in 0..millis / TICK_MS {
            self.tick();
        }
    }

    /// Returns how long it took.
    #[track_caller]
    pub(crate) fn run_until(&mut self, mut is_reached: impl FnMut(&World) -> bool) -> u64 {
        let start = self.now.0;
        while !is_reached(self) {
            assert!(self.now.0 - start < 300_000, "not reached in five minutes");
            self.tick();
        }
        self.now.0 - start
    }

    /// Commits the request of a user between two ticks.
    pub(crate) fn request(&mut self, changes: Vec<Change>) {
        self.commit_batch(&Batch::new(self.stamp(), Atomicity::AllOrNothing, changes));
    }

    pub(crate) fn report_to_leader(&mut self, task: TaskId, observed: Observation) {
        let node = self
            .state
            .task(task)
            .and_then(|it| it.placement.node())
            .expect("it has a node");
        let session = self.agents.sessions[&node.0];
        self.input(Input::TaskReports {
            session,
            number: self.now.0,
            reports: vec![(task, observed)],
        });
    }

    fn reaches(&self, one: u64, other: u64) -> bool {
        one == other
            || !self.agents.cut_since.contains_key(&one)
                && !self.agents.cut_since.contains_key(&other)
    }

    fn has_quorum(&self, node: u64) -> bool {
        (1..=self.raft.managers)
            .filter(|it| self.reaches(node, *it))
            .count() as u64
            * 2
            > self.raft.managers
    }

    pub(crate) fn elect(&mut self, node: u64) {
        let last_heard = Timestamp(self.raft.quorum_at);
        let previous = PreviousLeader::Silent {
            node: NodeId(self.raft.leader_node),
            last_heard,
        };
        let previous = (node != self.raft.leader_node).then_some(previous);

        self.raft.leader = None;
        if let Some(batch) = self.raft.uncommitted.take() {
            self.commit_batch(&batch);
        }

        let state = Arc::new(self.state.clone());
        let ids = IdGen::from_seed(self.now.0);
        self.raft.leader = Some(Leader::new(
            NodeId(node),
            state,
            ids,
            previous,
            self.stamp(),
        ));
        self.raft.leader_node = node;
        self.raft.quorum_at = self.now.0;
        self.agents.sessions.clear();
    }

    fn tick(&mut self) {
        self.advance(Duration::from_millis(TICK_MS));

        let without_quorum = self.now.0 - self.raft.quorum_at;
        let candidate = (1..=self.raft.managers).find(|it| self.has_quorum(*it));
        if self.raft.leader.is_some() && self.has_quorum(self.raft.leader_node) {
            self.raft.quorum_at = self.now.0;
        } else if let Some(node) = candidate.filter(|_| without_quorum >= UNRESPONSIVE_MS) {
            self.elect(node);
        } else if without_quorum >= QUORUM_LOSS_MS {
            self.raft.leader = None;
        }
        if self.raft.leader.is_none() {
            return;
        }

        for node in 1..=self.state.node_count() as u64 {
            if self.reaches(node, self.raft.leader_node) && self.state.node(NodeId(node)).is_some()
            {
                self.run_agent(node);
            }
        }
        self.input(Input::QuorumConfirmed {
            at: Timestamp(self.raft.quorum_at),
        });
        self.run_leader();
    }

    fn run_agent(&mut self, node: u64) {
        let is_new = !self.agents.sessions.contains_key(&node);
        let session = *self
            .agents
            .sessions
            .entry(node)
            .or_insert(SessionId(self.now.0 + node));
        if is_new {
            let hello = Box::new(Hello {
                digests: Default::default(),
                milestone: None,
                description: description(),
                images: Some(vec![common::image::NodeImage::named(
                    "docker.io/library/web:1",
                )]),
                volumes: (self.agents.listing_volumes != Some(node)).then(BTreeMap::new),
                kind: NodeKind::Full,
                address: ADDRESS,
            });
            self.input(Input::SessionOpened {
                session,
                node: NodeId(node),
                hello,
            });
        }

        // The heartbeats of the nodes are staggered. An unresponsive peer is reported at once.
        let has_news = self
            .agents
            .cut_since
            .values()
            .any(|it| self.now.0 - it == UNRESPONSIVE_MS);
        if is_new || has_news || (self.now.0 + 200 * node).is_multiple_of(HEARTBEAT_MS) {
            self.send_heartbeat(node);
        }

        let tasks: Vec<Arc<Task>> = self.state.tasks_on(NodeId(node)).cloned().collect();
        for task in tasks {
            let is_failing = self.agents.failing.contains(&node) && task.ran.is_some();
            let observed = match target_state(&task) {
                _ if self.is_start_hanging(node, &task) => Observation::of(TaskState::Starting),
                _ if self.waits_for_networks(node, &task) => Observation::of(TaskState::Accepted),
                TaskState::Running if is_failing => exited(1),
                state => Observation::of(state),
            };
            if task.check_transition(observed.state).is_ok() {
                self.report_to_leader(task.id, observed);
            }
        }
    }

    fn is_start_hanging(&self, node: u64, task: &Task) -> bool {
        let hangs = self.agents.overloaded.get(&node) == Some(&Starts::Hang)
            || self.agents.unnoticed_hang == Some(node);
        hangs && task.status.state == TaskState::Assigned
    }

    fn waits_for_networks(&self, node: u64, task: &Task) -> bool {
        let is_new = task.is_live() && task.status.state == TaskState::Assigned;
        is_new && self.agents.creating_networks == Some(node)
    }

    fn overload_of(&self, node: u64) -> Option<Overload> {
        self.agents.overloaded.get(&node)?;
        let tasks = self.state.tasks_on(NodeId(node));
        let delayed = tasks.filter(|it| self.is_start_hanging(node, it));
        Some(Overload {
            detail: "it is slow".to_owned(),
            delayed_tasks: delayed.map(|it| it.id).collect(),
        })
    }

    fn send_heartbeat(&mut self, node: u64) {
        let is_unresponsive = |peer: &u64| {
            let cuts = [node, *peer]
                .into_iter()
                .filter_map(|it| self.agents.cut_since.get(&it));
            *peer != node
                && cuts
                    .min()
                    .is_some_and(|since| self.now.0 - since >= UNRESPONSIVE_MS)
        };
        let heartbeat = Heartbeat {
            number: self.now.0,
            wall: self.wall,
            engine_failure: String::new(),
            overload: self.overload_of(node),
            is_booting: self.agents.booting == Some(node),
            silent_peers: (1..=self.state.node_count() as u64)
                .filter(is_unresponsive)
                .map(NodeId)
                .collect(),
            quorum_at: Timestamp(self.raft.quorum_at),
        };

        let session = self.agents.sessions[&node];
        self.input(Input::Heartbeat { session, heartbeat });
        self.input(Input::Loads {
            session,
            node: self.agents.loads.get(&node).copied(),
            tasks: Vec::new(),
        });
    }

    fn run_leader(&mut self) {
        let now = self.stamp();
        let Some(leader) = &mut self.raft.leader else {
            return;
        };
        let (outputs, _) = leader.plan_and_send(now);
        self.perform(outputs);

        if self.has_quorum(self.raft.leader_node)
            && let Some(batch) = self.raft.uncommitted.take()
        {
            self.commit_batch(&batch);
            self.input(Input::Committed {
                version: self.state.version(),
                is_whole: true,
            });
        }
    }

    pub(crate) fn input(&mut self, input: Input) {
        let now = self.stamp();
        let outputs = self.raft.leader.as_mut().map(|it| it.handle(input, now));
        self.perform(outputs.unwrap_or_default());
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Propose(batch) => self.raft.uncommitted = Some(batch),
                Output::CheckUplink => self.input(Input::UplinkChecked(self.uplink)),
                Output::Send { .. } | Output::Close { .. } => {}
            }
        }
    }

    fn commit_batch(&mut self, batch: &Batch) {
        let applied = self.apply(batch);
        assert_eq!(applied.refused, Vec::new());
        assert_eq!(invariants::violations(&self.state), Vec::<String>::new());

        for change in &batch.changes {
            if let Change::CreateTask(task) = change {
                self.created.push((self.now.0, task.placement.node()));
            }
        }
    }
}
