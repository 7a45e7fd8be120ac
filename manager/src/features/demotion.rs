//! Demotes this manager to a worker before it leaves the cluster.

use super::commands;
use super::error::OperationError;
use crate::cluster::ClusterHandle;
use crate::raft::Leadership;
use crate::raft::channel_pool::CallError;
use common::command::{Command, NodeUpdate, Risks};
use common::node::Role;
use manager_core::commands::Caller;
use proto::v1::{self, control_client::ControlClient, raft_client::RaftClient};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

const DEMOTE_LIMIT: Duration = Duration::from_secs(6);
const STEP_LIMIT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum DemotionError {
    #[error("there is no other voting manager")]
    OnlyVoter,
    #[error("too few of the other managers respond")]
    NoResponse,
    #[error("no leader is known")]
    NoLeader,
    /// This manager is the leader, and cannot make the change.
    #[error(transparent)]
    Update(#[from] OperationError),
    /// The call to the leader has failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Returns once this manager is no longer a voter. That needs a majority of the other managers.
pub async fn demote_self(cluster: &ClusterHandle) -> Result<(), DemotionError> {
    if cluster.raft_node().voters().voters.len() < 2 {
        return Err(DemotionError::OnlyVoter);
    }

    let mut last_error = DemotionError::NoResponse;
    let demotion = async {
        // A response may be lost, and a refusal may be temporary.
        loop {
            match timeout(STEP_LIMIT, request_demotion(cluster)).await {
                Ok(Ok(())) => break,
                Ok(Err(error)) => last_error = error,
                Err(_) => {}
            }
            sleep(RETRY_DELAY).await;
        }

        while timeout(STEP_LIMIT, has_lost_vote(cluster)).await != Ok(true) {
            sleep(RETRY_DELAY).await;
        }
    };

    let finished = timeout(DEMOTE_LIMIT, demotion).await;
    finished.map_err(|_| last_error)
}

/// Sets this manager's role to worker. It may still be a Raft voter afterwards.
async fn request_demotion(cluster: &ClusterHandle) -> Result<(), DemotionError> {
    let command = Command::UpdateNode {
        node: cluster.node().to_string(),
        update: NodeUpdate {
            role: Some(Role::Worker),
            ..NodeUpdate::default()
        },
    };

    // The user has forced this manager to leave.
    let risks = Risks::AcceptAll;

    if cluster.raft_node().leads() {
        let caller = Caller {
            node: None,
            risks: &risks,
        };
        Box::pin(commands::execute(cluster, &command, caller)).await?;
        return Ok(());
    }

    let request = v1::ExecuteRequest::new(&command, risks);
    let mut client = ControlClient::new(connect_to_leader(cluster).await?);

    match Box::pin(client.execute(request))
        .await
        .map_err(CallError::of)
    {
        Ok(_) => Ok(()),
        // The role is worker already.
        Err(error) if error.is_denied() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Only voters may send a pre-vote request, and it changes nothing. So the response shows whether
/// this manager is still a voter.
async fn has_lost_vote(cluster: &ClusterHandle) -> bool {
    let Ok(channel) = connect_to_leader(cluster).await else {
        return false;
    };

    let mut client = RaftClient::new(channel);
    let response = client.pre_vote(v1::RaftMessage::default()).await;
    response.is_err_and(|it| CallError::of(it).is_denied())
}

async fn connect_to_leader(cluster: &ClusterHandle) -> Result<Channel, DemotionError> {
    let raft_node = cluster.raft_node();
    let Leadership::Other { node, address } = raft_node.leadership() else {
        return Err(DemotionError::NoLeader);
    };
    Ok(raft_node.channels.dedicated_channel(node, address).await?)
}
