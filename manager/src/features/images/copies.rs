//! Requests copies of images that no task waits for yet, while this manager leads.
//! `manager_core::features::{spare_copies, prefetch}` decide.

use crate::cluster::leader::LeaderHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::manager::Manager;
use manager_core::features::prefetch::Prefetches;
use manager_core::features::spare_copies::{ImageCopy, SpareCopies};
use proto::v1;
use proto::v1::open_stream::Request;
use runtime::supervisor::OnFailure;
use std::time::Duration;

const CHECK_PERIOD: Duration = Duration::from_secs(5);
/// An update stays due while its image is pulled.
const PREFETCH_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn run(manager: Manager, leader: LeaderHandle) {
    tokio::select! {
        () = request_spare_copies(&manager, &leader) => {}
        () = prefetch(&manager, &leader) => {}
    }
}

/// One copy at a time. Returns when the leader loop has stopped.
async fn request_spare_copies(manager: &Manager, leader: &LeaderHandle) {
    let mut copies = SpareCopies::default();
    loop {
        // Meanwhile, the nodes report their images to a new leader.
        tokio::time::sleep(CHECK_PERIOD).await;
        let now = manager.now().at;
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
        request(manager.clone(), copy).await;
    }
}

/// Returns when the leader loop has stopped.
async fn prefetch(manager: &Manager, leader: &LeaderHandle) {
    let (mut prefetches, mut states) = (Prefetches::default(), manager.feed().states());
    while states.wait_for(|it| prefetches.is_due(it)).await.is_ok() {
        let decided = leader.query(move |leader| {
            let copies = prefetches.next(leader.state(), leader.reported());
            (prefetches, copies)
        });
        let Ok((updated, copies)) = decided.await else {
            return;
        };
        prefetches = updated;
        for copy in copies {
            let request = request(manager.clone(), copy);
            manager
                .scope
                .spawn_until_cancelled("image prefetch", OnFailure::Log, request);
        }
        tokio::time::sleep(PREFETCH_PAUSE).await;
    }
}

async fn request(manager: Manager, copy: ImageCopy) {
    if let Err(error) = try_request(&manager, &copy).await {
        tracing::warn!(%error, image = %copy.image, node = %copy.node, "cannot copy the image");
    }
}

async fn try_request(manager: &Manager, copy: &ImageCopy) -> StreamResult<()> {
    let request = v1::FindImageRequest {
        reference: copy.image.as_given().to_owned(),
        platform: Some(v1::Platform::from(&copy.platform)),
        never_pull: true,
        ..Default::default()
    };
    let mut stream = manager
        .streams
        .open(copy.node, Request::CopyImage(request))
        .await?;
    match stream.next().await? {
        None => Ok(()),
        Some(_) => Err(NodeStreamError::Unexpected),
    }
}
