//! Requests copies of images that no task waits for yet, while this manager leads.
//! `manager_core::features::{spare_copies, prefetch}` decide.

use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use manager_core::features::prefetch::Prefetches;
use manager_core::features::spare_copies::{ImageCopy, SpareCopies};
use proto::v1;
use proto::v1::open_stream::Request;
use runtime::supervisor::OnFailure;
use std::time::Duration;

const CHECK_PERIOD: Duration = Duration::from_secs(5);
/// An update stays due while its image is pulled.
const PREFETCH_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn run(cluster: ClusterHandle, leader: LeaderHandle) {
    tokio::select! {
        () = request_spare_copies(&cluster, &leader) => {}
        () = prefetch(&cluster, &leader) => {}
    }
}

/// Requests one copy at a time. Returns when the leader loop has stopped.
async fn request_spare_copies(cluster: &ClusterHandle, leader: &LeaderHandle) {
    let mut copies = SpareCopies::default();

    loop {
        // Meanwhile, the nodes report their images to a new leader.
        tokio::time::sleep(CHECK_PERIOD).await;

        let now = cluster.now().at;
        let decided = leader.query(move |leader| {
            let next = copies.next(leader.state(), leader.reported(), now);
            (copies, next)
        });
        let Ok((updated, next)) = decided.await else {
            return;
        };
        copies = updated;

        let Some(copy) = next else { continue };
        tracing::info!(image = %copy.image, node = %copy.node, "copying an image to a second node");
        request(cluster.clone(), copy).await;
    }
}

/// Returns when the leader loop has stopped.
async fn prefetch(cluster: &ClusterHandle, leader: &LeaderHandle) {
    let mut prefetches = Prefetches::default();
    let mut states = cluster.states();

    while states.wait_for(|it| prefetches.is_due(it)).await.is_ok() {
        let decided = leader.query(move |leader| {
            let copies = prefetches.next(leader.state(), leader.reported());
            (prefetches, copies)
        });
        let Ok((updated, copies)) = decided.await else {
            return;
        };
        prefetches = updated;

        let scope = cluster.scope();
        for copy in copies {
            let task = request(cluster.clone(), copy);
            scope.spawn_until_cancelled("image prefetch", OnFailure::Log, task);
        }
        tokio::time::sleep(PREFETCH_PAUSE).await;
    }
}

async fn request(cluster: ClusterHandle, copy: ImageCopy) {
    if let Err(error) = try_request(&cluster, &copy).await {
        tracing::warn!(%error, image = %copy.image, node = %copy.node, "cannot copy the image");
    }
}

async fn try_request(cluster: &ClusterHandle, copy: &ImageCopy) -> StreamResult<()> {
    let request = Request::CopyImage(v1::FindImageRequest {
        reference: copy.image.as_given().to_owned(),
        platform: Some(v1::Platform::from(&copy.platform)),
        never_pull: true,
        ..Default::default()
    });

    match cluster.streams().ask(copy.node, request).await? {
        None => Ok(()),
        Some(_) => Err(NodeStreamError::Unexpected),
    }
}
