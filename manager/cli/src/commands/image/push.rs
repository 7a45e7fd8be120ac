//! `skep image push`: sends an archive in the format of `docker save` to the daemon.

use crate::error::CliError;
use crate::terminal::progress::status_line;
use client::Client;
use common::image::ImageRef;
use common::image::platform::Platform;
use proto::v1;
use serde_json::Value;
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Stdio;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const PIECE_BYTES: usize = 128 << 10;
/// The number of pieces that can wait for the daemon.
const PIECES_MAX: usize = 4;
const TAR_BLOCK: usize = 512;
/// The manifest and the configuration of an image are much smaller.
const SMALL_FILE_MAX: u64 = 4 << 20;

/// An archive that is being read.
struct Archive {
    content: Box<dyn AsyncRead + Send + Unpin>,
    /// The size, if it is known.
    bytes: Option<u64>,
    platform: Option<Platform>,
    /// The program that writes the archive.
    export: Option<Child>,
}

pub(super) async fn push(
    client: &Client,
    source: &str,
    platform: Option<Platform>,
) -> Result<v1::PushImageResponse, CliError> {
    let path = Path::new(source);
    let mut archive = if source == "-" {
        Archive::standard_input()?
    } else if path.is_file() || source.starts_with(['.', '/']) {
        Archive::file(path)?
    } else {
        Archive::image(source).await?
    };
    archive.platform = platform.or(archive.platform);

    let (pieces, queue) = mpsc::channel(PIECES_MAX);
    let mut control = client.control().await?;
    let (sent, pushed) = tokio::join!(
        archive.send(source, pieces),
        control.push_image(ReceiverStream::new(queue))
    );

    // The daemon's error is only a consequence if the archive is incomplete.
    sent?;
    Ok(pushed?.into_inner())
}

impl Archive {
    fn standard_input() -> Result<Archive, CliError> {
        let input = std::io::stdin().as_fd().try_clone_to_owned();
        let input = input.map_err(|it| CliError::unreadable("-", it))?;
        let content = Box::new(File::from_std(input.into()));
        Ok(Archive {
            content,
            bytes: None,
            platform: None,
            export: None,
        })
    }

    fn file(path: &Path) -> Result<Archive, CliError> {
        let unreadable = |error| CliError::unreadable(path, error);
        let mut file = std::fs::File::open(path).map_err(unreadable)?;
        let bytes = Some(file.metadata().map_err(unreadable)?.len());

        let platform = platform_of(&mut file);
        file.seek(SeekFrom::Start(0)).map_err(unreadable)?;
        Ok(Archive {
            content: Box::new(File::from_std(file)),
            bytes,
            platform,
            export: None,
        })
    }

    /// Exports an image from Docker Engine on this machine.
    async fn image(name: &str) -> Result<Archive, CliError> {
        let format = "{{.Size}} {{.Os}}/{{.Architecture}}/{{.Variant}}";
        let inspect = Command::new("docker")
            .args(["image", "inspect", "--format", format, name])
            .output()
            .await
            .map_err(cannot_run_docker)?;
        if !inspect.status.success() {
            let reason = String::from_utf8_lossy(&inspect.stderr);
            return Err(CliError::Failed(format!(
                "this machine has no image {name}: {}",
                reason.trim()
            )));
        }
        let inspected = String::from_utf8_lossy(&inspect.stdout);
        let (bytes, platform) = inspected.trim().split_once(' ').unwrap_or_default();

        // Without a tag, `docker save` exports all tags of the name.
        let is_id = name.len() >= 12 && name.bytes().all(|it| it.is_ascii_hexdigit());
        let tagged = if is_id {
            None
        } else {
            name.parse::<ImageRef>().ok()
        };
        let mut export = Command::new("docker")
            .args(["save", tagged.as_ref().map_or(name, ImageRef::full)])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(cannot_run_docker)?;

        let content = export.stdout.take().expect("the output is a pipe");
        Ok(Archive {
            content: Box::new(content),
            bytes: bytes.parse().ok(),
            platform: platform.trim_end_matches('/').parse().ok(),
            export: Some(export),
        })
    }

    /// Returns early if the daemon no longer accepts pieces. Then it has sent the reason.
    async fn send(
        mut self,
        source: &str,
        pieces: mpsc::Sender<v1::PushImageRequest>,
    ) -> Result<(), CliError> {
        let progress = status_line();
        let mut sent_bytes = 0;
        loop {
            let mut content = vec![0; PIECE_BYTES];
            let read = self.content.read(&mut content).await;
            let count = read.map_err(|it| CliError::unreadable(source, it))?;
            if count == 0 {
                break;
            }
            content.truncate(count);

            // Only the first piece has the platform.
            let piece = v1::PushImageRequest {
                platform: self.platform.take().map(|it| v1::Platform::from(&it)),
                content,
                bytes: self.bytes.unwrap_or_default(),
            };
            if pieces.send(piece).await.is_err() {
                return Ok(());
            }

            sent_bytes += count as u64;
            progress.set_message(progress_message(source, sent_bytes, self.bytes));
        }
        progress.finish_and_clear();

        let Some(export) = &mut self.export else {
            return Ok(());
        };
        let status = export.wait().await.map_err(cannot_run_docker)?;
        if !status.success() {
            return Err(CliError::Failed(format!(
                "`docker save {source}` failed: {status}"
            )));
        }
        Ok(())
    }
}

fn cannot_run_docker(error: std::io::Error) -> CliError {
    CliError::Failed(format!("cannot run `docker`: {error}"))
}

fn progress_message(source: &str, sent_bytes: u64, all_bytes: Option<u64>) -> String {
    let megabytes = |bytes: u64| bytes.div_ceil(1_000_000);
    // An archive is a little larger than its image.
    let total = all_bytes.map(|it| format!(" of {}", megabytes(it.max(sent_bytes))));
    let total = total.unwrap_or_default();
    format!("pushing {source}: {}{total} MB", megabytes(sent_bytes))
}

/// Returns the platform of the first image in an archive, unless the archive is compressed.
fn platform_of(archive: &mut (impl Read + Seek)) -> Option<Platform> {
    let manifest: Value = serde_json::from_slice(&read_file(archive, "manifest.json")?).ok()?;
    let config = read_file(archive, manifest[0]["Config"].as_str()?)?;
    let config: Value = serde_json::from_slice(&config).ok()?;

    Some(Platform {
        os: config["os"].as_str()?.to_owned(),
        arch: config["architecture"].as_str()?.to_owned(),
        variant: config["variant"].as_str().map(str::to_owned),
    })
}

/// Reads one file of a tar archive, and skips the others.
fn read_file(archive: &mut (impl Read + Seek), name: &str) -> Option<Vec<u8>> {
    archive.seek(SeekFrom::Start(0)).ok()?;
    let mut header = [0; TAR_BLOCK];
    loop {
        archive.read_exact(&mut header).ok()?;
        let text = |from: usize, to: usize| {
            let field = header[from..to].split(|it| *it == 0).next()?;
            std::str::from_utf8(field).ok()
        };
        // At the end of the archive, the size is missing.
        let bytes = u64::from_str_radix(text(124, 136)?.trim(), 8).ok()?;

        if text(0, 100)? == name {
            let mut content = Vec::new();
            archive
                .take(bytes.min(SMALL_FILE_MAX))
                .read_to_end(&mut content)
                .ok()?;
            return Some(content);
        }

        let padded = bytes.next_multiple_of(TAR_BLOCK as u64);
        archive
            .seek(SeekFrom::Current(i64::try_from(padded).ok()?))
            .ok()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::tar::{self, Entry, Kind};
    use std::io::Cursor;

    fn file(name: &str, content: &str) -> Vec<u8> {
        let bytes = content.len() as u64;
        let (path, kind) = (name.as_bytes(), Kind::File { bytes });
        let mut file = tar::header(&Entry {
            path,
            kind,
            mode: 0o644,
            modified: 0,
        });
        file.extend(content.as_bytes());
        file.resize(file.len() + tar::padding(bytes), 0);
        file
    }

    #[test]
    fn the_platform_is_read_from_the_archive() {
        let config = r#"{"os":"linux","architecture":"arm","variant":"v7"}"#;
        let layer = "x".repeat(700);
        let files = [
            file("a/layer.tar", &layer),
            file("01.json", config),
            file("manifest.json", r#"[{"Config":"01.json"}]"#),
            tar::END.to_vec(),
        ];
        let platform = platform_of(&mut Cursor::new(files.concat()));
        assert_eq!(
            platform.map(|it| it.to_string()).as_deref(),
            Some("linux/arm/v7")
        );
        assert_eq!(platform_of(&mut Cursor::new(files[0].clone())), None);
    }
}
