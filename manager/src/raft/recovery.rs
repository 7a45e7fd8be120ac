//! Disaster recovery: reads and replaces the stored state while Raft is stopped.

use super::RaftId;
use super::channel_pool::ChannelPool;
use super::log_store::LogStore;
use super::snapshot_store::SnapshotStore;
use super::state_machine::StateMachine;
use super::types::{LeaderId, LogId, Peer, SnapshotMeta, StoredMembership, Vote};
use crate::store::Store;
use common::node::{Node, Role};
use common::{NodeId, Version};
use futures_util::future::join_all;
use manager_core::state::State;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use openraft::{Membership, RaftLogReader as _};
use proto::v1::{self, raft_client::RaftClient};
use runtime::net::{connect, discovery};
use runtime::tls::{Credentials, Expect};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// Returns the address of another manager that still has a quorum. If there is one, a recovery
/// would be a split brain.
pub async fn find_quorum(
    state: &State,
    credentials: &Credentials,
    own: Option<NodeId>,
) -> Option<String> {
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let addresses = managers.map(|it| it.address.to_string()).collect();

    let mut answers = ask_managers(addresses, credentials).await.into_iter();
    let (address, _) = answers.find(|(_, it)| it.has_quorum && Some(NodeId(it.node)) != own)?;
    Some(address)
}

impl ChannelPool {
    /// Whether the node answers as a manager with a quorum.
    pub(crate) async fn has_quorum(&self, node: &Node) -> bool {
        let answer = ask_manager(&node.address.to_string(), &self.credentials).await;
        answer.is_some_and(|it| it.has_quorum && NodeId(it.node) == node.id)
    }
}

/// Asks the managers at these addresses, and those that a broadcast finds. Returns their answers by
/// their addresses.
pub(super) async fn ask_managers(
    mut addresses: Vec<String>,
    credentials: &Credentials,
) -> BTreeMap<String, v1::QuorumResponse> {
    let discovered = discovery::search(credentials.current().cluster, &addresses).await;
    addresses.extend(discovered.iter().map(ToString::to_string));

    let ask = |address: String| async move {
        let response = ask_manager(&address, credentials).await?;
        Some((address, response))
    };
    let answers = join_all(addresses.into_iter().map(ask)).await;
    answers.into_iter().flatten().collect()
}

pub(super) async fn ask_manager(
    address: &str,
    credentials: &Credentials,
) -> Option<v1::QuorumResponse> {
    let channel = connect(address, Expect::Manager, Some(credentials), ANSWER_LIMIT).await;
    let mut client = RaftClient::new(channel.ok()?);

    let call = client.get_quorum(v1::QuorumRequest {});
    let response = tokio::time::timeout(2 * ANSWER_LIMIT, call)
        .await
        .ok()?
        .ok()?;
    Some(response.into_inner())
}

/// Returns the state after the whole log, because lost managers may have committed even its last
/// entry. With `before_entry`, it is the state before that entry, unless the snapshot contains it.
pub async fn read_state(store: Store, before_entry: Option<Version>) -> io::Result<State> {
    let mut log = LogStore::open(store.clone()).map_err(io::Error::other)?;
    let snapshots = SnapshotStore::open(store).map_err(io::Error::other)?;
    let mut machine = StateMachine::open(snapshots)?;

    let (applied, _) = machine.applied_state().await?;
    let first = applied.map_or(0, |it| it.index + 1);
    let mut entries = log
        .get_log_reader()
        .await
        .try_get_log_entries(first..)
        .await?;
    if let Some(end) = before_entry {
        entries.retain(|it| it.log_id.index < end.0);
    }

    let without_responders = entries.into_iter().map(|it| Ok((it, None)));
    machine
        .apply(futures_util::stream::iter(without_responders))
        .await?;
    Ok(State::clone(&machine.feed.state()))
}

/// Stores a snapshot in which this node is the only voter, with a new identity. It is newer than
/// the log, so openraft discards the log. After a crash, the recovery can be repeated.
pub async fn write_state(
    store: Store,
    state: &State,
    node: NodeId,
    address: SocketAddr,
) -> io::Result<()> {
    let mut log = LogStore::open(store.clone()).map_err(io::Error::other)?;
    let id = RaftId::draw(&store, node).await.map_err(io::Error::other)?;

    // Nodes refuse a membership that is older than one they have seen, and a backup does not show
    // how far the cluster has got. The seconds since 1970 are more than it has had elections.
    let seconds = runtime::clock::wall().max(state.clock().wall).0 / 1_000;
    let last_term = log
        .get_log_reader()
        .await
        .read_vote()
        .await?
        .map_or(0, |it| it.leader_id.term);
    let term = seconds.max(last_term + 1);
    log.save_vote(&Vote::new(term, id)).await?;

    // The state may lack the last entries. They too must be before the snapshot, to be discarded.
    let last_entry = log.get_log_state().await?.last_log_id;
    let log_end = last_entry.map_or(0, |it| it.index + 1);
    let index = state.version().0.max(log_end);
    let mut state = state.clone();
    state.skip_to(Version(index));

    let last_log_id = Some(LogId::new(LeaderId { term, node_id: id }, index));
    let voters = Membership::from(BTreeMap::from([(id, Peer { address })]));
    let meta = SnapshotMeta {
        last_log_id,
        last_membership: StoredMembership::new(last_log_id, voters),
    };

    let data = runtime::codec::encode(state.tables()).map_err(io::Error::other)?;
    let snapshots = SnapshotStore::open(store).map_err(io::Error::other)?;
    snapshots.save(meta, &data).await.map_err(io::Error::other)
}
