//! Loads images that a user sends with `skep image push`.

use super::{Images, PIECES_MAX};
use bytes::Bytes;
use proto::v1;
use proto::v1::frame;
use std::io;
use tokio::sync::mpsc;
use tonic::Streaming;

#[derive(Debug, thiserror::Error)]
#[error("the connection was interrupted")]
pub(super) struct Interrupted;

impl Images {
    /// Passes the archive to the engine while it arrives. Returns the answer for the manager.
    /// `bytes` is the size of the archive, or 0 if it is unknown.
    pub(crate) async fn load(
        &self,
        bytes: u64,
        from_manager: &mut Streaming<v1::Frame>,
    ) -> frame::Of {
        if let Err(error) = Box::pin(self.make_room(bytes)).await {
            return frame::Of::Failure(error.to_string());
        }

        let (pieces, archive) = mpsc::channel(PIECES_MAX);
        let (loaded, received) = tokio::join!(
            self.docker.load_archive(archive),
            receive(from_manager, pieces)
        );

        // The engine's error is only a consequence if the archive is incomplete.
        if let Err(error) = received {
            return frame::Of::Failure(error.to_string());
        }
        match loaded {
            Ok(images) => {
                self.record_builds(&images).await;
                frame::Of::LoadedImages(v1::LoadedImages { images })
            }
            Err(error) => frame::Of::Failure(error.to_string()),
        }
    }
}

/// Passes content to the engine while it arrives from the manager.
pub(super) async fn receive(
    from_manager: &mut Streaming<v1::Frame>,
    pieces: mpsc::Sender<io::Result<Bytes>>,
) -> Result<(), Interrupted> {
    loop {
        let received = match from_manager.message().await {
            Ok(Some(frame)) => frame.of,
            Ok(None) | Err(_) => None,
        };

        match received {
            Some(frame::Of::Content(piece)) => {
                if pieces.send(Ok(piece.into())).await.is_err() {
                    // The engine has refused the content.
                    return Ok(());
                }
            }
            Some(frame::Of::Complete(v1::Empty {})) => return Ok(()),
            Some(_) | None => {
                // Without an error, the engine could use a part of the content.
                drop(pieces.send(Err(io::Error::other(Interrupted))).await);
                return Err(Interrupted);
            }
        }
    }
}
