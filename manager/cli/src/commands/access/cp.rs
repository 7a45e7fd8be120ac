//! `skep cp`. The rules for paths are those of `docker cp`.

mod archive;

use super::{Operation, StreamTarget, TaskStream, find_tasks, is_not_found};
use crate::error::CliError;
use crate::target::Target;
use crate::terminal::out;
use clap::Args;
use common::formats::units::display_bytes;
use indicatif::{ProgressBar, ProgressStyle};
use proto::v1::task_frame::Of;
use proto::v1::{self, task_request, volume_holder};
use std::io::{self, Write as _};
use std::path::Path;
use tokio::task::spawn_blocking;

#[derive(Debug, Args)]
pub(crate) struct Cp {
    /// Treat NAME as a volume, even if a service has the same name
    #[arg(long, short)]
    volume: bool,
    /// Node to use if several nodes have the volume
    #[arg(long)]
    node: Option<String>,
    /// Do not show progress
    #[arg(long, short)]
    quiet: bool,
    /// Local path, NAME:PATH (NAME is a service, task or volume), or `-` to read a tar archive from
    /// standard input
    source: String,
    /// Local path, NAME:PATH (NAME is a service, task or volume), or `-` to write a tar archive to
    /// standard output
    destination: String,
}

/// A local path with a colon must begin with `./` or `/`.
fn split_remote(text: &str) -> Option<(&str, &str)> {
    text.split_once(':')
        .filter(|(name, _)| !name.contains('/') && !name.starts_with('.'))
}

pub(super) async fn run(target: &Target, given: Cp) -> Result<(), CliError> {
    let progress = if given.quiet {
        ProgressBar::hidden()
    } else {
        ProgressBar::no_length()
    };
    progress.set_style(ProgressStyle::with_template("Copied {bytes}").expect("it is valid"));
    let copied = match (
        split_remote(&given.source),
        split_remote(&given.destination),
    ) {
        (Some((name, path)), None) => {
            let operation =
                Operation::Download(if path.is_empty() { "/" } else { path }.to_owned());
            let stream =
                TaskStream::open(target, find(target, name, &given).await?, operation).await?;
            download(stream, path, &given.destination, &progress).await
        }
        (None, Some((name, path))) => {
            if given.source != "-" {
                let source = Path::new(&given.source);
                source
                    .symlink_metadata()
                    .map_err(|error| CliError::unreadable(source, &error))?;
            }
            let operation = Operation::Upload(path.to_owned());
            let stream =
                TaskStream::open(target, find(target, name, &given).await?, operation).await?;
            upload(stream, &given.source, path, &progress).await
        }
        (Some(_), Some(_)) | (None, None) => {
            let text = "one path must be local, and the other one NAME:PATH, such as web:/srv";
            return Err(CliError::Usage(text.to_owned()));
        }
    };
    progress.finish_and_clear();
    let (source, destination) = (&given.source, &given.destination);
    match copied {
        Ok(()) if progress.is_hidden() => Ok(()),
        Ok(()) => {
            out::note(&format!(
                "Copied {} to {destination}",
                display_bytes(progress.position())
            ));
            Ok(())
        }
        Err(error @ CliError::OutputClosed) => Err(error),
        Err(error) => Err(CliError::Failed(format!(
            "cannot copy {source} to {destination}: {error}"
        ))),
    }
}

async fn find(target: &Target, name: &str, given: &Cp) -> Result<StreamTarget, CliError> {
    if !given.volume && given.node.is_none() {
        let tasks = find_tasks(target, name).await;
        if !is_not_found(&tasks) {
            return Ok(StreamTarget::Task(tasks?[0].id.0));
        }
    }
    let volumes = crate::commands::volume::find(target, Vec::new()).await?;
    let mut named = volumes
        .into_iter()
        .filter(crate::commands::volume::is_named);
    let Some(mut volume) = named.find(|it| it.name == name) else {
        return Err(CliError::Failed(format!(
            "no such service, task or volume: {name}"
        )));
    };
    volume
        .holders
        .retain(|it| it.state() == volume_holder::State::Kept);
    let is_meant = |it: &&v1::VolumeHolder| match &given.node {
        Some(node) => it.node_name == *node,
        None => it.is_home || volume.holders.len() == 1,
    };
    let Some(holder) = volume.holders.iter().find(is_meant) else {
        let nodes: Vec<&str> = volume
            .holders
            .iter()
            .map(|it| it.node_name.as_str())
            .collect();
        let nodes = nodes.join(", ");
        return Err(CliError::Usage(format!(
            "choose a node that has {name} with --node: {nodes}"
        )));
    };
    Ok(StreamTarget::Volume(task_request::Volume {
        name: name.to_owned(),
        node: holder.node,
    }))
}

fn failed(error: impl ToString) -> CliError {
    CliError::Failed(error.to_string())
}

async fn download(
    mut stream: TaskStream,
    source: &str,
    destination: &str,
    progress: &ProgressBar,
) -> Result<(), CliError> {
    let (reader, mut writer) = io::pipe().map_err(failed)?;
    let (source, path) = (source.to_owned(), destination.to_owned());
    let unpack = move || archive::unpack(reader, &source, Path::new(&path));
    let unpacked = (destination != "-").then(|| spawn_blocking(unpack));
    let received = async {
        while let Of::Data(data) = stream.next().await? {
            progress.inc(data.len() as u64);
            if unpacked.is_none() {
                out::write(data)?;
            } else if writer.write_all(&data).is_err() {
                // The other thread has the reason.
                break;
            }
        }
        Ok(())
    };
    let received: Result<(), CliError> = received.await;
    drop(writer);
    let Some(unpacked) = unpacked else {
        return received;
    };
    let unpacked = unpacked.await.map_err(failed)?;
    received.and(unpacked.map_err(failed))
}

async fn upload(
    mut stream: TaskStream,
    source: &str,
    destination: &str,
    progress: &ProgressBar,
) -> Result<(), CliError> {
    let is_directory = stream.started.is_directory;
    let needs_directory =
        source == "-" || destination.ends_with('/') && !Path::new(source).is_dir();
    if needs_directory && !is_directory {
        return Err(failed("no such directory"));
    }
    let (input, progress) = (stream.input.clone(), progress.clone());
    let packed = if source == "-" {
        std::thread::spawn(move || input.send_all(progress.wrap_read(io::stdin())));
        None
    } else {
        let name = archive::name_in_archive(source, destination, is_directory).map_err(failed)?;
        let ((reader, writer), source) = (io::pipe().map_err(failed)?, source.to_owned());
        std::thread::spawn(move || input.send_all(progress.wrap_read(reader)));
        Some(spawn_blocking(move || {
            archive::pack(Path::new(&source), &name, writer)
        }))
    };
    let result = stream.next().await.map(drop);
    drop(stream);
    let Some(packed) = packed else { return result };
    match packed.await.map_err(failed)? {
        // The node no longer reads, and has sent the reason.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => result,
        packed => packed.map_err(failed).and(result),
    }
}
