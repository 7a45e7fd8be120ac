//! Processes in containers that a user is attached to.

use super::error::shortened;
use super::{Docker, health_checks, probe};
use agent_core::container::ContainerId;
use bollard::container::{AttachContainerResults, LogOutput};
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, KillContainerOptionsBuilder, ResizeContainerTTYOptions,
};
use futures_util::stream::{BoxStream, StreamExt as _};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};
use proto::v1::task_frame::Of;
use proto::v1::task_request::Exec;
use std::{io, path::Path, pin::Pin};
use tokio::io::{AsyncBufReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio_util::io::ReaderStream;

/// Docker cannot turn them off, and its default swallows Ctrl-P.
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
    pub(crate) output: BoxStream<'static, Result<Of, String>>,
    pub(crate) input: Pin<Box<dyn AsyncWrite + Send>>,
}

/// The engine's own message, if it has sent one.
pub(super) fn message(error: Error) -> String {
    match error {
        Error::DockerResponseServerError { message, .. } => shortened(&message),
        error => format!("Docker Engine does not respond: {error}"),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn lost(error: io::Error) -> String {
    format!("cannot attach to the container: {error}")
}

/// bollard would mistake raw output that begins with a control character for a frame.
async fn attach_terminal(socket: &Path, id: &ContainerId) -> io::Result<Attached> {
    let (output, mut input) = UnixStream::connect(socket).await?.into_split();
    let keys = UNUSED_DETACH_KEYS.replace('^', "%5E");
    let request = format!(
        "POST /containers/{id}/attach?stream=1&stdin=1&stdout=1&stderr=1&detachKeys={keys} \
         HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
    );
    input.write_all(request.as_bytes()).await?;
    let (mut output, mut head) = (BufReader::new(output), String::new());
    while output.read_line(&mut head).await? > "\r\n".len() {}
    if !head.starts_with("HTTP/1.1 101") {
        return Err(io::Error::other(head.lines().next().unwrap_or_default()));
    }
    let output = ReaderStream::with_capacity(output, READ_BYTES);
    let output = output.map(|it| it.map(|data| Of::Data(data.into())).map_err(lost));
    Ok(Attached {
        output: output.boxed(),
        input: Box::pin(input),
    })
}

impl Docker {
    pub(super) async fn client_for_user(&self) -> Result<bollard::Docker, String> {
        self.client().await.map_err(|error| error.to_string())
    }

    /// The process starts with [`Docker::attach`].
    pub(crate) async fn create_exec(
        &self,
        id: &ContainerId,
        exec: Exec,
    ) -> Result<Process, String> {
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
        let created = self
            .client_for_user()
            .await?
            .create_exec(&id.0, options)
            .await;
        Ok(Process::Exec(created.map_err(message)?.id))
    }

    pub(crate) async fn attach(&self, process: &Process) -> Result<Attached, String> {
        let client = self.client_for_user().await?;
        let (output, input) = match process {
            Process::Exec(id) => {
                // Without `tty`, the output of a terminal has frames too. bollard would mistake raw
                // output that begins with a control character for a frame.
                let options = StartExecOptions {
                    detach: false,
                    tty: false,
                    output_capacity: Some(READ_BYTES),
                };
                match client
                    .start_exec(id, Some(options))
                    .await
                    .map_err(message)?
                {
                    StartExecResults::Attached { output, input } => (output, input),
                    StartExecResults::Detached => unreachable!("the request does not detach"),
                }
            }
            Process::Main(id) => {
                let config = health_checks::inspect(&client, &id.0)
                    .await
                    .map_err(message)?
                    .config;
                if config.is_some_and(|it| it.tty == Some(true)) {
                    return attach_terminal(self.socket(), id).await.map_err(lost);
                }
                let options = AttachContainerOptionsBuilder::new()
                    .stream(true)
                    .stdin(true);
                let options = options
                    .stdout(true)
                    .stderr(true)
                    .detach_keys(UNUSED_DETACH_KEYS);
                let attached = client.attach_container(&id.0, Some(options.build())).await;
                let AttachContainerResults { output, input } = attached.map_err(message)?;
                (output, input)
            }
        };
        let frame = |piece| match piece {
            LogOutput::StdErr { message } => Of::StandardError(message.into()),
            LogOutput::StdOut { message }
            | LogOutput::Console { message }
            | LogOutput::StdIn { message } => Of::Data(message.into()),
        };
        Ok(Attached {
            output: output.map(move |it| it.map(frame).map_err(message)).boxed(),
            input,
        })
    }

    pub(crate) async fn resize(
        &self,
        process: &Process,
        [rows, columns]: [u16; 2],
    ) -> Result<(), String> {
        let client = self.client_for_user().await?;
        let resized = match process {
            Process::Exec(id) => {
                client
                    .resize_exec(
                        id,
                        ResizeExecOptions {
                            height: rows,
                            width: columns,
                        },
                    )
                    .await
            }
            Process::Main(id) => {
                let size = ResizeContainerTTYOptions {
                    h: rows.into(),
                    w: columns.into(),
                };
                client.resize_container_tty(&id.0, size).await
            }
        };
        resized.map_err(message)
    }

    /// Call it after the end of the output.
    pub(crate) async fn exit_code(&self, process: &Process) -> Result<i64, String> {
        let client = self.client_for_user().await?;
        let id = match process {
            Process::Exec(id) => {
                let code = probe::exit_code(&client, id).await.map_err(message)?;
                return code.ok_or_else(|| "the command did not start".to_owned());
            }
            Process::Main(id) => &id.0,
        };
        // bollard reports exit codes as errors.
        drop(client.wait_container(id, None).next().await);
        let state = health_checks::inspect(&client, id)
            .await
            .map_err(message)?
            .state;
        let state = state.unwrap_or_default();
        match state.error.filter(|it| !it.is_empty()) {
            Some(error) => Err(shortened(&error)),
            None => Ok(state.exit_code.unwrap_or_default()),
        }
    }

    /// The processes that belong to an exec. The API has no call that signals them.
    pub(crate) async fn session_of(&self, exec: &str) -> Result<Option<Session>, String> {
        match self.client_for_user().await?.inspect_exec(exec).await {
            Ok(found) if found.running == Some(true) && found.pid.unwrap_or(0) == 0 => {
                Err("the command is still starting".to_owned())
            }
            Ok(found) => {
                // Its children may outlive it.
                let leader = found.pid.filter(|it| *it > 0);
                let leader = leader
                    .and_then(|it| i32::try_from(it).ok())
                    .map(Pid::from_raw);
                let container = found.container_id.filter(|it| !it.is_empty());
                Ok(leader
                    .zip(container)
                    .map(|(leader, container)| Session { leader, container }))
            }
            Err(Error::DockerResponseServerError { .. }) => Ok(None),
            Err(error) => Err(message(error)),
        }
    }

    /// Succeeds if the process has already ended.
    pub(crate) async fn signal(&self, process: &Process, signal: Signal) -> Result<(), String> {
        match process {
            Process::Exec(id) => {
                self.session_of(id).await?.inspect(|it| it.signal(signal));
                Ok(())
            }
            Process::Main(id) => {
                let options = KillContainerOptionsBuilder::new()
                    .signal(signal.as_str())
                    .build();
                match self
                    .client_for_user()
                    .await?
                    .kill_container(&id.0, Some(options))
                    .await
                {
                    Ok(()) | Err(Error::DockerResponseServerError { .. }) => Ok(()),
                    Err(error) => Err(message(error)),
                }
            }
        }
    }
}

/// The runtime starts each exec in a new session, which its children inherit.
#[derive(Debug)]
pub(crate) struct Session {
    leader: Pid,
    container: String,
}

impl Session {
    pub(crate) fn signal(&self, signal: Signal) {
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            let pid = entry
                .file_name()
                .to_str()
                .and_then(|it| it.parse().ok())
                .map(Pid::from_raw);
            let Some(pid) = pid.filter(|it| getsid(Some(*it)) == Ok(self.leader)) else {
                continue;
            };
            // If the engine is in another PID namespace, the ID means another process.
            let groups = std::fs::read_to_string(entry.path().join("cgroup"));
            if groups.is_ok_and(|it| it.contains(&self.container)) {
                // It may have exited since.
                kill(pid, signal).ok();
            }
        }
    }
}
