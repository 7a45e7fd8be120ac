//! The simulated network: reachability of nodes, and sessions between agents and the leader.

use crate::leader::LeaderProcess;
use crate::world::{SimEvent, World};
use common::NodeId;
use manager_core::leader::{AgentCommand, Input, SessionId};

impl World {
    pub(crate) fn reaches(&self, a: NodeId, b: NodeId) -> bool {
        if self.cut_links.contains(&(a.min(b), a.max(b))) {
            return false;
        }
        let a = self.machine(a);
        let b = self.machine(b);
        a.has_power() && b.has_power() && (a.node == b.node || !a.is_cut && !b.is_cut)
    }

    pub(crate) fn has_quorum(&self, node: NodeId) -> bool {
        if self.machine(node).frozen.is_some() {
            return false;
        }
        let reached = self
            .managers
            .iter()
            .filter(|it| self.reaches(node, **it))
            .count();
        reached * 2 > self.managers.len()
    }

    pub(crate) fn leader_of(&self, session: SessionId) -> Option<&LeaderProcess> {
        self.leaders().find(|it| it.sessions.contains_key(&session))
    }

    /// An agent that reaches the leader opens a session.
    pub(crate) fn open_session(&mut self, node: NodeId) -> Option<SessionId> {
        let leader = self.leader.as_ref()?.node;
        if !self.reaches(node, leader) {
            return None;
        }
        self.sessions += 1;
        let session = SessionId(self.sessions);
        let hello = Box::new(self.machine(node).hello());
        let leading = self.leader.as_mut()?;
        leading.sessions.insert(session, node);
        let term = leading.term;
        self.after(
            1,
            SimEvent::ToLeader {
                term,
                input: Input::SessionOpened {
                    session,
                    node,
                    hello,
                },
            },
        );
        Some(session)
    }

    /// Returns false if the agent notices that its connection is lost.
    pub(crate) fn send_to_leader(
        &mut self,
        node: NodeId,
        session: SessionId,
        input: Input,
    ) -> bool {
        let Some(leading) = self.leader_of(session) else {
            return false;
        };
        let leader = leading.node;
        let term = leading.term;
        if !self.reaches(node, leader) || self.broken.contains(&session) {
            // The message is lost, and neither side has noticed it yet.
            self.broken.insert(session);
            return true;
        }
        let now = self.now;
        let jitter = self.between(1, 5);
        let delay = self.machine_mut(node).outward.next(now, jitter);
        self.after(delay, SimEvent::ToLeader { term, input });
        true
    }

    pub(crate) fn send_to_agent(&mut self, session: SessionId, command: AgentCommand) {
        let owner = self
            .leader
            .as_ref()
            .and_then(|it| it.sessions.get(&session).copied());
        let Some(node) = owner else { return };
        let now = self.now;
        let jitter = self.between(1, 5);
        let delay = self.machine_mut(node).inward.next(now, jitter);
        self.after(
            delay,
            SimEvent::ToAgent {
                node,
                session,
                command,
            },
        );
    }

    /// The agent's side of the stream is closed. The leader notices that with a delay.
    pub(crate) fn drop_session(&mut self, session: SessionId) {
        let delay = self.between(1, 4_000);
        let Some(leading) = self.leader_of(session) else {
            return;
        };
        let term = leading.term;
        self.after(
            delay,
            SimEvent::ToLeader {
                term,
                input: Input::SessionClosed { session },
            },
        );
    }
}
