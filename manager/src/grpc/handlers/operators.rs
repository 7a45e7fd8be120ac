//! The calls of `skep operator`.

use super::convert::{read_name, read_names};
use crate::features::operators::{self, NewOperator};
use crate::features::thefts;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn add(
    call: &Context,
    request: v1::AddOperatorRequest,
) -> Reply<v1::AddOperatorResponse> {
    thefts::check_keys_replaced(call.cluster())?;

    let new = NewOperator {
        name: read_name(&request.name)?,
        is_read_only: request.is_read_only,
        csr_der: request.csr_der,
    };
    let added = operators::add(call.cluster(), new).await?;

    Ok(v1::AddOperatorResponse {
        certificate_pem: added.certificate_pem,
        authority_pem: added.authority_pem,
        managers: call.cluster().manager_addresses(),
    })
}

pub(crate) async fn remove(
    call: &Context,
    request: v1::RemoveOperatorsRequest,
) -> Reply<v1::Empty> {
    operators::remove(call.cluster(), read_names(&request.names)?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListOperatorsResponse> {
    let state = call.cluster().state();
    let operators = state.operators().map(|(name, operator)| v1::OperatorView {
        name: name.to_string(),
        is_read_only: operator.is_read_only,
        created: Some((&operator.created).into()),
    });

    Ok(v1::ListOperatorsResponse {
        operators: operators.collect(),
    })
}
