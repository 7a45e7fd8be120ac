//! Network outages, pauses and returning nodes, with the real leader. The agents obey at once.

#[path = "../failover/jobs.rs"]
mod jobs;
#[path = "../failover/outages.rs"]
mod outages;
#[path = "../failover/overload.rs"]
mod overload;
#[path = "../failover/rebalancing.rs"]
mod rebalancing;

use crate::invariants;
use common::container::ContainerSpec;
use common::node::load::NodeLoad;
use common::node::overload::Overload;
use common::node::resources::Resources;
use common::node::{Node, NodeDescription, NodeKind, NodeSpec, Role};
use common::service::{Mode, Service, ServiceSpec, TaskSpec};
use common::task::{DesiredState, Failure, Observation, Task, TaskState};
use common::{IdGen, NodeId, Stamp, TaskId, Timestamp, Version, WallTime};
use manager_core::leader::{
    Heartbeat, Hello, Input, Leader, Output, PreviousLeader, SessionId, Uplink,
};
use manager_core::requests;
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::status::{self, ClusterView, Quorum};
use overload::Starts;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

const TICK_MS: u64 = 50;
const HEARTBEAT_MS: u64 = 500;
const ANSWER_LIMIT_MS: u64 = 1_500;
/// When nodes report a peer as unresponsive, and when managers elect another leader.
const UNRESPONSIVE_MS: u64 = 650;
/// When a leader without a quorum stops.
const QUORUM_LOSS_MS: u64 = 2_500;
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

/// The nodes are `rasp1`, `rasp2` and so on, the managers first. `rasp1` is the first leader.
struct Cluster {
    now: u64,
    state: State,
    ids: IdGen,
    managers: u64,
    leader: Option<Leader>,
    leader_node: u64,
    quorum_at: u64,
    /// Proposed without a quorum. Raft commits it when the quorum is back.
    uncommitted: Option<Batch>,
    sessions: BTreeMap<u64, SessionId>,
    /// Since when each node is cut off from all others.
    cut_since: BTreeMap<u64, u64>,
    uplink: Uplink,
    loads: BTreeMap<u64, NodeLoad>,
    /// All tasks on these nodes exit.
    failing: BTreeSet<u64>,
    overloaded: BTreeMap<u64, Starts>,
    /// Starts hang on this node, but it does not report an overload yet.
    unnoticed_hang: Option<u64>,
    /// New tasks on this node wait for their networks, which is no overload.
    creating_networks: Option<u64>,
    booting: Option<u64>,
    /// This node connects before its engine has listed the volumes.
    listing_volumes: Option<u64>,
    /// The time and the node of every task that was created.
    created: Vec<(u64, Option<NodeId>)>,
}

fn spec(name: &str, mode: Mode) -> ServiceSpec {
    let task = TaskSpec::of_container(ContainerSpec::of_image("web:1".parse().expect("an image")));
    ServiceSpec::new(name.parse().expect("a name"), mode, task)
}

fn web(replicas: u32) -> ServiceSpec {
    spec("web", Mode::Replicated { replicas })
}

fn description() -> NodeDescription {
    let resources = Resources {
        cpu_nanos: 4_000_000_000,
        memory_bytes: 4 << 30,
    };
    NodeDescription {
        resources,
        ..NodeDescription::default()
    }
}

impl Cluster {
    fn new(managers: u64, workers: u64) -> Cluster {
        let mut cluster = Cluster {
            now: 1_000_000,
            state: State::default(),
            ids: IdGen::from_seed(1),
            managers,
            leader: None,
            leader_node: 1,
            quorum_at: 0,
            uncommitted: None,
            sessions: BTreeMap::new(),
            cut_since: BTreeMap::new(),
            uplink: Uplink::GatewayAnswers,
            loads: BTreeMap::new(),
            failing: BTreeSet::new(),
            overloaded: BTreeMap::new(),
            unnoticed_hang: None,
            creating_networks: None,
            booting: None,
            listing_volumes: None,
            created: Vec::new(),
        };

        for _ in 0..managers + workers {
            cluster.join();
        }
        cluster.elect(1);
        cluster.run(2_000);
        cluster
    }

    fn join(&mut self) {
        let number = self.state.node_count() as u64 + 1;
        let name = format!("rasp{number}").parse().expect("a name");
        let role = if number <= self.managers {
            Role::Manager
        } else {
            Role::Worker
        };

        let spec = NodeSpec::of_role(role);
        let node = Node::joining(NodeId(number), name, spec, ADDRESS, NodeKind::Full);
        self.request(vec![Change::AddNode(Box::new(node))]);
    }

    /// Forgets the tasks that were created so far.
    fn deploy(&mut self, spec: ServiceSpec) {
        let created = requests::create_service(&self.state, spec, &mut self.ids);
        self.request(created.expect("the spec is valid").changes);
        self.run(2_000);
        self.created.clear();
    }

    fn cut(&mut self, nodes: &[u64]) {
        self.cut_since
            .extend(nodes.iter().map(|it| (*it, self.now)));
    }

    fn heal(&mut self, nodes: &[u64]) {
        for node in nodes {
            let since = self.cut_since.remove(node).expect("the node is cut off");

            // An agent without answers opens a new session.
            if self.now - since >= ANSWER_LIMIT_MS {
                self.sessions.remove(node);
            }
        }
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / TICK_MS {
            self.tick();
        }
    }

    /// Returns how long it took.
    #[track_caller]
    fn run_until(&mut self, mut is_reached: impl FnMut(&Cluster) -> bool) -> u64 {
        let start = self.now;
        while !is_reached(self) {
            assert!(self.now - start < 300_000, "not reached in five minutes");
            self.tick();
        }
        self.now - start
    }

    fn service(&self, name: &str) -> &Arc<Service> {
        self.state.service_named(name).expect("the service exists")
    }

    fn running(&self, name: &str) -> impl Iterator<Item = &Arc<Task>> {
        let tasks = self.state.tasks_of(self.service(name).id);
        tasks.filter(|it| it.is_live() && it.status.state == TaskState::Running)
    }

    /// The running tasks of each node.
    fn spread(&self, name: &str) -> Vec<usize> {
        let on = |node| {
            self.running(name)
                .filter(|it| it.placement.node() == Some(node))
                .count()
        };
        self.state.nodes().map(|it| on(it.id)).collect()
    }

    fn view(&self) -> ClusterView<'_> {
        let leader = self.leader.as_ref().expect("there is a leader");
        let now = self.stamp();
        ClusterView {
            state: &self.state,
            reported: leader.reported(),
            waiting: leader.waiting(),
            now,
        }
    }

    /// The lines of `skep status` of this kind.
    fn problems(&self, kind: &str) -> Vec<String> {
        let quorum = Quorum {
            reachable: 1,
            voters: 1,
            has_leader: true,
        };
        let problems = status::problems(self.view(), quorum).into_iter();
        problems
            .filter(|it| it.kind.as_str() == kind)
            .map(|it| it.text())
            .collect()
    }

    fn why(&self, name: &str) -> Vec<String> {
        let diagnosis = status::diagnose(self.view(), self.service(name), None);
        diagnosis.findings.into_iter().map(|it| it.cause).collect()
    }

    fn request(&mut self, changes: Vec<Change>) {
        self.commit(&Batch::new(self.stamp(), Atomicity::AllOrNothing, changes));
    }

    fn report(&mut self, task: TaskId, observed: Observation) {
        let node = self
            .state
            .task(task)
            .and_then(|it| it.placement.node())
            .expect("it has a node");
        let session = self.sessions[&node.0];
        self.input(Input::TaskReports {
            session,
            number: self.now,
            reports: vec![(task, observed)],
        });
    }

    fn stamp(&self) -> Stamp {
        Stamp {
            at: Timestamp(self.now),
            wall: WallTime(1_800_000_000_000 + self.now),
        }
    }

    fn reaches(&self, one: u64, other: u64) -> bool {
        one == other || !self.cut_since.contains_key(&one) && !self.cut_since.contains_key(&other)
    }

    fn has_quorum(&self, node: u64) -> bool {
        (1..=self.managers)
            .filter(|it| self.reaches(node, *it))
            .count() as u64
            * 2
            > self.managers
    }

    fn elect(&mut self, node: u64) {
        let last_heard = Timestamp(self.quorum_at);
        let previous = PreviousLeader::Silent {
            node: NodeId(self.leader_node),
            last_heard,
        };
        let previous = (node != self.leader_node).then_some(previous);

        self.leader = None;
        if let Some(batch) = self.uncommitted.take() {
            self.commit(&batch);
        }

        let state = Arc::new(self.state.clone());
        let ids = IdGen::from_seed(self.now);
        self.leader = Some(Leader::new(
            NodeId(node),
            state,
            ids,
            previous,
            self.stamp(),
        ));
        self.leader_node = node;
        self.quorum_at = self.now;
        self.sessions.clear();
    }

    fn tick(&mut self) {
        self.now += TICK_MS;

        let without_quorum = self.now - self.quorum_at;
        let candidate = (1..=self.managers).find(|it| self.has_quorum(*it));
        if self.leader.is_some() && self.has_quorum(self.leader_node) {
            self.quorum_at = self.now;
        } else if let Some(node) = candidate.filter(|_| without_quorum >= UNRESPONSIVE_MS) {
            self.elect(node);
        } else if without_quorum >= QUORUM_LOSS_MS {
            self.leader = None;
        }
        if self.leader.is_none() {
            return;
        }

        for node in 1..=self.state.node_count() as u64 {
            if self.reaches(node, self.leader_node) && self.state.node(NodeId(node)).is_some() {
                self.run_agent(node);
            }
        }
        self.input(Input::QuorumConfirmed {
            at: Timestamp(self.quorum_at),
        });
        self.plan();
    }

    fn run_agent(&mut self, node: u64) {
        let is_new = !self.sessions.contains_key(&node);
        let session = *self
            .sessions
            .entry(node)
            .or_insert(SessionId(self.now + node));
        if is_new {
            let hello = Box::new(Hello {
                digests: Default::default(),
                description: description(),
                images: Some(vec![common::image::NodeImage::named(
                    "docker.io/library/web:1",
                )]),
                volumes: (self.listing_volumes != Some(node)).then(BTreeSet::new),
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
            .cut_since
            .values()
            .any(|it| self.now - it == UNRESPONSIVE_MS);
        if is_new || has_news || (self.now + 200 * node).is_multiple_of(HEARTBEAT_MS) {
            self.send_heartbeat(node);
        }

        let tasks: Vec<Arc<Task>> = self.state.tasks_on(NodeId(node)).cloned().collect();
        for task in tasks {
            let exit = Failure::Exited {
                code: 1,
                out_of_memory: false,
            };
            let observed = match task.desired {
                _ if self.is_start_hanging(node, &task) => Observation::of(TaskState::Starting),
                _ if self.waits_for_networks(node, &task) => Observation::of(TaskState::Accepted),
                DesiredState::Ready => Observation::of(TaskState::Ready),
                DesiredState::Running if self.failing.contains(&node) && task.ran.is_some() => {
                    Observation::failed(TaskState::Failed, exit)
                }
                DesiredState::Running => Observation::of(TaskState::Running),
                DesiredState::Shutdown | DesiredState::Remove => {
                    Observation::of(TaskState::Shutdown)
                }
            };
            if task.check_transition(observed.state).is_ok() {
                self.report(task.id, observed);
            }
        }
    }

    fn is_start_hanging(&self, node: u64, task: &Task) -> bool {
        let hangs =
            self.overloaded.get(&node) == Some(&Starts::Hang) || self.unnoticed_hang == Some(node);
        hangs && task.status.state == TaskState::Assigned
    }

    fn waits_for_networks(&self, node: u64, task: &Task) -> bool {
        let is_new = task.is_live() && task.status.state == TaskState::Assigned;
        is_new && self.creating_networks == Some(node)
    }

    fn overload_of(&self, node: u64) -> Option<Overload> {
        self.overloaded.get(&node)?;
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
                .filter_map(|it| self.cut_since.get(&it));
            *peer != node
                && cuts
                    .min()
                    .is_some_and(|since| self.now - since >= UNRESPONSIVE_MS)
        };
        let heartbeat = Heartbeat {
            number: self.now,
            wall: self.stamp().wall,
            engine_failure: String::new(),
            overload: self.overload_of(node),
            is_booting: self.booting == Some(node),
            silent_peers: (1..=self.state.node_count() as u64)
                .filter(is_unresponsive)
                .map(NodeId)
                .collect(),
            quorum_at: Timestamp(self.quorum_at),
        };

        let session = self.sessions[&node];
        self.input(Input::Heartbeat { session, heartbeat });
        self.input(Input::Loads {
            session,
            node: self.loads.get(&node).copied(),
            tasks: Vec::new(),
        });
    }

    fn plan(&mut self) {
        let now = self.stamp();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let (outputs, _) = leader.plan_and_send(now);
        self.perform(outputs);

        if self.has_quorum(self.leader_node)
            && let Some(batch) = self.uncommitted.take()
        {
            self.commit(&batch);
            self.input(Input::Committed {
                version: self.state.version(),
                is_whole: true,
            });
        }
    }

    fn input(&mut self, input: Input) {
        let now = self.stamp();
        let outputs = self.leader.as_mut().map(|it| it.handle(input, now));
        self.perform(outputs.unwrap_or_default());
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Propose(batch) => self.uncommitted = Some(batch),
                Output::CheckUplink => self.input(Input::UplinkChecked(self.uplink)),
                Output::Send { .. } | Output::Close { .. } => {}
            }
        }
    }

    fn commit(&mut self, batch: &Batch) {
        let applied = self.state.apply(Version(self.state.version().0 + 1), batch);
        assert_eq!(applied.refused, Vec::new());
        assert_eq!(invariants::violations(&self.state), Vec::<String>::new());

        for change in &batch.changes {
            if let Change::CreateTask(task) = change {
                self.created.push((self.now, task.placement.node()));
            }
        }
        self.input(Input::StateChanged {
            state: Arc::new(self.state.clone()),
            events: applied.events,
        });
    }
}
