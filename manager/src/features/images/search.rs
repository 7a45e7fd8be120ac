//! Answers nodes that look for an image: they copy it from another node, or get the turn to pull
//! it. `manager_core::features::image_search` decides.

use crate::cluster::leader::LeaderHandle;
use crate::cluster::{ClusterError, ClusterHandle};
use crate::features::registries;
use common::image::platform::Platform;
use common::image::{ImageRef, NodeImage};
use common::network::ports;
use common::node::Node;
use common::{NodeId, Timestamp};
use manager_core::features::image_search::{ImagePulls, PulledImage, WAIT_LIMIT};
use manager_core::leader::Leader;
use proto::v1;
use runtime::supervisor::OnFailure;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;

/// How often a waiting node's request is checked again.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// After an election, the nodes report their images to the new leader within this time.
const REPORTS_LIMIT: Duration = Duration::from_secs(2);

type Answer = Result<v1::ImageLocation, ClusterError>;

/// The pulls that the leader has allowed. All searches share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedPulls(Arc<Mutex<PullsOfLeader>>);

#[derive(Debug, Default)]
struct PullsOfLeader {
    generation: u64,
    pulls: ImagePulls,
}

impl SharedPulls {
    fn with<T>(&self, leader: &LeaderHandle, access: impl FnOnce(&mut ImagePulls) -> T) -> T {
        // Each change is complete, so the value is valid even after a panic.
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);

        // Each leader loop starts without pulls. A search that is left over from an earlier one is
        // about to end, and must not touch those of the new one.
        if leader.generation() < current.generation {
            return access(&mut ImagePulls::default());
        }
        if leader.generation() > current.generation {
            current.generation = leader.generation();
            current.pulls = ImagePulls::default();
        }
        access(&mut current.pulls)
    }
}

/// The image that a node looks for.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) node: NodeId,
    pub(crate) image: ImageRef,
    /// `None` means the platform of the node.
    pub(crate) platform: Option<Platform>,
    pub(crate) never_pull: bool,
}

/// Returns a location that has only the login with which the node may pull the image.
pub(crate) fn login(cluster: &ClusterHandle, wanted: &Wanted) -> v1::ImageLocation {
    v1::ImageLocation {
        login: registries::for_pull(&cluster.state(), wanted.node, &wanted.image),
        ..v1::ImageLocation::default()
    }
}

/// Records that the registry has refused the node's pull, for the nodes that wait for it.
pub(crate) fn report_refusal(
    cluster: &ClusterHandle,
    pulls: &SharedPulls,
    wanted: Wanted,
    refusal: String,
) -> Result<(), ClusterError> {
    let search = Search::new(cluster, pulls, wanted)?;
    search.with_pulls(|it| it.refuse(search.wanted.node, &search.pulled, refusal));
    Ok(())
}

/// Starts a search, which sends one answer. If that is the turn to pull, the turn lasts until the
/// receiver is dropped.
pub(crate) fn find(
    cluster: &ClusterHandle,
    pulls: &SharedPulls,
    wanted: Wanted,
) -> Result<mpsc::Receiver<Answer>, ClusterError> {
    let search = Search::new(cluster, pulls, wanted)?;
    let (answers, receiver) = mpsc::channel(1);

    let task = async move {
        let result = tokio::select! {
            result = search.run(&answers) => result,
            () = search.cluster.without_leadership() => Err(ClusterError::NotLeader),
            () = answers.closed() => Ok(()),
        };

        if let Err(error) = result {
            // The queue is full only if the node does not read.
            drop(answers.try_send(Err(error)));
        }
        Ok::<(), !>(())
    };
    cluster.scope().spawn("image search", OnFailure::Log, task);
    Ok(receiver)
}

struct Search {
    cluster: ClusterHandle,
    leader: LeaderHandle,
    pulls: SharedPulls,
    wanted: Wanted,
    pulled: PulledImage,
}

/// The nodes from which the image can be copied.
struct Sources {
    peers: Vec<v1::ImagePeer>,
    /// Whether a node should pull the image, because no source has the best one.
    needs_pull: bool,
    needs_confirmation: bool,
}

impl Search {
    fn new(
        cluster: &ClusterHandle,
        pulls: &SharedPulls,
        wanted: Wanted,
    ) -> Result<Search, ClusterError> {
        let leader = cluster.leader().ok_or(ClusterError::NotLeader)?;

        let state = cluster.state();
        let own_platform = state.node(wanted.node).map(|it| &it.description.platform);
        let platform = wanted.platform.as_ref().or(own_platform).cloned();
        let pulled = (wanted.image.full().to_owned(), platform.unwrap_or_default());

        Ok(Search {
            cluster: cluster.clone(),
            leader,
            pulls: pulls.clone(),
            wanted,
            pulled,
        })
    }

    /// Sends the location. If the node has to pull the image, returns after that.
    async fn run(&self, answers: &mpsc::Sender<Answer>) -> Result<(), ClusterError> {
        let asked = self.cluster.now().at;
        let mut sources = self.sources().await?;
        let mut refusal = None;

        while sources.needs_pull {
            refusal = self.with_pulls(|it| it.refusal(&self.pulled, asked));
            if refusal.is_some() {
                break;
            }
            if !self.expects_reports(asked).await? && !self.must_wait(asked) {
                break;
            }

            tokio::time::sleep(CHECK_PERIOD).await;
            sources = self.sources().await?;
        }

        let may_pull = sources.needs_pull && refusal.is_none() && !self.wanted.never_pull;
        let _turn = may_pull.then(|| Turn(self));
        let location = v1::ImageLocation {
            pull: may_pull,
            sources: sources.peers,
            needs_confirmation: sources.needs_confirmation,
            login: None,
            refusal: refusal.unwrap_or_default(),
        };

        // This fails only if the node no longer waits.
        drop(answers.send(Ok(location)).await);
        if may_pull {
            answers.closed().await;
        }
        Ok(())
    }

    /// Whether a node that has not reported to this leader yet may have the image.
    async fn expects_reports(&self, asked: Timestamp) -> Result<bool, ClusterError> {
        if self.cluster.now().at.since(asked) >= REPORTS_LIMIT {
            return Ok(false);
        }

        let image = self.wanted.image.clone();
        let query = self
            .leader
            .query(move |it| it.expects_image_reports(&image));
        query.await
    }

    /// Whether another node may have the image soon. If not, this node's own pull may begin here.
    fn must_wait(&self, asked: Timestamp) -> bool {
        let now = self.cluster.now().at;
        if now.since(asked) > WAIT_LIMIT {
            return false;
        }

        // Only a node that needs the image may keep others waiting.
        let wanted = &self.wanted;
        if wanted.never_pull || !self.cluster.state().needs_image(wanted.node, &wanted.image) {
            return self.with_pulls(|it| it.is_expected(&self.pulled, asked, now));
        }

        let has_begun = self.with_pulls(|it| it.begin(wanted.node, &self.pulled, now));
        !has_begun
    }

    async fn sources(&self) -> Result<Sources, ClusterError> {
        let node = self.wanted.node;
        let image = self.wanted.image.clone();
        let platform = self.wanted.platform.clone();
        let may_pull = !self.wanted.never_pull;
        let pulled_platform = self.pulled.1.clone();

        let query = self.leader.query(move |leader| {
            let found = leader.image_sources(node, &image, platform.as_ref());
            let needs_pull =
                found.is_empty() || may_pull && Leader::prefers_pull(&found, &pulled_platform);

            let needs_confirmation = leader.needs_confirmation(&image, &found);

            let peers = found
                .into_iter()
                .map(|(source, stored)| peer(source, stored));
            Sources {
                peers: peers.collect(),
                needs_pull,
                needs_confirmation,
            }
        });
        query.await
    }

    fn with_pulls<T>(&self, access: impl FnOnce(&mut ImagePulls) -> T) -> T {
        self.pulls.with(&self.leader, access)
    }
}

/// A node's turn to pull. The pull ends when this is dropped.
struct Turn<'a>(&'a Search);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let search = self.0;
        let now = search.cluster.now().at;
        search.with_pulls(|it| it.end(search.wanted.node, &search.pulled, now));
    }
}

fn peer(source: &Node, stored: &NodeImage) -> v1::ImagePeer {
    let mut address = source.address;
    address.set_port(ports::TRANSFER);

    v1::ImagePeer {
        node: source.id.0,
        name: source.name.to_string(),
        address: address.to_string(),
        version: stored.version.clone(),
    }
}
