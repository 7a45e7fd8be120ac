//! Searches and downloads the log of a service or a stack.

use crate::error::PageError;
use crate::fields::Fields;
use bytes::Bytes;
use client::{Client, LogLine, LogOptions, LogSource};
use common::Name;
use common::formats::text::without_colors;
use futures_util::stream;
use http::{HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use runtime::net::http::Body;
use std::time::Duration;

/// A search reads so many lines from the end of each task's log.
pub(crate) const SEARCHED_LINES_PER_TASK: u32 = 10_000;
const FOUND_LINES_MAX: usize = 500;
const LINE_BYTES_MAX: usize = 2_000;
const SEARCH_LIMIT: Duration = Duration::from_secs(5);

/// Whose log a page shows. That of a stack merges those of its services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LogSubject {
    Service(Name),
    Stack(Name),
}

/// Which lines a visitor wants. `live.js` applies the same filter to the lines that it has.
pub(crate) struct Filter {
    /// The text is in lower case.
    text: String,
    task: String,
    only_stderr: bool,
}

pub(crate) struct Found {
    /// These are the newest lines, sorted by their timestamps.
    pub(crate) lines: Vec<LogLine>,
    pub(crate) count: usize,
    /// All nodes have sent their lines in time.
    pub(crate) is_complete: bool,
}

impl LogSubject {
    pub(crate) fn name(&self) -> &Name {
        match self {
            LogSubject::Service(name) | LogSubject::Stack(name) => name,
        }
    }

    pub(crate) async fn services(&self, client: &Client) -> Result<Vec<String>, client::Error> {
        match self {
            LogSubject::Service(name) => Ok(vec![name.to_string()]),
            LogSubject::Stack(name) => {
                let services = client.stack_services(name).await?;
                Ok(services
                    .iter()
                    .map(|it| it.service.spec.name.to_string())
                    .collect())
            }
        }
    }
}

impl Filter {
    pub(crate) fn of(query: &Fields) -> Filter {
        Filter {
            text: query.text("text").to_lowercase(),
            task: query.text("task").to_owned(),
            only_stderr: query.has("stderr"),
        }
    }

    /// A notice says which lines are missing, so it passes each filter.
    fn accepts(&self, line: &LogLine) -> bool {
        if line.source == LogSource::Notice {
            return true;
        }

        (self.task.is_empty() || self.task == line.task_name)
            && (!self.only_stderr || line.source == LogSource::Stderr)
            && (self.text.is_empty() || text_of(line).to_lowercase().contains(&self.text))
    }
}

pub(crate) fn text_of(line: &LogLine) -> String {
    without_colors(&String::from_utf8_lossy(&line.text))
}

pub(crate) fn shorten(line: &mut LogLine) {
    line.text.truncate(LINE_BYTES_MAX);
    line.text.shrink_to_fit();
}

pub(crate) async fn search(
    client: &Client,
    services: &[String],
    filter: &Filter,
) -> Result<Found, PageError> {
    let options = LogOptions {
        tail: Some(SEARCHED_LINES_PER_TASK),
        // With a period, the tasks of earlier versions count too.
        since_seconds: Some(1),
        ..LogOptions::default()
    };
    let mut stream = client.logs(services, &options).await?;

    let mut lines: Vec<LogLine> = Vec::new();
    let mut count = 0;
    let read = async {
        while let Some(mut line) = stream.next().await? {
            if filter.accepts(&line) {
                count += 1;
                shorten(&mut line);

                let position = lines.partition_point(|it| it.timestamp <= line.timestamp);
                lines.insert(position, line);
                lines.drain(..lines.len().saturating_sub(FOUND_LINES_MAX));
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok::<(), client::Error>(())
    };

    // A node that does not respond must not hide the lines of the others.
    let is_complete = matches!(tokio::time::timeout(SEARCH_LIMIT, read).await, Ok(Ok(())));
    Ok(Found {
        lines,
        count,
        is_complete,
    })
}

/// Streams all lines that pass the filter. Each begins with its time, so `sort` merges the tasks.
pub(crate) async fn download(
    client: &Client,
    subject: &LogSubject,
    filter: Filter,
) -> Result<Response<Body>, PageError> {
    let services = subject.services(client).await?;
    let logs = client.logs(&services, &LogOptions::default()).await?;

    let frames = stream::unfold(Some((logs, filter)), |reading| {
        Box::pin(async move {
            let (mut logs, filter) = reading?;
            let frame = |text: String| Ok::<_, !>(Frame::data(Bytes::from(text)));

            loop {
                tokio::task::coop::consume_budget().await;
                match logs.next().await.transpose()? {
                    Ok(line) if filter.accepts(&line) => {
                        let LogLine {
                            timestamp,
                            task_name,
                            node_name,
                            ..
                        } = &line;
                        let text =
                            format!("{timestamp} {task_name}@{node_name} {}\n", text_of(&line));
                        return Some((frame(text), Some((logs, filter))));
                    }
                    Ok(_) => {}
                    Err(error) => {
                        return Some((frame(format!("the log is incomplete: {error}\n")), None));
                    }
                }
            }
        })
    });

    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    let attachment = format!("attachment; filename={}.log", subject.name());
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(
        header::CONTENT_DISPOSITION,
        attachment.parse().expect("names are ASCII"),
    );
    Ok(response)
}
