//! Streams between this manager and agents, for all that a client requests from a node.
//!
//! The manager sends the request in the agent's session, and the agent opens a stream with its own
//! connection. So HTTP/2 flow control makes the agent wait for a slow client.

use common::NodeId;
use manager_core::leader::SessionId;
use manager_core::state::State;
use proto::v1;
use proto::v1::open_stream::Request;
use proto::v1::{frame, manager_message};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tonic::{Status, Streaming};

/// Open streams of one node.
const STREAMS_MAX: usize = 64;
/// Requests queued for one agent.
const REQUESTS_MAX: usize = 32;
/// Frames queued for one stream to an agent.
const FRAMES_MAX: usize = 2;
/// How long an agent may take to open a stream.
const OPEN_LIMIT: Duration = Duration::from_secs(6);
const RECONNECT_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeStreamError {
    #[error("the node was removed from the cluster")]
    Removed,
    #[error("the node is down or disconnected")]
    Unavailable,
    #[error(
        "the node has {} open streams: end other commands first, such as `skep service logs \
         --follow`",
        STREAMS_MAX
    )]
    TooManyStreams,
    #[error("the node did not respond within {} s", OPEN_LIMIT.as_secs())]
    NoResponse,
    #[error("the connection to the node was lost")]
    Interrupted,
    #[error("the node has sent an unexpected answer: run the same version of skep on all nodes")]
    Unexpected,
    /// The agent's reason.
    #[error("{0}")]
    Failed(String),
}

pub type StreamResult<T> = Result<T, NodeStreamError>;

/// Opens streams to the agents that have a session with this manager.
#[derive(Debug, Clone)]
pub struct NodeStreams {
    states: watch::Receiver<Arc<State>>,
    agents: watch::Sender<BTreeMap<NodeId, Agent>>,
    /// Streams that the agents have not opened yet. Never locked across an await.
    requested: Arc<Mutex<Requested>>,
}

/// The session of an agent.
#[derive(Debug)]
pub struct Agent {
    session: SessionId,
    requests: mpsc::Sender<v1::ManagerMessage>,
    free_streams: Arc<Semaphore>,
}

/// The queue of frames for a node.
pub type ToNode = mpsc::Sender<Result<v1::Frame, Status>>;
type Exchange = (ToNode, Streaming<v1::Frame>);
/// The callers that wait for a stream, by its node and ID.
type Requested = BTreeMap<(NodeId, u64), oneshot::Sender<Exchange>>;

impl NodeStreams {
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.agents.borrow().contains_key(&node)
    }

    /// Agents reconnect after an election, and after their own role has changed.
    pub(crate) async fn wait_for_reconnect(&self, node: NodeId) {
        if check_node(&self.states.borrow(), node).is_ok() {
            let mut agents = self.agents();
            let connected = agents.wait_for(|it| it.contains_key(&node));
            drop(tokio::time::timeout(RECONNECT_LIMIT, connected).await);
        }
    }

    pub fn new(states: watch::Receiver<Arc<State>>) -> NodeStreams {
        NodeStreams {
            states,
            agents: watch::Sender::default(),
            requested: Arc::default(),
        }
    }

    /// The connected agents.
    pub fn agents(&self) -> watch::Receiver<BTreeMap<NodeId, Agent>> {
        self.agents.subscribe()
    }

    /// Sends a request to a node, and waits until its agent has opened the stream.
    pub async fn open(&self, node: NodeId, request: Request) -> StreamResult<NodeStream> {
        check_node(&self.states.borrow(), node)?;
        let (requests, permit) = {
            let agents = self.agents.borrow();
            let agent = agents.get(&node).ok_or(NodeStreamError::Unavailable)?;
            let permit = Arc::clone(&agent.free_streams).try_acquire_owned();
            let permit = permit.map_err(|_| NodeStreamError::TooManyStreams)?;
            (agent.requests.clone(), permit)
        };
        let (id, (opened, exchange)) = (runtime::clock::seed(), oneshot::channel());
        {
            let mut requested = self.requested();
            // Remove requests that have timed out or were cancelled.
            requested.retain(|_, it| !it.is_closed());
            requested.insert((node, id), opened);
        }
        let open = manager_message::Of::OpenStream(v1::OpenStream {
            id,
            request: Some(request),
        });
        // This fails if the agent has just disconnected, or hangs and its queue is full.
        let sent = requests.try_send(v1::ManagerMessage { of: Some(open) });
        sent.map_err(|_| NodeStreamError::Unavailable)?;
        match tokio::time::timeout(OPEN_LIMIT, exchange).await {
            Ok(Ok((to_node, from_node))) => {
                let states = self.states.clone();
                Ok(NodeStream {
                    to_node,
                    from_node,
                    node,
                    states,
                    _permit: permit,
                })
            }
            Ok(Err(_)) | Err(_) => Err(NodeStreamError::NoResponse),
        }
    }

    /// Passes a stream that an agent has opened to the caller of [`NodeStreams::open`]. Returns the
    /// frames for the agent, or `None` if the caller no longer waits.
    pub fn attach(
        &self,
        (node, id): (NodeId, u64),
        from_node: Streaming<v1::Frame>,
    ) -> Option<mpsc::Receiver<Result<v1::Frame, Status>>> {
        let opened = self.requested().remove(&(node, id))?;
        let (to_node, frames) = mpsc::channel(FRAMES_MAX);
        opened.send((to_node, from_node)).is_ok().then_some(frames)
    }

    /// Returns the receiver of the requests for this session's agent.
    pub fn connect(&self, node: NodeId, session: SessionId) -> mpsc::Receiver<v1::ManagerMessage> {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        self.agents.send_if_modified(|agents| {
            let previous = agents.get(&node);
            if previous.is_some_and(|it| it.session > session) {
                return false;
            }
            let free_streams = match previous {
                // Streams outlive the session.
                Some(previous) => Arc::clone(&previous.free_streams),
                None => Arc::new(Semaphore::new(STREAMS_MAX)),
            };
            agents.insert(
                node,
                Agent {
                    session,
                    requests,
                    free_streams,
                },
            );
            true
        });
        receiver
    }

    pub fn disconnect(&self, node: NodeId, session: SessionId) {
        self.agents.send_if_modified(|agents| {
            let is_current = agents.get(&node).is_some_and(|it| it.session == session);
            is_current && agents.remove(&node).is_some()
        });
    }

    fn requested(&self) -> MutexGuard<'_, Requested> {
        // Each change of the map is complete, so the map is valid even after a panic.
        self.requested
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// A stream of frames from and to a node. Dropping it cancels the request.
#[derive(Debug)]
pub struct NodeStream {
    /// Input for the request. Dropping it ends the stream.
    pub to_node: ToNode,
    from_node: Streaming<v1::Frame>,
    node: NodeId,
    states: watch::Receiver<Arc<State>>,
    _permit: OwnedSemaphorePermit,
}

impl NodeStream {
    /// Waits for the next frame. `None`: the answer is complete.
    pub async fn next(&mut self) -> Result<Option<frame::Of>, NodeStreamError> {
        let node = self.node;
        let frame = tokio::select! {
            frame = self.from_node.message() => frame.map_err(|_| NodeStreamError::Interrupted)?,
            // The managers detect a failed node long before its connections time out.
            _ = self.states.wait_for(|it| check_node(it, node).is_err()) => {
                return Err(NodeStreamError::Unavailable);
            }
        };
        match frame.map(|it| it.of) {
            Some(Some(frame::Of::Failure(reason))) => Err(NodeStreamError::Failed(reason)),
            Some(Some(frame::Of::Complete(v1::Empty {}))) => Ok(None),
            Some(Some(frame)) => Ok(Some(frame)),
            Some(None) => Err(NodeStreamError::Unexpected),
            // The agent was stopped: its cancelled streams look like streams that have ended.
            None => Err(NodeStreamError::Interrupted),
        }
    }
}

fn check_node(state: &State, node: NodeId) -> Result<(), NodeStreamError> {
    match state.node(node) {
        Some(node) if node.status.state.is_down() => Err(NodeStreamError::Unavailable),
        Some(_) => Ok(()),
        None => Err(NodeStreamError::Removed),
    }
}
