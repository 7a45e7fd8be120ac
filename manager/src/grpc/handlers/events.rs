//! Lists the event log. A client follows it by long polling, so any manager can continue.

use crate::grpc::Reply;
use crate::manager::Manager;
use common::Version;
use proto::v1;
use std::time::Duration;

const WAIT_LIMIT: Duration = Duration::from_secs(20);

pub(crate) async fn list(
    manager: &Manager,
    request: v1::ListEventsRequest,
) -> Reply<v1::ListEventsResponse> {
    let (after, mut states) = (Version(request.after), manager.feed().states());
    if request.wait {
        let event = async {
            drop(
                states
                    .wait_for(|it| !it.events_after(after).is_empty())
                    .await,
            )
        };
        tokio::select! {
            () = event => {}
            () = manager.without_leadership() => {}
            () = tokio::time::sleep(WAIT_LIMIT) => {}
        }
    }
    let state = manager.state();
    let events = state
        .events_after(after)
        .into_iter()
        .map(v1::ClusterEvent::from)
        .collect();
    Ok(v1::ListEventsResponse {
        events,
        version: state.version().max(after).0,
    })
}
