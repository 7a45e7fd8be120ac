//! Output of `logs` and `service logs`.

use super::short_name;
use super::style::Tone;
use client::{LogLine, LogSource};
use common::Name;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy)]
pub(crate) struct LineStyle {
    /// Leaves out the names of the task and the node.
    pub(crate) is_raw: bool,
    pub(crate) has_timestamps: bool,
    pub(crate) has_task_ids: bool,
    pub(crate) has_details: bool,
    pub(crate) has_names: bool,
}

/// The prefixes of `skep logs`, such as `web.2 |`. Each task keeps its color, and all are as wide
/// as the longest so far.
#[derive(Debug, Default)]
pub(crate) struct ShortPrefixes {
    stack: Option<Name>,
    width: usize,
    /// The position of each task among those that have printed a line.
    positions: BTreeMap<String, usize>,
}

impl ShortPrefixes {
    /// `expected` has the names of the services, so that their first lines align too.
    pub(crate) fn new(stack: Option<Name>, expected: &[String]) -> ShortPrefixes {
        let widths = expected
            .iter()
            .map(|it| short_name(it, stack.as_ref()).len() + ".1".len());
        ShortPrefixes {
            width: widths.max().unwrap_or_default(),
            stack,
            positions: BTreeMap::new(),
        }
    }

    pub(crate) fn of(&mut self, line: &LogLine) -> String {
        let name = short_name(&line.task_name, self.stack.as_ref());
        self.width = self.width.max(name.len());

        let next = self.positions.len();
        let position = *self.positions.entry(line.task_name.clone()).or_insert(next);
        Tone::Nth(position).paint(&format!("{name:0$} |", self.width)) + " "
    }
}

/// Renders a line as a JSON object. Invalid UTF-8 becomes U+FFFD.
pub(crate) fn object(line: &LogLine) -> String {
    let stream = match line.source {
        LogSource::Stderr => "stderr",
        LogSource::Notice => "notice",
        LogSource::Stdout => "stdout",
    };
    let object = json!({
        "Message": String::from_utf8_lossy(&line.text),
        "Node": line.node_name,
        "Stream": stream,
        "Task": line.task_name,
        "TaskID": line.task.to_string(),
        "Timestamp": line.timestamp,
    });
    format!("{object}\n")
}

/// Copies the container's output unchanged, even if it is not UTF-8. Without a `prefix`, the line
/// gets that of `docker service logs`.
pub(crate) fn line(line: &LogLine, style: LineStyle, prefix: Option<String>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(line.text.len() + 80);
    if style.has_timestamps {
        bytes.extend_from_slice(line.timestamp.as_bytes());
        bytes.push(b' ');
    }
    if !style.is_raw {
        let prefix = prefix.unwrap_or_else(|| source(line, style));
        bytes.extend_from_slice(prefix.as_bytes());
    }
    if style.has_details {
        bytes.extend_from_slice(details(line).as_bytes());
    }

    bytes.extend_from_slice(&line.text);
    bytes.push(b'\n');
    bytes
}

/// Returns the prefix that names the task and its node.
fn source(line: &LogLine, style: LineStyle) -> String {
    let id = if style.has_task_ids {
        format!(".{}", line.task)
    } else {
        String::new()
    };
    if style.has_names {
        return format!("{}{id}@{}    | ", line.task_name, line.node_name);
    }

    let slot = line.task_name.rsplit('.').next().unwrap_or_default();
    format!("{}.{slot}{id}@{}    | ", line.service, line.node)
}

/// Returns the prefix for `--details`, with Docker's keys.
fn details(line: &LogLine) -> String {
    let LogLine {
        node,
        service,
        task,
        ..
    } = line;
    let prefix = "com.docker.swarm";
    format!("{prefix}.node.id={node},{prefix}.service.id={service},{prefix}.task.id={task} ")
}

/// Renders a message of the managers, such as the reason why a task's log is missing.
pub(crate) fn notice(line: &LogLine) -> String {
    let text = super::one_line(&String::from_utf8_lossy(&line.text));
    if line.task_name.is_empty() {
        text
    } else {
        format!("{}: {text}", line.task_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::{NodeId, ServiceId, TaskId};

    fn logged(source: LogSource, text: &[u8]) -> LogLine {
        LogLine {
            task: TaskId(1),
            task_name: "web.1".to_owned(),
            node_name: "rasp1".to_owned(),
            source,
            text: text.to_vec(),
            timestamp: "2026-03-01T12:00:00.1Z".to_owned(),
            service: ServiceId(2),
            node: NodeId(3),
        }
    }

    #[test]
    fn lines() {
        let style = |is_raw, has_timestamps, has_task_ids| LineStyle {
            is_raw,
            has_timestamps,
            has_task_ids,
            has_details: false,
            has_names: true,
        };
        let cases = [
            (
                style(false, false, true),
                "web.1.0000000000001@rasp1    | hi\n",
            ),
            (style(false, false, false), "web.1@rasp1    | hi\n"),
            (
                style(false, true, true),
                "2026-03-01T12:00:00.1Z web.1.0000000000001@rasp1    | hi\n",
            ),
            (style(true, false, true), "hi\n"),
            (
                LineStyle {
                    has_names: false,
                    ..style(false, false, false)
                },
                "0000000000002.1@0000000000003    | hi\n",
            ),
            (style(true, true, true), "2026-03-01T12:00:00.1Z hi\n"),
        ];
        for (style, expected) in cases {
            let bytes = line(&logged(LogSource::Stdout, b"hi"), style, None);
            assert_eq!(String::from_utf8(bytes).expect("text"), expected);
        }
        let bytes = line(
            &logged(LogSource::Stderr, &[0xff]),
            style(true, false, false),
            None,
        );
        assert_eq!(bytes, [0xff, b'\n'], "invalid UTF-8 is not changed");
    }

    #[test]
    fn objects() {
        let expected = concat!(
            r#"{"Message":"a\"b\ufffd","Node":"rasp1","Stream":"stderr","Task":"web.1","#,
            r#""TaskID":"0000000000001","Timestamp":"2026-03-01T12:00:00.1Z"}"#,
            "\n"
        );
        let object = object(&logged(LogSource::Stderr, b"a\"b\xff"));
        assert_eq!(object, expected.replace("\\ufffd", "\u{fffd}"));
    }

    #[test]
    fn notices() {
        let line = logged(LogSource::Notice, b"its node is down");
        assert_eq!(notice(&line), "web.1: its node is down");
    }
}
