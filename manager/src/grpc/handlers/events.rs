//! The call of `skep events`.

use crate::features::events;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::Version;
use proto::v1;

pub(crate) async fn list(
    call: &Context,
    request: v1::ListEventsRequest,
) -> Reply<v1::ListEventsResponse> {
    let after = Version(request.after);
    if request.wait {
        events::wait_for_event(call.cluster(), after).await;
    }

    let state = call.cluster().state();
    let events = state.events_after(after).into_iter();
    Ok(v1::ListEventsResponse {
        events: events.map(v1::ClusterEvent::from).collect(),
        version: state.version().max(after).0,
    })
}
