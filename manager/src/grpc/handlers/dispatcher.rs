//! The dispatcher service: agents open a session, report to the leader, and receive its commands.

use crate::cluster::leader::LeaderHandle;
use crate::features::images::search as image_search;
use crate::grpc::Reply;
use crate::grpc::Services;
use crate::grpc::access;
use crate::grpc::middleware::rate_limits::{Call, cost};
use crate::manager::Manager;
use crate::raft::Leadership;
use common::image::NodeImage;
use common::network::ListeningPorts;
use common::node::{DownReason, NodeDescription, NodeKind};
use common::task::{Failure, Observation};
use common::{NodeId, TaskId, Timestamp, WallTime};
use manager_core::leader::{AgentCommand, Digests, Disconnect, Heartbeat, Hello, Input, SessionId};
use manager_core::requests::joining::check_address;
use proto::limits;
use proto::metadata::{LEADER, STREAM};
use proto::v1;
use proto::v1::dispatcher_server::Dispatcher;
use proto::v1::{agent_message, manager_message};
use runtime::net::Client;
use runtime::supervisor::OnFailure;
use runtime::tls::Caller;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

type Messages = Pin<Box<dyn Stream<Item = Result<v1::ManagerMessage, Status>> + Send>>;

#[tonic::async_trait]
impl Dispatcher for Services {
    type SessionStream = Messages;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Reply<Response<Messages>> {
        let manager = self.manager()?;
        let client = Client::of(request.extensions()).clone();
        let Some(member) = client.caller.member().copied() else {
            return Err(Status::unauthenticated(
                "only nodes of the cluster can open a session",
            ));
        };
        let leader = leader(&manager)?;
        let call = request
            .extensions()
            .get::<Call>()
            .cloned()
            .unwrap_or_default();
        let mut incoming = request.into_inner();
        let (cost, hello) = match incoming.next().await {
            Some(Ok(message)) => (cost(&message), read_hello(message)),
            Some(Err(status)) => return Err(status),
            None => {
                return Err(Status::invalid_argument(
                    "a session must begin with a hello",
                ));
            }
        };
        call.throttle(cost).await;
        let session = SessionId(NEXT_SESSION.fetch_add(1, Ordering::Relaxed));
        let (node, hello) = (member.node, Box::new(hello?));
        access::check_serial(&manager.state(), node, member.serial)?;
        if let Some(source) = client.address {
            let checked = check_address(&manager.state(), node, hello.address.ip(), source);
            checked.map_err(|error| Status::permission_denied(error.to_string()))?;
        }
        let opened = Input::SessionOpened {
            session,
            node,
            hello,
        };
        let commands = leader.open_session(session, opened).await?;
        crate::grpc::handlers::ca::revoke_earlier_certificates(&manager, member);
        let requests = manager.streams.connect(node, session);
        let listener = manager.clone();
        manager.scope.spawn("session", OnFailure::Log, async move {
            listen(&listener, &leader, session, &call, incoming).await;
            if leader.send(Input::SessionClosed { session }).await.is_err() {
                tracing::debug!("the leader loop has stopped before the session");
            }
            listener.streams.disconnect(node, session);
            Ok::<(), Infallible>(())
        });
        // The session ends with the leader's commands, even if the queue of requests is still open.
        let own = manager.node;
        let commands = ReceiverStream::new(commands).map(move |it| Some(write(it, own)));
        let commands = commands.chain(tokio_stream::once(None));
        let messages = commands.merge(ReceiverStream::new(requests).map(Some));
        Ok(Response::new(Box::pin(messages.map_while(|it| it.map(Ok)))))
    }

    type AttachStream = ReceiverStream<Result<v1::Frame, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::Frame>>,
    ) -> Reply<Response<Self::AttachStream>> {
        let manager = self.manager()?;
        let Caller::Member(member) = Client::of(request.extensions()).caller else {
            return Err(Status::unauthenticated(
                "only nodes of the cluster can open a stream",
            ));
        };
        let id = request
            .metadata()
            .get(STREAM)
            .and_then(|it| it.to_str().ok()?.parse().ok());
        let id = id.ok_or_else(|| Status::invalid_argument("the stream has no ID"))?;
        let stream = (member.node, id);
        match manager.streams.attach(stream, request.into_inner()) {
            Some(frames) => Ok(Response::new(ReceiverStream::new(frames))),
            None => Err(Status::cancelled("the client has cancelled the request")),
        }
    }

    async fn list_unused_images(
        &self,
        request: Request<v1::Empty>,
    ) -> Reply<Response<v1::UnusedImages>> {
        let member = crate::grpc::handlers::ca::member(&request)?;
        crate::grpc::handlers::images::unused(&self.manager()?, member)
            .await
            .map(Response::new)
    }

    type FindImageStream = image_search::Locations;

    async fn find_image(
        &self,
        request: Request<v1::FindImageRequest>,
    ) -> Reply<Response<Self::FindImageStream>> {
        let member = crate::grpc::handlers::ca::member(&request)?;
        image_search::find(&self.manager()?, member, request.into_inner()).map(Response::new)
    }
}

fn leader(manager: &Manager) -> Reply<LeaderHandle> {
    // A replaced leader would send outdated assignments, and the agent would stop its newer tasks.
    let is_confirmed = manager.raft_node().is_confirmed_leader();
    if let Some(leader) = manager.leader().filter(|_| is_confirmed) {
        return Ok(leader);
    }
    let mut status = Status::unavailable("this manager is not the leader");
    if let Leadership::Other { address, .. } = manager.raft_node().leadership()
        && let Ok(address) = address.to_string().parse()
    {
        status.metadata_mut().insert(LEADER, address);
    }
    Err(status)
}

fn read_hello(message: v1::AgentMessage) -> Reply<Hello> {
    let Some(agent_message::Of::Hello(hello)) = message.of else {
        return Err(Status::invalid_argument(
            "a session must begin with a hello",
        ));
    };
    let kind = NodeKind::try_from(hello.kind())?;
    let description = hello
        .description
        .ok_or_else(|| Status::invalid_argument("no description"))?;
    let address = hello.address.parse();
    let images = hello.images.map(read_images).transpose()?;
    Ok(Hello {
        description: read_description(description)?,
        // The list is empty if the agent has just started and its engine has not responded yet.
        images: images.filter(|it| !it.is_empty()),
        volumes: hello
            .volumes
            .map(|it| limits::list(it.names).into_iter().collect()),
        kind,
        digests: Digests {
            peers: hello.peers_digest,
            assignments: hello.assignments_digest,
        },
        address: address.map_err(|_| Status::invalid_argument("no address in the hello"))?,
    })
}

/// Passes the agent's messages to the leader, until the connection or the leader loop ends.
async fn listen(
    manager: &Manager,
    leader: &LeaderHandle,
    session: SessionId,
    call: &Call,
    mut incoming: Streaming<v1::AgentMessage>,
) {
    while let Some(Ok(message)) = incoming.next().await {
        let cost = cost(&message);
        let input = read(session, message, || manager.raft_node().quorum_at());
        call.throttle(cost).await;
        let input = match input {
            Ok(Some(input)) => input,
            Ok(None) => continue,
            Err(status) => {
                tracing::warn!(
                    "an agent sent an invalid message: {:.200}",
                    status.message()
                );
                return;
            }
        };
        if leader.send(input).await.is_err() {
            return;
        }
    }
}

fn read(
    session: SessionId,
    message: v1::AgentMessage,
    quorum_at: impl FnOnce() -> Timestamp,
) -> Reply<Option<Input>> {
    use agent_message::Of;
    // A newer agent may send messages that this manager does not support.
    let Some(of) = message.of else {
        return Ok(None);
    };
    Ok(Some(match of {
        Of::Heartbeat(heartbeat) => {
            let heartbeat = Heartbeat {
                number: heartbeat.number,
                wall: WallTime(heartbeat.wall_millis),
                engine_failure: limits::text(heartbeat.engine_failure),
                silent_peers: limits::list(heartbeat.silent_peers)
                    .into_iter()
                    .map(NodeId)
                    .collect(),
                quorum_at: quorum_at(),
            };
            Input::Heartbeat { session, heartbeat }
        }
        Of::TaskReports(v1::TaskReports { number, reports }) => {
            let reports = reports
                .into_iter()
                .map(read_report)
                .collect::<Result<_, _>>()?;
            Input::TaskReports {
                session,
                number,
                reports,
            }
        }
        Of::Images(images) => Input::Images {
            session,
            images: read_images(images)?,
        },
        Of::Volumes(volumes) => Input::Volumes {
            session,
            names: limits::list(volumes.names).into_iter().collect(),
        },
        Of::Paths(paths) => Input::Paths {
            session,
            paths: paths.try_into()?,
        },
        Of::Loads(v1::Loads { node, tasks }) => {
            let tasks = tasks
                .into_iter()
                .map(|(id, it)| Ok((TaskId(id), it.try_into()?)));
            let node = node.map(TryInto::try_into).transpose()?;
            Input::Loads {
                session,
                node,
                tasks: tasks.collect::<Reply<_>>()?,
            }
        }
        Of::Description(description) => {
            let description = Box::new(read_description(description)?);
            Input::Described {
                session,
                description,
            }
        }
        Of::Disconnect(disconnect) => {
            let disconnect = match disconnect.reason() {
                v1::disconnect::Reason::Leave => Disconnect::Down(DownReason::Left),
                v1::disconnect::Reason::ShutDown => Disconnect::Down(DownReason::ShutDown),
                // An unknown reason must not move any tasks.
                v1::disconnect::Reason::Restart | v1::disconnect::Reason::Unspecified => {
                    Disconnect::Restart
                }
            };
            Input::Disconnect {
                session,
                disconnect,
            }
        }
        Of::Hello(_) => {
            return Err(Status::invalid_argument(
                "a session can have only one hello",
            ));
        }
    }))
}

fn read_description(description: v1::NodeDescription) -> Reply<NodeDescription> {
    let too_large = || Status::invalid_argument("the node has too many engine labels or resources");
    Ok(limits::description(description)
        .ok_or_else(too_large)?
        .try_into()?)
}

fn read_images(images: v1::Images) -> Reply<Vec<NodeImage>> {
    Ok(limits::list(images.images)
        .into_iter()
        .map(NodeImage::try_from)
        .collect::<Result<_, _>>()?)
}

fn read_report(report: v1::TaskReport) -> Reply<(TaskId, Observation)> {
    let observed = report
        .observed
        .ok_or_else(|| Status::invalid_argument("an empty report"))?;
    let mut observed = Observation::try_from(observed)?;
    for text in observed
        .failure
        .iter_mut()
        .flat_map(Failure::texts_mut)
        .chain([&mut observed.message])
    {
        *text = limits::text(std::mem::take(text));
    }
    observed.listening_ports = observed
        .listening_ports
        .map(|it| ListeningPorts::new(it.tcp));
    Ok((TaskId(report.task), observed))
}

fn write(command: AgentCommand, leader: NodeId) -> v1::ManagerMessage {
    use manager_message::Of;
    let of = match command {
        AgentCommand::Welcome {
            node_name,
            heartbeat_period,
            membership,
        } => {
            let membership = Some(write_membership(&membership));
            let heartbeat_period_millis = common::time::millis(heartbeat_period);
            let leader = Some(leader.0);
            Of::Welcome(v1::Welcome {
                node_name,
                heartbeat_period_millis,
                membership,
                leader,
            })
        }
        AgentCommand::HeartbeatAck { number, lease } => {
            Of::Heartbeat(v1::HeartbeatResponse { number, lease })
        }
        AgentCommand::Configs(set) => Of::Configs((&set).into()),
        AgentCommand::NetworkMap(update) => Of::Map((&update).into()),
        AgentCommand::Assignments(set) => Of::Assignments((&set).into()),
        AgentCommand::RemoveVolumes(names) => Of::RemoveVolumes(v1::Volumes {
            names: names.into_iter().collect(),
        }),
        AgentCommand::InspectPaths(paths) => Of::InspectPaths(v1::StringList {
            words: paths.into_iter().collect(),
        }),
        AgentCommand::StatusesCommitted(number) => Of::TaskReportsCommitted(number),
        AgentCommand::Membership(membership) => Of::Membership(write_membership(&membership)),
        AgentCommand::ScaledServices(services) => Of::ScaledServices((&services).into()),
        AgentCommand::Removed => Of::Removed(v1::Empty {}),
    };
    v1::ManagerMessage { of: Some(of) }
}

fn write_membership(membership: &manager_core::leader::Membership) -> v1::Membership {
    v1::Membership {
        managers: membership
            .managers
            .iter()
            .map(ToString::to_string)
            .collect(),
        role: v1::Role::from(membership.role).into(),
        first_serial: membership.first_serial,
        unlock_key: membership
            .unlock_key
            .as_ref()
            .map(|it| it.reveal().to_vec()),
    }
}
