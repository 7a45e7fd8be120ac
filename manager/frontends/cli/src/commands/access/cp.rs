//! `skep cp`. The rules for paths are those of `docker cp`.

mod archive;

use super::find::find_task;
use crate::commands::short_names;
use crate::commands::volume::is_named;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::Client;
use client::access::{Download, FileSystem, Upload};
use common::formats::units::display_bytes;
use common::status::volume::HolderState;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::{self, PipeWriter, Write as _};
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

/// A path in a task or a volume: `NAME:PATH`.
struct RemotePath<'a> {
    name: &'a str,
    path: &'a str,
}

impl RemotePath<'_> {
    /// Returns `None` for a local path. One with a colon must begin with `./` or `/`.
    fn parse(text: &str) -> Option<RemotePath<'_>> {
        let (name, path) = text.split_once(':')?;
        if name.contains('/') || name.starts_with('.') {
            return None;
        }
        Some(RemotePath { name, path })
    }
}

pub(super) async fn run(client: &Client, given: Cp) -> Result<(), CliError> {
    let Cp {
        source,
        destination,
        ..
    } = &given;
    let progress = if given.quiet {
        ProgressBar::hidden()
    } else {
        ProgressBar::no_length()
    };
    progress.set_style(ProgressStyle::with_template("Copied {bytes}").expect("it is valid"));

    let copied = match (RemotePath::parse(source), RemotePath::parse(destination)) {
        (Some(remote), None) => {
            let path = if remote.path.is_empty() {
                "/"
            } else {
                remote.path
            };
            let target = find(client, remote.name, &given).await?;
            let stream = client.download(target, path).await?;
            download(stream, remote.path, destination, &progress).await
        }
        (None, Some(remote)) => {
            if source != "-" {
                std::fs::symlink_metadata(source).map_err(|it| CliError::unreadable(source, it))?;
            }
            let target = find(client, remote.name, &given).await?;
            let stream = client.upload(target, remote.path).await?;
            upload(stream, source, remote.path, &progress).await
        }
        (Some(_), Some(_)) | (None, None) => {
            return Err(CliError::usage(
                "one path must be local, and the other one NAME:PATH, such as web:/srv",
            ));
        }
    };
    progress.finish_and_clear();

    match copied {
        Ok(()) if progress.is_hidden() => Ok(()),
        Ok(()) => {
            let size = display_bytes(progress.position());
            out::note(&format!("Copied {size} to {destination}"));
            Ok(())
        }
        Err(CliError::OutputClosed) => Err(CliError::OutputClosed),
        Err(error) => Err(CliError::Failed(format!(
            "cannot copy {source} to {destination}: {error}"
        ))),
    }
}

/// Looks for a service or task with the name first, unless the flags ask for a volume.
async fn find(client: &Client, name: &str, given: &Cp) -> Result<FileSystem, CliError> {
    if !given.volume && given.node.is_none() {
        // The full name of a volume counts more than the short name of a service.
        let full_name = short_names::expand(client, name).await;
        if !full_name.is_ok_and(|it| it == name) {
            let volumes = client.volumes(&[]).await?;
            if volumes.iter().any(|it| is_named(it) && it.name == name) {
                return find_volume(client, name, None).await;
            }
        }

        match find_task(client, name).await {
            Err(error) if error.is_not_found() => {}
            result => return result.map(FileSystem::Task),
        }
    }

    let name = short_names::expand_volume(client, name).await?;
    find_volume(client, &name, given.node.as_deref()).await
}

async fn find_volume(
    client: &Client,
    name: &str,
    node: Option<&str>,
) -> Result<FileSystem, CliError> {
    let volumes = client.volumes(&[]).await?;
    let Some(volume) = volumes
        .into_iter()
        .find(|it| is_named(it) && it.name == name)
    else {
        return Err(CliError::Failed(format!(
            "no such service, task or volume: {name}"
        )));
    };

    let mut holders = volume.holders;
    holders.retain(|it| it.state == HolderState::Present);
    let chosen = match node {
        Some(node) => holders.iter().find(|it| it.node_name == node),
        None if holders.len() == 1 => holders.first(),
        None => holders.iter().find(|it| it.is_primary()),
    };

    let Some(holder) = chosen else {
        let nodes: Vec<&str> = holders.iter().map(|it| it.node_name.as_str()).collect();
        return Err(CliError::Usage(format!(
            "choose a node that has {name} with --node: {}",
            nodes.join(", ")
        )));
    };
    Ok(FileSystem::Volume {
        name: name.to_owned(),
        node: holder.node,
    })
}

async fn download(
    mut stream: Download,
    source: &str,
    destination: &str,
    progress: &ProgressBar,
) -> Result<(), CliError> {
    if destination == "-" {
        while let Some(data) = stream.next().await? {
            progress.inc(data.len() as u64);
            out::write(data)?;
        }
        return Ok(());
    }

    let (reader, writer) = io::pipe().map_err(CliError::failed)?;
    let source = source.to_owned();
    let destination = destination.to_owned();
    let unpacking =
        spawn_blocking(move || archive::unpack(reader, &source, Path::new(&destination)));

    let received = receive(&mut stream, writer, progress).await;
    let unpacked = unpacking.await.map_err(CliError::failed)?;

    // If the stream has failed, the error of the incomplete archive is only a consequence.
    received?;
    unpacked.map_err(CliError::failed)
}

/// Writes the archive into the pipe, and closes the pipe.
async fn receive(
    stream: &mut Download,
    mut pipe: PipeWriter,
    progress: &ProgressBar,
) -> Result<(), CliError> {
    while let Some(data) = stream.next().await? {
        progress.inc(data.len() as u64);
        if pipe.write_all(&data).is_err() {
            // The reader has stopped, and has the reason.
            break;
        }
    }
    Ok(())
}

async fn upload(
    stream: Upload,
    source: &str,
    destination: &str,
    progress: &ProgressBar,
) -> Result<(), CliError> {
    let is_directory = stream.is_into_directory();
    let needs_directory =
        source == "-" || (destination.ends_with('/') && !Path::new(source).is_dir());
    if needs_directory && !is_directory {
        return Err(CliError::failed("no such directory"));
    }

    let input = stream.input();
    let progress = progress.clone();
    if source == "-" {
        std::thread::spawn(move || input.blocking_send_all(progress.wrap_read(io::stdin())));
        return Ok(stream.finish().await?);
    }

    let name =
        archive::name_in_archive(source, destination, is_directory).map_err(CliError::failed)?;
    let (reader, writer) = io::pipe().map_err(CliError::failed)?;
    let source = source.to_owned();
    std::thread::spawn(move || input.blocking_send_all(progress.wrap_read(reader)));
    let packing = spawn_blocking(move || archive::pack(Path::new(&source), &name, writer));

    // If the node stops early, this also ends the sending thread, and so the packing.
    let stored = stream.finish().await.map_err(CliError::from);

    match packing.await.map_err(CliError::failed)? {
        Ok(()) => stored,
        // The node no longer reads, and has sent the reason.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => stored,
        Err(error) => Err(CliError::failed(error)),
    }
}
