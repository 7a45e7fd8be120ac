//! Copies an image from other nodes into this node's engine.

use super::space::NoSpace;
use super::{Images, PIECES_MAX, parse_layers, sender, space};
use crate::engine::PullProgress;
use archive::{Verifier, common_layers};
use bytes::Bytes;
use common::NodeId;
use common::image::ImageRef;
use futures_util::future::join_all;
use proto::v1;
use proto::v1::image_source_client::ImageSourceClient;
use runtime::net::ConnectError;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// A source that sends nothing for this long is given up. It may export other images first, and
/// Docker Engine writes the whole image to its disk before it exports the first byte. Pings detect
/// a dead source much earlier.
const SILENCE_LIMIT: Duration = Duration::from_secs(600);
/// This node's engine may wait for a slow disk, but not for this long without accepting anything.
const ENGINE_LIMIT: Duration = Duration::from_secs(600);
/// The engine unpacks the layers after it has received the whole archive.
const UNPACK_LIMIT: Duration = Duration::from_secs(1_800);
/// After an incomplete archive, the engine only removes files.
const CANCEL_LIMIT: Duration = Duration::from_secs(60);
const HANGS: &str = "Docker Engine on this node does not respond; see journalctl -u docker";
/// Each source is asked for a description of the image.
const SOURCES_MAX: usize = 8;
/// An interrupted transfer is continued this many times without progress.
const RETRIES_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

pub(super) enum CopyError {
    NoSpace(NoSpace),
    /// No source has sent the image. The text says why each of them failed.
    Sources(String),
}

/// A call to another node has failed.
#[derive(Debug, thiserror::Error)]
enum PeerError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{}", .0.message())]
    Refused(#[from] Status),
}

/// A source and its description of the image.
struct Source {
    peer: v1::ImagePeer,
    image: v1::StoredImage,
}

/// The archive that is arriving.
struct Arrival<'a> {
    /// The image's ID on the sources.
    id: &'a str,
    skipped_layers: u32,
    verifier: Verifier,
    bytes: u64,
    to_engine: mpsc::Sender<Bytes>,
    progress: Progress<'a>,
}

struct Progress<'a> {
    image: &'a ImageRef,
    source: &'a str,
    /// The expected size, or 0 if it is unknown.
    total: u64,
    reports: &'a mpsc::Sender<PullProgress>,
    next_report: Instant,
}

impl Images {
    /// Copies the image from one of the nodes. Returns the ID of the copy, which has no name yet.
    pub(super) async fn copy(
        &self,
        image: &ImageRef,
        mut peers: Vec<v1::ImagePeer>,
        reports: &mpsc::Sender<PullProgress>,
    ) -> Result<String, CopyError> {
        let is_distant = |peer: &v1::ImagePeer| self.peers.is_distant(NodeId(peer.node));
        peers.sort_by_cached_key(is_distant);
        peers.truncate(SOURCES_MAX);
        let described = join_all(peers.iter().map(|it| self.describe(it, image))).await;

        let mut sources = Vec::new();
        let mut failures = Vec::new();
        for (peer, described) in peers.into_iter().zip(described) {
            match described {
                Ok(image) => sources.push(Source { peer, image }),
                Err(error) => failures.push(format!("{}: {error}", peer.name)),
            }
        }

        // The best source is close and idle.
        sources.sort_by_cached_key(|it| (is_distant(&it.peer), it.image.exports));

        let stored = self.docker.stored_layers().await.unwrap_or_default();
        while let Some(first) = sources.first() {
            // Only equal engines export the same bytes, so that another node can continue a copy.
            let id = first.image.id.clone();
            let engine = first.image.engine.clone();
            let is_equal = |it: &Source| it.image.id == id && it.image.engine == engine;
            let (mut equal, others): (Vec<_>, Vec<_>) = sources.into_iter().partition(is_equal);
            sources = others;

            let layers = parse_layers(&equal[0].image);
            let known = common_layers(&layers, stored.iter().map(Vec::as_slice));
            let mut copied = self.copy_from(image, &equal, known, reports).await;

            // The engine may lack the files of a layer that it runs.
            let lacks_files = match &copied {
                _ if known == 0 => false,
                Ok(id) => !sender::has_files(&self.docker, id).await,
                Err(error) => !matches!(error, ReceiveError::Connection(_)),
            };
            if lacks_files {
                copied = copied.or(self.copy_from(image, &equal, 0, reports).await);
            }

            match copied {
                Ok(id) => return Ok(id),
                Err(ReceiveError::NoSpace(error)) => return Err(CopyError::NoSpace(error)),
                Err(ReceiveError::Refused(error)) => failures.push(error),
                Err(ReceiveError::Connection(error)) => {
                    failures.push(format!("{}: {error}", equal[0].peer.name));
                }
                Err(ReceiveError::Damaged(error)) => {
                    failures.push(format!("{}: {error}", equal[0].peer.name));
                    // Only the disk of the first source may be damaged.
                    sources.extend(equal.drain(1..));
                }
            }
        }
        Err(CopyError::Sources(failures.join("; ")))
    }

    async fn connect(
        &self,
        peer: &v1::ImagePeer,
    ) -> Result<ImageSourceClient<Channel>, ConnectError> {
        let channel = self.peers.connect(NodeId(peer.node), &peer.address);
        Ok(ImageSourceClient::new(channel.await?))
    }

    async fn describe(
        &self,
        peer: &v1::ImagePeer,
        image: &ImageRef,
    ) -> Result<v1::StoredImage, PeerError> {
        let name = v1::ImageName {
            reference: image.full().to_owned(),
        };

        let mut client = self.connect(peer).await?;
        Ok(client.describe(name).await?.into_inner())
    }

    /// Loads the image into the engine while it arrives. Sources after the first one continue the
    /// copy if it is interrupted.
    async fn copy_from(
        &self,
        image: &ImageRef,
        sources: &[Source],
        known_layers: usize,
        reports: &mpsc::Sender<PullProgress>,
    ) -> Result<String, ReceiveError> {
        let peer = &sources[0].peer;
        let stored = &sources[0].image;
        let missing_bytes = space::missing_bytes(stored, known_layers);
        Box::pin(self.make_room(missing_bytes))
            .await
            .map_err(ReceiveError::NoSpace)?;

        let (to_engine, archive) = mpsc::channel(PIECES_MAX);
        let arrival = Arrival {
            id: &stored.id,
            skipped_layers: u32::try_from(known_layers).unwrap_or_default(),
            verifier: Verifier::default(),
            bytes: 0,
            to_engine,
            progress: Progress {
                image,
                source: &peer.name,
                total: missing_bytes,
                reports,
                next_report: Instant::now(),
            },
        };

        // The source may be busy with other images, and reads this one before it sends anything.
        let waiting = format!("waiting for {} to send the image", peer.name);
        arrival.progress.show(waiting);

        let mut loading = Box::pin(async {
            let loaded = self.docker.load_image(archive).await;
            loaded.map_err(|error| ReceiveError::Refused(error.to_string()))
        });
        let mut receiving = Box::pin(self.receive(sources, arrival));
        let (loaded, received) = tokio::select! {
            loaded = &mut loading => (loaded, receiving.await),
            received = &mut receiving => {
                let limit = if received.is_ok() { UNPACK_LIMIT } else { CANCEL_LIMIT };
                let loaded = tokio::time::timeout(limit, loading).await;
                (loaded.unwrap_or_else(|_| Err(engine_hangs())), received)
            }
        };

        let id = match received {
            // Only the engine knows why it has stopped reading.
            Ok(()) | Err(ReceiveError::Refused(_)) => loaded?,
            // The engine's error is only a consequence.
            Err(error) => return Err(error),
        };

        match Box::pin(self.docker.check_version(&id, &peer.version)).await {
            Ok(true) => Ok(id),
            Ok(false) => Err(ReceiveError::Damaged(
                "it has sent another image".to_owned(),
            )),
            Err(error) => Err(ReceiveError::Refused(error.to_string())),
        }
    }

    /// Receives the whole archive. After an interruption, the next source continues it.
    async fn receive(
        &self,
        sources: &[Source],
        mut arrival: Arrival<'_>,
    ) -> Result<(), ReceiveError> {
        let mut retries = 0;
        let mut last_error = String::new();
        for source in sources.iter().cycle() {
            let before = arrival.bytes;
            match self.receive_from(&source.peer, &mut arrival).await {
                Ok(()) if arrival.verifier.is_complete() => return Ok(()),
                Ok(()) => "the connection was interrupted".clone_into(&mut last_error),
                Err(ReceiveError::Connection(error)) => last_error = error,
                Err(error) => return Err(error),
            }

            let source = &source.peer.name;
            let error = &last_error;
            tracing::info!(%source, %error, "the copy of an image was interrupted");

            if arrival.bytes > before {
                retries = 0;
            } else {
                retries += 1;
            }

            if arrival.to_engine.is_closed() {
                return Err(refused());
            }
            if retries > RETRIES_MAX {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(ReceiveError::Connection(last_error))
    }

    async fn receive_from(
        &self,
        source: &v1::ImagePeer,
        arrival: &mut Arrival<'_>,
    ) -> Result<(), ReceiveError> {
        let exported = self.export(source, arrival).await;
        let mut parts = exported.map_err(|error| ReceiveError::Connection(error.to_string()))?;

        loop {
            let part = tokio::time::timeout(SILENCE_LIMIT, parts.message()).await;
            let part = part.map_err(|_| ReceiveError::Connection("it sends nothing".into()))?;
            let Some(part) = part.map_err(|status| ReceiveError::of(&status))? else {
                return Ok(());
            };

            arrival.take(part.content.into()).await?;
        }
    }

    async fn export(
        &self,
        peer: &v1::ImagePeer,
        arrival: &Arrival<'_>,
    ) -> Result<Streaming<v1::ExportPart>, PeerError> {
        let request = v1::ExportRequest {
            id: arrival.id.to_owned(),
            skipped_layers: arrival.skipped_layers,
            offset: arrival.bytes,
        };

        let mut client = self.connect(peer).await?;
        Ok(client.export(request).await?.into_inner())
    }
}

enum ReceiveError {
    /// Another attempt can continue.
    Connection(String),
    /// The source does not have the complete image.
    Damaged(String),
    /// This node's engine does not accept the image.
    Refused(String),
    NoSpace(NoSpace),
}

impl ReceiveError {
    fn of(status: &Status) -> ReceiveError {
        let reason = status.message().to_owned();
        match status.code() {
            Code::FailedPrecondition => ReceiveError::Damaged(reason),
            _ => ReceiveError::Connection(reason),
        }
    }
}

fn engine_hangs() -> ReceiveError {
    ReceiveError::Refused(HANGS.to_owned())
}

fn refused() -> ReceiveError {
    ReceiveError::Refused("the engine does not accept the image".to_owned())
}

impl Arrival<'_> {
    /// Verifies a piece, and passes it to the engine.
    async fn take(&mut self, piece: Bytes) -> Result<(), ReceiveError> {
        self.verifier
            .check(&piece)
            .map_err(|error| ReceiveError::Damaged(error.to_string()))?;
        self.bytes += piece.len() as u64;

        match tokio::time::timeout(ENGINE_LIMIT, self.to_engine.send(piece)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(refused()),
            Err(_) => return Err(engine_hangs()),
        }

        self.progress.report(self.bytes);
        Ok(())
    }
}

impl Progress<'_> {
    fn report(&mut self, bytes: u64) {
        let now = Instant::now();
        if now < self.next_report {
            return;
        }
        self.next_report = now + PROGRESS_EVERY;

        let megabytes = |bytes: u64| bytes.div_ceil(1_000_000);
        let total = match self.total {
            0 => String::new(),
            // An archive is a little larger than its files.
            total => format!(" of {}", megabytes(total.max(bytes))),
        };
        let message = format!("image from {}: {}{total} MB", self.source, megabytes(bytes));
        self.show(message);
    }

    fn show(&self, message: String) {
        let report = PullProgress {
            image: self.image.full().to_owned(),
            message,
        };
        // If the queue is full, the next report follows soon.
        drop(self.reports.try_send(report));
    }
}
