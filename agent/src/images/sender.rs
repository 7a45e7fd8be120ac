//! The gRPC service that sends this node's images to other nodes.

use super::{Images, PIECES_MAX, parse_layers, space};
use crate::engine::docker::Docker;
use crate::transfer::{Peers, REQUEST_BYTES_MAX};
use archive::{ArchiveError, Export};
use bytes::{Buf as _, Bytes};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _, stream};
use proto::v1;
use proto::v1::image_source_server::{ImageSource, ImageSourceServer};
use runtime::supervisor::{OnFailure, Scope};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, service::Routes};

/// Each export costs the engine a copy of the image on the disk.
const EXPORTS_MAX: usize = 2;
/// A receiver that accepts nothing for this long is disconnected, so that another export can start.
const SEND_LIMIT: Duration = Duration::from_secs(60);
/// The export of an image without its layers is smaller.
const EMPTY_EXPORT_MAX: usize = 64 << 10;

struct Source {
    docker: Docker,
    peers: Peers,
    exports: Arc<Semaphore>,
    scope: Scope,
}

impl Images {
    /// Returns the service for the transfer server. Its exports run in `scope`.
    pub(crate) fn routes(&self, scope: &Scope) -> Routes {
        let source = Source {
            docker: self.docker.clone(),
            peers: self.peers.clone(),
            exports: Arc::new(Semaphore::new(EXPORTS_MAX)),
            scope: scope.clone(),
        };

        let service = ImageSourceServer::new(source).max_decoding_message_size(REQUEST_BYTES_MAX);
        Routes::new(service)
    }
}

/// A piece of the archive, or why no more follow.
type Piece = Result<Bytes, Status>;
type Parts = BoxStream<'static, Result<v1::ExportPart, Status>>;

#[tonic::async_trait]
impl ImageSource for Source {
    async fn describe(
        &self,
        request: Request<v1::ImageName>,
    ) -> Result<Response<v1::StoredImage>, Status> {
        check_caller(&request, &self.peers)?;

        let image = self.stored_image(&request.get_ref().reference).await?;
        let exports = (EXPORTS_MAX - self.exports.available_permits()) as u32;
        Ok(Response::new(v1::StoredImage { exports, ..image }))
    }

    type ExportStream = Parts;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Result<Response<Parts>, Status> {
        check_caller(&request, &self.peers)?;

        let request = request.into_inner();
        let image = self.stored_image(&request.id).await?;

        let (pieces, sent) = mpsc::channel(PIECES_MAX);
        let mut sender = Sender {
            pieces,
            discarded: request.offset,
        };
        let docker = self.docker.clone();
        let exports = Arc::clone(&self.exports);

        let exporting = async move {
            let _permit = exports.acquire_owned().await;
            // The receiver may have given up while it waited for its turn.
            if sender.pieces.is_closed() {
                return;
            }

            let skipped_layers = request.skipped_layers as usize;
            if let Err(reason) = export(&docker, &image, skipped_layers, &mut sender).await {
                let error = reason.message();
                tracing::warn!(%error, image = %image.id, "cannot send an image to another node");
                sender.deliver(Err(reason)).await;
            }
        };
        self.scope
            .spawn_until_cancelled("image export", OnFailure::Log, exporting);

        let part = |content: Bytes| v1::ExportPart {
            content: content.into(),
        };
        let parts = ReceiverStream::new(sent).map(move |it| it.map(part));
        Ok(Response::new(parts.boxed()))
    }
}

impl Source {
    async fn stored_image(&self, reference: &str) -> Result<v1::StoredImage, Status> {
        let found = self.docker.stored_image(reference).await;
        let found = found.map_err(|error| Status::unavailable(error.to_string()))?;
        found.ok_or_else(|| Status::not_found("the node no longer has the image"))
    }
}

fn check_caller<T>(request: &Request<T>, peers: &Peers) -> Result<(), Status> {
    if peers.member(request).is_none() {
        return Err(Status::unauthenticated(
            "only nodes of the cluster can copy images",
        ));
    }
    Ok(())
}

/// Sends the image without its first layers. Ends early if the receiver is gone.
async fn export(
    docker: &Docker,
    image: &v1::StoredImage,
    skipped_layers: usize,
    sender: &mut Sender,
) -> Result<(), Status> {
    let useless = |error: ArchiveError| Status::failed_precondition(error.to_string());
    let mut layers = parse_layers(image);
    let mut converted = Vec::new();

    if image.has_containerd_store {
        let mut survey = Export::survey();
        let mut pieces = pin!(exported(docker, image));
        while let Some(piece) = pieces.next().await {
            survey.push(piece?, &mut converted).map_err(useless)?;
        }
        layers = survey.layer_files(&layers).map_err(useless)?;
    } else if let Ok(free) = docker.free_space_for_images().await {
        // The classic store writes the export to its disk first.
        space::check_free(&free, image.bytes)
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
    }

    let mut export = Export::new(layers, skipped_layers);
    let mut pieces = pin!(exported(docker, image));
    while let Some(piece) = pieces.next().await {
        export.push(piece?, &mut converted).map_err(useless)?;
        if !sender.send(std::mem::take(&mut converted)).await {
            return Ok(());
        }
    }

    let rest = export.finish().map_err(useless)?;
    sender.send(rest).await;
    Ok(())
}

/// Whether this node can send the image to others. With the containerd image store, an engine can
/// run an image without having its files. Then it exports no layers.
pub(super) async fn has_files(docker: &Docker, id: &str) -> bool {
    let Ok(Some(stored)) = docker.stored_image(id).await else {
        return true;
    };
    if !stored.has_containerd_store {
        return true;
    }

    let mut bytes = 0;
    let mut pieces = pin!(exported(docker, &stored));
    while let Some(Ok(piece)) = pieces.next().await {
        bytes += piece.len();
        if bytes > EMPTY_EXPORT_MAX {
            return true;
        }
    }
    false
}

/// Returns the pieces of the engine's export, and its error if it fails.
fn exported(docker: &Docker, image: &v1::StoredImage) -> impl Stream<Item = Piece> + Send {
    let docker = docker.clone();
    let id = image.id.clone();
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    let exporting = async move { docker.export_image(&id, sender).await };

    let failure = stream::once(exporting).filter_map(|exported| {
        let failure = match exported {
            Ok(_) => None,
            Err(error) => Some(Err(Status::unavailable(error.to_string()))),
        };
        std::future::ready(failure)
    });
    stream::select(ReceiverStream::new(pieces).map(Ok), failure)
}

/// The sending end of one export.
struct Sender {
    pieces: mpsc::Sender<Piece>,
    /// The number of bytes that are still to be skipped, because the receiver already has them.
    discarded: u64,
}

impl Sender {
    /// Returns false if the receiver is gone.
    async fn send(&mut self, pieces: Vec<Bytes>) -> bool {
        for mut piece in pieces {
            let discarded = usize::try_from(self.discarded).unwrap_or(usize::MAX);
            let known = piece.len().min(discarded);
            self.discarded -= known as u64;
            piece.advance(known);

            if !piece.is_empty() && !self.deliver(Ok(piece)).await {
                return false;
            }
        }
        true
    }

    async fn deliver(&self, piece: Piece) -> bool {
        self.pieces.send_timeout(piece, SEND_LIMIT).await.is_ok()
    }
}
