//! The calls about the resource usage of nodes and tasks.

use crate::features::usage::{self, Detail, HistoryOf};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid, not_found};
use manager_core::state::lookup;
use proto::v1::{self, read_load_history_request::Of};

pub(crate) async fn read(
    call: &Context,
    request: v1::ReadUsageRequest,
) -> Reply<v1::ReadUsageResponse> {
    let detail = if request.with_tasks {
        Detail::NodesAndTasks
    } else {
        Detail::Nodes
    };
    let nodes = usage::read(call.cluster(), detail).await;
    Ok(v1::ReadUsageResponse { nodes })
}

pub(crate) async fn measure_volumes(call: &Context, _: v1::Empty) -> Reply<v1::VolumeSizes> {
    Ok(usage::measure_volumes(call.cluster()).await)
}

pub(crate) async fn history(
    call: &Context,
    request: v1::ReadLoadHistoryRequest,
) -> Reply<v1::LoadHistory> {
    let state = call.cluster().state();
    let of = match &request.of {
        Some(Of::Node(given)) => {
            HistoryOf::Node(lookup::node(&state, given).map_err(not_found)?.id)
        }
        Some(Of::Service(given)) => {
            HistoryOf::Service(lookup::service(&state, given).map_err(not_found)?.id)
        }
        None => return Err(invalid("no service and no node")),
    };

    let period = request.period().try_into()?;
    let loads = usage::history(call.cluster(), of, period).await?;
    Ok(v1::LoadHistory {
        loads: loads.iter().map(v1::Load::from).collect(),
    })
}
