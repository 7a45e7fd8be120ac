//! The two ends of an agent's [`Outbox`]: the leader loop writes, and the connection reads.

use super::leader::{LeaderHandle, Message};
use manager_core::leader::outbox::{Outbox, Pressure};
use manager_core::leader::{AgentCommand, SessionId};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

pub(super) struct OutboxWriter {
    outbox: Arc<Mutex<Outbox>>,
    wake_up: mpsc::Sender<()>,
}

pub(crate) struct OutboxReader {
    outbox: Arc<Mutex<Outbox>>,
    wake_up: mpsc::Receiver<()>,
    session: SessionId,
    leader: LeaderHandle,
}

pub(super) fn open(session: SessionId, leader: LeaderHandle) -> (OutboxWriter, OutboxReader) {
    let outbox = Arc::default();
    let (sender, receiver) = mpsc::channel(1);

    let writer = OutboxWriter {
        outbox: Arc::clone(&outbox),
        wake_up: sender,
    };
    let reader = OutboxReader {
        outbox,
        wake_up: receiver,
        session,
        leader,
    };
    (writer, reader)
}

impl OutboxWriter {
    /// Returns `None` if the connection has ended.
    pub(super) fn push(&self, command: AgentCommand) -> Option<Pressure> {
        let pressure = lock(&self.outbox).push(command);

        match self.wake_up.try_send(()) {
            Ok(()) | Err(TrySendError::Full(())) => Some(pressure),
            Err(TrySendError::Closed(())) => None,
        }
    }

    pub(super) fn end_congestion(&self) {
        lock(&self.outbox).end_congestion();
    }
}

impl OutboxReader {
    pub(crate) fn pop_renewal(&self) -> Option<AgentCommand> {
        lock(&self.outbox).pop_renewal()
    }

    pub(crate) fn pop_map(&self) -> Option<AgentCommand> {
        lock(&self.outbox).pop_map()
    }

    /// Returns `None` after the last command of a closed session. It can be cancelled.
    pub(crate) async fn next(&mut self) -> Option<AgentCommand> {
        loop {
            if let Some(command) = self.pop_renewal().or_else(|| lock(&self.outbox).pop()) {
                return Some(command);
            }

            if lock(&self.outbox).is_congested() {
                self.leader
                    .inbox
                    .send(Message::Drained(self.session))
                    .await
                    .ok()?;
            }
            self.wake_up.recv().await?;
        }
    }
}

fn lock(outbox: &Mutex<Outbox>) -> MutexGuard<'_, Outbox> {
    outbox.lock().unwrap_or_else(PoisonError::into_inner)
}
