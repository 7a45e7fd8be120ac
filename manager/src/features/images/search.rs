//! Answers nodes that look for an image. `manager_core::features::image_search` decides.

use crate::cluster::leader::LeaderHandle;
use crate::grpc::Reply;
use crate::grpc::handlers::registries;
use crate::manager::Manager;
use crate::raft::ProposeError;
use common::image::platform::Platform;
use common::image::{ImageRef, NodeImage};
use common::network::ports;
use common::node::Node;
use common::{NodeId, Timestamp};
use manager_core::features::image_search::{ImagePulls, PulledImage, WAIT_LIMIT};
use manager_core::leader::Leader;
use proto::v1;
use runtime::supervisor::OnFailure;
use std::convert::Infallible;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// How often a waiting node's request is checked again.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// After an election, the nodes report their images to the new leader within this time.
const REPORTS_LIMIT: Duration = Duration::from_secs(2);
/// The leader remembers each pull for a while.
const REQUEST_BYTES_MAX: usize = 2 << 10;

pub(crate) type Locations = ReceiverStream<Result<v1::ImageLocation, Status>>;

pub(crate) fn find(
    manager: &Manager,
    node: NodeId,
    request: v1::FindImageRequest,
) -> Reply<Locations> {
    if proto::limits::size(&request) > REQUEST_BYTES_MAX {
        return Err(Status::invalid_argument("the request is too large"));
    }
    let image: Result<ImageRef, _> = request.reference.parse();
    let image = image.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let platform = request.platform.map(Platform::try_from).transpose()?;
    let (locations, receiver) = mpsc::channel(1);
    if request.login_only {
        let login = registries::for_pull(manager, node, &image);
        let location = v1::ImageLocation {
            login,
            ..Default::default()
        };
        // The queue is empty.
        drop(locations.try_send(Ok(location)));
        return Ok(ReceiverStream::new(receiver));
    }
    let leader = manager.leader().ok_or(ProposeError::NotLeader)?;
    let never_pull = request.never_pull;
    let own = manager
        .state()
        .node(node)
        .map(|it| it.description.platform.clone());
    let pulled = (
        image.full().to_owned(),
        platform.clone().or(own).unwrap_or_default(),
    );
    let manager = manager.clone();
    let scope = manager.scope.clone();
    let search = Search {
        manager,
        leader,
        node,
        image,
        platform,
        pulled,
        never_pull,
    };
    if !request.refusal.is_empty() {
        search.pulls().refuse(node, &search.pulled, request.refusal);
        return Ok(ReceiverStream::new(receiver));
    }
    scope.spawn("image search", OnFailure::Log, async move {
        let answer = tokio::select! {
            answer = search.run(&locations) => answer,
            () = search.manager.without_leadership() => Err(ProposeError::NotLeader.into()),
            () = locations.closed() => Ok(()),
        };
        if let Err(status) = answer {
            // The queue is full only if the node does not read.
            drop(locations.try_send(Err(status)));
        }
        Ok::<(), Infallible>(())
    });
    Ok(ReceiverStream::new(receiver))
}

struct Search {
    manager: Manager,
    leader: LeaderHandle,
    node: NodeId,
    image: ImageRef,
    platform: Option<Platform>,
    pulled: PulledImage,
    never_pull: bool,
}

impl Search {
    /// Sends the location. If the node has to pull the image, returns after that.
    async fn run(&self, locations: &mpsc::Sender<Result<v1::ImageLocation, Status>>) -> Reply<()> {
        let asked = self.manager.now().at;
        let (mut sources, mut needs_pull) = self.sources().await?;
        let mut refusal = None;
        while needs_pull {
            refusal = self.pulls().refusal(&self.pulled, asked);
            let is_decided =
                refusal.is_some() || !self.expects_reports(asked).await? && !self.must_wait(asked);
            if is_decided {
                break;
            }
            tokio::time::sleep(CHECK_PERIOD).await;
            (sources, needs_pull) = self.sources().await?;
        }
        let may_pull = needs_pull && refusal.is_none() && !self.never_pull;
        let turn = may_pull.then(|| Turn(self));
        let refusal = refusal.unwrap_or_default();
        let location = v1::ImageLocation {
            pull: turn.is_some(),
            sources,
            login: None,
            refusal,
        };
        // This fails only if the node no longer waits.
        drop(locations.send(Ok(location)).await);
        if turn.is_some() {
            locations.closed().await;
        }
        Ok(())
    }

    async fn expects_reports(&self, asked: Timestamp) -> Reply<bool> {
        if self.manager.now().at.since(asked) >= REPORTS_LIMIT {
            return Ok(false);
        }
        let image = self.image.clone();
        Ok(self
            .leader
            .query(move |leader| leader.expects_image_reports(&image))
            .await?)
    }

    /// Whether another node may have the image soon.
    fn must_wait(&self, asked: Timestamp) -> bool {
        let now = self.manager.now().at;
        match self.never_pull {
            _ if now.since(asked) > WAIT_LIMIT => false,
            true => self.pulls().is_expected(&self.pulled, asked, now),
            // Only a node that needs the image may keep others waiting.
            false if !self.manager.state().needs_image(self.node, &self.image) => {
                self.pulls().is_expected(&self.pulled, asked, now)
            }
            false => !self.pulls().begin(self.node, &self.pulled, now),
        }
    }

    /// Also returns whether a node should pull the image, because no source has the best one.
    async fn sources(&self) -> Reply<(Vec<v1::ImagePeer>, bool)> {
        let (may_pull, wanted) = (!self.never_pull, self.pulled.1.clone());
        let (node, image, platform) = (self.node, self.image.clone(), self.platform.clone());
        let sources = self.leader.query(move |leader| {
            let found = leader.image_sources(node, &image, platform.as_ref());
            let needs_pull = found.is_empty() || may_pull && Leader::prefers_pull(&found, &wanted);
            (
                found
                    .into_iter()
                    .map(|(node, found)| peer(node, found, &image))
                    .collect(),
                needs_pull,
            )
        });
        Ok(sources.await?)
    }

    fn pulls(&self) -> MutexGuard<'_, ImagePulls> {
        // Each change is complete, so the value is valid even after a panic.
        self.leader
            .image_pulls
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends the pull when it is dropped.
struct Turn<'a>(&'a Search);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0
            .pulls()
            .end(self.0.node, &self.0.pulled, self.0.manager.now().at);
    }
}

fn peer(node: &Node, found: &NodeImage, image: &ImageRef) -> v1::ImagePeer {
    let mut address = node.address;
    address.set_port(ports::IMAGES);
    v1::ImagePeer {
        node: node.id.0,
        name: node.name.to_string(),
        address: address.to_string(),
        // A tag may move at any time.
        version: image
            .digest()
            .map(|_| found.version.clone())
            .unwrap_or_default(),
    }
}
