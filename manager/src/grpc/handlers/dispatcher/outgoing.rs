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
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

/// After so many heartbeat periods without a command, the leader loop hangs. The agent must then
/// look after its tasks itself.
const SILENT_PERIODS_MAX: u32 = 90;

struct Sender {
    cluster: ClusterHandle,
    node: NodeId,
    commands: OutboxReader,
    /// The rest of the command that is being sent.
    pieces: VecDeque<v1::ManagerMessage>,
    /// Whether all of these pieces belong to configs.
    is_sending_configs: bool,
    heartbeat_period: Duration,
    last_command: Instant,
    last_answer: Instant,
    /// A distant node has a longer period, unless it renews a lease.
    has_long_period: bool,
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
        is_sending_configs: false,
        heartbeat_period: HEARTBEAT_PERIOD,
        last_command: Instant::now(),
        last_answer: Instant::now(),
        has_long_period: false,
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
            self.note(&renewal);
            return Some(self.write(renewal));
        }
        if let Some(piece) = self.pieces.pop_front() {
            self.let_map_overtake();
            return Some(piece);
        }

        // Agents that hang up on a busy leader loop would only give it more work.
        let patience = self.time_between_heartbeats() * 3 / 2;
        let Ok(command) = tokio::time::timeout(patience, self.commands.next()).await else {
            let hangs = self.last_command.elapsed() > self.heartbeat_period * SILENT_PERIODS_MAX;
            return (!hangs).then(v1::ManagerMessage::default);
        };

        let command = command?;
        self.note(&command);

        self.is_sending_configs = matches!(command, AgentCommand::Configs(_));
        self.pieces = pieces::split(self.write(command));
        self.pieces.pop_front()
    }

    /// Puts a change of the network map before the remaining pieces of configs. One that needs
    /// pieces itself must wait for their end, because the agent assembles one message at a time.
    fn let_map_overtake(&mut self) {
        if !self.is_sending_configs {
            return;
        }
        let Some(map) = self.commands.pop_map() else {
            return;
        };

        let mut pieces = pieces::split(self.write(map));
        if pieces.len() == 1 {
            pieces.append(&mut self.pieces);
            self.pieces = pieces;
        } else {
            self.pieces.append(&mut pieces);
            self.is_sending_configs = false;
        }
    }

    /// Follows the period with which the agent sends its heartbeats.
    fn note(&mut self, command: &AgentCommand) {
        self.last_command = Instant::now();

        if let AgentCommand::Welcome {
            heartbeat_period, ..
        } = command
        {
            self.heartbeat_period = *heartbeat_period;
        }
        if let AgentCommand::HeartbeatAck { .. } = command {
            self.has_long_period = self.last_answer.elapsed() > DISTANT_HEARTBEAT_PERIOD / 2
                && messages::is_distant(self.node, &self.cluster);
            self.last_answer = Instant::now();
        }
    }

    fn write(&self, command: AgentCommand) -> v1::ManagerMessage {
        messages::write(command, self.node, &self.cluster)
    }

    fn time_between_heartbeats(&self) -> Duration {
        if self.has_long_period {
            self.heartbeat_period.max(DISTANT_HEARTBEAT_PERIOD)
        } else {
            self.heartbeat_period
        }
    }
}
