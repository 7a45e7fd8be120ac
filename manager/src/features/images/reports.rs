//! Brings the leader's list of images up to date. Nodes report a change a moment after `docker
//! build` or `docker rmi`, but a deployment may follow at once.

use crate::cluster::leader::LeaderHandle;
use crate::manager::Manager;
use common::NodeId;
use common::image::NodeImage;
use futures_util::{StreamExt as _, stream};
use proto::v1::{self, frame, open_stream::Request};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A node that has just failed delays commands by so much.
const REPORT_LIMIT: Duration = Duration::from_secs(2);
const CHECK_PERIOD: Duration = Duration::from_millis(20);
/// Images of one node with the same version. The limit keeps the leader's work linear.
const COPIES_MAX: usize = 8;
const NODES_AT_ONCE: usize = 16;

/// Waits until all responding nodes have reported the images that they have now.
pub(crate) async fn refresh(manager: &Manager) {
    let Some(leader) = manager.leader() else {
        return;
    };
    let nodes: Vec<NodeId> = manager.state().nodes().map(|it| it.id).collect();
    let all = stream::iter(nodes).map(|node| refresh_node(manager, &leader, node));
    if tokio::time::timeout(REPORT_LIMIT, all.buffer_unordered(NODES_AT_ONCE).count())
        .await
        .is_err()
    {
        tracing::info!("not all nodes have reported their images in time");
    }
}

async fn refresh_node(manager: &Manager, leader: &LeaderHandle, node: NodeId) -> Option<()> {
    let mut stream = manager
        .streams
        .open(node, Request::ListImages(v1::Empty {}))
        .await
        .ok()?;
    let frame::Of::Images(v1::Images { images }) = stream.next().await.ok()?? else {
        return None;
    };
    let images = proto::limits::list(images);
    let mut missing: Vec<NodeImage> = images.into_iter().flat_map(NodeImage::try_from).collect();
    let versions: Arc<BTreeSet<_>> =
        Arc::new(missing.iter().map(|it| it.version.clone()).collect());
    loop {
        let versions = Arc::clone(&versions);
        let checked = leader.query(move |leader| {
            let known = leader
                .reported()
                .images(node)
                .map(|it| ((&it.version, it.tagged), it));
            let known: BTreeMap<_, _> = known.collect();
            missing.retain(|listed| {
                // The report may be newer than the list.
                let newer = known
                    .range((&listed.version, listed.tagged)..)
                    .map(|(_, it)| it);
                !newer.take(COPIES_MAX).any(|it| includes(it, listed))
            });
            (
                missing,
                known
                    .keys()
                    .any(|(version, _)| !versions.contains(*version)),
            )
        });
        let has_removed_image;
        (missing, has_removed_image) = checked.await.ok()?;
        if missing.is_empty() && !has_removed_image {
            return Some(());
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

fn includes(reported: &NodeImage, listed: &NodeImage) -> bool {
    reported.version == listed.version && reported.references.is_superset(&listed.references)
}
