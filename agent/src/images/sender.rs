//! The gRPC service that sends this node's images to other nodes.

use super::relay::{Joined, Piece, Transfer, TransferKey, Transfers};
use super::{Images, PIECES_MAX, parse_layers, space};
use crate::engine::docker::Docker;
use crate::transfer::{Peers, REQUEST_BYTES_MAX};
use archive::{ArchiveError, Export};
use bytes::{Buf as _, Bytes};
use common::image::ImageRef;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _, stream};
use proto::v1;
use proto::v1::export_part;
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
/// Nodes that start tasks at the same moment share one export.
const JOIN_TIME: Duration = Duration::from_millis(200);
/// The export of an image without its layers is smaller.
const EMPTY_EXPORT_MAX: usize = 64 << 10;

struct Source {
    docker: Docker,
    transfers: Transfers,
    peers: Peers,
    exports: Arc<Semaphore>,
    scope: Scope,
}

impl Images {
    /// Returns the service for the transfer server. Its exports run in `scope`.
    pub(crate) fn routes(&self, scope: &Scope) -> Routes {
        let source = Source {
            docker: self.docker.clone(),
            transfers: self.transfers.clone(),
            peers: self.peers.clone(),
            exports: Arc::new(Semaphore::new(EXPORTS_MAX)),
            scope: scope.clone(),
        };

        let service = ImageSourceServer::new(source).max_decoding_message_size(REQUEST_BYTES_MAX);
        Routes::new(service)
    }
}

type Parts = BoxStream<'static, Result<v1::ExportPart, Status>>;

#[tonic::async_trait]
impl ImageSource for Source {
    async fn describe(
        &self,
        request: Request<v1::ImageName>,
    ) -> Result<Response<v1::StoredImage>, Status> {
        check_caller(&request, &self.peers)?;

        let found = self.docker.stored_image(&request.get_ref().reference).await;
        let found = found.map_err(|error| Status::unavailable(error.to_string()))?;
        let exports = (EXPORTS_MAX - self.exports.available_permits()) as u32;
        match found {
            Some(image) => Ok(Response::new(v1::StoredImage { exports, ..image })),
            None => Err(Status::not_found("the node no longer has the image")),
        }
    }

    type ExportStream = Parts;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Result<Response<Parts>, Status> {
        check_caller(&request, &self.peers)?;

        let v1::ExportRequest {
            id,
            skipped_layers,
            offset,
            receiver,
            direct,
        } = request.into_inner();
        let key = TransferKey {
            image: id,
            skipped_layers,
        };

        let joined = match self.transfers.find(&key) {
            Some(transfer) if offset == 0 => transfer.join(receiver.clone(), direct),
            Some(_) | None => Joined::TooLate,
        };
        let pieces = match joined {
            Joined::Pieces(pieces) => pieces,
            Joined::Referral(peer) => {
                let part = v1::ExportPart {
                    of: Some(export_part::Of::Referral(peer)),
                };
                return Ok(Response::new(stream::iter([Ok(part)]).boxed()));
            }
            Joined::TooLate => self.begin(key, offset, receiver).await?,
        };

        let part = |content: Bytes| v1::ExportPart {
            of: Some(export_part::Of::Content(content.into())),
        };
        let parts = ReceiverStream::new(pieces).map(move |it| it.map(part));
        Ok(Response::new(parts.boxed()))
    }
}

impl Source {
    /// Starts an export by the engine, for this receiver and those that join soon.
    async fn begin(
        &self,
        key: TransferKey,
        offset: u64,
        receiver: Option<v1::ImagePeer>,
    ) -> Result<mpsc::Receiver<Piece>, Status> {
        let id = key.image.clone();
        let skipped = key.skipped_layers as usize;

        // The transfer begins before the first `await`, so that nodes that ask at the same moment
        // share the export.
        let transfer = match offset {
            0 => self.transfers.begin(key),
            // Other nodes need the beginning too.
            _ => Arc::default(),
        };
        let Joined::Pieces(pieces) = transfer.join(receiver, true) else {
            return Err(Status::internal("a new transfer has already sent data"));
        };

        let image = self.docker.stored_image(&id).await;
        let image = image.map_err(|error| Status::unavailable(error.to_string()))?;
        let image = image.ok_or_else(|| Status::not_found("the node no longer has the image"))?;

        let docker = self.docker.clone();
        let exports = Arc::clone(&self.exports);
        let exporting = async move {
            let _permit = exports.acquire_owned().await;
            tokio::time::sleep(JOIN_TIME).await;

            // An export costs time and space on the disk.
            if !transfer.has_receivers() {
                return;
            }
            if let Err(reason) = export(&docker, &image, skipped, &transfer, offset).await {
                let error = reason.message();
                tracing::warn!(%error, image = %image.id, "cannot send an image to other nodes");
                transfer.fail(reason).await;
            }
        };
        self.scope
            .spawn_until_cancelled("image export", OnFailure::Log, exporting);
        Ok(pieces)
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

/// Sends the image to the receivers of the transfer, from `offset` on. Ends early if none is left.
async fn export(
    docker: &Docker,
    image: &v1::StoredImage,
    skipped_layers: usize,
    transfer: &Transfer,
    offset: u64,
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
    } else if let Ok(free) = docker.free_space().await {
        // The classic store writes the export to its disk first.
        space::check_free(&free, image.bytes)
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
    }

    let mut export = Export::new(layers, skipped_layers);
    let mut sender = Sender {
        transfer,
        discarded: offset,
    };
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
pub(super) async fn has_files(docker: &Docker, image: &ImageRef) -> bool {
    let Ok(Some(stored)) = docker.stored_image(image.full()).await else {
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

struct Sender<'a> {
    transfer: &'a Transfer,
    /// The number of bytes that are still to be skipped, because the receiver already has them.
    discarded: u64,
}

impl Sender<'_> {
    /// Returns false if no receiver is left.
    async fn send(&mut self, pieces: Vec<Bytes>) -> bool {
        let mut has_receivers = true;
        for mut piece in pieces {
            let discarded = usize::try_from(self.discarded).unwrap_or(usize::MAX);
            let known = piece.len().min(discarded);
            self.discarded -= known as u64;
            piece.advance(known);

            if !piece.is_empty() {
                has_receivers = self.transfer.send(&piece).await > 0;
            }
        }
        has_receivers
    }
}
