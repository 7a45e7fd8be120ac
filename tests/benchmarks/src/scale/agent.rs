//! A simulated agent: it speaks the real protocol over mutual TLS, and its tasks obey at once.

use agent_core::manager_selector::{CONNECT_LIMIT, ManagerSelector};
use anyhow::{Context as _, ensure};
use common::cluster::token::JoinToken;
use common::network::map::{MapDigests, MapUpdate, NetworkMap, Peer};
use common::node::resources::Resources;
use common::node::{HEARTBEAT_PERIOD, Role};
use common::task::assignment::AssignedTasks;
use common::{ClusterId, IdGen, NodeId, TaskId, WallTime};
use futures_util::TryFutureExt as _;
use prost::Message as _;
use proto::metadata::LEADER;
use proto::v1::{self, DesiredState, TaskState, agent_message, manager_message};
use proto::v1::{ca_client::CaClient, dispatcher_client::DispatcherClient};
use runtime::identity::{Identity, request_certificate};
use runtime::tls::{Credentials, Expect};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

const QUEUE_MAX: usize = 16;
/// If the leader suspects the network, it moves tasks only to nodes with free memory.
const RESOURCES: Resources = Resources {
    cpu_nanos: 0,
    memory_bytes: 64 << 30,
};

/// What the benchmark reads.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) node: u64,
    /// Its heartbeats name them.
    pub(super) silent_peers: Vec<u64>,
    /// The manager with which it has a session.
    pub(super) leader: Option<String>,
    pub(super) tasks: BTreeMap<u64, Task>,
    pub(super) running_of_version: BTreeMap<u64, u32>,
    /// Then it sends nothing, and does not close its connection.
    pub(super) has_lost_power: bool,
    /// The number of its last reports, until the managers have committed them.
    pub(super) uncommitted: Option<u64>,
    /// The size of all messages from the leader, without the answers to heartbeats.
    pub(super) received_bytes: usize,
    map: NetworkMap,
    digests: MapDigests,
    /// Real agents read their maps on processors of their own. Here that would delay the heartbeats
    /// of all other agents, so it happens between the phases.
    unread_maps: Vec<v1::MapUpdate>,
}

#[derive(Debug)]
pub(super) struct Task {
    pub(super) version: u64,
    pub(super) arrived: WallTime,
    state: TaskState,
}

impl Observed {
    pub(super) fn read_maps(&mut self) -> anyhow::Result<()> {
        for encoded in std::mem::take(&mut self.unread_maps) {
            let mut update = MapUpdate::try_from(encoded)?;
            share_peers(&mut update);
            self.map.update(update);
        }

        self.digests = self.map.digests();
        Ok(())
    }

    fn set_state(&mut self, id: u64, version: u64, state: TaskState) {
        let new = || Task {
            version,
            arrived: runtime::clock::wall(),
            state: TaskState::New,
        };
        let before = std::mem::replace(&mut self.tasks.entry(id).or_insert_with(new).state, state);
        let running = self.running_of_version.entry(version).or_default();
        *running += u32::from(state == TaskState::Running);
        *running -= u32::from(before == TaskState::Running);
    }
}

/// All agents share their peers, of which 5,000 agents would have 25 million.
fn share_peers(update: &mut MapUpdate) {
    static PEERS: Mutex<BTreeMap<NodeId, Arc<Peer>>> = Mutex::new(BTreeMap::new());

    let mut shared = PEERS.lock().expect("no agent panics");
    for (id, peer) in &mut update.peers.put {
        match shared.get(id) {
            Some(known) if known == peer => *peer = Arc::clone(known),
            _ => drop(shared.insert(*id, Arc::clone(peer))),
        }
    }
}

pub(super) fn lock(observed: &Mutex<Observed>) -> MutexGuard<'_, Observed> {
    observed.lock().expect("no agent panics")
}

pub(super) struct Agent {
    ip: Ipv4Addr,
    credentials: Credentials,
    selector: ManagerSelector,
    reports: u64,
    assigned: AssignedTasks,
    pub(super) observed: Arc<Mutex<Observed>>,
}

impl Agent {
    pub(super) async fn join(
        number: u32,
        manager: &str,
        token: &JoinToken,
    ) -> anyhow::Result<Agent> {
        // Managers limit the handshakes of each address.
        let ip = Ipv4Addr::from(0x7fff_0001 + number);
        let keys = request_certificate()?;
        let open = || {
            connect(
                ip,
                manager,
                Expect::AuthorityDigest(token.authority_digest),
                None,
            )
        };
        // A manager drops its handshakes once, when it starts its second thread.
        let channel = open().or_else(|_| open());
        let request = v1::JoinRequest {
            secret: token.secret.to_vec(),
            csr_der: keys.csr_der,
            hostname: format!("w{number}"),
            address: format!("{ip}:7373"),
            kind: v1::NodeKind::AgentOnly.into(),
            ..Default::default()
        };
        let joined = CaClient::new(channel.await?)
            .join(request)
            .await?
            .into_inner();
        let credentials = Credentials::new(Identity {
            node: NodeId(joined.node),
            cluster: ClusterId(joined.cluster),
            role: Role::Worker,
            certificate_pem: joined.certificate_pem,
            key_pem: keys.key_pem,
            authority_pem: joined.authority_pem,
            pinned_keys: Default::default(),
        })?;
        let mut selector = ManagerSelector::new(joined.managers);
        selector.redirected(manager.to_owned());
        Ok(Agent {
            ip,
            credentials,
            selector,
            reports: 0,
            assigned: AssignedTasks::default(),
            observed: Arc::new(Mutex::new(Observed {
                node: joined.node,
                ..Observed::default()
            })),
        })
    }

    /// Selects its manager with the code of the real agent.
    pub(super) async fn run(mut self) {
        let mut random = IdGen::from_seed(self.credentials.current().node.0);
        while let Some(manager) = self.selector.address().map(str::to_owned) {
            let error = Box::pin(self.session(&manager)).await.err();
            self.observed().leader = None;
            let status = error.and_then(|it| it.downcast::<tonic::Status>().ok());
            match status
                .as_ref()
                .and_then(|it| it.metadata().get(LEADER)?.to_str().ok())
            {
                Some(leader) => self.selector.redirected(leader.to_owned()),
                None => self.selector.failed(),
            }
            if let Some(delay) = self.selector.retry_delay(random.next_u64()) {
                tokio::time::sleep(delay).await;
            }
        }
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        lock(&self.observed)
    }

    async fn session(&mut self, manager: &str) -> anyhow::Result<()> {
        let channel = connect(self.ip, manager, Expect::Manager, Some(&self.credentials));
        let channel = timeout(CONNECT_LIMIT, channel).await??;
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let send = async |of| sender.send(v1::AgentMessage { of: Some(of) }).await.ok();
        send(agent_message::Of::Hello(self.hello())).await;
        let mut client = DispatcherClient::new(channel).max_decoding_message_size(usize::MAX);
        let open = client.session(ReceiverStream::new(queue));
        let mut messages = timeout(CONNECT_LIMIT, open).await??.into_inner();
        let states = self
            .observed()
            .tasks
            .iter()
            .map(|(id, it)| (*id, it.state))
            .collect();
        send(self.report(states)).await;
        let mut ticks = tokio::time::interval(HEARTBEAT_PERIOD);
        let mut pieces = proto::pieces::Assembler::default();
        let mut number = 0;
        let mut last_answer = Instant::now();
        loop {
            if self.observed().has_lost_power {
                return std::future::pending().await;
            }
            let message = tokio::select! {
                message = messages.message() => message?.context("the session has ended")?,
                _ = ticks.tick() => {
                    if self.observed().has_lost_power {
                        continue;
                    }
                    let limit = self.selector.answer_limit(ticks.period());
                    ensure!(last_answer.elapsed() <= limit, "no answer");
                    number += 1;
                    let silent_peers = self.observed().silent_peers.clone();
                    let heartbeat = v1::Heartbeat { number, silent_peers, ..Default::default() };
                    send(agent_message::Of::Heartbeat(heartbeat)).await;
                    continue;
                }
            };

            last_answer = Instant::now();
            if !matches!(message.of, Some(manager_message::Of::Heartbeat(_))) {
                self.observed().received_bytes += message.encoded_len();
            }

            match pieces.add(message)?.and_then(|it| it.of) {
                Some(manager_message::Of::Welcome(welcome)) => {
                    let period = Duration::from_millis(welcome.heartbeat_period_millis);
                    self.selector.opened(manager);
                    ticks = tokio::time::interval(period);
                    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
                    self.observed().leader = Some(manager.to_owned());
                }
                // The benchmark removes no tasks.
                Some(manager_message::Of::Assignments(it)) if !it.put.is_empty() => {
                    let states = it
                        .put
                        .iter()
                        .map(|it| self.obey(it))
                        .collect::<Result<_, _>>()?;
                    send(self.report(states)).await;
                }
                Some(manager_message::Of::TaskReportsCommitted(number)) => {
                    self.observed().uncommitted.take_if(|it| *it <= number);
                }
                Some(manager_message::Of::Map(update)) => {
                    let mut observed = self.observed();
                    observed.unread_maps.push(update);
                    observed.digests = MapDigests::default();
                }
                // The leader waits for this answer before it deploys a new stack.
                Some(manager_message::Of::OpenStream(v1::OpenStream {
                    id,
                    request: Some(v1::open_stream::Request::Compose(_)),
                })) => {
                    let none = v1::frame::Of::ComposeProjects(v1::ComposeProjects::default());
                    let frame = Some(v1::Frame { of: Some(none) });
                    send(agent_message::Of::Answer(v1::SessionAnswer { id, frame })).await;
                }
                _ => {}
            }
        }
    }

    fn obey(&mut self, assignment: &v1::Assignment) -> anyhow::Result<(u64, TaskState)> {
        let state = match assignment.desired() {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running => TaskState::Running,
            _ => TaskState::Shutdown,
        };
        self.assigned
            .0
            .insert(TaskId(assignment.task), assignment.desired().try_into()?);
        self.observed()
            .set_state(assignment.task, version(assignment).unwrap_or(0), state);
        Ok((assignment.task, state))
    }

    fn report(&mut self, states: Vec<(u64, TaskState)>) -> agent_message::Of {
        self.reports += 1;
        self.observed().uncommitted = Some(self.reports);
        let report = |(task, state): (u64, TaskState)| {
            let observed = Some(v1::Observation {
                state: state.into(),
                ..Default::default()
            });
            v1::TaskReport { task, observed }
        };
        let reports = states.into_iter().map(report).collect();
        agent_message::Of::TaskReports(v1::TaskReports {
            number: self.reports,
            reports,
        })
    }

    fn hello(&self) -> v1::Hello {
        let platform = common::image::platform::Platform::from_machine("linux", "x86_64");
        let image = common::image::NodeImage::named("docker.io/library/box:1");
        let image = common::image::NodeImage {
            platform: platform.clone(),
            ..image
        };
        let feature_level = common::cluster::FEATURE_LEVEL;
        let description = common::node::NodeDescription {
            platform,
            feature_level,
            resources: RESOURCES,
            ..Default::default()
        };
        let digests = self.observed().digests;

        v1::Hello {
            membership_version: None,
            milestone: None,
            is_clone: false,
            description: Some((&description).into()),
            images: Some(v1::Images {
                images: vec![(&image).into()],
            }),
            volumes: Some(v1::Volumes::default()),
            kind: v1::NodeKind::AgentOnly.into(),
            address: format!("{}:7373", self.ip),
            peers_digest: digests.peers,
            networks_digest: digests.networks,
            configs: Vec::new(),
            assignments_digest: Some(self.assigned.digest()),
        }
    }
}

fn version(assignment: &v1::Assignment) -> Option<u64> {
    let variable = assignment.spec.as_ref()?.container.as_ref()?.env.first()?;
    variable.strip_prefix("VERSION=")?.parse().ok()
}

async fn connect(
    source: Ipv4Addr,
    manager: &str,
    expect: Expect,
    credentials: Option<&Credentials>,
) -> anyhow::Result<Channel> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((source, 0)))?;
    let stream = socket.connect(manager.parse()?).await?;
    Ok(Box::pin(runtime::net::connect_over(
        stream,
        manager,
        expect,
        credentials,
    ))
    .await?)
}
