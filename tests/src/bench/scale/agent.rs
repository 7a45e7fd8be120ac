//! A simulated agent: it speaks the real protocol over mutual TLS, and its tasks obey at once.

use anyhow::Context as _;
use common::node::Role;
use common::token::JoinToken;
use common::{ClusterId, NodeId, WallTime};
use proto::v1::{self, DesiredState, TaskState, agent_message, manager_message};
use proto::v1::{ca_client::CaClient, dispatcher_client::DispatcherClient};
use runtime::identity::{Identity, request_certificate};
use runtime::tls::{Credentials, Expect};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

const RETRY_DELAY: Duration = Duration::from_millis(200);
const QUEUE_MAX: usize = 16;

/// What the benchmark reads.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// The manager with which it has a session.
    pub(super) leader: Option<String>,
    /// The running tasks, with the version of their spec, and when they have arrived.
    pub(super) running: BTreeMap<u64, (u64, WallTime)>,
    /// The number of its last reports, until the managers have committed them.
    pub(super) uncommitted: Option<u64>,
}

pub(super) struct Agent {
    ip: Ipv4Addr,
    credentials: Credentials,
    managers: Vec<String>,
    reports: u64,
    pub(super) observed: Arc<Mutex<Observed>>,
}

impl Agent {
    pub(super) async fn join(
        number: u32,
        manager: &str,
        token: &JoinToken,
    ) -> anyhow::Result<Agent> {
        // Managers limit the handshakes of each address.
        let (ip, keys) = (Ipv4Addr::from(0x7fff_0001 + number), request_certificate()?);
        let channel = connect(ip, manager, Expect::AuthorityDigest(token.authority_digest), None);
        let request = v1::JoinRequest {
            secret: token.secret.to_vec(),
            csr_der: keys.csr_der,
            hostname: format!("w{number}"),
            address: format!("{ip}:7373"),
            kind: v1::NodeKind::AgentOnly.into(),
            ..Default::default()
        };
        let joined = CaClient::new(channel.await?).join(request).await?.into_inner();
        let credentials = Credentials::new(Identity {
            node: NodeId(joined.node),
            cluster: ClusterId(joined.cluster),
            role: Role::Worker,
            certificate_pem: joined.certificate_pem,
            key_pem: keys.key_pem,
            authority_pem: joined.authority_pem,
        })?;
        Ok(Agent {
            ip,
            credentials,
            managers: joined.managers,
            reports: 0,
            observed: Arc::default(),
        })
    }

    pub(super) async fn run(mut self) {
        for manager in self.managers.clone().iter().cycle() {
            // Followers refuse the session.
            drop(Box::pin(self.session(manager)).await);
            self.observed().leader = None;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn observed(&self) -> std::sync::MutexGuard<'_, Observed> {
        self.observed.lock().expect("no panic")
    }

    async fn session(&mut self, manager: &str) -> anyhow::Result<()> {
        let channel = connect(self.ip, manager, Expect::Manager, Some(&self.credentials)).await?;
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let send = async |of| sender.send(v1::AgentMessage { of: Some(of) }).await.ok();
        send(agent_message::Of::Hello(self.hello())).await;
        let mut client = DispatcherClient::new(channel).max_decoding_message_size(usize::MAX);
        let mut messages = client.session(ReceiverStream::new(queue)).await?.into_inner();
        let (mut ticks, mut number) = (tokio::time::interval(Duration::from_millis(500)), 0);
        loop {
            let message = tokio::select! {
                message = messages.message() => message?.context("the session has ended")?,
                _ = ticks.tick() => {
                    number += 1;
                    let heartbeat = v1::Heartbeat { number, ..Default::default() };
                    send(agent_message::Of::Heartbeat(heartbeat)).await;
                    continue;
                }
            };
            match message.of {
                Some(manager_message::Of::Welcome(welcome)) => {
                    ticks = tokio::time::interval(Duration::from_millis(
                        welcome.heartbeat_period_millis,
                    ));
                    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
                    self.observed().leader = Some(manager.to_owned());
                }
                Some(manager_message::Of::Assignments(assignments)) => {
                    send(agent_message::Of::TaskReports(self.obey(assignments))).await;
                }
                Some(manager_message::Of::TaskReportsCommitted(number)) => {
                    self.observed().uncommitted.take_if(|it| *it <= number);
                }
                _ => {}
            }
        }
    }

    fn obey(
        &mut self,
        v1::Assignments { complete, put, remove }: v1::Assignments,
    ) -> v1::TaskReports {
        self.reports += 1;
        let (mut observed, now) = (self.observed(), runtime::clock::wall());
        observed.uncommitted = Some(self.reports);
        if complete {
            observed.running.clear();
        }
        for task in remove {
            observed.running.remove(&task);
        }
        let report = |it: v1::Assignment| {
            let state = match it.desired() {
                DesiredState::Ready => TaskState::Ready,
                DesiredState::Running => TaskState::Running,
                _ => TaskState::Shutdown,
            };
            match state {
                TaskState::Running => observed
                    .running
                    .insert(it.task, (it.spec.and_then(|it| it.pids_max).unwrap_or(0), now)),
                _ => observed.running.remove(&it.task),
            };
            let observed = Some(v1::Observation { state: state.into(), ..Default::default() });
            v1::TaskReport { task: it.task, observed }
        };
        v1::TaskReports { number: self.reports, reports: put.into_iter().map(report).collect() }
    }

    fn hello(&self) -> v1::Hello {
        let platform = common::platform::Platform::from_machine("linux", "x86_64");
        let image = common::image::NodeImage::named("docker.io/library/box:1");
        let image = common::image::NodeImage { platform: platform.clone(), ..image };
        let feature_level = common::cluster::FEATURE_LEVEL;
        let description =
            common::node::NodeDescription { platform, feature_level, ..Default::default() };
        v1::Hello {
            description: Some((&description).into()),
            images: Some(v1::Images { images: vec![(&image).into()] }),
            volumes: Some(v1::Volumes::default()),
            kind: v1::NodeKind::AgentOnly.into(),
            address: format!("{}:7373", self.ip),
        }
    }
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
    Ok(Box::pin(runtime::net::connect_over(stream, manager, expect, credentials)).await?)
}
