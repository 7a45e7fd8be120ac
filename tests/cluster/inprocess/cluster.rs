//! A cluster in one process, with functions to create it and to wait for its state.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use common::TaskId;
use manager::raft::Leadership;
use proto::v1;
use proto::v1::node_status::State;
use proto::v1::node_view::ManagerStatus;
use tempfile::TempDir;
use tokio::time::Instant;

use super::client::{Client, Listed};
use super::node::Node;

/// Much longer than anything takes that works, even while other tests load the machine.
pub const WAIT_LIMIT: Duration = Duration::from_secs(45);
const POLL_PERIOD: Duration = Duration::from_millis(15);
const PORT: u16 = 7373;

static CREATED: AtomicU32 = AtomicU32::new(0);

#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// Removed after the nodes are gone.
    _folders: [TempDir; 2],
}

impl Cluster {
    /// Creates nodes named `n1`, `n2`, …, but does not start their daemons.
    pub fn new(count: u8) -> Cluster {
        let process = std::process::id();
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let mut builder = tempfile::Builder::new();
        let builder = builder.prefix("skep-cluster-");
        let data = builder.tempdir().expect("a folder can be created");
        // Must be in memory: the agent refuses to write secrets to a disk.
        let run = builder.tempdir_in("/dev/shm").expect("Linux has /dev/shm");
        // Each cluster has its own network, so that tests can run in parallel.
        let network = process.wrapping_mul(16).wrapping_add(number);
        let [.., high, low] = (network % 60_000 + 256).to_be_bytes();
        let node = |number: u8| {
            let address = SocketAddr::from((Ipv4Addr::new(127, high, low, number), PORT));
            Node::new(&format!("n{number}"), address, [data.path(), run.path()])
        };
        let nodes = (1..=count).map(node).collect();
        Cluster {
            nodes,
            _folders: [data, run],
        }
    }

    /// Creates a cluster of managers, followed by workers, and waits until all are ready.
    pub async fn formed(managers: u8, workers: u8) -> Cluster {
        let mut cluster = Cluster::new(managers + workers);
        cluster.start_all().await;
        cluster.init(0).await;
        for position in 1..usize::from(managers + workers) {
            let is_manager = position < usize::from(managers);
            let role = if is_manager {
                v1::Role::Manager
            } else {
                v1::Role::Worker
            };
            cluster.join(position, role).await;
        }
        cluster.wait_healthy().await;
        cluster
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub fn node(&mut self, position: usize) -> &mut Node {
        &mut self.nodes[position]
    }

    pub fn client(&self, position: usize) -> Client {
        self.nodes[position].client()
    }

    pub async fn start_all(&mut self) {
        let stopped = (0..self.nodes.len()).filter(|it| !self.nodes[*it].runs());
        for position in stopped.collect::<Vec<_>>() {
            self.nodes[position].start();
        }
        self.wait_for("all daemons answer", async |it| {
            for node in it.nodes() {
                if node.client().status().await.is_err() {
                    return false;
                }
            }
            true
        })
        .await;
    }

    pub async fn start(&mut self, position: usize) {
        self.nodes[position].start();
        let answers = async |it: &Cluster| it.client(position).status().await.is_ok();
        self.wait_for("the daemon answers", answers).await;
    }

    pub async fn init(&mut self, position: usize) {
        let node = &self.nodes[position];
        let created = node.client().init(init_request(node)).await;
        created.unwrap_or_else(|status| panic!("cannot create a cluster: {}", status.message()));
    }

    pub async fn join(&mut self, position: usize, role: v1::Role) {
        let manager = self.client(0);
        let token = manager
            .token(role)
            .await
            .expect("a manager returns the token");
        let node = &self.nodes[position];
        let joined = node
            .client()
            .join(join_request(node, &self.nodes[0], &token))
            .await;
        joined.unwrap_or_else(|status| panic!("{} cannot join: {}", node.name(), status.message()));
    }

    /// Polls a condition. Panics at the limit, or if a daemon exits by itself.
    #[track_caller]
    pub fn wait_for(
        &mut self,
        what: impl Into<String>,
        mut condition: impl AsyncFnMut(&Cluster) -> bool,
    ) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        let what = what.into();
        async move {
            let deadline = Instant::now() + WAIT_LIMIT;
            while !condition(self).await {
                for node in &mut self.nodes {
                    if let Some(failure) = node.failure() {
                        panic!("{} has exited, {caller}: {failure}", node.name());
                    }
                }
                assert!(Instant::now() < deadline, "timed out, {caller}: {what}");
                tokio::time::sleep(POLL_PERIOD).await;
            }
        }
    }

    /// Waits until all nodes are ready, connected and reachable, according to every running
    /// manager.
    #[track_caller]
    pub fn wait_healthy(&mut self) -> impl Future<Output = ()> {
        self.wait_for("the cluster is healthy", async |it| {
            for manager in it.nodes.iter().filter(|it| it.manager(|_| ()).is_some()) {
                match manager.client().nodes().await {
                    Ok(nodes) if is_healthy(&nodes) => {}
                    Ok(_) | Err(_) => return false,
                }
            }
            true
        })
    }

    /// The position of the leader.
    pub fn leader(&self) -> Option<usize> {
        self.leader_in_term().map(|(position, _)| position)
    }

    /// The leader's position and term. The latest term, if several nodes assume to be the leader.
    pub fn leader_in_term(&self) -> Option<(usize, u64)> {
        let leads = |(position, node): (usize, &Node)| {
            let leadership = node.manager(|it| it.raft_node().leadership())?;
            match leadership {
                Leadership::Mine { term } if node.runs() => Some((position, term)),
                Leadership::Mine { .. } | Leadership::Other { .. } | Leadership::Unknown => None,
            }
        };
        self.nodes
            .iter()
            .enumerate()
            .filter_map(leads)
            .max_by_key(|(_, term)| *term)
    }

    pub async fn wait_leader(&mut self) -> usize {
        self.wait_for("there is a leader", async |it| it.leader().is_some())
            .await;
        self.leader().expect("there is a leader")
    }

    /// The running containers of a service with their node's position, according to the engines.
    pub fn containers(&self, service: &str) -> BTreeSet<(TaskId, usize)> {
        let begin = format!("{service}.");
        let nodes = self.nodes.iter().enumerate();
        let running = nodes.flat_map(|(position, node)| {
            node.engine()
                .running()
                .into_iter()
                .map(move |it| (position, it))
        });
        let of_service = running.filter(|(_, it)| it.name.starts_with(&begin));
        of_service
            .map(|(position, it)| (it.task, position))
            .collect()
    }

    /// Waits until `count` tasks run on nodes that are up, according to the leader, and the engines
    /// run exactly these containers.
    #[track_caller]
    pub fn wait_running(
        &mut self,
        via: usize,
        service: &str,
        count: usize,
    ) -> impl Future<Output = ()> {
        self.wait_for(format!("{count} of {service} running"), async move |it| {
            let Ok(tasks) = it.client(via).tasks(service).await else {
                return false;
            };
            let running: BTreeSet<TaskId> = tasks.rows.iter().filter_map(running).collect();
            let containers = it.containers(service).into_iter();
            let on_running_nodes = containers.filter(|(_, position)| it.nodes[*position].runs());
            let on_running_nodes: Vec<TaskId> = on_running_nodes.map(|(task, _)| task).collect();
            tasks.stale.is_none()
                && running.len() == count
                && running.into_iter().eq(on_running_nodes)
        })
    }
}

/// The ID of a task that should run, and runs on a node that is up.
fn running(view: &v1::TaskView) -> Option<TaskId> {
    let runs = view.state() == v1::TaskState::Running;
    let should_run = view.desired() == v1::DesiredState::Running;
    (runs && should_run && !view.node_down).then_some(TaskId(view.id))
}

/// Creates a cluster. The node keeps its own name.
pub fn init_request(node: &Node) -> v1::InitRequest {
    let name = node.name().to_owned();
    let address = node.address().to_string();
    v1::InitRequest {
        advertise_addr: address,
        name,
        ..Default::default()
    }
}

/// Joins a cluster. The node keeps its own name.
pub fn join_request(node: &Node, manager: &Node, token: &str) -> v1::LocalJoinRequest {
    v1::LocalJoinRequest {
        token: token.to_owned(),
        manager: manager.address().to_string(),
        advertise_addr: node.address().to_string(),
        name: node.name().to_owned(),
        ..Default::default()
    }
}

/// There is a leader, which has a session with every node, and every manager is a voter.
fn is_healthy(nodes: &Listed<v1::NodeView>) -> bool {
    let is_ready = |view: &v1::NodeView| {
        let node = view.node.as_ref().expect("each row has a node");
        let status = node.status.as_ref().map(v1::NodeStatus::state);
        let role = node.spec.as_ref().map(v1::NodeSpec::role);
        let is_settled = match view.manager_status() {
            ManagerStatus::None => role == Some(v1::Role::Worker),
            ManagerStatus::Leader | ManagerStatus::Reachable => role == Some(v1::Role::Manager),
            ManagerStatus::Unreachable | ManagerStatus::Joining | ManagerStatus::Unspecified => {
                false
            }
        };
        status == Some(State::Ready) && view.clock_offset_millis.is_some() && is_settled
    };
    nodes.stale.is_none() && nodes.rows.iter().all(is_ready)
}
