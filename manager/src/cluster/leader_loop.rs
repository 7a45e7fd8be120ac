//! The leader loop: passes events to `manager_core::leader` while this manager leads, and carries
//! out the decisions.

use super::leader::Message;
use super::link::Link;
use super::outbox::OutboxWriter;
use crate::raft::{Committed, ProposeError, RaftNode};
use common::{IdGen, NodeId};
use futures_util::future::BoxFuture;
use manager_core::leader::outbox::Pressure;
use manager_core::leader::{Input, Leader, Output, SessionId, Uplink};
use manager_core::state::change::Batch;
use manager_core::state::outcome::Event;
use runtime::threads::run_blocking;
use std::collections::BTreeMap;
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, sleep_until};

/// With this many tasks or nodes, planning may block the thread for a long time.
const MANY_TASKS: usize = 5_000;
const MANY_NODES: usize = 200;

pub(super) struct LeaderLoop {
    core: Leader,
    me: NodeId,
    raft_node: RaftNode,
    messages: mpsc::Receiver<Message>,
    events: broadcast::Receiver<Arc<[Event]>>,
    outboxes: BTreeMap<SessionId, OutboxWriter>,
    /// The open proposal. It is pending forever if there is none.
    proposed: BoxFuture<'static, Result<Committed, ProposeError>>,
    /// It is pending forever if no check was requested.
    uplink_check: BoxFuture<'static, Uplink>,
    wake_at: Option<Instant>,
}

impl LeaderLoop {
    pub(super) fn new(
        me: NodeId,
        raft_node: RaftNode,
        ids: IdGen,
        messages: mpsc::Receiver<Message>,
    ) -> LeaderLoop {
        // The subscription comes before the state is read, so that no change is missed.
        let events = raft_node.feed.events();

        // Cluster time must not be earlier than the last committed change.
        let last_change = raft_node.feed.state().clock().at;
        raft_node.clock.advance_to(last_change);

        let now = raft_node.clock.now();
        let previous_leader = raft_node.take_previous_leader();
        let core =
            run_blocking(|| Leader::new(me, raft_node.feed.state(), ids, previous_leader, now));

        LeaderLoop {
            core,
            me,
            raft_node,
            messages,
            events,
            outboxes: BTreeMap::new(),
            proposed: Box::pin(pending()),
            uplink_check: Box::pin(pending()),
            wake_at: None,
        }
    }

    /// Returns when this manager stops or is no longer the leader.
    pub(super) async fn run(mut self) {
        loop {
            // Take all queued messages first, so that one plan and one commit cover them.
            self.step(Self::receive_queued);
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

    /// Runs a step with `run_blocking` if it may be long. Raft shares this thread, and its
    /// heartbeats must not wait.
    fn step<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let state = self.core.state();
        let is_large = state.task_count() >= MANY_TASKS || state.node_count() >= MANY_NODES;

        if is_large {
            run_blocking(|| step(self))
        } else {
            step(self)
        }
    }

    /// Handles the queued messages, but not those that arrive meanwhile: in a large cluster, that
    /// might never end.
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
            Message::Drained(session) => {
                if let Some(outbox) = self.outboxes.get(&session) {
                    outbox.end_congestion();
                    self.input(Input::SessionDrained { session });
                }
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

    /// Passes these events to the leader, together with all that are queued behind them.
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
        self.input(Input::Backlog(runtime::threads::backlog()));
        self.input(Input::QuorumConfirmed {
            at: self.raft_node.quorum_at(),
        });

        let now = self.raft_node.clock.now();
        let (outputs, wake_at) = self.step(|it| it.core.plan_and_send(now));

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
                match outbox.push(message) {
                    Some(Pressure::Unchanged) => {}
                    Some(Pressure::Congested(congestion)) => {
                        self.input(Input::SessionCongested {
                            session,
                            congestion,
                        });
                    }
                    Some(Pressure::Overflowed) | None => {
                        self.outboxes.remove(&session);
                        self.input(Input::SessionClosed { session });
                    }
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
