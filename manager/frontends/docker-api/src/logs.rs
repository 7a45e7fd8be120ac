//! The logs of services and tasks, in the format of the engine's logs.

use crate::error::{Answer, Error};
use crate::permit_stream;
use crate::tasks::Tasks;
use bytes::{BufMut as _, Bytes};
use client::{Client, LogLine, LogOptions, LogSource};
use common::TaskId;
use common::time::calendar::rfc3339;
use docker_socket::{Call, Query};

/// The numbers of the streams, with which each frame begins.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
/// The client ends with the text of such a frame as its error.
const FAILURE: u8 = 3;

#[derive(Debug, Clone, Copy)]
struct Format {
    stdout: bool,
    stderr: bool,
    timestamps: bool,
    details: bool,
    /// The output of a terminal has no frames.
    is_terminal: bool,
}

pub(crate) async fn of_service(client: &Client, call: &Call, name: &str) -> Answer {
    let service = client.service(name).await?.value.service;
    let format = Format::of(&call.query, service.spec.task.container.tty);

    stream(client, call, service.id.to_string(), format).await
}

pub(crate) async fn of_task(client: &Client, call: &Call, id: &str) -> Answer {
    let tasks = Tasks::of_services(client, &[]).await?;
    let (task, service) = tasks.find(id)?;
    let format = Format::of(&call.query, service.task_spec(task.template).container.tty);

    stream(client, call, task.id.to_string(), format).await
}

async fn stream(client: &Client, call: &Call, target: String, format: Format) -> Answer {
    if !format.stdout && !format.stderr {
        return Err(Error::Parameter("stdout"));
    }
    let options = LogOptions {
        follow: call.query.is_set("follow"),
        // Any other word, such as `all`, means all lines.
        tail: call.query.get("tail").and_then(|it| it.parse().ok()),
        since_seconds: seconds(&call.query, "since")?,
        ..LogOptions::default()
    };

    let permit = permit_stream(call)?;
    let logs = client.logs(&[target], &options).await?;

    let frames = futures_util::stream::unfold(Some((logs, permit)), move |open| async move {
        let (mut logs, permit) = open?;
        loop {
            match logs.next().await {
                Ok(Some(line)) if !format.includes(&line) => {}
                Ok(Some(line)) => return Some((format.line(&line), Some((logs, permit)))),
                Ok(None) => return None,
                Err(error) => {
                    let text = format!("{error}\n");
                    return Some((format.frame(FAILURE, text.as_bytes()), None));
                }
            }
        }
    });
    Ok(docker_socket::stream(format.content_type(), frames))
}

/// Reads a time in seconds since 1970, and drops its fraction.
pub(crate) fn seconds(query: &Query, key: &'static str) -> Result<Option<i64>, Error> {
    let Some(text) = query.get(key) else {
        return Ok(None);
    };

    let (whole, _fraction) = text.split_once('.').unwrap_or((text, ""));
    whole.parse().map(Some).map_err(|_| Error::Parameter(key))
}

impl Format {
    fn of(query: &Query, is_terminal: bool) -> Format {
        Format {
            stdout: query.is_set("stdout"),
            stderr: query.is_set("stderr"),
            timestamps: query.is_set("timestamps"),
            details: query.is_set("details"),
            is_terminal,
        }
    }

    fn content_type(self) -> &'static str {
        if self.is_terminal {
            "application/vnd.docker.raw-stream"
        } else {
            "application/vnd.docker.multiplexed-stream"
        }
    }

    fn includes(self, line: &LogLine) -> bool {
        match line.source {
            LogSource::Stdout => self.stdout,
            LogSource::Stderr => self.stderr,
            // Docker's client looks up the task of each line, and fails if there is none.
            LogSource::Notice => self.stderr && line.task != TaskId(0),
        }
    }

    fn line(self, line: &LogLine) -> Bytes {
        let mut prefix = String::new();
        if self.timestamps && line.timestamp.is_empty() {
            prefix = format!("{} ", rfc3339(runtime::clock::wall()));
        } else if self.timestamps {
            prefix = format!("{} ", line.timestamp);
        }
        if self.details {
            prefix += &format!(
                "com.docker.swarm.node.id={},com.docker.swarm.service.id={},\
                 com.docker.swarm.task.id={} ",
                line.node, line.service, line.task
            );
        }

        let (stream, sender) = match line.source {
            LogSource::Stdout => (STDOUT, ""),
            LogSource::Stderr => (STDERR, ""),
            LogSource::Notice => (STDERR, "skep: "),
        };
        let text = [prefix.as_bytes(), sender.as_bytes(), &line.text, b"\n"].concat();
        self.frame(stream, &text)
    }

    fn frame(self, stream: u8, text: &[u8]) -> Bytes {
        let mut frame = Vec::new();
        if !self.is_terminal {
            frame.put_slice(&[stream, 0, 0, 0]);
            frame.put_u32(u32::try_from(text.len()).expect("a line has at most 64 KiB"));
        }

        frame.put_slice(text);
        Bytes::from(frame)
    }
}
