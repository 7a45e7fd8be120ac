//! The CA service: nodes join the cluster and renew their certificates.

use crate::features::ca::Subject;
use crate::features::certificates::{self, next_serial};
use crate::grpc::Reply;
use crate::grpc::Services;
use crate::grpc::access;
use crate::grpc::handlers::control::{new_ids, refused};
use crate::grpc::middleware::{ON_BEHALF, SERIAL};
use crate::manager::Manager;
use common::cluster::token::role_of;
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::{Name, NodeId};
use manager_core::requests::joining;
use manager_core::state::{State, change::Change};
use proto::v1;
use proto::v1::ca_server::Ca;
use runtime::net::Client;
use runtime::supervisor::OnFailure;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Another node may take the chosen name before the commit. Then the join is tried again.
const NAME_ATTEMPTS: usize = 5;
/// Longer than a leader keeps its sessions without a quorum.
const REVOCATION_ATTEMPTS: usize = 5;
const REVOCATION_RETRY: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl Ca for Services {
    async fn join(&self, request: Request<v1::JoinRequest>) -> Reply<Response<v1::JoinResponse>> {
        let manager = self.manager()?;
        let request = request.into_inner();
        let cluster = manager.cluster()?;
        let role = role_of(&request.secret, &cluster).ok_or_else(|| {
            Status::permission_denied(
                "this join token is not valid any more: get the current one from a manager \
                 (skep join-token worker)",
            )
        })?;
        let given = Some(&request.name).filter(|it| !it.is_empty());
        let chosen = given.map(|it| it.parse::<Name>()).transpose();
        let chosen = chosen.map_err(|it| Status::invalid_argument(it.to_string()))?;
        let state = manager.state();
        let (joiner, serial) = if request.is_rejoin {
            let known = joining::node_to_rejoin(&state, role, chosen.as_ref(), &request.hostname);
            let known = known.map_err(refused)?;
            (
                read_node(&request, known.id, known.spec.role)?,
                next_serial(&state, known.id),
            )
        } else {
            (
                read_node(&request, new_ids().node(), role)?,
                state.ca_rotation().first_serial,
            )
        };
        let (node, role) = (joiner.id, joiner.spec.role);
        let subject = Subject {
            node,
            cluster: cluster.id,
            role,
            serial,
        };
        let certificate_pem = issue(&state, &request.csr_der, subject)?;
        let name = match state.node(node) {
            Some(known) => {
                manager
                    .commit(vec![Change::RevokeCertificates {
                        node,
                        below: serial,
                    }])
                    .await?;
                manager.remove_from_raft(node).await?;
                known.name.clone()
            }
            None => admit(&manager, &joiner, chosen.as_ref()).await?,
        };
        Ok(Response::new(v1::JoinResponse {
            node: node.0,
            cluster: cluster.id.0,
            name: name.to_string(),
            role: v1::Role::from(role).into(),
            certificate_pem,
            authority_pem: state.trusted_authorities(),
            managers: manager.manager_addresses(),
            unlock_key: state
                .unlock_key()
                .filter(|_| role == Role::Manager)
                .map(|it| it.reveal().to_vec()),
        }))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Reply<Response<v1::RenewResponse>> {
        let manager = self.manager()?;
        let node = member(&request)?;
        let state = manager.state();
        let Some(record) = state.node(node) else {
            return Err(Status::permission_denied(
                "this node is not a member of this cluster",
            ));
        };
        let serial = request
            .metadata()
            .get(SERIAL)
            .and_then(|it| it.to_str().ok()?.parse().ok());
        let Some(serial) = serial else {
            return Err(Status::permission_denied(
                "the call has no serial number of a certificate",
            ));
        };
        access::check_serial(&state, node, serial)?;
        // A demoted manager keeps its manager certificate until it is no longer a voter. Otherwise
        // two managers could not become one: that change of the voters needs both of them.
        let votes = manager.raft_node().voters().voters.contains(&node);
        if record.spec.role == Role::Worker && votes {
            return Err(Status::unavailable(
                "this node is still a Raft voter; try again soon",
            ));
        }
        let cluster = manager.cluster()?;
        let subject = Subject {
            node,
            cluster: cluster.id,
            role: record.spec.role,
            serial: next_serial(&state, node),
        };
        let certificate_pem = issue(&state, &request.get_ref().csr_der, subject)?;
        let role = v1::Role::from(record.spec.role).into();
        let authority_pem = state.trusted_authorities();
        Ok(Response::new(v1::RenewResponse {
            certificate_pem,
            role,
            authority_pem,
        }))
    }
}

fn issue(state: &State, csr_der: &[u8], subject: Subject) -> Reply<String> {
    certificates::issue(state, csr_der, subject)
        .map_err(|error| Status::invalid_argument(error.to_string()))
}

/// A node that uses a renewed certificate has stored it. So copies of earlier ones, as in an old
/// image of its SD card, can be refused.
pub(crate) fn revoke_earlier_certificates(
    manager: &Manager,
    Subject { node, serial, .. }: Subject,
) {
    if serial > manager.state().certificate_serial_min(node) {
        let (leader, change) = (
            manager.clone(),
            Change::RevokeCertificates {
                node,
                below: serial,
            },
        );
        manager
            .scope
            .spawn_until_cancelled("revocation", OnFailure::Log, async move {
                // A rotation of the CA waits for this. Without a leader, the next session repeats it.
                for _ in 0..REVOCATION_ATTEMPTS {
                    if leader.commit(vec![change.clone()]).await.is_ok() {
                        return;
                    }
                    tokio::time::sleep(REVOCATION_RETRY).await;
                }
            });
    }
}

/// The node that makes the call. A forwarded call names it in a header.
pub(crate) fn member<T>(request: &Request<T>) -> Reply<NodeId> {
    let on_behalf = request
        .metadata()
        .get(ON_BEHALF)
        .and_then(|it| it.to_str().ok());
    if let Some(node) = on_behalf.and_then(|it| it.parse().ok()) {
        return Ok(node);
    }
    let caller = Client::of(request.extensions()).caller.member();
    let member = caller.ok_or_else(|| Status::unauthenticated("only nodes may do this"))?;
    Ok(member.node)
}

fn read_node(request: &v1::JoinRequest, id: NodeId, role: Role) -> Reply<Node> {
    let kind = NodeKind::try_from(request.kind())?;
    if (role, kind) == (Role::Manager, NodeKind::AgentOnly) {
        return Err(Status::invalid_argument(
            "this is the join token for managers, but skep-agent is a worker only: use the token \
             for workers, or install `skep`",
        ));
    }
    let given = &request.address;
    let address = given
        .parse()
        .map_err(|_| Status::invalid_argument(format!("`{given}` is not an address")))?;
    let availability = proto::convert::availability(request.availability());
    let spec = NodeSpec {
        availability,
        ..NodeSpec::of_role(role)
    };
    let unnamed = "joining".parse().expect("the name is valid");
    let mut node = Node::joining(id, unnamed, spec, (address, kind));
    node.description.hostname.clone_from(&request.hostname);
    node.description
        .program_version
        .clone_from(&request.program_version);
    Ok(node)
}

/// Adds the node to the cluster. Without a chosen name, it gets a free one based on its host name.
async fn admit(manager: &Manager, node: &Node, chosen: Option<&Name>) -> Reply<Name> {
    let mut failed = Status::internal("no attempt was made");
    for _ in 0..NAME_ATTEMPTS {
        let admitted = joining::admit(&manager.state(), node, chosen);
        let (name, changes) = admitted.map_err(refused)?;
        match manager.commit(changes).await {
            Ok(()) => return Ok(name),
            Err(status) if status.code() == tonic::Code::FailedPrecondition => failed = status,
            Err(status) => return Err(status),
        }
    }
    Err(failed)
}
