//! Copies volumes to a replica on their own node, with the process that also serves targets.

use super::protocol::{self, FromProcess, Setup, ToProcess};
use super::{SourceError, locate, start_process, thaw_after_crash};
use crate::replication::{Context, FREE_BYTES_MIN, free_bytes, on_host_thread};
use agent_core::replication::too_busy::TooBusy;
use common::backup::VolumesToSave;
use common::volume::replication::CopyProgress;
use copier::Replica;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

/// A container that starts in a pause spoils that attempt.
const ATTEMPTS_MAX: u32 = 3;

/// Brings the replica in the folder to a consistent point. Returns the size of the volumes.
pub(in crate::replication) async fn copy_locally(
    context: &Context,
    given: &VolumesToSave,
    folder: &Path,
) -> Result<u64, SourceError> {
    let mut volumes = Vec::new();
    for volume in &given.volumes {
        volumes.push(locate(context, volume).await?);
    }
    let setup = Setup {
        volumes,
        scratch_folder: context.data_dir.clone(),
        inner_volumes: Vec::new(),
        generation_files: Vec::new(),
        run_dir: context.run_dir.clone(),
    };

    let opened = folder.to_owned();
    let replica = on_host_thread(move || Replica::open(&opened)).await??;

    let mut child = None;
    let (control, content) = start_process(&mut child)?;
    let content = content.into_std()?;
    content.set_nonblocking(false)?;
    let received = on_host_thread(move || replica.receive(content, |_| {}));

    let synced = sync(context, given, setup, control, folder).await;

    // Its socket is closed now, so the process ends, and the thread with it.
    if let Some(mut child) = child
        && !child.wait().await.is_ok_and(|it| it.success())
    {
        thaw_after_crash(&context.run_dir);
    }
    let received = received.await?;

    let size_bytes = synced?;
    received?;
    Ok(size_bytes)
}

async fn sync(
    context: &Context,
    given: &VolumesToSave,
    setup: Setup,
    control: UnixStream,
    folder: &Path,
) -> Result<u64, SourceError> {
    let paths: Vec<PathBuf> = setup.volumes.iter().map(|it| it.path.clone()).collect();
    let max_pause = given.max_pause;
    let request = || ToProcess::Sync {
        time_ms: runtime::clock::wall().0,
        max_pause,
    };

    let (from_process, mut to_process) = control.into_split();
    let mut lines = BufReader::new(from_process).lines();
    let mut instructions = vec![ToProcess::Setup(setup), request()];
    let mut attempts = 1;

    loop {
        for instruction in instructions.drain(..) {
            // If this fails, the process has ended, and its last message has the reason.
            drop(to_process.write_all(&protocol::line(&instruction)?).await);
        }

        let line = lines.next_line().await?;
        let line = line.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;

        match serde_json::from_str(&line).map_err(io::Error::from)? {
            FromProcess::ListWriters => {
                let writers = Box::pin(context.docker.writers_of(&paths)).await?;
                instructions.push(ToProcess::Writers(writers));
            }
            FromProcess::Progress(progress) => check_space(folder, progress, attempts).await?,
            FromProcess::Synced {
                is_consistent: true,
                size_bytes,
                ..
            } => return Ok(size_bytes),
            FromProcess::Synced {
                needed_pause: None, ..
            } if attempts < ATTEMPTS_MAX => {
                attempts += 1;
                instructions.push(request());
            }
            FromProcess::Synced { needed_pause, .. } => {
                return Err(SourceError::TooBusy(TooBusy {
                    max_pause,
                    needed_pause,
                }));
            }
            FromProcess::Loss(_) => {
                unreachable!("a new copy has no data that the volumes could lack")
            }
            FromProcess::Failure(text) => {
                return Err(SourceError::Reading(text));
            }
        }
    }
}

/// The copy shares its disk with the tasks, and must not fill it.
async fn check_space(
    folder: &Path,
    progress: CopyProgress,
    attempts: u32,
) -> Result<(), SourceError> {
    let mut needed_bytes = FREE_BYTES_MIN;
    if attempts == 1 && progress.round == 1 {
        needed_bytes += progress.total_bytes.saturating_sub(progress.read_bytes);
    }

    let folder = folder.to_owned();
    let free_bytes = on_host_thread(move || free_bytes(&folder)).await??;
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    Err(SourceError::NoSpace {
        needed_bytes,
        free_bytes,
    })
}
