//! Streams between this manager and agents, for all that a client requests from a node.
//!
//! The manager sends the request in the agent's session, and the agent opens a stream with its own
//! connection. So HTTP/2 flow control makes the agent wait for a slow client.

use common::NodeId;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use manager_core::leader::SessionId;
use manager_core::state::State;
use proto::v1;
use proto::v1::open_stream::Request;
use proto::v1::{frame, manager_message};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

/// Open streams of one node.
const STREAMS_MAX: usize = 64;
/// Requests queued for one agent.
const REQUESTS_MAX: usize = 32;
/// Frames queued for one stream to an agent.
const FRAMES_MAX: usize = 2;
/// How long the agent of a node that is up may take to open a stream.
const OPEN_LIMIT: Duration = Duration::from_secs(30);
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
    #[error(
        "the node did not respond within {} s: `skep doctor` checks whether a firewall blocks it",
        OPEN_LIMIT.as_secs()
    )]
    NoResponse,
    #[error("the node did not answer within {} s", .0.as_secs())]
    NoAnswer(Duration),
    #[error("the connection to the node was lost")]
    Interrupted,
    #[error("the node has sent an unexpected answer: run the same version of skep on all nodes")]
    Unexpected,
    /// The agent could not carry out the request, and has sent this reason.
    #[error("{0}")]
    Failed(String),
}

pub(crate) type StreamResult<T> = Result<T, NodeStreamError>;

/// Opens streams to the agents that have a session with this manager.
#[derive(Debug, Clone)]
pub(crate) struct NodeStreams {
    states: watch::Receiver<Arc<State>>,
    agents: watch::Sender<BTreeMap<NodeId, Agent>>,
    /// Streams that the agents have not opened yet. Never locked across an await.
    requested: Arc<Mutex<Requested>>,
}

/// The session of an agent.
#[derive(Debug)]
pub(crate) struct Agent {
    session: SessionId,
    requests: mpsc::Sender<v1::ManagerMessage>,
    free_streams: Arc<Semaphore>,
}

/// The queue of frames for a node.
pub(crate) type ToNode = mpsc::Sender<v1::Frame>;
/// The frames from a node. They end when the agent closes the stream or the connection fails.
pub(crate) type FromNode = BoxStream<'static, v1::Frame>;
/// The callers that wait for a stream, by its node and ID.
type Requested = BTreeMap<(NodeId, u64), oneshot::Sender<Exchange>>;

/// Both directions of a stream that an agent has opened.
struct Exchange {
    to_node: ToNode,
    from_node: FromNode,
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange").finish_non_exhaustive()
    }
}

impl NodeStreams {
    pub(super) fn new(states: watch::Receiver<Arc<State>>) -> NodeStreams {
        NodeStreams {
            states,
            agents: watch::Sender::default(),
            requested: Arc::default(),
        }
    }

    /// Returns a receiver that always has the connected agents.
    pub(crate) fn agents(&self) -> watch::Receiver<BTreeMap<NodeId, Agent>> {
        self.agents.subscribe()
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.agents.borrow().contains_key(&node)
    }

    pub(crate) fn connected_nodes(&self) -> BTreeSet<NodeId> {
        self.agents.borrow().keys().copied().collect()
    }

    /// Waits a moment for the agent of a node that is up. Agents reconnect after an election, and
    /// after their own role has changed.
    pub(crate) async fn wait_for_reconnect(&self, node: NodeId) {
        if check_node(&self.states.borrow(), node).is_err() {
            return;
        }

        let mut agents = self.agents();
        let connected = agents.wait_for(|it| it.contains_key(&node));
        drop(tokio::time::timeout(RECONNECT_LIMIT, connected).await);
    }

    /// Sends a request to a node, and waits until its agent has opened the stream.
    pub(crate) async fn open(&self, node: NodeId, request: Request) -> StreamResult<NodeStream> {
        check_node(&self.states.borrow(), node)?;
        let (opened, permit) = self.request(node, request)?;

        let mut states = self.states.clone();
        let exchange = tokio::select! {
            biased;
            exchange = opened => exchange.map_err(|_| NodeStreamError::NoResponse),
            _ = states.wait_for(|it| check_node(it, node).is_err()) => {
                Err(NodeStreamError::Unavailable)
            }
            () = tokio::time::sleep(OPEN_LIMIT) => Err(NodeStreamError::NoResponse),
        }?;

        Ok(NodeStream {
            to_node: exchange.to_node,
            from_node: exchange.from_node,
            node,
            states,
            _permit: permit,
        })
    }

    /// Sends a request to a node, and returns the first frame of its answer. `None` means that the
    /// answer is complete without one.
    pub(crate) async fn ask(
        &self,
        node: NodeId,
        request: Request,
    ) -> StreamResult<Option<frame::Of>> {
        let mut stream = self.open(node, request).await?;
        stream.next().await
    }

    /// Like [`NodeStreams::ask`], for a request that the agent answers in its session. That needs
    /// no new connection, and works for a node whose engine is down.
    pub(crate) async fn ask_in_session(
        &self,
        node: NodeId,
        request: Request,
        limit: Duration,
    ) -> StreamResult<frame::Of> {
        let (answered, _permit) = self.request(node, request)?;

        let mut agents = self.agents();
        let exchange = tokio::select! {
            biased;
            exchange = answered => exchange.map_err(|_| NodeStreamError::Interrupted),
            _ = agents.wait_for(|it| !it.contains_key(&node)) => Err(NodeStreamError::Interrupted),
            () = tokio::time::sleep(limit) => Err(NodeStreamError::NoAnswer(limit)),
        };

        match exchange?.from_node.next().await.and_then(|it| it.of) {
            Some(frame::Of::Failure(reason)) => Err(NodeStreamError::Failed(reason)),
            Some(content) => Ok(content),
            None => Err(NodeStreamError::Unexpected),
        }
    }

    /// Passes an answer to the caller of [`NodeStreams::ask_in_session`], if that still waits.
    pub(crate) fn deliver(&self, node: NodeId, answer: v1::SessionAnswer) {
        let frames = futures_util::stream::iter(answer.frame);
        self.attach(node, answer.id, frames.boxed());
    }

    /// Sends a request in the node's session. It uses one of the node's streams until the permit is
    /// dropped.
    fn request(
        &self,
        node: NodeId,
        request: Request,
    ) -> StreamResult<(oneshot::Receiver<Exchange>, OwnedSemaphorePermit)> {
        let (requests, permit) = self.reserve_stream(node)?;

        let id = runtime::clock::seed();
        let opened = self.expect_stream(node, id);
        let open = manager_message::Of::OpenStream(v1::OpenStream {
            id,
            request: Some(request),
        });

        // This fails if the agent has just disconnected, or hangs and its queue is full.
        let sent = requests.try_send(v1::ManagerMessage { of: Some(open) });
        sent.map_err(|_| NodeStreamError::Unavailable)?;
        Ok((opened, permit))
    }

    /// Returns the queue of requests for the node's agent, and one of its free streams.
    fn reserve_stream(
        &self,
        node: NodeId,
    ) -> StreamResult<(mpsc::Sender<v1::ManagerMessage>, OwnedSemaphorePermit)> {
        let agents = self.agents.borrow();
        let agent = agents.get(&node).ok_or(NodeStreamError::Unavailable)?;

        let permit = Arc::clone(&agent.free_streams).try_acquire_owned();
        let permit = permit.map_err(|_| NodeStreamError::TooManyStreams)?;
        Ok((agent.requests.clone(), permit))
    }

    fn expect_stream(&self, node: NodeId, id: u64) -> oneshot::Receiver<Exchange> {
        let (sender, opened) = oneshot::channel();
        let mut requested = self.requested();

        // Remove requests that have timed out or were cancelled.
        requested.retain(|_, it| !it.is_closed());
        requested.insert((node, id), sender);
        opened
    }

    /// Passes a stream that an agent has opened to the caller of [`NodeStreams::open`]. Returns the
    /// frames for the agent, or `None` if the caller no longer waits.
    pub(crate) fn attach(
        &self,
        node: NodeId,
        id: u64,
        from_node: FromNode,
    ) -> Option<mpsc::Receiver<v1::Frame>> {
        let caller = self.requested().remove(&(node, id))?;

        let (to_node, frames) = mpsc::channel(FRAMES_MAX);
        caller.send(Exchange { to_node, from_node }).ok()?;
        Some(frames)
    }

    /// Returns the receiver of the requests for this session's agent. A session never replaces a
    /// newer one.
    pub(crate) fn connect(
        &self,
        node: NodeId,
        session: SessionId,
    ) -> mpsc::Receiver<v1::ManagerMessage> {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);

        self.agents.send_if_modified(|agents| {
            let free_streams = match agents.get(&node) {
                Some(previous) if previous.session > session => return false,
                // Streams outlive the session.
                Some(previous) => Arc::clone(&previous.free_streams),
                None => Arc::new(Semaphore::new(STREAMS_MAX)),
            };

            let agent = Agent {
                session,
                requests,
                free_streams,
            };
            agents.insert(node, agent);
            true
        });
        receiver
    }

    pub(crate) fn disconnect(&self, node: NodeId, session: SessionId) {
        self.agents.send_if_modified(|agents| {
            let is_current = agents.get(&node).is_some_and(|it| it.session == session);
            if is_current {
                agents.remove(&node);
            }
            is_current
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
pub(crate) struct NodeStream {
    /// Takes the input for the request. Dropping it ends the stream.
    pub(crate) to_node: ToNode,
    from_node: FromNode,
    node: NodeId,
    states: watch::Receiver<Arc<State>>,
    _permit: OwnedSemaphorePermit,
}

impl NodeStream {
    /// Waits for the next frame. `None` means that the answer is complete.
    pub(crate) async fn next(&mut self) -> StreamResult<Option<frame::Of>> {
        let node = self.node;
        let frame = tokio::select! {
            frame = self.from_node.next() => frame,
            // The managers detect a failed node long before its connections time out.
            _ = self.states.wait_for(|it| check_node(it, node).is_err()) => {
                return Err(NodeStreamError::Unavailable);
            }
        };

        // A complete answer has a last frame, because the cancelled streams of a stopped agent look
        // like streams that have ended.
        let frame = frame.ok_or(NodeStreamError::Interrupted)?;
        match frame.of {
            Some(frame::Of::Failure(reason)) => Err(NodeStreamError::Failed(reason)),
            Some(frame::Of::Complete(v1::Empty {})) => Ok(None),
            Some(content) => Ok(Some(content)),
            None => Err(NodeStreamError::Unexpected),
        }
    }
}

fn check_node(state: &State, node: NodeId) -> StreamResult<()> {
    match state.node(node) {
        Some(node) if node.status.state.is_down() => Err(NodeStreamError::Unavailable),
        Some(_) => Ok(()),
        None => Err(NodeStreamError::Removed),
    }
}
