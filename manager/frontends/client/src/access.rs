//! Access to the processes and files of a task on any node. Files can also be those of a volume.
//!
//! Each call opens a stream in both directions. Its [`Input`] can be moved to another task or
//! thread. Dropping the stream and its inputs cancels the request, which ends a process.

mod stream;

pub use stream::Input;

use crate::connection::Client;
use crate::error::Error;
use common::{NodeId, TaskId};
use proto::v1::task_frame::Of;
use proto::v1::task_request::{Operation, Target};
use proto::v1::{self, task_request};
use stream::TaskStream;

/// The command for an interactive shell: the best one that the image has.
pub const SHELL: [&str; 3] = [
    "sh",
    "-c",
    "command -v bash >/dev/null && exec bash; exec sh",
];

/// A command to run in the container of a task.
#[derive(Debug, Clone, Default)]
pub struct Exec {
    pub command: Vec<String>,
    /// Additional environment variables, as NAME=VALUE.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub workdir: Option<String>,
    /// The process reads its standard input from [`Process::input`].
    pub stdin: bool,
    pub tty: bool,
    pub privileged: bool,
}

/// Where files are copied from or to.
#[derive(Debug, Clone)]
pub enum FileSystem {
    Task(TaskId),
    /// The copy of a named volume on one node.
    Volume {
        name: String,
        node: NodeId,
    },
}

/// A process that runs in a task.
#[derive(Debug)]
pub struct Process(TaskStream);

/// The output or the exit of a process in a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessEvent {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// This is the last event.
    Exited {
        code: i32,
    },
}

/// A tar archive that a node sends.
#[derive(Debug)]
pub struct Download(TaskStream);

/// A tar archive that a node unpacks.
#[derive(Debug)]
pub struct Upload(TaskStream);

impl Client {
    pub async fn exec(&self, task: TaskId, exec: &Exec) -> Result<Process, Error> {
        let operation = Operation::Exec(task_request::Exec {
            command: exec.command.clone(),
            env: exec.env.clone(),
            user: exec.user.clone(),
            workdir: exec.workdir.clone(),
            stdin: exec.stdin,
            tty: exec.tty,
            privileged: exec.privileged,
        });

        let stream = TaskStream::open(self, Target::Task(task.0), operation).await?;
        Ok(Process(stream))
    }

    /// Starts the container of a one-off job, which waits for this call, and returns its process.
    pub async fn attach(&self, task: TaskId) -> Result<Process, Error> {
        let operation = Operation::Attach(v1::Empty {});

        let stream = TaskStream::open(self, Target::Task(task.0), operation).await?;
        Ok(Process(stream))
    }

    /// Starts to read a file or a directory.
    pub async fn download(&self, from: FileSystem, path: &str) -> Result<Download, Error> {
        let operation = Operation::Download(path.to_owned());

        let stream = TaskStream::open(self, from.into_target(), operation).await?;
        Ok(Download(stream))
    }

    /// Starts to write files. The caller passes the archive to [`Upload::input`].
    pub async fn upload(&self, to: FileSystem, path: &str) -> Result<Upload, Error> {
        let operation = Operation::Upload(path.to_owned());

        let stream = TaskStream::open(self, to.into_target(), operation).await?;
        Ok(Upload(stream))
    }
}

impl FileSystem {
    fn into_target(self) -> Target {
        match self {
            FileSystem::Task(task) => Target::Task(task.0),
            FileSystem::Volume { name, node } => {
                Target::Volume(task_request::Volume { name, node: node.0 })
            }
        }
    }
}

impl Process {
    pub fn input(&self) -> Input {
        self.0.input.clone()
    }

    /// Waits for the next event. The input only flows while a caller waits here.
    pub async fn next(&mut self) -> Result<ProcessEvent, Error> {
        loop {
            match self.0.next().await? {
                Of::Data(data) => return Ok(ProcessEvent::Stdout(data)),
                Of::StandardError(data) => return Ok(ProcessEvent::Stderr(data)),
                Of::ExitCode(code) => return Ok(ProcessEvent::Exited { code }),
                Of::Request(_)
                | Of::Started(_)
                | Of::Consumed(_)
                | Of::EndOfData(_)
                | Of::Resize(_)
                | Of::Signal(_) => {}
            }
        }
    }
}

impl Download {
    /// Waits for the next piece. `None` means that the archive is complete.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let Of::Data(piece) = self.0.next().await? else {
            return Ok(None);
        };
        Ok(Some(piece))
    }
}

impl Upload {
    /// Whether the path is a directory, in which the archive is unpacked. Otherwise it is unpacked
    /// in the parent of the path.
    pub fn is_into_directory(&self) -> bool {
        self.0.started.is_directory
    }

    pub fn input(&self) -> Input {
        self.0.input.clone()
    }

    /// Waits until the node has stored the files. The input only flows while a caller waits here.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.0.next().await?;
        Ok(())
    }
}
