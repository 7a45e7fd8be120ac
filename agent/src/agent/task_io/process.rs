//! `skep exec` and `skep run`: connects the client to the standard streams of a process.

use super::cleanup::Resource;
use super::{Input, Outcome, Output, TaskIo, TaskIoError};
use crate::engine::docker::{Attached, Process};
use agent_core::container::ContainerId;
use futures_util::StreamExt as _;
use nix::sys::signal::Signal;
use proto::v1::task_frame::{Of, TerminalSize};
use proto::v1::task_request::Exec;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

/// A terminal can be resized only after its container has started.
const RESIZE_ATTEMPTS: usize = 100;
const RESIZE_RETRY: Duration = Duration::from_millis(50);

impl TaskIo {
    pub(super) async fn exec(
        &self,
        id: &ContainerId,
        exec: Exec,
        input: Input<'_>,
        output: Output<'_>,
    ) -> Outcome<i32> {
        let process = self.docker.create_exec(id, exec).await?;
        let in_use = self.cleanup.register(Resource::Process(process.clone()))?;
        let attached = self.docker.attach(&process).await?;

        let exit_code = self.relay(&process, attached, input, output).await?;

        // As with Docker, a command that exits by itself may leave processes in the background.
        in_use.keep();
        Ok(exit_code)
    }

    pub(super) async fn attach(
        &self,
        id: ContainerId,
        input: Input<'_>,
        output: Output<'_>,
    ) -> Outcome<i32> {
        let process = Process::Main(id);
        let attached = self.docker.attach(&process).await?;

        // This lets the container start.
        let _in_use = self.cleanup.register(Resource::Process(process.clone()))?;
        self.relay(&process, attached, input, output).await
    }

    /// Relays input and output until the process exits, and returns its exit code.
    async fn relay(
        &self,
        process: &Process,
        mut attached: Attached,
        input: Input<'_>,
        output: Output<'_>,
    ) -> Outcome<i32> {
        output.started().await?;

        let until_exit = async {
            while let Some(frame) = attached.output.next().await {
                output.send(frame?).await?;
            }

            let exit_code = self.docker.exit_code(process).await?;
            Ok(i32::try_from(exit_code).unwrap_or(i32::MAX))
        };
        tokio::select! {
            code = until_exit => code,
            Err(error) = self.relay_input(process, input, attached.input) => Err(error),
        }
    }

    async fn relay_input(
        &self,
        process: &Process,
        mut input: Input<'_>,
        mut stdin: Pin<Box<dyn AsyncWrite + Send>>,
    ) -> Outcome<!> {
        loop {
            match input.next().await? {
                // A process need not read all of its input.
                Of::Data(data) => drop(stdin.write_all(&data).await),
                Of::EndOfData(_) => drop(stdin.shutdown().await),
                Of::Resize(size) => self.resize(process, size).await,
                Of::Signal(number) => {
                    let signal =
                        Signal::try_from(number).map_err(|_| TaskIoError::UnknownSignal)?;
                    self.docker.signal(process, signal).await?;
                }
                Of::Request(_)
                | Of::Started(_)
                | Of::Consumed(_)
                | Of::StandardError(_)
                | Of::ExitCode(_) => {}
            }
        }
    }

    async fn resize(&self, process: &Process, size: TerminalSize) {
        let rows = u16::try_from(size.rows).unwrap_or(u16::MAX);
        let columns = u16::try_from(size.columns).unwrap_or(u16::MAX);

        for _ in 0..RESIZE_ATTEMPTS {
            if self.docker.resize(process, rows, columns).await.is_ok() {
                return;
            }
            tokio::time::sleep(RESIZE_RETRY).await;
        }
    }
}
