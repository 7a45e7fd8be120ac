//! Gets missing images: copies them from other nodes, or pulls them from a registry.

mod build;
mod finder;
mod receiver;
mod registry;
mod removal;
mod sender;
mod space;

use crate::engine::docker::Docker;
use crate::engine::own_images::OwnImages;
use crate::engine::{OperationResult, PullProgress};
use crate::membership::Membership;
use crate::transfer::Peers;
use agent_core::container::{ImageRequest, OperationFailure};
use archive::Digest;
use common::container::ImageShare;
use common::image::platform::Platform;
use common::image::{BadImage, ImageRef, NodeImage};
use proto::{convert::Malformed, v1};
use receiver::CopyError;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, watch};
use tonic::Streaming;

/// At most this many pieces of an archive wait for the engine. Each has up to 64 KiB.
const PIECES_MAX: usize = 4;
/// An election takes a few seconds. If the nodes gave up then, all of them would pull the image.
const SEARCHES_MAX: u32 = 5;
const SEARCH_DELAY: Duration = Duration::from_secs(1);

const NOT_ON_ANY_NODE: &str = "no node has it for this platform";
const UNCONFIRMED: &str = "only workers have it, so the registry must confirm their copy";
const NEVER_COPIED: &str = "`--image-share never` forbids a copy from another node";
const NEVER_PULLED: &str = "the service never pulls it: build it on a node, or use `--pull missing \
                            --image-share prefer`";

#[derive(Clone)]
pub(crate) struct Images {
    docker: Docker,
    peers: Peers,
    membership: watch::Receiver<Membership>,
    own_images: OwnImages,
    tagging: Arc<Mutex<()>>,
    prefetching: Arc<Mutex<()>>,
    /// The base images of running builds.
    kept: Arc<Mutex<Vec<Weak<[ImageRef]>>>>,
    /// The locks of the images that are being copied or pulled, by their full names.
    arriving: Arc<Mutex<BTreeMap<String, Weak<Mutex<()>>>>>,
    free_bytes_min: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PrefetchError {
    #[error(transparent)]
    Reference(#[from] BadImage),
    #[error(transparent)]
    Platform(#[from] Malformed),
    #[error("{0}")]
    Copy(OperationFailure),
}

impl Images {
    pub(crate) fn new(
        docker: Docker,
        peers: Peers,
        membership: watch::Receiver<Membership>,
        own_images: OwnImages,
        free_bytes_min: u64,
    ) -> Images {
        Images {
            docker,
            peers,
            membership,
            own_images,
            tagging: Arc::default(),
            prefetching: Arc::default(),
            kept: Arc::default(),
            arriving: Arc::default(),
            free_bytes_min,
        }
    }

    /// Gets the image from other nodes or from its registry. Without a `login`, asks the leader for
    /// one.
    pub(crate) async fn get(
        &self,
        request: &ImageRequest,
        login: Option<v1::SealedLogin>,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        // A task may need an image while it is prefetched.
        let lock = self.arrival_lock(&request.image).await;
        let must_wait = lock.try_lock().is_err();
        let _one_at_a_time = lock.lock().await;
        if must_wait
            && !request.is_update
            && self.has(&request.image, request.platform.as_ref()).await
        {
            return Ok(());
        }

        let before = self.docker.inventory().await.unwrap_or_default();
        Box::pin(self.copy_or_pull(request, login, progress)).await?;

        // A version that had a tag before, and that skep has not added, is a user's.
        let is_foreign = |it: &NodeImage| {
            let mut tagged = before.values().filter(|old| old.tags().next().is_some());
            tagged.any(|old| old.version == it.version) && !self.own_images.contains(&it.version)
        };
        self.record_copy(&request.image, is_foreign).await;
        Ok(())
    }

    async fn has(&self, image: &ImageRef, platform: Option<&Platform>) -> bool {
        let Ok(Some((_, found))) = self.docker.find_image(image).await else {
            return false;
        };
        platform.is_none_or(|it| it.runs(&found.platform))
    }

    async fn arrival_lock(&self, image: &ImageRef) -> Arc<Mutex<()>> {
        let mut arriving = self.arriving.lock().await;
        arriving.retain(|_, it| it.strong_count() > 0);
        let lock = arriving
            .get(image.full())
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        arriving.insert(image.full().to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Adds the tag that a container needs, without making the image the newest of its name.
    pub(crate) async fn add_digest_tag(&self, image: &ImageRef) {
        let _one_at_a_time = self.tagging.lock().await;
        if self.docker.lacks_digest_tag(image).await == Ok(true)
            && let Ok(Some((_, before))) = self.docker.find_image(image).await
            && Box::pin(self.docker.local_name(image)).await.is_ok()
            && let Ok(Some((_, after))) = self.docker.find_image(image).await
        {
            self.own_images.add_tag(before, &after);
        }
    }

    async fn record_copy(&self, image: &ImageRef, is_foreign: impl Fn(&NodeImage) -> bool) {
        // The image gets its tags first, because tags that are added later count as a user's.
        if Box::pin(self.docker.local_name(image)).await.is_ok()
            && let Ok(Some((_, copy))) = self.docker.find_image(image).await
            && !is_foreign(&copy)
        {
            self.own_images.add_copy(&copy);
        }
    }

    /// Records images that a user has built or pulled as the newest ones with their tags.
    async fn record_builds(&self, names: &[String]) {
        for name in names.iter().filter_map(|it| it.parse::<ImageRef>().ok()) {
            match Box::pin(self.docker.move_tag(&name)).await {
                Ok(Some(image)) => self.own_images.add_build(&image),
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, image = %name, "cannot tag the image"),
            }
        }
    }

    async fn copy_or_pull(
        &self,
        request: &ImageRequest,
        login: Option<v1::SealedLogin>,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        match request.share {
            ImageShare::Only => {}
            ImageShare::Prefer if !request.is_update => {}
            ImageShare::Prefer => return self.pull(request, login, progress).await,
            ImageShare::Never => {
                let pulled = self.pull(request, login, progress).await;
                return pulled.map_err(|it| with_reason(NEVER_COPIED, it));
            }
        }

        // The stream is kept until the end of a pull, because other nodes wait for it.
        let (location, _stream) = self.search(request).await.unzip();
        let is_puller = location.as_ref().is_some_and(|it| it.pull);
        let needs_confirmation = location.as_ref().is_some_and(|it| it.needs_confirmation);
        let refusal = location
            .as_ref()
            .map(|it| it.refusal.clone())
            .unwrap_or_default();

        // If this node is to pull despite sources, they have the image only for older processors.
        let has_sources = location.as_ref().is_some_and(|it| !it.sources.is_empty());
        let prefers_pull = is_puller && has_sources;
        if prefers_pull {
            let pulled = self.pull(request, login.clone(), progress.clone()).await;
            if pulled.is_ok() {
                return Ok(());
            }
        }

        let failure = match location.map(|it| it.sources) {
            None => OperationFailure::ImageCopyFailed {
                detail: "no manager responds".to_owned(),
            },
            Some(sources) if sources.is_empty() => {
                no_such_image(&format!("{NOT_ON_ANY_NODE}, and {NEVER_PULLED}"))
            }
            Some(sources) => match self.copy(&request.image, sources, &progress).await {
                Ok(id) if needs_confirmation => {
                    return Box::pin(self.confirm(&id, request, login, progress)).await;
                }
                Ok(id) => return self.name_copy(&id, &request.image).await,
                // A pull would fill the disk.
                Err(CopyError::NoSpace(error)) => {
                    let detail = error.to_string();
                    return Err(OperationFailure::ImageCopyFailed { detail });
                }
                Err(CopyError::Sources(detail)) => OperationFailure::ImageCopyFailed { detail },
            },
        };

        if request.share == ImageShare::Only {
            return Err(failure);
        }
        let may_be_copied = matches!(failure, OperationFailure::ImageCopyFailed { .. });
        if may_be_copied {
            tracing::warn!(%failure, image = %request.image, "pulling the image instead");
        }

        let pulled = if refusal.is_empty() {
            self.pull(request, login, progress).await
        } else {
            Err(no_such_image(&refusal))
        };
        if let Err(OperationFailure::NoSuchImage { detail }) = &pulled
            && is_puller
        {
            self.report_refusal(request, detail).await;
        }

        match pulled {
            // Another attempt can succeed, because other nodes have the image.
            Err(_) if may_be_copied => Err(failure),
            pulled => pulled.map_err(|it| with_reason(NOT_ON_ANY_NODE, it)),
        }
    }

    /// Has the engine pull an image that a worker has just sent. It compares what it has with the
    /// registry's manifest, and downloads only what differs: nothing, if the worker was honest.
    async fn confirm(
        &self,
        id: &str,
        request: &ImageRequest,
        login: Option<v1::SealedLogin>,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        let image = &request.image;
        let is_pinned = image.digest().is_some();
        if !is_pinned && request.share == ImageShare::Only {
            return self.name_copy(id, image).await;
        }

        match self.pull(request, login, progress).await {
            Ok(()) => {
                // The copy and the pulled image may be the same, so that gets its tags first.
                if Box::pin(self.docker.local_name(image)).await.is_ok() {
                    self.docker.discard_image(id).await;
                }
                Ok(())
            }
            Err(failure) if is_pinned => {
                Box::pin(self.keep_unconfirmed(id)).await;
                Err(with_reason(UNCONFIRMED, failure))
            }
            // A tag promises nothing, and may be in no registry.
            Err(_) => self.name_copy(id, image).await,
        }
    }

    /// Keeps a copy without a name, so that the next attempt needn't transfer its layers. It is
    /// recorded now, or it would later pass for an image that a user has put on this node.
    async fn keep_unconfirmed(&self, id: &str) {
        match self.docker.inventory().await.map(|mut it| it.remove(id)) {
            Ok(Some(users)) if users.tags().next().is_some() => {}
            Ok(Some(copy)) => self.own_images.add_copy(&copy),
            Ok(None) | Err(_) => self.docker.discard_image(id).await,
        }
    }

    async fn name_copy(&self, id: &str, image: &ImageRef) -> OperationResult {
        let named = self.docker.name_image(id, image).await;
        named.map_err(|error| OperationFailure::ImageCopyFailed {
            detail: error.to_string(),
        })
    }

    /// Lists this node's images, as the answer for the manager.
    pub(crate) async fn list(&self) -> v1::frame::Of {
        self.own_images.request_report();

        let mut images = match self.docker.flushed_images().await {
            Ok(images) => images,
            Err(error) => return v1::frame::Of::Failure(error.to_string()),
        };
        self.own_images.annotate(&mut images);

        let listed = images.iter().map(Into::into).collect();
        v1::frame::Of::Images(proto::limits::images(listed))
    }

    /// Copies an image that no task on this node needs yet.
    pub(crate) async fn prefetch(
        &self,
        request: v1::FindImageRequest,
    ) -> Result<(), PrefetchError> {
        let image: ImageRef = request.reference.parse()?;
        let platform = request.platform.map(Platform::try_from).transpose()?;

        // A takeover waits for this, so an image that is here must not queue behind other copies.
        if self.has(&image, platform.as_ref()).await {
            return Ok(());
        }

        // Each copy checks the free space only for itself.
        let _one_at_a_time = self.prefetching.lock().await;
        if self.has(&image, platform.as_ref()).await {
            return Ok(());
        }

        let share = if request.never_pull {
            ImageShare::Only
        } else {
            ImageShare::Prefer
        };
        let login = request.login;
        let request = ImageRequest {
            image,
            platform,
            is_update: false,
            share,
        };
        // Without a task, no command shows the progress.
        let (progress, _) = mpsc::channel(1);
        Box::pin(self.get(&request, login, progress))
            .await
            .map_err(PrefetchError::Copy)
    }

    /// Reports the registry's refusal to the leader, so that the nodes that wait for this pull need
    /// not ask the registry too.
    async fn report_refusal(&self, request: &ImageRequest, reason: &str) {
        let refused = v1::FindImageRequest {
            refusal: reason.to_owned(),
            ..find_request(request)
        };
        // If no manager responds, the other nodes ask the registry themselves.
        drop(self.find(&refused).await);
    }

    /// Asks the leader where to get the image. Returns `None` if no manager responds.
    async fn search(
        &self,
        request: &ImageRequest,
    ) -> Option<(v1::ImageLocation, Streaming<v1::ImageLocation>)> {
        let wanted = find_request(request);
        for attempt in 0..SEARCHES_MAX {
            if attempt > 0 {
                tokio::time::sleep(SEARCH_DELAY).await;
            }
            if let Some(mut stream) = self.find(&wanted).await
                && let Ok(Some(location)) = stream.message().await
            {
                return Some((location, stream));
            }
        }
        None
    }
}

fn find_request(request: &ImageRequest) -> v1::FindImageRequest {
    v1::FindImageRequest {
        reference: request.image.full().to_owned(),
        platform: request.platform.as_ref().map(v1::Platform::from),
        never_pull: request.share == ImageShare::Only,
        ..Default::default()
    }
}

/// Adds to the failure of a pull why the image wasn't copied instead.
fn with_reason(reason: &str, mut failure: OperationFailure) -> OperationFailure {
    if let OperationFailure::NoSuchImage { detail }
    | OperationFailure::RegistryUnreachable { detail } = &mut failure
    {
        *detail = format!("{reason}, and {detail}");
    }
    failure
}

fn no_such_image(detail: &str) -> OperationFailure {
    OperationFailure::NoSuchImage {
        detail: detail.to_owned(),
    }
}

/// Returns the layers before the first invalid digest.
fn parse_layers(image: &v1::StoredImage) -> Vec<Digest> {
    image
        .layers
        .iter()
        .map_while(|it| it.parse().ok())
        .collect()
}
