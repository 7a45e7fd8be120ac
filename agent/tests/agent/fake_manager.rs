//! A fake manager with real connections, and an agent in its cluster with a fake engine.

use agent::agent::{AgentConfig, AgentHandle};
use agent::engine::ContainerEngine;
use agent::engine::fake::FakeEngine;
use common::cluster::CertificateAuthority;
use common::config::{ConfigKind, ConfigRef, ConfigSet, DeliveredConfig, Extent};
use common::container::ContainerSpec;
use common::node::{NodeKind, Role};
use common::service::TaskSpec;
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Observation, Slot, TaskState};
use common::{ClusterId, ConfigId, Name, NodeId, ServiceId, TaskId};
use manager::features::ca::{self, Subject};
use proto::metadata::{LEADER, STREAM};
use proto::v1;
use proto::v1::dispatcher_server::{Dispatcher, DispatcherServer};
use proto::v1::{agent_message, frame, manager_message, open_stream};
use runtime::identity::{Identity, request_certificate};
use runtime::sealing::{SecretsKey, new_secrets_key};
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

const CLUSTER: ClusterId = ClusterId(7);
const NODE: NodeId = NodeId(2);
const LIMIT: Duration = Duration::from_secs(15);
const GRACE: Duration = Duration::from_secs(5);

pub(crate) struct Cluster {
    authority: CertificateAuthority,
    pub(crate) run_dir: tempfile::TempDir,
}

impl Cluster {
    pub(crate) fn new() -> Cluster {
        let authority = ca::make_authority(CLUSTER, runtime::clock::wall()).unwrap();
        Cluster {
            authority,
            run_dir: tempfile::tempdir().unwrap(),
        }
    }

    /// With the run directory on a tmpfs, like on a real machine.
    pub(crate) fn in_memory() -> Cluster {
        Cluster {
            run_dir: tempfile::tempdir_in("/dev/shm").unwrap(),
            ..Cluster::new()
        }
    }

    fn credentials(&self, node: NodeId, role: Role) -> Credentials {
        let request = request_certificate().unwrap();
        let subject = Subject {
            node,
            cluster: CLUSTER,
            role,
            serial: 0,
        };
        let now = runtime::clock::wall();
        Credentials::new(Identity {
            node,
            cluster: CLUSTER,
            role,
            certificate_pem: ca::sign(&self.authority, &request.csr_der, subject, now).unwrap(),
            key_pem: request.key_pem,
            authority_pem: self.authority.certificate_pem.clone(),
            pinned_keys: Default::default(),
        })
        .unwrap()
    }

    pub(crate) async fn manager(&self, node: u64) -> FakeManager {
        FakeManager::start(self.credentials(NodeId(node), Role::Manager)).await
    }

    pub(crate) fn agent(&self, engine: &FakeEngine, managers: &[&FakeManager]) -> TestAgent {
        self.agent_with(engine.clone(), managers)
    }

    pub(crate) fn agent_with(
        &self,
        containers: impl ContainerEngine,
        managers: &[&FakeManager],
    ) -> TestAgent {
        let scope = Scope::root("agent");
        let config = AgentConfig {
            membership_version: None,
            milestone: None,
            node: NODE,
            cluster: CLUSTER,
            kind: NodeKind::AgentOnly,
            address: SocketAddr::from(([127, 0, 0, 1], 7373)),
            address_owner: agent::node::AddressOwner::Machine,
            run_dir: self.run_dir.path().to_owned(),
            data_dir: self.run_dir.path().to_owned(),
            socket: self.run_dir.path().join("skep.sock"),
            managers: managers.iter().map(|it| it.address.to_string()).collect(),
            images: Default::default(),
            usage: Default::default(),
            unresponsive_peers: Default::default(),
        };
        let credentials = self.credentials(NODE, Role::Worker);
        let handle = agent::agent::start(&scope, config, Arc::new(containers), credentials);
        TestAgent { scope, handle }
    }
}

pub(crate) struct TestAgent {
    scope: Scope,
    pub(crate) handle: AgentHandle,
}

impl TestAgent {
    pub(crate) async fn stop(self) {
        assert_eq!(self.scope.stop(GRACE).await, Ok(()));
    }
}

/// How the fake manager responds.
#[derive(Debug, Clone, Default)]
pub(crate) struct ManagerBehaviour {
    /// Redirects agents to this leader.
    pub(crate) leader: Option<String>,
    pub(crate) never_answers: bool,
    /// Receives task reports and never confirms that they are committed.
    pub(crate) never_acknowledges: bool,
}

pub(crate) enum Received {
    Loads,
    Hello(v1::Hello),
    Heartbeat(v1::Heartbeat),
    Reports(Vec<(TaskId, Observation)>),
    Description(v1::NodeDescription),
    Images(Vec<String>),
    Volumes(Vec<String>),
    Disconnect(v1::disconnect::Reason),
    Answer(Box<v1::SessionAnswer>),
    OtherWriters,
    Primary,
    Replications,
    Closed,
    Stream(AgentStream),
}

type ToAgent = mpsc::Sender<Result<v1::ManagerMessage, Status>>;

pub(crate) struct FakeManager {
    pub(crate) address: SocketAddr,
    behaviour: watch::Sender<ManagerBehaviour>,
    sessions: Arc<Mutex<Option<ToAgent>>>,
    received: mpsc::Receiver<Received>,
    scope: Scope,
}

impl FakeManager {
    async fn start(credentials: Credentials) -> FakeManager {
        let scope = Scope::root("manager");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, received) = mpsc::channel(1_024);
        let sessions = Arc::new(Mutex::new(None));
        let behaviour = watch::Sender::new(ManagerBehaviour::default());
        let service = Service {
            sender,
            sessions: Arc::clone(&sessions),
            behaviour: behaviour.subscribe(),
            scope: scope.clone(),
        };
        let incoming = runtime::net::tls_incoming(&scope, listener, credentials, |_| true);
        let token = scope.token();
        scope.spawn("server", OnFailure::StopScope, async move {
            runtime::net::server()
                .add_service(DispatcherServer::new(service))
                .serve_with_incoming_shutdown(incoming, token.cancelled())
                .await
        });
        FakeManager {
            address,
            behaviour,
            sessions,
            received,
            scope,
        }
    }

    pub(crate) fn behave(&self, behaviour: ManagerBehaviour) {
        self.behaviour.send_replace(behaviour);
    }

    /// Closes the current session.
    pub(crate) fn close_session(&self) {
        self.sessions.lock().unwrap().take();
    }

    pub(crate) async fn send(&self, of: manager_message::Of) {
        let session = self
            .sessions
            .lock()
            .unwrap()
            .clone()
            .expect("an agent is connected");
        session
            .send(Ok(v1::ManagerMessage { of: Some(of) }))
            .await
            .unwrap();
    }

    pub(crate) async fn assign(&self, set: AssignmentSet) {
        self.send(manager_message::Of::Assignments(v1::Assignments::from(
            &set,
        )))
        .await;
    }

    /// Waits for the next message for which `pick` returns a value.
    pub(crate) async fn receive<T>(
        &mut self,
        what: &str,
        mut pick: impl FnMut(Received) -> Option<T>,
    ) -> T {
        let wait = async {
            loop {
                if let Some(found) =
                    pick(self.received.recv().await.expect("the manager is running"))
                {
                    return found;
                }
            }
        };
        tokio::time::timeout(LIMIT, wait)
            .await
            .unwrap_or_else(|_| panic!("not received: {what}"))
    }

    pub(crate) async fn receive_hello(&mut self) -> v1::Hello {
        self.receive("a hello", |it| match it {
            Received::Hello(hello) => Some(hello),
            _ => None,
        })
        .await
    }

    /// Sends a request, and waits until the agent has opened the stream for the answer.
    pub(crate) async fn open_stream(
        &mut self,
        id: u64,
        request: Option<open_stream::Request>,
    ) -> AgentStream {
        self.send(manager_message::Of::OpenStream(v1::OpenStream {
            id,
            request,
        }))
        .await;
        self.receive("a stream", |it| match it {
            Received::Stream(stream) if stream.id == id => Some(stream),
            _ => None,
        })
        .await
    }

    /// Waits until a task is reported to be in this state.
    pub(crate) async fn wait_for_state(&mut self, task: TaskId, state: TaskState) -> Observation {
        self.receive(&format!("{} {state}", task.0), |it| match it {
            Received::Reports(reports) => reports
                .into_iter()
                .find(|(of, observed)| *of == task && observed.state == state)
                .map(|(_, observed)| observed),
            _ => None,
        })
        .await
    }

    pub(crate) async fn stop(self) {
        // The result does not matter: open streams keep the server from stopping in time.
        drop(self.scope.stop(Duration::from_millis(100)).await);
    }
}

struct Service {
    sender: mpsc::Sender<Received>,
    sessions: Arc<Mutex<Option<ToAgent>>>,
    behaviour: watch::Receiver<ManagerBehaviour>,
    scope: Scope,
}

#[tonic::async_trait]
impl Dispatcher for Service {
    type SessionStream = ReceiverStream<Result<v1::ManagerMessage, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if let Some(leader) = &self.behaviour.borrow().leader {
            let mut status = Status::unavailable("this manager is not the leader");
            status
                .metadata_mut()
                .insert(LEADER, leader.parse().unwrap());
            return Err(status);
        }
        let (to_agent, messages) = mpsc::channel(64);
        let welcome = v1::Welcome {
            node_name: "rasp".to_owned(),
            heartbeat_period_millis: 100,
            ..Default::default()
        };
        let welcome = manager_message::Of::Welcome(welcome);
        to_agent
            .send(Ok(v1::ManagerMessage { of: Some(welcome) }))
            .await
            .unwrap();
        self.sessions.lock().unwrap().replace(to_agent.clone());
        let mut incoming = request.into_inner();
        let sender = self.sender.clone();
        let behaviour = self.behaviour.clone();
        let answers = to_agent.downgrade();
        drop(to_agent);
        self.scope.spawn("session", OnFailure::Log, async move {
            while let Some(Ok(message)) = incoming.next().await {
                let (received, answer) = read(message.of.unwrap());
                let behaviour = behaviour.borrow().clone();
                let is_commit =
                    matches!(answer, Some(manager_message::Of::TaskReportsCommitted(_)));
                let is_suppressed = if is_commit {
                    behaviour.never_acknowledges
                } else {
                    behaviour.never_answers
                };
                sender.send(received).await.unwrap();
                if let (Some(of), Some(answers), false) = (answer, answers.upgrade(), is_suppressed)
                {
                    drop(answers.send(Ok(v1::ManagerMessage { of: Some(of) })).await);
                }
            }
            drop(sender.send(Received::Closed).await);
            Ok::<(), !>(())
        });
        Ok(Response::new(ReceiverStream::new(messages)))
    }

    async fn list_unused_images(
        &self,
        _request: Request<v1::Empty>,
    ) -> Result<Response<v1::UnusedImages>, Status> {
        Err(Status::unimplemented(
            "only agents with Docker Engine remove images",
        ))
    }

    type FindImageStream = ReceiverStream<Result<v1::ImageLocation, Status>>;

    async fn find_image(
        &self,
        _request: Request<v1::FindImageRequest>,
    ) -> Result<Response<Self::FindImageStream>, Status> {
        Err(Status::unimplemented(
            "only agents with Docker Engine look for images",
        ))
    }

    type AttachStream = ReceiverStream<Result<v1::Frame, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::Frame>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let id = request
            .metadata()
            .get(STREAM)
            .unwrap()
            .to_str()
            .unwrap()
            .parse()
            .unwrap();
        let (to_agent, frames) = mpsc::channel(1);
        let stream = AgentStream {
            id,
            frames: request.into_inner(),
            _to_agent: to_agent,
        };
        self.sender.send(Received::Stream(stream)).await.unwrap();
        Ok(Response::new(ReceiverStream::new(frames)))
    }
}

/// A stream that the agent has opened. Dropping it cancels the request.
pub(crate) struct AgentStream {
    id: u64,
    frames: Streaming<v1::Frame>,
    _to_agent: mpsc::Sender<Result<v1::Frame, Status>>,
}

impl AgentStream {
    /// `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<frame::Of> {
        let next = tokio::time::timeout(LIMIT, self.frames.message()).await;
        let frame = next
            .expect("the agent sends a frame or ends the stream")
            .unwrap();
        frame.map(|it| it.of.unwrap())
    }
}

fn read(of: agent_message::Of) -> (Received, Option<manager_message::Of>) {
    match of {
        agent_message::Of::Hello(hello) => (Received::Hello(hello), None),
        agent_message::Of::Heartbeat(heartbeat) => {
            let answer = v1::HeartbeatResponse {
                is_distant: false,
                membership_version: None,
                milestone: None,
                number: heartbeat.number,
                lease: true,
            };
            (
                Received::Heartbeat(heartbeat),
                Some(manager_message::Of::Heartbeat(answer)),
            )
        }
        agent_message::Of::TaskReports(batch) => {
            let reports = batch.reports.into_iter().map(|it| {
                (
                    TaskId(it.task),
                    Observation::try_from(it.observed.unwrap()).unwrap(),
                )
            });
            let committed = manager_message::Of::TaskReportsCommitted(batch.number);
            (Received::Reports(reports.collect()), Some(committed))
        }
        agent_message::Of::Images(images) => {
            let names = images.images.into_iter().flat_map(|it| it.references);
            (Received::Images(names.collect()), None)
        }
        agent_message::Of::Loads(_)
        | agent_message::Of::Traffic(_)
        | agent_message::Of::Network(_) => (Received::Loads, None),
        agent_message::Of::Answer(answer) => (Received::Answer(Box::new(answer)), None),
        agent_message::Of::Replications(_) => (Received::Replications, None),
        agent_message::Of::Primary(_) => (Received::Primary, None),
        agent_message::Of::OtherWriters(_) => (Received::OtherWriters, None),
        agent_message::Of::Paths(_) => panic!("this manager asks for no paths"),
        agent_message::Of::Volumes(volumes) => {
            let names = volumes.volumes.into_iter().map(|it| it.name);
            (Received::Volumes(names.collect()), None)
        }
        agent_message::Of::Description(description) => (Received::Description(description), None),
        agent_message::Of::Disconnect(disconnect) => {
            (Received::Disconnect(disconnect.reason()), None)
        }
    }
}

pub(crate) fn assignment(task: u64, image: &str, desired: DesiredState) -> Assignment {
    Assignment {
        task: TaskId(task),
        service: ServiceId(1),
        service_name: "web".to_owned(),
        service_labels: BTreeMap::new(),
        slot: Slot::Replica(u32::try_from(task).unwrap()),
        node: NODE,
        desired,
        target_ports: Vec::new(),
        was_running: false,
        is_job: false,
        keeps_unhealthy: false,
        image_volumes: [].into(),
        required_volumes: Default::default(),
        volume_instances: BTreeMap::new(),
        accepted_writers: Default::default(),
        data_lease: None,
        created_at: Default::default(),
        network_container: None,
        addresses: [].into(),
        spec: Arc::new(TaskSpec::of_container(ContainerSpec::of_image(
            image.parse().unwrap(),
        ))),
    }
}

pub(crate) fn all_run(tasks: impl IntoIterator<Item = u64>, image: &str) -> AssignmentSet {
    let tasks = tasks
        .into_iter()
        .map(|it| assignment(it, image, DesiredState::Running));
    AssignmentSet::Complete(tasks.collect())
}

pub(crate) fn put(assignments: Vec<Assignment>) -> AssignmentSet {
    AssignmentSet::Changes {
        put: assignments,
        remove: Vec::new(),
    }
}

pub(crate) fn complete(assignments: Vec<Assignment>) -> AssignmentSet {
    AssignmentSet::Complete(assignments)
}

/// A secret as a manager sends it, and a reference to it.
pub(crate) fn sent_secret(clear: &[u8]) -> (ConfigSet, ConfigRef) {
    let secret = new_secrets_key();
    let name = "password".parse::<Name>().unwrap();
    let content = SecretsKey::new(&secret)
        .unwrap()
        .content(ConfigKind::Secret, &name, clear)
        .unwrap();
    let put = vec![DeliveredConfig {
        file: ConfigId(1),
        name: name.clone(),
        content,
    }];
    // Only root may set another owner.
    let uid = nix::unistd::geteuid().as_raw();
    let gid = nix::unistd::getegid().as_raw();
    let config_ref = ConfigRef {
        uid,
        gid,
        ..ConfigRef::of(ConfigId(1), ConfigKind::Secret, name)
    };
    (
        ConfigSet {
            extent: Extent::Complete,
            key: Some(secret),
            put,
        },
        config_ref,
    )
}

pub(crate) fn with_config(mut assignment: Assignment, config_ref: &ConfigRef) -> Assignment {
    Arc::make_mut(&mut assignment.spec)
        .container
        .config_refs
        .push(config_ref.clone());
    assignment
}
