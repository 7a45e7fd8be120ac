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
use std::future::ready;
use std::time::Duration;
use tokio::time::{Instant, error::Elapsed, timeout, timeout_at};

/// A node that has just failed delays commands by so much.
const REPORT_LIMIT: Duration = Duration::from_secs(2);
/// A node that has accepted the request is only slow. Without its list, a deployment could choose
/// an older version of an image that was just built there.
const LIST_LIMIT: Duration = Duration::from_secs(90);
/// The report comes from the same engine as the list, but may wait for other queries.
const REPORT_TIME_PER_LIST_TIME: u32 = 3;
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
    let node_count = nodes.len();
    let deadline = Instant::now() + REPORT_LIMIT;

    // In a large cluster, the time may be over before each node has had its turn.
    let refreshed = stream::iter(nodes)
        .take_while(|_| ready(Instant::now() < deadline))
        .map(|node| refresh_node(cluster, &leader, node, deadline))
        .buffer_unordered(NODES_AT_ONCE)
        .filter(|result| ready(result.is_ok()))
        .count();

    if refreshed.await < node_count {
        tracing::info!("not all nodes have reported their images in time");
    }
}

/// The node must accept the request until the deadline. A node that is down counts as done.
async fn refresh_node(
    cluster: &ClusterHandle,
    leader: &LeaderHandle,
    node: NodeId,
    deadline: Instant,
) -> Result<(), Elapsed> {
    let asked_at = Instant::now();
    let open = cluster
        .streams()
        .open(node, Request::ListImages(v1::Empty {}));
    let Ok(mut stream) = timeout_at(deadline, open).await? else {
        return Ok(());
    };

    let Ok(Some(frame::Of::Images(list))) = timeout(LIST_LIMIT, stream.next()).await? else {
        return Ok(());
    };
    drop(stream);

    let report_at = Instant::now() + asked_at.elapsed() * REPORT_TIME_PER_LIST_TIME;
    let reported = wait_for_report(leader, ExpectedReport::new(node, list));
    timeout_at(deadline.max(report_at), reported).await
}

async fn wait_for_report(leader: &LeaderHandle, mut expected: ExpectedReport) {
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
