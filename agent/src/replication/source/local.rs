//! Copies volumes to replicas on their own node, with the process that also serves targets.

use super::protocol::{FromProcess, Setup, SourceVolume, ToProcess};
use super::{SourceError, start_process, thaw_after_crash};
use crate::replication::{Context, FREE_BYTES_MIN, free_bytes, on_host_thread};
use agent_core::replication::too_busy::TooBusy;
use common::volume::VolumeName;
use copier::{InPlace, Replica};
use runtime::child_process::json_line;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

/// A container that starts in a pause spoils that attempt.
const ATTEMPTS_MAX: u32 = 3;

/// A volume, and where it is copied to.
#[derive(Clone)]
pub(in crate::replication) struct LocalCopy {
    pub(in crate::replication) name: VolumeName,
    pub(in crate::replication) path: PathBuf,
    pub(in crate::replication) in_place: InPlace,
    /// The replicas on one disk are in the same folder.
    pub(in crate::replication) replica: PathBuf,
}

/// Brings the replicas to one consistent point. Returns the size of the volumes.
pub(in crate::replication) async fn copy_locally(
    context: &Context,
    copies: &[LocalCopy],
    max_pause: Duration,
) -> Result<u64, SourceError> {
    let volume = |it: &LocalCopy| SourceVolume {
        name: it.name.clone(),
        path: it.path.clone(),
    };
    let setup = Setup {
        volumes: copies.iter().map(volume).collect(),
        scratch_folder: context.data_dir.clone(),
        markers: Vec::new(),
        run: 0,
        run_dir: context.run_dir.clone(),
    };

    let mut replicas = Vec::new();
    for copy in copies {
        let folder = copy.replica.clone();
        replicas.push(on_host_thread(move || Replica::open(&folder)).await??);
    }

    let mut child = None;
    let (control, content) = start_process(&mut child)?;
    let content = content.into_std()?;
    content.set_nonblocking(false)?;
    let received = on_host_thread(move || Replica::receive_staged(replicas, content));

    let synced = sync(context, copies, max_pause, setup, control).await;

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
    copies: &[LocalCopy],
    max_pause: Duration,
    setup: Setup,
    control: UnixStream,
) -> Result<u64, SourceError> {
    let paths: Vec<PathBuf> = setup.volumes.iter().map(|it| it.path.clone()).collect();
    let rules = copies.iter().map(|it| it.in_place).collect();
    let request = || ToProcess::Sync {
        time_ms: runtime::clock::wall().0,
        epoch: 0,
        max_pause,
    };

    let (from_process, mut to_process) = control.into_split();
    let mut lines = BufReader::new(from_process).lines();
    let mut instructions = vec![ToProcess::Setup(setup), ToProcess::Stage(rules)];
    let mut attempts = 1;

    loop {
        for instruction in instructions.drain(..) {
            // If this fails, the process has ended, and its last message has the reason.
            drop(to_process.write_all(&json_line(&instruction)?).await);
        }

        let line = lines.next_line().await?;
        let line = line.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;

        match serde_json::from_str(&line).map_err(io::Error::from)? {
            FromProcess::ListWriters => {
                let writers = Box::pin(context.docker.writers_of(&paths)).await?;
                instructions.push(ToProcess::Writers(writers));
            }
            FromProcess::ToCopy(sizes) => {
                check_space(copies, &sizes).await?;
                instructions.push(request());
            }
            FromProcess::Progress(_) => check_space(copies, &vec![0; copies.len()]).await?,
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
            FromProcess::Failure(text) | FromProcess::Diverged(text) => {
                return Err(SourceError::Reading(text));
            }
        }
    }
}

/// The copy shares its disk with the tasks, and must not fill it.
async fn check_space(copies: &[LocalCopy], sizes: &[u64]) -> Result<(), SourceError> {
    let mut needed = BTreeMap::new();
    for (copy, bytes) in copies.iter().zip(sizes) {
        let folder = copy.replica.parent().unwrap_or(&copy.replica).to_owned();
        *needed.entry(folder).or_insert(FREE_BYTES_MIN) += bytes;
    }

    let check = move || {
        for (folder, needed_bytes) in needed {
            let free_bytes = free_bytes(&folder)?;
            if free_bytes < needed_bytes {
                return Err(SourceError::NoSpace {
                    folder,
                    needed_bytes,
                    free_bytes,
                });
            }
        }
        Ok(())
    };
    on_host_thread(check).await?
}
