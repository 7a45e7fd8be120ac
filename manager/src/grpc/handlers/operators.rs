//! Operator requests: add, list and remove.

use crate::features::ca;
use crate::grpc::Reply;
use crate::grpc::handlers::control::{new_ids, read_name};
use crate::manager::Manager;
use manager_core::state::change::Change;
use manager_core::state::operators::Operator;
use proto::v1;
use tonic::Status;

pub(crate) async fn add(
    manager: &Manager,
    request: v1::AddOperatorRequest,
) -> Reply<v1::AddOperatorResponse> {
    let v1::AddOperatorRequest {
        name,
        is_read_only,
        csr_der,
    } = request;
    let (id, created, cluster) = (new_ids().operator(), manager.now(), manager.cluster()?);
    let certificate = ca::sign_for_operator(&cluster, &csr_der, id, created.wall);
    let certificate_pem = certificate.map_err(|it| Status::invalid_argument(it.to_string()))?;
    let operator = Some(Operator {
        id,
        is_read_only,
        created,
    });
    manager
        .commit(vec![Change::SetOperator {
            name: read_name(&name)?,
            operator,
        }])
        .await?;
    let authority_pem = cluster.authority.certificate_pem.clone();
    Ok(v1::AddOperatorResponse {
        certificate_pem,
        authority_pem,
        managers: manager.manager_addresses(),
    })
}

pub(crate) async fn list(manager: &Manager, _: v1::Empty) -> Reply<v1::ListOperatorsResponse> {
    let state = manager.state();
    let operators = state.operators().map(|(name, it)| v1::OperatorView {
        name: name.to_string(),
        is_read_only: it.is_read_only,
        created: Some((&it.created).into()),
    });
    Ok(v1::ListOperatorsResponse {
        operators: operators.collect(),
    })
}

pub(crate) async fn remove(
    manager: &Manager,
    request: v1::RemoveOperatorsRequest,
) -> Reply<v1::Empty> {
    let removal = |name: &String| {
        Ok(Change::SetOperator {
            name: read_name(name)?,
            operator: None,
        })
    };
    manager
        .commit(request.names.iter().map(removal).collect::<Reply<_>>()?)
        .await?;
    Ok(v1::Empty {})
}
