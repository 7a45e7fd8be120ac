//! The leader loop: passes events to `manager_core::leader` while this manager leads, and carries
//! out the decisions.

use crate::raft::{Committed, Leadership, ProposeError, RaftNode};
use common::{IdGen, NodeId};
use manager_core::features::image_search::ImagePulls;
use manager_core::leader::{AgentCommand, Input, Leader, Output, SessionId, Uplink};
use manager_core::state::change::{Atomicity, Batch, Event};
use runtime::net::link::Link;
use runtime::supervisor::{OnFailure, Scope, panic_text};
use runtime::threads::run_blocking;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

const INBOX_MAX: usize = 1_024;
/// Messages queued for one agent. If the queue is full, the agent must reconnect.
const OUTBOX_MAX: usize = 64;
const STOP_GRACE: Duration = Duration::from_secs(1);
/// In Raft, a leader that is cut off from the other managers never learns that it was replaced. It
/// must release its agents before the new leader marks their nodes as down.
const QUORUM_LOSS_LIMIT: Duration = Duration::from_millis(2_500);
const QUORUM_RECHECK: Duration = Duration::from_secs(1);
const QUORUM_POLL_PERIOD: Duration = Duration::from_millis(200);
/// Users can commit changes in this time, and so remove the cause of a panic that repeats.
const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(1);
/// With this many tasks or more, planning may block the thread for a long time.
const MANY_TASKS: usize = 5_000;
/// Up to this many queued messages are handled without `run_blocking`, which would cost more.
const FEW_MESSAGES: usize = 16;

/// A read-only query of the leader's memory. It runs in the leader loop.
type LeaderQuery = Box<dyn FnOnce(&Leader) + Send>;

enum Message {
    Input(Input),
    Open {
        input: Input,
        session: SessionId,
        outbox: mpsc::Sender<AgentCommand>,
    },
    Query(LeaderQuery),
}

/// Sends events and queries to the leader loop of this process.
#[derive(Debug, Clone)]
pub struct LeaderHandle {
    inbox: mpsc::Sender<Message>,
    pub(crate) image_pulls: Arc<Mutex<ImagePulls>>,
}

impl LeaderHandle {
    pub async fn send(&self, input: Input) -> Result<(), ProposeError> {
        self.inbox
            .send(Message::Input(input))
            .await
            .map_err(|_| ProposeError::NotLeader)
    }

    /// Returns the receiver of the commands for this session's agent.
    pub async fn open_session(
        &self,
        session: SessionId,
        input: Input,
    ) -> Result<mpsc::Receiver<AgentCommand>, ProposeError> {
        let (outbox, messages) = mpsc::channel(OUTBOX_MAX);
        let open = Message::Open {
            input,
            session,
            outbox,
        };
        self.inbox
            .send(open)
            .await
            .map_err(|_| ProposeError::NotLeader)?;
        Ok(messages)
    }

    pub async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Leader) -> T + Send + 'static,
    ) -> Result<T, ProposeError> {
        let (answer, answered) = oneshot::channel();
        let query = Message::Query(Box::new(move |leader| {
            // A query changes nothing, so the loop can continue after its panic.
            let result = catch_unwind(AssertUnwindSafe(|| read(leader)));
            let result = result.map_err(|panic| ProposeError::Panic(panic_text(&*panic)));

            // The caller may have stopped waiting.
            drop(answer.send(result));
        }));
        self.inbox
            .send(query)
            .await
            .map_err(|_| ProposeError::NotLeader)?;
        answered.await.map_err(|_| ProposeError::NotLeader)?
    }
}

/// The handle of the leader loop; `None` while this manager does not lead.
pub type LeaderWatch = watch::Receiver<Option<LeaderHandle>>;

/// Runs the leader loop whenever this manager is the leader.
pub fn start(scope: &Scope, raft_node: RaftNode, me: NodeId, ids: IdGen) -> LeaderWatch {
    let (handle, leader_watch) = watch::channel(None);
    let (parent, token) = (scope.clone(), scope.token());
    scope.spawn("leadership", OnFailure::StopScope, async move {
        tokio::select! {
            () = lead_when_elected(&parent, &raft_node, me, ids, &handle) => {}
            () = token.cancelled() => {}
        }
        handle.send_replace(None);
        Ok::<(), Infallible>(())
    });
    leader_watch
}

async fn lead_when_elected(
    parent: &Scope,
    raft_node: &RaftNode,
    me: NodeId,
    mut ids: IdGen,
    handle: &watch::Sender<Option<LeaderHandle>>,
) {
    while let Some(term) = raft_node.wait_for_leadership().await {
        tracing::info!(term, "this manager is now the leader");
        let scope = parent.child("leader");
        let (inbox, messages) = mpsc::channel(INBOX_MAX);
        let events = raft_node.feed.events();
        // Cluster time must not be earlier than the last committed change.
        raft_node
            .clock
            .advance_to(raft_node.feed.state().clock().at);
        let now = raft_node.clock.now();
        let previous_leader = raft_node.take_previous_leader();
        let seed = IdGen::from_seed(ids.next_u64());
        let core =
            run_blocking(|| Leader::new(me, raft_node.feed.state(), seed, previous_leader, now));
        let leader_loop = LeaderLoop {
            core,
            me,
            raft_node: raft_node.clone(),
            messages,
            events,
            outboxes: BTreeMap::new(),
            proposed: Box::pin(pending()),
            uplink_check: Box::pin(pending()),
            wake_at: None,
        };
        scope.spawn_until_cancelled("leader loop", OnFailure::Log, leader_loop.run());
        let leading = LeaderHandle {
            inbox: inbox.clone(),
            image_pulls: Arc::default(),
        };
        handle.send_replace(Some(leading));

        let has_loop_failed = tokio::select! {
            () = raft_node.wait_for_leadership_loss(term) => {
                tracing::info!(term, "this manager is no longer the leader");
                false
            }
            () = wait_for_quorum_loss(raft_node) => {
                tracing::warn!(term, "no quorum: the agents must look for another leader");
                false
            }
            () = inbox.closed() => true,
        };

        handle.send_replace(None);
        if let Err(failed) = scope.stop(STOP_GRACE).await {
            tracing::error!(%failed, "the leader loop failed");
        }
        if has_loop_failed {
            step_down(raft_node, term).await;
        }

        tokio::select! {
            biased;
            () = raft_node.wait_for_leadership_loss(term) => {}
            () = wait_for_commit(raft_node) => {}
        }
    }
}

/// A leader without its loop replaces no task, and its heartbeats prevent an election. If no other
/// manager can lead, this one starts a new loop.
async fn step_down(raft_node: &RaftNode, term: u64) {
    tokio::time::sleep(PAUSE_AFTER_PANIC).await;
    if raft_node.leadership() != (Leadership::Mine { term }) {
        return;
    }

    if let Err(error) = raft_node.transfer_leadership().await {
        tracing::warn!(%error, "cannot transfer the leadership; starting the leader loop again");
    }
}

/// Checks twice, because a new voter counts before it has confirmed its first heartbeat.
async fn wait_for_quorum_loss(raft_node: &RaftNode) {
    loop {
        let age = raft_node.quorum_age();
        let remaining = QUORUM_LOSS_LIMIT.saturating_sub(age);
        if remaining > QUORUM_RECHECK {
            tokio::time::sleep(remaining - QUORUM_RECHECK).await;
            continue;
        }
        tokio::time::sleep(QUORUM_RECHECK).await;
        if raft_node.quorum_age() >= QUORUM_LOSS_LIMIT {
            return;
        }
    }
}

/// The last plan of the stopped loop may still be in the log. The next loop must start after it.
async fn wait_for_commit(raft_node: &RaftNode) {
    loop {
        tokio::time::sleep(QUORUM_POLL_PERIOD).await;
        let (stamp, atomicity) = (raft_node.clock.now(), Atomicity::BestEffort);
        let empty = Batch::new(stamp, atomicity, Vec::new());
        if raft_node.quorum_age() < QUORUM_LOSS_LIMIT
            && raft_node.proposer.propose(empty).await.is_ok()
        {
            return;
        }
    }
}

async fn check_uplink(address: Option<IpAddr>) -> Uplink {
    let Some(link) = address.and_then(Link::with_address) else {
        return Uplink::NoAddress;
    };

    if !link.has_carrier {
        Uplink::NoCarrier
    } else if link.gateway_answers().await {
        Uplink::GatewayAnswers
    } else {
        Uplink::NoAnswer
    }
}

type ProposalFuture = Pin<Box<dyn Future<Output = Result<Committed, ProposeError>> + Send>>;

struct LeaderLoop {
    core: Leader,
    me: NodeId,
    raft_node: RaftNode,
    messages: mpsc::Receiver<Message>,
    events: broadcast::Receiver<Arc<[Event]>>,
    outboxes: BTreeMap<SessionId, mpsc::Sender<AgentCommand>>,
    /// Pending forever if there is no open proposal.
    proposed: ProposalFuture,
    /// Pending forever if no check was requested.
    uplink_check: Pin<Box<dyn Future<Output = Uplink> + Send>>,
    wake_at: Option<Instant>,
}

impl LeaderLoop {
    /// Returns when this manager stops or is no longer the leader.
    async fn run(mut self) {
        loop {
            // Take all queued messages first, so that one plan and one commit cover them.
            self.step(self.messages.len() > FEW_MESSAGES, Self::receive_queued);
            self.plan();
            tokio::select! {
                message = self.messages.recv() => match message {
                    Some(message) => self.receive(message),
                    None => return,
                },
                events = self.events.recv() => match events {
                    Ok(events) => self.state_changed(events.to_vec()),
                    Err(RecvError::Lagged(_)) => self.state_changed(vec![Event::Resync]),
                    Err(RecvError::Closed) => return,
                },
                result = &mut self.proposed => {
                    self.proposed = Box::pin(pending());
                    self.proposal_ended(result);
                }
                uplink = &mut self.uplink_check => {
                    self.uplink_check = Box::pin(pending());
                    self.input(Input::UplinkChecked(uplink));
                }
                () = sleep_until(self.wake_at.unwrap_or_else(Instant::now)),
                    if self.wake_at.is_some() => {}
            }
        }
    }

    /// Raft shares this thread, and its heartbeats must not wait for a long step.
    fn step<T>(&mut self, has_much_work: bool, step: impl FnOnce(&mut Self) -> T) -> T {
        let is_long = has_much_work && self.core.state().task_count() >= MANY_TASKS;
        if is_long {
            run_blocking(|| step(self))
        } else {
            step(self)
        }
    }

    /// Not the ones that arrive meanwhile: in a large cluster, that might never end.
    fn receive_queued(&mut self) {
        for _ in 0..self.messages.len() {
            let Ok(message) = self.messages.try_recv() else {
                return;
            };
            self.receive(message);
        }
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Input(input) => self.input(input),
            Message::Open {
                input,
                session,
                outbox,
            } => {
                self.outboxes.insert(session, outbox);
                self.input(input);
            }
            Message::Query(query) => query(&self.core),
        }
    }

    fn proposal_ended(&mut self, result: Result<Committed, ProposeError>) {
        let input = match result {
            Ok(Committed { version, refused }) => {
                for (change, conflict) in &refused {
                    tracing::debug!(change, %conflict, "a planned change was refused");
                }
                Input::Committed {
                    version,
                    is_whole: refused.is_empty(),
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot commit a plan");
                Input::ProposalFailed
            }
        };
        self.input(input);
    }

    fn state_changed(&mut self, mut events: Vec<Event>) {
        loop {
            match self.events.try_recv() {
                Ok(more) => events.extend(more.iter().copied()),
                Err(TryRecvError::Lagged(_)) => events.push(Event::Resync),
                Err(_) => break,
            }
        }
        let state = self.raft_node.feed.state();
        self.input(Input::StateChanged { state, events });
    }

    fn input(&mut self, input: Input) {
        let now = self.raft_node.clock.now();
        for output in self.core.handle(input, now) {
            self.perform(output);
        }
    }

    fn plan(&mut self) {
        self.input(Input::QuorumConfirmed {
            at: self.raft_node.quorum_at(),
        });
        let now = self.raft_node.clock.now();
        let (outputs, wake_at) =
            self.step(self.core.has_work(now.at), |it| it.core.plan_and_send(now));
        for output in outputs {
            self.perform(output);
        }
        self.wake_at = wake_at.map(|at| Instant::now() + at.since(now.at));
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Propose(batch) => self.propose(batch),
            Output::Send { session, message } => {
                let Some(outbox) = self.outboxes.get(&session) else {
                    return;
                };
                if outbox.try_send(message).is_err() {
                    // The agent is disconnected or too far behind: it must reconnect.
                    self.outboxes.remove(&session);
                    self.input(Input::SessionClosed { session });
                }
            }
            Output::Close { session } => {
                self.outboxes.remove(&session);
            }
            Output::CheckUplink => {
                let address = self.core.state().node(self.me).map(|it| it.address.ip());
                self.uplink_check = Box::pin(check_uplink(address));
            }
        }
    }

    fn propose(&mut self, batch: Batch) {
        let proposer = self.raft_node.proposer.clone();
        self.proposed = Box::pin(async move { proposer.propose(batch).await });
    }
}
