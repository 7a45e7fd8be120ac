//! The call of `skep doctor`.

use crate::features::doctor;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn examine_nodes(call: &Context, _: v1::Empty) -> Reply<v1::ExamineNodesResponse> {
    let reports = doctor::examine_nodes(call.cluster()).await?;
    Ok(v1::ExamineNodesResponse {
        reports: reports.iter().map(v1::MachineReport::from).collect(),
    })
}
