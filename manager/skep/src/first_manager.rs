//! The first manager of a new or recovered cluster, which signs its own certificate.

use crate::full_node::text;
use agent::node::manager_lifecycle::{InitParameters, Recovery};
use common::cluster::{CertificateAuthority, Cluster};
use common::name::Name;
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::{IdGen, NodeId, Stamp, Version};
use manager::features::ca::{self, Subject};
use manager::features::certificates::next_serial;
use manager::features::keys::{new_join_secret, new_peer_key};
use manager_core::planner::TASK_HISTORY_DEFAULT;
use manager_core::requests::joining::free_name;
use manager_core::requests::recovery::{self, Recovered};
use manager_core::state::State;
use manager_core::state::change::Change;
use runtime::identity::{Identity, request_certificate};
use runtime::sealing::new_secrets_key;

/// The first manager's identity, and the first changes of a new cluster.
pub(crate) fn new_cluster(parameters: &InitParameters) -> Result<(Identity, Vec<Change>), String> {
    let mut ids = IdGen::from_seed(runtime::clock::seed());
    let (cluster, node) = (ids.cluster(), ids.node());
    let now = runtime::clock::wall();
    let authority = ca::make_authority(cluster, now).map_err(text)?;
    let identity = identity(
        &authority,
        Subject {
            node,
            cluster,
            role: Role::Manager,
            serial: 0,
        },
    )?;
    let cluster = Cluster {
        id: cluster,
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
    ];
    Ok((identity, changes))
}

/// The same for a cluster that continues with this state.
pub(crate) fn recovered_cluster(
    state: &State,
    recovery: &Recovery,
) -> Result<(Identity, Recovered), String> {
    let cluster = state
        .cluster()
        .ok_or("this machine has no cluster state: use a manager, or `skep restore`")?;
    let id = recovery.node.filter(|it| state.node(*it).is_some());
    let id = id.unwrap_or_else(|| IdGen::from_seed(runtime::clock::seed()).node());
    let recovered = recovery::recover(state, new_node(id, &recovery.parameters)?).map_err(text)?;
    let (node, serial) = (recovered.node, next_serial(state, recovered.node));
    let subject = Subject {
        node,
        cluster: cluster.id,
        role: Role::Manager,
        serial,
    };
    let authority_pem = state.trusted_authorities();
    Ok((
        Identity {
            authority_pem,
            ..identity(&cluster.authority, subject)?
        },
        recovered,
    ))
}

fn new_node(id: NodeId, parameters: &InitParameters) -> Result<Node, String> {
    let name = free_name(&parameters.name, |_| false)
        .parse::<Name>()
        .map_err(text)?;
    let spec = NodeSpec {
        availability: parameters.availability,
        ..NodeSpec::of_role(Role::Manager)
    };
    Ok(Node::joining(
        id,
        name,
        spec,
        (parameters.advertise, NodeKind::Full),
    ))
}

fn identity(authority: &CertificateAuthority, subject: Subject) -> Result<Identity, String> {
    let (request, now) = (request_certificate().map_err(text)?, runtime::clock::wall());
    Ok(Identity {
        node: subject.node,
        cluster: subject.cluster,
        role: subject.role,
        certificate_pem: ca::sign(authority, &request.csr_der, subject, now).map_err(text)?,
        key_pem: request.key_pem,
        authority_pem: authority.certificate_pem.clone(),
    })
}
