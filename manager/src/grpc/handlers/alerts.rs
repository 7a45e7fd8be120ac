//! The calls about problems, and about the receivers of alerts.

use super::convert::{read_name, read_names};
use crate::features::alerts::receivers::{self, ReceiverStatus};
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::cluster::alert::ReceiverKind;
use common::node::NodeState;
use common::status::Progress;
use manager_core::status::{self, Goal};
use proto::v1::{self, list_problems_response::Count};

pub(crate) async fn list_problems(call: &Context, _: v1::Empty) -> Reply<v1::ListProblemsResponse> {
    let quorum = call.cluster().quorum();

    let response = call.cluster().read(move |view| {
        let problems = status::problems(view, quorum);
        let unprotected = status::unprotected_volumes(view);
        let managers = (0..quorum.voters).map(|it| it < quorum.reachable);
        let nodes = view.state.nodes().map(|it| &it.status.state);
        let services = view.state.active_services();
        let services = services.map(|it| status::service(view, it, Goal::Spec));

        v1::ListProblemsResponse {
            problems: problems.into_iter().map(v1::Problem::from).collect(),
            managers: Some(count(managers)),
            nodes: Some(count(nodes.map(|it| *it == NodeState::Ready))),
            services: Some(count(services.map(|it| it.progress == Progress::Converged))),
            unprotected_volumes: unprotected.iter().map(ToString::to_string).collect(),
        }
    });
    Ok(response.await?)
}

fn count(are_healthy: impl Iterator<Item = bool>) -> Count {
    let mut count = Count::default();
    for is_healthy in are_healthy {
        count.healthy += u32::from(is_healthy);
        count.total += 1;
    }
    count
}

pub(crate) async fn add(call: &Context, request: v1::AddReceiverRequest) -> Reply<v1::Empty> {
    let kind = ReceiverKind::try_from(request.kind())?;
    let name = read_name(&request.name)?;

    receivers::add(call.cluster(), name, kind, &request.url).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(call: &Context, request: v1::ReceiverNames) -> Reply<v1::Empty> {
    receivers::remove(call.cluster(), read_names(&request.names)?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListReceiversResponse> {
    let listed = receivers::list(&call.cluster().state(), &call.backend.delivery_failures);
    Ok(write_receivers(listed))
}

pub(crate) async fn test(
    call: &Context,
    request: v1::ReceiverNames,
) -> Reply<v1::ListReceiversResponse> {
    let tested = receivers::test(call.cluster(), &request.names).await?;
    Ok(write_receivers(tested))
}

fn write_receivers(receivers: Vec<ReceiverStatus>) -> v1::ListReceiversResponse {
    let views = receivers.into_iter().map(|receiver| v1::ReceiverView {
        name: receiver.name.to_string(),
        kind: v1::ReceiverKind::from(receiver.kind).into(),
        host: receiver.host,
        pending: u32::try_from(receiver.pending).unwrap_or(u32::MAX),
        failure: receiver.failure.unwrap_or_default(),
    });
    v1::ListReceiversResponse {
        receivers: views.collect(),
    }
}
