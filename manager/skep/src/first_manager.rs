//! The first manager of a new or recovered cluster, which signs its own certificate.

use crate::error::LifecycleError;
use agent::node::manager_lifecycle::{InitParameters, Recovery};
use common::cluster::{CertificateAuthority, Cluster};
use common::name::Name;
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::{IdGen, NodeId, Stamp, Version};
use manager::features::ca::{self, Subject};
use manager::features::certificates::{next_serial, revocation_before};
use manager::features::keys::{new_join_secret, new_peer_key};
use manager_core::planner::TASK_HISTORY_DEFAULT;
use manager_core::requests::joining::free_name;
use manager_core::requests::recovery::{self, Recovered};
use manager_core::state::State;
use manager_core::state::change::Change;
use runtime::identity::{Identity, request_certificate};
use runtime::sealing::new_secrets_key;
use std::collections::BTreeSet;

/// Returns the first manager's identity, and the first changes of a new cluster.
pub(crate) fn new_cluster(
    parameters: &InitParameters,
) -> Result<(Identity, Vec<Change>), LifecycleError> {
    let mut ids = IdGen::from_seed(runtime::clock::seed());
    let cluster_id = ids.cluster();
    let node = ids.node();

    let now = runtime::clock::wall();
    let authority = ca::make_authority(cluster_id, now)?;
    let subject = Subject {
        node,
        cluster: cluster_id,
        role: Role::Manager,
        serial: 0,
    };
    let identity = identity(&authority, subject)?;

    let cluster = Cluster {
        id: cluster_id,
        version: Version::default(),
        created: Stamp::default(),
        authority,
        worker_secret: new_join_secret(),
        manager_secret: new_join_secret(),
        task_history: TASK_HISTORY_DEFAULT,
        secrets_key: new_secrets_key(),
        peer_key: new_peer_key(),
    };
    let first = new_node(node, parameters)?;
    let changes = vec![
        Change::InitCluster(Box::new(cluster)),
        Change::AddNode(Box::new(first)),
        revocation_before(subject, ca::key_of_issued(&identity.certificate_pem)),
    ];
    Ok((identity, changes))
}

/// Returns the first manager's identity, and the state with which a recovered cluster continues.
pub(crate) fn recovered_cluster(
    state: &State,
    recovery: &Recovery,
) -> Result<(Identity, Recovered), LifecycleError> {
    let cluster = state.cluster().ok_or(LifecycleError::NoClusterState)?;

    // A machine that is a node in this state keeps its ID.
    let id = match recovery.node {
        Some(id) if state.node(id).is_some() => id,
        Some(_) | None => IdGen::from_seed(runtime::clock::seed()).node(),
    };
    let machine = new_node(id, &recovery.parameters)?;
    let mut recovered = recovery::recover(state, machine)?;
    if recovery.backup.is_some() {
        recovered.abandon_restores();
    }
    if let Some(repository) = &recovery.repository {
        let mut ids = IdGen::from_seed(runtime::clock::seed());
        recovered.restore_volumes(repository, &mut ids)?;
    }

    let subject = Subject {
        node: recovered.node,
        cluster: cluster.id,
        role: Role::Manager,
        serial: next_serial(state, recovered.node),
    };
    let mut identity = identity(&cluster.authority, subject)?;
    recovered.record_key(ca::key_of_issued(&identity.certificate_pem));
    identity.authority_pem = state.trusted_authorities();
    identity.pinned_keys = recovered.state.pinned_keys();
    Ok((identity, recovered))
}

fn new_node(id: NodeId, parameters: &InitParameters) -> Result<Node, LifecycleError> {
    let name = free_name(&parameters.name, |_| false).parse::<Name>()?;
    let spec = NodeSpec {
        availability: parameters.availability,
        ..NodeSpec::of_role(Role::Manager)
    };
    Ok(Node::joining(
        id,
        name,
        spec,
        parameters.advertise,
        NodeKind::Full,
    ))
}

/// Creates a private key, and signs its certificate with the authority.
fn identity(
    authority: &CertificateAuthority,
    subject: Subject,
) -> Result<Identity, LifecycleError> {
    let request = request_certificate()?;
    let now = runtime::clock::wall();
    let certificate_pem = ca::sign(authority, &request.csr_der, subject, now)?;

    Ok(Identity {
        node: subject.node,
        cluster: subject.cluster,
        role: subject.role,
        certificate_pem,
        key_pem: request.key_pem,
        authority_pem: authority.certificate_pem.clone(),
        pinned_keys: BTreeSet::new(),
    })
}
