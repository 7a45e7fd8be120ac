//! The handle of the leader loop. It passes events and queries to the loop through a queue.

use super::error::ClusterError;
use super::outbox::{self, OutboxReader, OutboxWriter};
use manager_core::leader::{Input, Leader, SessionId};
use runtime::supervisor::panic_text;
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::sync::{mpsc, oneshot, watch};

/// A read-only query of the leader's memory. It runs in the leader loop.
type LeaderQuery = Box<dyn FnOnce(&Leader) + Send>;

/// Has the handle of the leader loop, and `None` while this manager does not lead.
pub(super) type LeaderWatch = watch::Receiver<Option<LeaderHandle>>;

pub(super) enum Message {
    Input(Input),
    Open {
        input: Input,
        session: SessionId,
        outbox: OutboxWriter,
    },
    /// A congested outbox is empty.
    Drained(SessionId),
    Query(LeaderQuery),
}

/// Sends events and queries to the leader loop of this process.
#[derive(Debug, Clone)]
pub struct LeaderHandle {
    pub(super) inbox: mpsc::Sender<Message>,
    pub(super) generation: u64,
}

impl LeaderHandle {
    /// Returns a number that is higher for each leader loop that this manager starts.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) async fn send(&self, input: Input) -> Result<(), ClusterError> {
        self.enqueue(Message::Input(input)).await
    }

    /// Returns the receiver of the commands for this session's agent.
    pub(crate) async fn open_session(
        &self,
        session: SessionId,
        input: Input,
    ) -> Result<OutboxReader, ClusterError> {
        let (outbox, commands) = outbox::open(session, self.clone());
        let open = Message::Open {
            input,
            session,
            outbox,
        };

        self.enqueue(open).await?;
        Ok(commands)
    }

    /// Calls `read` in the leader loop, and returns its result.
    pub async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Leader) -> T + Send + 'static,
    ) -> Result<T, ClusterError> {
        let (answer, answered) = oneshot::channel();
        let query = Message::Query(Box::new(move |leader| {
            // A query changes nothing, so the loop can continue after its panic.
            let result = catch_unwind(AssertUnwindSafe(|| read(leader)));
            let result = result.map_err(|panic| ClusterError::LeaderPanicked {
                panic: panic_text(&*panic),
            });

            // The caller may have stopped waiting.
            drop(answer.send(result));
        }));

        self.enqueue(query).await?;
        answered.await.map_err(|_| ClusterError::NotLeader)?
    }

    async fn enqueue(&self, message: Message) -> Result<(), ClusterError> {
        let sent = self.inbox.send(message).await;
        sent.map_err(|_| ClusterError::NotLeader)
    }
}
