//! The process that reads the volumes and freezes their writers.
//!
//! Its standard input is a socket for the messages of [`protocol`](super::protocol), and its
//! standard output is one for the copier's stream. It ends when the agent closes them.

use super::protocol::{FromProcess, Setup, SourceVolume, ToProcess};
use crate::engine::docker::Writer;
use crate::engine::mount_namespace::in_host_namespace;
use crate::replication::{describe, name_in_copy};
use agent_core::usage::CgroupPath;
use common::volume::replication::CopyProgress;
use copier::{CgroupFreezer, Options, Outcome, Pause, PauseError, Progress, SendError, Sender};
use runtime::child_process::json_line;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// An internal subcommand without arguments.
pub(super) const SUBCOMMAND: &str = "send-volumes";
/// In the run directory, this file lists the frozen containers during a pause.
const FROZEN: &str = "frozen";
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// The connection to the agent.
struct Agent {
    messages: BufReader<UnixStream>,
}

/// Freezes the containers that write to the volumes, which it asks the agent for each time.
struct FreezeWriters<'a> {
    agent: &'a mut Agent,
    run_dir: &'a Path,
    pause: Option<Prepared>,
}

struct Prepared {
    writers: Vec<Writer>,
    freezer: CgroupFreezer,
    /// With several standbys, one process could otherwise end the pause of another unnoticed.
    lock: File,
}

/// Runs this process if the program was started as it.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    if std::env::args_os().nth(1)? != SUBCOMMAND {
        return None;
    }

    runtime::oom_killer::prefer(std::process::id());

    match in_host_namespace(run).flatten() {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(error) => {
            drop(writeln!(io::stderr(), "cannot send volumes: {error}"));
            Some(ExitCode::FAILURE)
        }
    }
}

/// Thaws the containers that a killed process has left frozen, if there are any.
pub(crate) fn thaw_after_crash(run_dir: &Path) {
    let record = run_dir.join(FROZEN);
    if !record.exists() {
        return;
    }

    // The process that has the lock thaws them itself.
    let Ok(lock) = File::open(run_dir) else {
        return;
    };
    if lock.try_lock().is_ok()
        && let Err(error) = copier::thaw_after_crash(&record)
    {
        tracing::error!(
            error = describe(&error),
            "cannot thaw the containers of a volume"
        );
    }
}

fn run() -> io::Result<()> {
    let mut agent = Agent {
        messages: BufReader::new(socket(io::stdin())?),
    };
    let Some(ToProcess::Setup(setup)) = agent.receive()? else {
        return Ok(());
    };

    let mut sender = match connect(&setup, socket(io::stdout())?) {
        Ok(sender) => sender,
        Err(error) => return agent.send(&failure(&error, &setup)),
    };

    while let Some(instruction) = agent.receive()? {
        let on_progress = report_progress(agent.messages.get_ref().try_clone()?);
        let synced = match instruction {
            ToProcess::Sync {
                time_ms,
                epoch,
                max_pause,
            } => {
                let mut pause = FreezeWriters {
                    agent: &mut agent,
                    run_dir: &setup.run_dir,
                    pause: None,
                };
                sender.set_max_pause(max_pause);
                sender.set_epoch(epoch);
                sender.sync(&mut pause, time_ms, on_progress)
            }
            ToProcess::SyncStopped { time_ms } => sender.sync_stopped(time_ms, on_progress),
            ToProcess::Stage(rules) => match sender.stage(rules) {
                Ok(sizes) => {
                    agent.send(&FromProcess::ToCopy(sizes))?;
                    continue;
                }
                Err(error) => Err(error),
            },
            ToProcess::Setup(_) | ToProcess::Writers(_) => {
                return Err(io::ErrorKind::InvalidData.into());
            }
        };

        let answer = match &synced {
            Ok(report) => FromProcess::Synced {
                is_consistent: report.outcome != Outcome::TooBusy,
                size_bytes: report.size_bytes,
                file_count: report.file_count,
                pause: report.pauses.iter().copied().max().unwrap_or_default(),
                needed_pause: report.needed_pause,
            },
            Err(error) => failure(error, &setup),
        };

        // The agent closes the sockets to cancel a copy.
        if agent.send(&answer).is_err() || synced.is_err_and(|it| it.ends_connection()) {
            break;
        }
    }
    Ok(())
}

fn socket(standard_stream: impl AsFd) -> io::Result<UnixStream> {
    Ok(standard_stream.as_fd().try_clone_to_owned()?.into())
}

fn connect(setup: &Setup, content: UnixStream) -> Result<Sender<UnixStream>, SendError> {
    let volume = |(position, volume): (usize, &SourceVolume)| copier::Volume {
        name: name_in_copy(position),
        path: volume.path.clone(),
    };
    let options = Options {
        volumes: setup.volumes.iter().enumerate().map(volume).collect(),
        max_pause: Duration::ZERO,
        scratch_folder: setup.scratch_folder.clone(),
        markers: copier::Markers {
            files: setup.markers.clone(),
            run: setup.run,
            epoch: 0,
        },
    };
    Sender::connect(content, options)
}

/// Passes on the first progress at once, because the target checks its free space with it.
fn report_progress(mut agent: UnixStream) -> impl FnMut(Progress) {
    let mut due_at = Instant::now();

    move |progress| {
        if Instant::now() < due_at {
            return;
        }
        due_at = Instant::now() + PROGRESS_EVERY;

        let message = FromProcess::Progress(CopyProgress {
            round: progress.round,
            read_bytes: progress.read_bytes,
            total_bytes: progress.total_bytes,
        });
        // Without the agent, the copy fails too.
        drop(json_line(&message).and_then(|it| agent.write_all(&it)));
    }
}

fn failure(error: &SendError, setup: &Setup) -> FromProcess {
    let (name, cause) = match error {
        SendError::Replaced(name) => (name, "is not the folder that was synced"),
        SendError::WentBack(name) => (name, "has gone back in time, as with an old disk image"),
        _ => return FromProcess::Failure(describe(error)),
    };

    let position = (0..setup.volumes.len()).find(|it| name_in_copy(*it) == *name);
    match position.map(|it| &setup.volumes[it].name) {
        Some(volume) => FromProcess::Diverged(format!("{} {cause}", volume.describe())),
        None => FromProcess::Failure(describe(error)),
    }
}

impl Agent {
    fn receive(&mut self) -> io::Result<Option<ToProcess>> {
        let mut line = String::new();
        match self.messages.read_line(&mut line) {
            Ok(0) => Ok(None),
            Ok(_) => Ok(Some(serde_json::from_str(&line)?)),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn send(&mut self, message: &FromProcess) -> io::Result<()> {
        self.messages.get_mut().write_all(&json_line(message)?)
    }

    fn writers(&mut self) -> io::Result<Vec<Writer>> {
        self.send(&FromProcess::ListWriters)?;
        match self.receive()? {
            Some(ToProcess::Writers(writers)) => Ok(writers),
            Some(_) | None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl FreezeWriters<'_> {
    fn find_writers(&mut self) -> io::Result<Prepared> {
        let lock = File::open(self.run_dir)?;
        lock.lock()?;

        let writers = self.agent.writers()?;
        let cgroups = writers.iter().filter_map(|it| it.pid).map(freezer_of);
        let cgroups = cgroups.collect::<io::Result<Vec<PathBuf>>>()?;

        Ok(Prepared {
            freezer: CgroupFreezer::new(cgroups, self.run_dir.join(FROZEN)),
            writers,
            lock,
        })
    }

    fn freezer(&mut self) -> Result<&mut CgroupFreezer, PauseError> {
        let prepared = self.pause.as_mut().ok_or(PauseError::Expired)?;
        Ok(&mut prepared.freezer)
    }
}

impl Pause for FreezeWriters<'_> {
    fn prepare(&mut self) -> Result<(), PauseError> {
        self.pause = None;
        self.pause = Some(self.find_writers().map_err(PauseError::Writers)?);
        Ok(())
    }

    fn has_writers(&self) -> bool {
        let mut writers = self.pause.iter().flat_map(|it| &it.writers);
        writers.any(|it| it.pid.is_some())
    }

    fn freeze(&mut self, deadline: Instant) -> Result<(), PauseError> {
        self.freezer()?.freeze(deadline)
    }

    fn thaw(&mut self) -> Result<(), PauseError> {
        self.freezer()?.thaw()
    }

    /// A container that has started since `prepare` was not frozen, and may have ended already.
    fn verify(&mut self) -> Result<(), PauseError> {
        let Prepared { writers, lock, .. } = self.pause.take().ok_or(PauseError::Expired)?;
        drop(lock);

        let now = self.agent.writers().map_err(PauseError::Writers)?;
        let had_started = |new: &Writer| {
            writers
                .iter()
                .any(|it| it.name == new.name && it.started_at == new.started_at)
        };
        if now.iter().all(had_started) {
            Ok(())
        } else {
            Err(PauseError::Expired)
        }
    }
}

fn freezer_of(pid: u32) -> io::Result<PathBuf> {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;

    match CgroupPath::of(&groups, "freezer") {
        Some(CgroupPath::V1(folder) | CgroupPath::V2(folder)) => {
            Ok(PathBuf::from(format!("{CGROUP_ROOT}{folder}")))
        }
        None => Err(io::Error::other(
            "the kernel has no freezer for control groups",
        )),
    }
}
