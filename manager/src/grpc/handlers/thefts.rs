//! The call of `skep node stolen`.

use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use manager_core::status::thefts::{TheftStep, steps};
use proto::v1;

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
