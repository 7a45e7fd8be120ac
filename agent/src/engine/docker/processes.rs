//! Processes in containers that a user is attached to.

use super::error::shortened;
use super::{AccessError, Docker, health_checks, probe};
use agent_core::container::ContainerId;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, KillContainerOptionsBuilder, ResizeContainerTTYOptions,
};
use futures_util::stream::{BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};
use proto::v1::task_frame::Of;
use proto::v1::task_request::Exec;
use std::pin::Pin;
use tokio::io::AsyncWrite;

/// Docker cannot turn detach keys off, and its default swallows Ctrl-P.
const UNUSED_DETACH_KEYS: &str = "ctrl-^,ctrl-_,ctrl-^,ctrl-_";
const READ_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Process {
    /// An additional process, by the engine's ID for it.
    Exec(String),
    /// The first process of a container.
    Main(ContainerId),
}

/// The standard streams of a process.
pub(crate) struct Attached {
    pub(crate) output: BoxStream<'static, Result<Of, AccessError>>,
    pub(crate) input: Pin<Box<dyn AsyncWrite + Send>>,
}

impl Attached {
    fn new(
        output: impl Stream<Item = Result<LogOutput, Error>> + Send + 'static,
        input: Pin<Box<dyn AsyncWrite + Send>>,
    ) -> Attached {
        let output = output.map_ok(frame).map_err(AccessError::from).boxed();
        Attached { output, input }
    }
}

fn frame(piece: LogOutput) -> Of {
    match piece {
        LogOutput::StdErr { message } => Of::StandardError(message.into()),
        LogOutput::StdOut { message }
        | LogOutput::Console { message }
        | LogOutput::StdIn { message } => Of::Data(message.into()),
    }
}

async fn start_exec(client: &bollard::Docker, id: &str) -> Result<Attached, AccessError> {
    // Without `tty`, the output has frames, whether or not the process has a terminal.
    let options = StartExecOptions {
        detach: false,
        tty: false,
        output_capacity: Some(READ_BYTES),
    };

    match client.start_exec(id, Some(options)).await? {
        StartExecResults::Attached { output, input } => Ok(Attached::new(output, input)),
        StartExecResults::Detached => unreachable!("the request does not detach"),
    }
}

async fn attach_main(client: &bollard::Docker, id: &ContainerId) -> Result<Attached, AccessError> {
    let options = AttachContainerOptionsBuilder::new()
        .stream(true)
        .stdin(true)
        .stdout(true)
        .stderr(true)
        .detach_keys(UNUSED_DETACH_KEYS)
        .build();
    let attached = client.attach_container(&id.0, Some(options)).await?;
    Ok(Attached::new(attached.output, attached.input))
}

impl Docker {
    /// Creates an additional process in the container. It starts with [`Docker::attach`].
    pub(crate) async fn create_exec(
        &self,
        id: &ContainerId,
        exec: Exec,
    ) -> Result<Process, AccessError> {
        let options = CreateExecOptions {
            attach_stdin: Some(exec.stdin),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            tty: Some(exec.tty),
            detach_keys: Some(UNUSED_DETACH_KEYS.to_owned()),
            env: Some(exec.env),
            cmd: Some(exec.command),
            privileged: Some(exec.privileged),
            user: exec.user,
            working_dir: exec.workdir,
        };

        let client = self.client().await?;
        let created = client.create_exec(&id.0, options).await?;
        Ok(Process::Exec(created.id))
    }

    pub(crate) async fn attach(&self, process: &Process) -> Result<Attached, AccessError> {
        let client = self.client().await?;
        match process {
            Process::Exec(id) => start_exec(&client, id).await,
            Process::Main(id) => attach_main(&client, id).await,
        }
    }

    pub(crate) async fn resize(
        &self,
        process: &Process,
        rows: u16,
        columns: u16,
    ) -> Result<(), AccessError> {
        let client = self.client().await?;
        match process {
            Process::Exec(id) => {
                let size = ResizeExecOptions {
                    height: rows,
                    width: columns,
                };
                client.resize_exec(id, size).await?;
            }
            Process::Main(id) => {
                let size = ResizeContainerTTYOptions {
                    h: rows.into(),
                    w: columns.into(),
                };
                client.resize_container_tty(&id.0, size).await?;
            }
        }
        Ok(())
    }

    /// Waits until the process has exited. Call this after the end of its output.
    pub(crate) async fn exit_code(&self, process: &Process) -> Result<i64, AccessError> {
        let client = self.client().await?;
        let id = match process {
            Process::Exec(id) => {
                let code = probe::exit_code(&client, id).await?;
                return code.ok_or(AccessError::CommandNotStarted);
            }
            Process::Main(id) => &id.0,
        };

        // This only waits. Its result is ignored, because bollard reports exit codes as errors.
        drop(client.wait_container(id, None).next().await);

        let inspected = health_checks::inspect(&client, id).await?;
        let state = inspected.state.unwrap_or_default();
        match state.error.filter(|it| !it.is_empty()) {
            Some(error) => Err(AccessError::ContainerFailed {
                message: shortened(&error),
            }),
            None => Ok(state.exit_code.unwrap_or_default()),
        }
    }

    /// Returns the processes that belong to an exec. The API has no call that signals them.
    pub(crate) async fn session_of(&self, exec: &str) -> Result<Option<Session>, AccessError> {
        let client = self.client().await?;
        let found = match client.inspect_exec(exec).await {
            Ok(found) => found,
            Err(Error::DockerResponseServerError { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if found.running == Some(true) && found.pid.unwrap_or(0) == 0 {
            return Err(AccessError::CommandStarting);
        }

        // A command that has exited still has a session, because its children may outlive it.
        let Some(pid @ 1..) = found.pid.and_then(|it| i32::try_from(it).ok()) else {
            return Ok(None);
        };
        let Some(container) = found.container_id.filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        Ok(Some(Session {
            leader: Pid::from_raw(pid),
            container,
        }))
    }

    /// Succeeds if the process has already ended.
    pub(crate) async fn signal(
        &self,
        process: &Process,
        signal: Signal,
    ) -> Result<(), AccessError> {
        match process {
            Process::Exec(id) => {
                if let Some(session) = self.session_of(id).await? {
                    session.signal(signal);
                }
                Ok(())
            }
            Process::Main(id) => {
                let options = KillContainerOptionsBuilder::new()
                    .signal(signal.as_str())
                    .build();
                let client = self.client().await?;
                match client.kill_container(&id.0, Some(options)).await {
                    Ok(()) | Err(Error::DockerResponseServerError { .. }) => Ok(()),
                    Err(error) => Err(error.into()),
                }
            }
        }
    }
}

/// The Linux session of an exec, which identifies its processes. The runtime starts each exec in a
/// new session, which its children inherit.
#[derive(Debug)]
pub(crate) struct Session {
    leader: Pid,
    container: String,
}

impl Session {
    pub(crate) fn signal(&self, signal: Signal) {
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(number) = name.to_str().and_then(|it| it.parse().ok()) else {
                continue;
            };
            let pid = Pid::from_raw(number);
            if getsid(Some(pid)) != Ok(self.leader) {
                continue;
            }

            // If the engine is in another PID namespace, the ID means another process.
            let groups = std::fs::read_to_string(entry.path().join("cgroup"));
            if groups.is_ok_and(|it| it.contains(&self.container)) {
                // It may have exited since.
                kill(pid, signal).ok();
            }
        }
    }
}
