//! `skep cp`: tar archives from and to a task or a volume.

use super::cleanup::Resource;
use super::{Input, Outcome, Output, TaskIo, TaskIoError};
use crate::engine::docker::{AccessError, VOLUME_PATH};
use agent_core::container::ContainerId;
use futures_util::StreamExt as _;
use proto::v1::task_frame::{Of, Started};
use proto::v1::task_request::Operation;
use std::path::Path;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const PIECES_MAX: usize = 2;

impl TaskIo {
    /// Copies from or to a volume, through a helper container that mounts it.
    pub(super) async fn copy_volume(
        &self,
        volume: &str,
        operation: Operation,
        input: Input<'_>,
        output: Output<'_>,
    ) -> Outcome {
        let helper = ContainerId(format!("skep-cp-{:016x}", runtime::clock::seed()));
        let in_use = self.cleanup.register(Resource::Helper(helper.clone()))?;
        match self.docker.create_helper(&helper, volume).await {
            // After a refusal, there is nothing to remove.
            Err(error @ (AccessError::Refused { .. } | AccessError::NoImage)) => {
                in_use.keep();
                return Err(error.into());
            }
            created => created?,
        }

        let inside = |path: &str| match path.trim_start_matches('/') {
            // Copy only the contents, because the user has not chosen the directory's name.
            "" => format!("{VOLUME_PATH}/."),
            path => format!("{VOLUME_PATH}/{path}"),
        };
        match operation {
            Operation::Download(path) => self.download(&helper, &inside(&path), output).await,
            Operation::Upload(path) => self.upload(&helper, &inside(&path), input, output).await,
            Operation::Exec(_) | Operation::Attach(_) => Err(TaskIoError::NotAFileOperation),
        }
    }

    pub(super) async fn download(
        &self,
        id: &ContainerId,
        path: &str,
        output: Output<'_>,
    ) -> Outcome {
        let archive = self.docker.download(id, path).await?;
        let mut archive = Box::pin(archive);

        output.started().await?;
        while let Some(piece) = archive.next().await {
            output.data(&piece?).await?;
        }
        Ok(())
    }

    pub(super) async fn upload(
        &self,
        id: &ContainerId,
        path: &str,
        mut input: Input<'_>,
        output: Output<'_>,
    ) -> Outcome {
        let is_directory = self.docker.is_directory(id, path).await?;
        let parent = Path::new(path)
            .parent()
            .and_then(Path::to_str)
            .filter(|it| !it.is_empty());
        let directory = if is_directory {
            path
        } else {
            parent.unwrap_or("/")
        };
        output.send(Of::Started(Started { is_directory })).await?;

        let (pieces, archive) = mpsc::channel(PIECES_MAX);
        let receive = async move {
            while let Some(piece) = input.data().await? {
                // If the engine no longer reads, its answer tells why.
                drop(pieces.send(Ok(piece.into())).await);
            }
            Ok(())
        };
        let upload = self
            .docker
            .upload(id, directory, ReceiverStream::new(archive));
        let upload = async { upload.await.map_err(TaskIoError::Engine) };
        tokio::try_join!(receive, upload).map(drop)
    }
}
