//! The sending side of a session.

use super::messages;
use crate::cluster::ClusterHandle;
use crate::cluster::outbox::OutboxReader;
use crate::grpc::errors::Replies;
use common::NodeId;
use common::node::{DISTANT_HEARTBEAT_PERIOD, HEARTBEAT_PERIOD};
use manager_core::leader::AgentCommand;
use proto::{pieces, v1};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

/// After so many in a row, the leader loop hangs, and the agent must look after its tasks itself.
const SIGNS_OF_LIFE_MAX: u32 = 60;

struct Sender {
    cluster: ClusterHandle,
    node: NodeId,
    commands: OutboxReader,
    /// The rest of the command that is being sent.
    pieces: VecDeque<v1::ManagerMessage>,
    heartbeat_period: Duration,
    signs_of_life: u32,
}

/// Merges the leader's commands and the requests for streams. The result ends with the commands,
/// even if the queue of requests is still open.
pub(super) fn stream(
    cluster: ClusterHandle,
    node: NodeId,
    commands: OutboxReader,
    requests: mpsc::Receiver<v1::ManagerMessage>,
) -> Replies<v1::ManagerMessage> {
    let sender = Sender {
        cluster,
        node,
        commands,
        pieces: VecDeque::new(),
        heartbeat_period: HEARTBEAT_PERIOD,
        signs_of_life: 0,
    };

    // `None` marks the end.
    let commands = futures_util::stream::unfold(sender, |mut sender| async move {
        Some((sender.next().await, sender))
    });
    let requests = ReceiverStream::new(requests).map(Some);

    Box::pin(commands.merge(requests).map_while(|it| it.map(Ok)))
}

impl Sender {
    async fn next(&mut self) -> Option<v1::ManagerMessage> {
        if let Some(renewal) = self.commands.pop_renewal() {
            return Some(messages::write(renewal, self.node, &self.cluster));
        }
        if let Some(piece) = self.pieces.pop_front() {
            return Some(piece);
        }

        // Agents that hang up on a busy leader loop would only give it more work.
        let patience = self.time_between_heartbeats() * 3 / 2;
        let Ok(command) = tokio::time::timeout(patience, self.commands.next()).await else {
            self.signs_of_life += 1;
            return (self.signs_of_life <= SIGNS_OF_LIFE_MAX).then(v1::ManagerMessage::default);
        };
        self.signs_of_life = 0;

        let command = command?;
        if let AgentCommand::Welcome {
            heartbeat_period, ..
        } = command
        {
            self.heartbeat_period = heartbeat_period;
        }

        self.pieces = pieces::split(messages::write(command, self.node, &self.cluster));
        self.pieces.pop_front()
    }

    fn time_between_heartbeats(&self) -> Duration {
        if messages::is_distant(self.node, &self.cluster) {
            self.heartbeat_period.max(DISTANT_HEARTBEAT_PERIOD)
        } else {
            self.heartbeat_period
        }
    }
}
