//! Join tokens, and the admission of nodes that present one.

use super::ca::{self, CaError, Subject};
use super::certificates;
use super::error::{OperationError, OperationResult};
use super::keys::new_ids;
use super::retry::retry_on_conflict;
use crate::cluster::voters::{self, VoterError};
use crate::cluster::{ClusterError, ClusterHandle};
use common::cluster::KeyDigest;
use common::cluster::token::{JoinToken, SECRET_LENGTH, role_of};
use common::node::{Availability, Node, NodeKind, NodeSpec, Role};
use common::secret::Secret;
use common::{Name, NodeId};
use manager_core::requests::{RequestError, joining, thefts};
use manager_core::state::State;
use manager_core::state::change::Change;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const MISSED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error(
        "this join token is no longer valid: get the current one from a manager with `skep \
         join-token worker` or `skep join-token manager`"
    )]
    InvalidToken,
    #[error(
        "this is the join token for managers, but skep-agent is a worker only: use the token for \
         workers, or install `skep`"
    )]
    AgentOnlyManager,
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Certificate(#[from] CaError),
    #[error(transparent)]
    Admission(#[from] OperationError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Voters(#[from] VoterError),
}

/// Proves that a caller has presented a join token. Only [`check_token`] creates one.
#[derive(Debug)]
pub(crate) struct ValidToken {
    role: Role,
    secret: Secret,
}

/// A machine that asks to join.
#[derive(Debug)]
pub(crate) struct Applicant {
    /// `None` means that the name is derived from the host name.
    pub(crate) name: Option<Name>,
    pub(crate) hostname: String,
    pub(crate) address: SocketAddr,
    /// No user has chosen the address: it is the one from which the machine has connected.
    pub(crate) is_address_detected: bool,
    /// Where the connection has come from, as the first manager sees it.
    pub(crate) source: Option<IpAddr>,
    pub(crate) kind: NodeKind,
    pub(crate) availability: Availability,
    pub(crate) program_version: String,
    pub(crate) csr_der: Vec<u8>,
    /// Whether the machine has lost its data, and continues as a node that the cluster has.
    pub(crate) is_rejoin: bool,
}

/// What a new member needs to start.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) subject: Subject,
    pub(crate) name: Name,
    pub(crate) certificate_pem: String,
    pub(crate) authority_pem: String,
    /// Only managers get the unlock key.
    pub(crate) unlock_key: Option<Secret>,
}

pub fn token(cluster: &ClusterHandle, role: Role) -> Result<JoinToken, ClusterError> {
    let record = cluster.record()?;
    let secret = match role {
        Role::Worker => &record.worker_secret,
        Role::Manager => &record.manager_secret,
    };

    let mut token = JoinToken {
        authority_digest: ca::digest(&record.authority),
        secret: [0; SECRET_LENGTH],
    };
    token.secret.copy_from_slice(secret.reveal());
    Ok(token)
}

pub(crate) fn check_token(cluster: &ClusterHandle, secret: &[u8]) -> Result<ValidToken, JoinError> {
    thefts::check_keys_replaced(&cluster.state())?;

    let record = cluster.record()?;
    let role = role_of(secret, &record).ok_or(JoinError::InvalidToken)?;
    Ok(ValidToken {
        role,
        secret: Secret::new(secret.to_vec()),
    })
}

pub(crate) async fn join(
    cluster: &ClusterHandle,
    token: ValidToken,
    applicant: Applicant,
) -> Result<Joined, JoinError> {
    let cluster_id = cluster.record()?.id;
    if applicant.is_rejoin {
        wait_until_missed(cluster, token.role, &applicant).await;
        // The token may have been replaced meanwhile.
        check_token(cluster, token.secret.reveal())?;
    }
    let state = cluster.state();
    let chosen_name = applicant.name.as_ref();

    let subject = if applicant.is_rejoin {
        let known = joining::node_to_rejoin(&state, token.role, chosen_name, &applicant.hostname)?;
        joining::check_offline(known, &cluster.streams().connected_nodes())?;
        Subject {
            node: known.id,
            cluster: cluster_id,
            role: known.spec.role,
            serial: certificates::next_serial(&state, known.id),
        }
    } else {
        Subject {
            node: new_ids().node(),
            cluster: cluster_id,
            role: token.role,
            serial: state.ca_rotation().first_serial,
        }
    };
    if subject.role == Role::Manager && applicant.kind == NodeKind::AgentOnly {
        return Err(JoinError::AgentOnlyManager);
    }
    if let Some(source) = applicant.source {
        let advertised = applicant.address.ip();
        joining::check_address(&state, subject.node, advertised, source)?;

        if applicant.is_address_detected {
            joining::check_not_behind_nat(advertised, source)?;
        }
    }

    let certificate_pem = certificates::issue(&state, &applicant.csr_der, subject)?;
    let key = ca::key_of_issued(&certificate_pem);

    let name = match state.node(subject.node) {
        Some(known) => {
            cluster
                .commit(vec![certificates::revocation_before(subject, key)])
                .await?;
            voters::remove(cluster, subject.node).await?;
            known.name.clone()
        }
        None => {
            let node = new_node(subject.node, subject.role, &applicant);
            admit(cluster, &node, chosen_name, &key).await?
        }
    };

    let unlock_key = match subject.role {
        Role::Manager => state.unlock_key().cloned(),
        Role::Worker => None,
    };
    Ok(Joined {
        subject,
        name,
        certificate_pem,
        authority_pem: state.trusted_authorities(),
        unlock_key,
    })
}

/// Right after a restore, the nodes count as ready until the leader has missed them.
async fn wait_until_missed(cluster: &ClusterHandle, token: Role, applicant: &Applicant) {
    let is_decided = |state: &Arc<State>| {
        let chosen_name = applicant.name.as_ref();
        let node = joining::node_to_rejoin(state, token, chosen_name, &applicant.hostname);
        let connected = cluster.streams().connected_nodes();
        node.ok()
            .is_none_or(|it| joining::is_offline(it, &connected))
    };

    // The caller checks the node again, and has the message for each outcome.
    let mut states = cluster.states();
    drop(tokio::time::timeout(MISSED_WITHIN, states.wait_for(is_decided)).await);
}

/// The node has a placeholder for its name, which [`admit`] replaces.
fn new_node(id: NodeId, role: Role, applicant: &Applicant) -> Node {
    let placeholder = "joining".parse().expect("the name is valid");
    let spec = NodeSpec {
        availability: applicant.availability,
        ..NodeSpec::of_role(role)
    };

    let mut node = Node::joining(id, placeholder, spec, applicant.address, applicant.kind);
    let description = &mut node.description;
    description.hostname.clone_from(&applicant.hostname);
    description
        .program_version
        .clone_from(&applicant.program_version);
    node
}

/// Adds the node to the cluster. Without a chosen name, it gets a free one based on its host name.
async fn admit(
    cluster: &ClusterHandle,
    node: &Node,
    chosen: Option<&Name>,
    key: &KeyDigest,
) -> OperationResult<Name> {
    // Another node may take the name before the commit.
    let attempt = || async {
        let (name, mut changes) = joining::admit(&cluster.state(), node, chosen)?;
        // This only records the key.
        changes.push(Change::RevokeCertificates {
            node: node.id,
            below: 0,
            key: key.clone(),
        });
        cluster.commit(changes).await?;
        Ok(name)
    };
    retry_on_conflict(attempt).await
}
