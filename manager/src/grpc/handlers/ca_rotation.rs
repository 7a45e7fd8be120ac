//! `skep ca`: shows the certificate authority, and starts its rotation.

use crate::grpc::Reply;
use crate::manager::{Manager, new_join_secret, new_peer_key};
use common::node::{NodeState, Role};
use manager_core::state::ca_rotation::Step;
use manager_core::state::change::Change;
use proto::v1::{self, ca_status};
use tonic::Status;

pub(crate) async fn status(manager: &Manager, _: v1::Empty) -> Reply<v1::CaStatus> {
    let (cluster, state) = (manager.cluster()?, manager.state());
    let step = match state.ca_rotation().step {
        None => ca_status::Step::Unspecified,
        Some(Step::TrustNew { .. }) => ca_status::Step::TrustNew,
        Some(Step::Reissue { .. }) => ca_status::Step::Reissue,
        Some(Step::DistrustOld) => ca_status::Step::DistrustOld,
    };
    let down = state
        .nodes()
        .filter(|it| it.status.state != NodeState::Ready);
    Ok(v1::CaStatus {
        certificate_pem: cluster.authority.certificate_pem.clone(),
        step: step.into(),
        waiting_for: state
            .nodes_to_renew()
            .map(|it| it.name.to_string())
            .collect(),
        down: down.map(|it| it.name.to_string()).collect(),
    })
}

/// A copy of the old CA's key comes from a manager's disk, which has the other keys too.
pub(crate) async fn start(manager: &Manager, request: v1::RotateCaRequest) -> Reply<v1::Empty> {
    let cluster = manager.cluster()?;
    let new = crate::features::ca::make_authority(cluster.id, runtime::clock::wall());
    let new = new.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let changes = vec![
        Change::RotateCa { new },
        Change::SetJoinSecret {
            role: Role::Worker,
            secret: new_join_secret(),
        },
        Change::SetJoinSecret {
            role: Role::Manager,
            secret: new_join_secret(),
        },
        Change::SetPeerKey {
            key: new_peer_key(),
        },
    ];
    if request.dry_run {
        manager.check_versions(&changes)?;
    } else {
        manager.commit(changes).await?;
    }
    Ok(v1::Empty {})
}
