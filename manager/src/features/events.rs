//! Waits for the event log to grow. A client follows it by long polling, so that any manager can
//! continue.

use crate::cluster::ClusterHandle;
use common::Version;
use std::time::Duration;

const WAIT_LIMIT: Duration = Duration::from_secs(20);

/// Returns when there is an event after this version, this manager does not lead, or the time of
/// one poll is over.
pub(crate) async fn wait_for_event(cluster: &ClusterHandle, after: Version) {
    let mut states = cluster.states();
    let event = states.wait_for(|it| !it.events_after(after).is_empty());

    tokio::select! {
        _ = event => {}
        () = cluster.without_leadership() => {}
        () = tokio::time::sleep(WAIT_LIMIT) => {}
    }
}
