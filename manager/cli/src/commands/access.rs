//! `skep exec`, `run`, `cp` and `forward`: finds a task, and opens a stream to it.

mod cp;
mod exec;
mod forward;
mod run;
mod terminal;

use crate::error::CliError;
use crate::render::tasks::sort_tasks;
use crate::target::Target;
use crate::views::convert_all;
use clap::Subcommand;
use common::status::TaskView;
use common::task::{DesiredState, TaskState};
use proto::limits::{TASK_DATA_BYTES_MAX, TASK_FRAMES_AHEAD_MAX};
use proto::v1;
use proto::v1::task_frame::{Of, Started};
use proto::v1::task_request::{Operation, Target as StreamTarget};
use std::io::Read;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

/// Frames queued for the node. If the queue is full, the input waits.
const FRAMES_MAX: usize = 2;
const TASK_HELP: &str = "Task to use: SERVICE (any replica), SERVICE.NUMBER (such as web.2), \
    SERVICE.NODE, or a task ID";

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(super) enum AccessCommand {
    /// Run a command in a running task, on any node
    #[command(after_help = "\
Examples:
  skep exec web                          # a shell in one of the replicas
  skep exec -i db psql < dump.sql
  skep exec --all web nginx -s reload")]
    Exec(exec::Exec),
    /// Run a command once in a new container, as a job on any node
    #[command(
        override_usage = "skep run [OPTIONS] IMAGE [COMMAND] [ARG...]\n       \
            skep run [OPTIONS] --like SERVICE [COMMAND] [ARG...]",
        after_help = "\
Examples:
  skep run --rm -it --network shop_default alpine sh
  skep run --rm --like web ./manage.py migrate"
    )]
    Run(Box<run::Run>),
    /// Copy files between this machine and a task or volume
    #[command(after_help = "\
Examples:
  skep cp web:/var/log/app.log .
  skep cp site/. web.2:/srv              # the contents of a directory
  skep cp shop_data:/ - > data.tar       # a volume, as a tar archive")]
    Cp(cp::Cp),
    /// Forward local ports to a task, without publishing them
    #[command(after_help = "\
Examples:
  skep forward db 5432
  skep forward web 8080:80")]
    Forward(forward::Forward),
}

pub(super) async fn run(target: &Target, command: AccessCommand) -> Result<(), CliError> {
    match command {
        AccessCommand::Exec(given) => Box::pin(exec::run(target, given)).await,
        AccessCommand::Run(given) => Box::pin(run::run(target, *given)).await,
        AccessCommand::Cp(given) => Box::pin(cp::run(target, given)).await,
        AccessCommand::Forward(given) => Box::pin(forward::run(target, given)).await,
    }
}

/// Dropping all clones cancels the request. Sending never fails: if the stream has ended, its
/// output tells why.
#[derive(Clone)]
struct Input {
    frames: mpsc::Sender<v1::TaskFrame>,
    /// Has one element for each frame of data that the node has not consumed yet.
    unconsumed: mpsc::Sender<()>,
}

impl Input {
    async fn send(&self, frame: Of) {
        if !matches!(frame, Of::Data(_)) || self.unconsumed.send(()).await.is_ok() {
            drop(self.frames.send(frame.into()).await);
        }
    }

    /// Blocks until the end of the data, or of the stream.
    fn send_all(&self, mut data: impl Read) {
        let mut buffer = vec![0; TASK_DATA_BYTES_MAX];
        while let Ok(count @ 1..) = data.read(&mut buffer) {
            let frame = Of::Data(buffer[..count].to_vec()).into();
            if self.unconsumed.blocking_send(()).is_err()
                || self.frames.blocking_send(frame).is_err()
            {
                return;
            }
        }
        drop(
            self.frames
                .blocking_send(Of::EndOfData(v1::Empty {}).into()),
        );
    }
}

struct TaskStream {
    input: Input,
    unconsumed: mpsc::Receiver<()>,
    output: Streaming<v1::TaskFrame>,
    started: Started,
}

impl TaskStream {
    async fn open(
        target: &Target,
        to: StreamTarget,
        operation: Operation,
    ) -> Result<TaskStream, CliError> {
        let (input, frames) = mpsc::channel(FRAMES_MAX);
        let request = v1::TaskRequest {
            target: Some(to),
            operation: Some(operation),
        };
        input
            .try_send(Of::Request(request).into())
            .expect("the queue is empty");
        let opened = target
            .control()
            .await?
            .access_task(ReceiverStream::new(frames))
            .await?;
        let (sender, unconsumed) = mpsc::channel(TASK_FRAMES_AHEAD_MAX);
        let (input, output) = (
            Input {
                frames: input,
                unconsumed: sender,
            },
            opened.into_inner(),
        );
        let mut stream = TaskStream {
            input,
            unconsumed,
            output,
            started: Started::default(),
        };
        let Of::Started(started) = stream.next().await? else {
            return Err(interrupted());
        };
        Ok(TaskStream { started, ..stream })
    }

    /// Passes on the output of a process, and returns its exit code.
    async fn until_exit(
        &mut self,
        mut stdout: impl FnMut(&[u8]) -> Result<(), CliError>,
        mut stderr: impl FnMut(&[u8]),
    ) -> Result<i32, CliError> {
        loop {
            match self.next().await? {
                Of::Data(data) => stdout(&data)?,
                Of::StandardError(data) => stderr(&data),
                Of::ExitCode(code) => return Ok(code),
                Of::Request(_)
                | Of::Started(_)
                | Of::Consumed(_)
                | Of::EndOfData(_)
                | Of::Resize(_)
                | Of::Signal(_) => {}
            }
        }
    }

    async fn next(&mut self) -> Result<Of, CliError> {
        loop {
            match self
                .output
                .message()
                .await?
                .and_then(|it| it.of)
                .ok_or_else(interrupted)?
            {
                Of::Consumed(_) => self.unconsumed.try_recv().unwrap_or_default(),
                frame => return Ok(frame),
            }
        }
    }
}

fn interrupted() -> CliError {
    Status::unavailable("the connection to the task was lost").into()
}

fn is_not_found<T>(result: &Result<T, CliError>) -> bool {
    matches!(result, Err(CliError::Refused(status)) if status.code() == Code::NotFound)
}

/// Of one service, or of all. The newest task of each slot comes first.
async fn list_tasks(target: &Target, service: Option<&str>) -> Result<Vec<TaskView>, CliError> {
    let services = service.map(str::to_owned).into_iter().collect();
    let request = v1::ListTasksRequest {
        services,
        ..Default::default()
    };
    let answer = target
        .control()
        .await?
        .list_tasks(request)
        .await?
        .into_inner();
    Ok(sort_tasks(convert_all(answer.tasks)?))
}

/// The tasks with a running container that the user means: at least one, the best first.
async fn find_tasks(target: &Target, given: &str) -> Result<Vec<TaskView>, CliError> {
    let mut found = list_tasks(target, Some(given)).await;
    if is_not_found(&found) {
        let mut all = list_tasks(target, None).await?;
        all.retain(|it| is_named(it, given));
        if !all.is_empty() {
            found = Ok(all);
        }
    }
    let mut found = found?;
    let service = found
        .first()
        .map_or(given, |it| &it.service_name)
        .to_owned();
    // A task that is not healthy yet has a container, and is often the one to look into.
    found.retain(|it| {
        matches!(it.state, TaskState::Starting | TaskState::Running) && !it.node_is_down
    });
    found.sort_by_key(|it| {
        (
            it.desired != DesiredState::Running,
            it.state != TaskState::Running,
        )
    });
    if found.is_empty() {
        let text = format!("{given} is not running: `skep why {service}` explains it");
        return Err(CliError::Failed(text));
    }
    Ok(found)
}

/// Short prefixes of IDs could be mistyped names.
fn is_named(task: &TaskView, given: &str) -> bool {
    let on_node = format!("{}.{}", task.service_name, task.node_name);
    given == task.name()
        || given == on_node
        || given.len() >= 4 && task.id.to_string().starts_with(given)
}
