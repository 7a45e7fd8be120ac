//! Issues node certificates with the authority and the serial numbers in the cluster state.

use crate::features::ca::{CaError, Subject, sign};
use common::NodeId;
use manager_core::state::State;

/// The serial number for a renewal. It is a time, so that it also grows after a restore.
pub fn next_serial(state: &State, node: NodeId) -> u64 {
    let by_time = state
        .ca_rotation()
        .first_serial
        .saturating_add(runtime::clock::wall().0);
    by_time.max(state.certificate_serial_min(node).saturating_add(1))
}

/// Signs with the cluster's authority. Boards without a clock battery start in 1970, and their
/// certificates would be expired at once. So the time of the last change counts if it is later.
pub fn issue(state: &State, csr_der: &[u8], subject: Subject) -> Result<String, CaError> {
    let cluster = state
        .cluster()
        .ok_or_else(|| CaError::Authority("it is missing".to_owned()))?;
    sign(
        &cluster.authority,
        csr_der,
        subject,
        runtime::clock::wall().max(state.clock().wall),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::node::{Node, NodeKind, NodeSpec, Role};
    use manager_core::state::change::Change;

    #[test]
    fn serial_numbers_grow_even_with_a_wrong_clock() {
        let (node, spec) = (NodeId(1), NodeSpec::of_role(Role::Worker));
        let address_and_kind = (([127, 0, 0, 1], 7373).into(), NodeKind::Full);
        let added = Node::joining(node, "n1".parse().unwrap(), spec, address_and_kind);
        let revoked = Change::RevokeCertificates {
            node,
            below: u64::MAX - 1,
        };
        let state = State::default().dry_run(vec![Change::AddNode(Box::new(added)), revoked]);
        assert_eq!(next_serial(&state.unwrap(), node), u64::MAX);
    }
}
