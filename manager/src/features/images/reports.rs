//! Brings the leader's list of images up to date. Nodes report a change a moment after `docker
//! build` or `docker rmi`, but a deployment may follow at once.
//!
//! So the leader asks each node for its current list, and waits until the node's regular report has
//! caught up with that list.

use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use common::NodeId;
use common::image::NodeImage;
use futures_util::{StreamExt as _, stream};
use manager_core::planner::reported_state::ReportedState;
use proto::v1::{self, frame, open_stream::Request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that has just failed delays commands by so much.
const REPORT_LIMIT: Duration = Duration::from_secs(2);
const CHECK_PERIOD: Duration = Duration::from_millis(20);
/// Images of one node with the same version. The limit keeps the leader's work linear.
const COPIES_MAX: usize = 8;
const NODES_AT_ONCE: usize = 16;

/// Waits until all responding nodes have reported the images that they have now.
pub(crate) async fn refresh(cluster: &ClusterHandle) {
    let Some(leader) = cluster.leader() else {
        return;
    };

    let nodes: Vec<NodeId> = cluster.state().nodes().map(|it| it.id).collect();
    let refreshes = stream::iter(nodes).map(|node| refresh_node(cluster, &leader, node));
    let all = refreshes.buffer_unordered(NODES_AT_ONCE).count();

    if tokio::time::timeout(REPORT_LIMIT, all).await.is_err() {
        tracing::info!("not all nodes have reported their images in time");
    }
}

async fn refresh_node(cluster: &ClusterHandle, leader: &LeaderHandle, node: NodeId) {
    let request = Request::ListImages(v1::Empty {});
    let Ok(Some(frame::Of::Images(list))) = cluster.streams().ask(node, request).await else {
        return;
    };
    let mut expected = ExpectedReport::new(node, list);

    loop {
        let checked = leader.query(move |leader| {
            let has_arrived = expected.check(leader.reported());
            (expected, has_arrived)
        });
        let Ok((updated, false)) = checked.await else {
            return;
        };

        expected = updated;
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

/// The images that a node has listed, and that its report must have.
struct ExpectedReport {
    node: NodeId,
    versions: BTreeSet<String>,
    /// The listed images that no report has had yet.
    missing: Vec<NodeImage>,
}

impl ExpectedReport {
    fn new(node: NodeId, list: v1::Images) -> ExpectedReport {
        let images = proto::limits::list(list.images).into_iter();
        let missing: Vec<NodeImage> = images.flat_map(NodeImage::try_from).collect();

        ExpectedReport {
            node,
            versions: missing.iter().map(|it| it.version.clone()).collect(),
            missing,
        }
    }

    /// Returns whether all listed images have been reported, and the report has no others.
    fn check(&mut self, reported: &ReportedState) -> bool {
        let known: BTreeMap<_, _> = reported
            .images(self.node)
            .map(|it| ((&it.version, it.tagged), it))
            .collect();

        self.missing.retain(|listed| {
            // The report may be newer than the list.
            let same_or_newer = known.range((&listed.version, listed.tagged)..);
            let mut candidates = same_or_newer.take(COPIES_MAX);
            !candidates.any(|(_, image)| includes(image, listed))
        });

        let has_removed_image = known
            .values()
            .any(|it| !self.versions.contains(&it.version));
        self.missing.is_empty() && !has_removed_image
    }
}

fn includes(reported: &NodeImage, listed: &NodeImage) -> bool {
    reported.version == listed.version && reported.references.is_superset(&listed.references)
}
