//! Issues, renews and revokes node certificates. The authority and the serial numbers are in the
//! cluster state.

use super::ca::{self, CaError, Subject};
use crate::cluster::{ClusterError, ClusterHandle};
use common::NodeId;
use common::cluster::{CertificateAuthority, KeyDigest};
use common::node::Role;
use manager_core::state::State;
use manager_core::state::change::Change;
use runtime::supervisor::OnFailure;
use std::time::Duration;

/// The attempts last longer than a leader keeps its sessions without a quorum.
const REVOCATION_ATTEMPTS: usize = 5;
const REVOCATION_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("this node is not a member of this cluster")]
    NotAMember,
    #[error("this node is still a Raft voter; try again soon")]
    StillAVoter,
    #[error("this node must keep its key until the stolen CA is replaced")]
    KeyPinned,
    #[error(transparent)]
    NotSigned(CaError),
    #[error(transparent)]
    NoNewAuthority(CaError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

#[derive(Debug)]
pub(crate) struct Renewed {
    pub(crate) certificate_pem: String,
    pub(crate) role: Role,
}

/// Returns the serial number for a renewal. It is a time, so that it also grows after a restore.
pub fn next_serial(state: &State, node: NodeId) -> u64 {
    let first_serial = state.ca_rotation().first_serial;
    let by_time = first_serial.saturating_add(runtime::clock::wall().0);
    let above_revoked = state.certificate_serial_min(node).saturating_add(1);
    by_time.max(above_revoked)
}

/// Signs a certificate with the cluster's authority.
pub fn issue(state: &State, csr_der: &[u8], subject: Subject) -> Result<String, CaError> {
    let Some(cluster) = state.cluster() else {
        return Err(CaError::Authority("it is missing".to_owned()));
    };

    // Boards without a clock battery start in 1970, and their certificates would be expired at
    // once. So the time of the last change counts if it is later.
    let now = runtime::clock::wall().max(state.clock().wall);
    ca::sign(&cluster.authority, csr_der, subject, now)
}

/// Issues a certificate with the node's current role. `state` must be the one in which the caller
/// has checked that the node's old certificate is not revoked.
pub(crate) fn renew(
    cluster: &ClusterHandle,
    state: &State,
    node: NodeId,
    csr_der: &[u8],
) -> Result<Renewed, CertificateError> {
    let role = state
        .node(node)
        .ok_or(CertificateError::NotAMember)?
        .spec
        .role;

    // A demoted manager keeps its manager certificate until it is no longer a voter. Otherwise
    // two managers could not become one: that change of the voters needs both of them.
    if role == Role::Worker && cluster.raft_node().is_voter(node) {
        return Err(CertificateError::StillAVoter);
    }

    let subject = Subject {
        node,
        cluster: cluster.record()?.id,
        role,
        serial: next_serial(state, node),
    };
    let certificate_pem = issue(state, csr_der, subject).map_err(CertificateError::NotSigned)?;
    if !state.accepts_key(node, &ca::key_of_issued(&certificate_pem)) {
        return Err(CertificateError::KeyPinned);
    }

    Ok(Renewed {
        certificate_pem,
        role,
    })
}

/// Revokes the certificates before the one that a node uses, in the background.
///
/// A node that uses a renewed certificate has stored it. So copies of earlier ones, as in an old
/// image of its SD card, can be refused.
pub(crate) fn revoke_earlier(cluster: &ClusterHandle, used: Subject, key: KeyDigest) {
    let state = cluster.state();
    let has_key = state.node_key(used.node).is_some();
    if state.was_removed(used.node)
        || has_key && used.serial <= state.certificate_serial_min(used.node)
    {
        return;
    }

    let scope = cluster.scope();
    let cluster = cluster.clone();
    scope.spawn_until_cancelled("revocation", OnFailure::Log, async move {
        // A rotation of the CA waits for this. Without a leader, the next session repeats it.
        for _ in 0..REVOCATION_ATTEMPTS {
            let revocation = revocation_before(used, key.clone());
            if cluster.commit(vec![revocation]).await.is_ok() {
                return;
            }
            tokio::time::sleep(REVOCATION_RETRY).await;
        }
    });
}

/// Returns the change that revokes all of a node's certificates before this one.
pub fn revocation_before(subject: Subject, key: KeyDigest) -> Change {
    Change::RevokeCertificates {
        node: subject.node,
        below: subject.serial,
        key,
    }
}

pub(super) fn new_authority(
    cluster: &ClusterHandle,
) -> Result<CertificateAuthority, CertificateError> {
    let new = ca::make_authority(cluster.record()?.id, runtime::clock::wall());
    new.map_err(CertificateError::NoNewAuthority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::node::{Node, NodeKind, NodeSpec, Role};
    use manager_core::state::change::Change;

    #[test]
    fn serial_numbers_grow_even_with_a_wrong_clock() {
        let node = NodeId(1);
        let spec = NodeSpec::of_role(Role::Worker);
        let address = ([127, 0, 0, 1], 7373).into();
        let added = Node::joining(node, "n1".parse().unwrap(), spec, address, NodeKind::Full);
        let revoked = Change::RevokeCertificates {
            node,
            below: u64::MAX - 1,
            key: KeyDigest::default(),
        };
        let state = State::default().dry_run(vec![Change::AddNode(Box::new(added)), revoked]);
        assert_eq!(next_serial(&state.unwrap(), node), u64::MAX);
    }
}
