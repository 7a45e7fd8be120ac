//! The calls of `skep node rm --stolen` and `skep node stolen`.

use super::convert::confirmation;
use crate::features::thefts;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use manager_core::status::thefts::{TheftStep, steps};
use proto::v1;

pub(crate) async fn report(call: &Context, request: v1::ReportTheftRequest) -> Reply<v1::Empty> {
    let nodes: Vec<String> = request
        .nodes
        .iter()
        .map(|it| call.resolve_node(it))
        .collect();
    let confirmation = confirmation(request.is_confirmed);

    thefts::report(call.cluster(), &nodes, request.force, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn status(call: &Context, _: v1::Empty) -> Reply<v1::TheftStatus> {
    let state = call.cluster().state();
    let write = |step: TheftStep| v1::TheftStep {
        number: step.number,
        what: step.what,
        remedy: step.remedy,
    };

    Ok(v1::TheftStatus {
        is_replacing_keys: state.is_replacing_keys(),
        steps: steps(&state).into_iter().map(write).collect(),
    })
}

pub(crate) async fn finish_steps(
    call: &Context,
    request: v1::FinishTheftStepsRequest,
) -> Reply<v1::Empty> {
    thefts::finish_steps(call.cluster(), request.numbers.into_iter().collect()).await?;
    Ok(v1::Empty {})
}
