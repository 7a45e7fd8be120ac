//! Output of `service logs`.

use common::{NodeId, ServiceId, TaskId};
use proto::v1::LogChunk;
use proto::v1::log_chunk::Stream;
use serde_json::json;

#[derive(Debug, Clone, Copy)]
pub(crate) struct LineStyle {
    /// Leaves out the names of the task and the node.
    pub(crate) is_raw: bool,
    pub(crate) has_timestamps: bool,
    pub(crate) has_task_ids: bool,
    pub(crate) has_details: bool,
    pub(crate) has_names: bool,
}

/// Renders a line as a JSON object. Invalid UTF-8 becomes U+FFFD.
pub(crate) fn object(chunk: &LogChunk) -> String {
    let stream = match chunk.stream() {
        Stream::Stderr => "stderr",
        Stream::Notice => "notice",
        Stream::Stdout | Stream::Unspecified => "stdout",
    };
    let object = json!({
        "Message": String::from_utf8_lossy(&chunk.line),
        "Node": chunk.node_name,
        "Stream": stream,
        "Task": chunk.task_name,
        "TaskID": TaskId(chunk.task).to_string(),
        "Timestamp": chunk.timestamp,
    });
    format!("{object}\n")
}

/// Copies the container's output unchanged, even if it is not UTF-8.
pub(crate) fn line(chunk: &LogChunk, style: LineStyle) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(chunk.line.len() + 80);
    if style.has_timestamps {
        bytes.extend_from_slice(chunk.timestamp.as_bytes());
        bytes.push(b' ');
    }
    if !style.is_raw {
        bytes.extend_from_slice(source(chunk, style).as_bytes());
    }
    if style.has_details {
        bytes.extend_from_slice(details(chunk).as_bytes());
    }

    bytes.extend_from_slice(&chunk.line);
    bytes.push(b'\n');
    bytes
}

/// Returns the prefix that names the task and its node.
fn source(chunk: &LogChunk, style: LineStyle) -> String {
    let id = if style.has_task_ids {
        format!(".{}", TaskId(chunk.task))
    } else {
        String::new()
    };
    if style.has_names {
        return format!("{}{id}@{}    | ", chunk.task_name, chunk.node_name);
    }

    let service = ServiceId(chunk.service);
    let slot = chunk.task_name.rsplit('.').next().unwrap_or_default();
    let node = NodeId(chunk.node);
    format!("{service}.{slot}{id}@{node}    | ")
}

/// Returns the prefix for `--details`, with Docker's keys.
fn details(chunk: &LogChunk) -> String {
    let node = NodeId(chunk.node);
    let service = ServiceId(chunk.service);
    let task = TaskId(chunk.task);
    let prefix = "com.docker.swarm";
    format!("{prefix}.node.id={node},{prefix}.service.id={service},{prefix}.task.id={task} ")
}

/// Renders a message of the managers, such as the reason why a task's log is missing.
pub(crate) fn notice(chunk: &LogChunk) -> String {
    let text = super::one_line(&String::from_utf8_lossy(&chunk.line));
    if chunk.task_name.is_empty() {
        text
    } else {
        format!("{}: {text}", chunk.task_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(stream: Stream, line: &[u8]) -> LogChunk {
        LogChunk {
            task: 1,
            task_name: "web.1".to_owned(),
            node_name: "rasp1".to_owned(),
            stream: stream.into(),
            line: line.to_vec(),
            timestamp: "2026-03-01T12:00:00.1Z".to_owned(),
            service: 2,
            node: 3,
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
            let bytes = line(&chunk(Stream::Stdout, b"hi"), style);
            assert_eq!(String::from_utf8(bytes).expect("text"), expected);
        }
        let bytes = line(&chunk(Stream::Stderr, &[0xff]), style(true, false, false));
        assert_eq!(bytes, [0xff, b'\n'], "invalid UTF-8 is not changed");
    }

    #[test]
    fn objects() {
        let expected = concat!(
            r#"{"Message":"a\"b\ufffd","Node":"rasp1","Stream":"stderr","Task":"web.1","#,
            r#""TaskID":"0000000000001","Timestamp":"2026-03-01T12:00:00.1Z"}"#,
            "\n"
        );
        let object = object(&chunk(Stream::Stderr, b"a\"b\xff"));
        assert_eq!(object, expected.replace("\\ufffd", "\u{fffd}"));
    }

    #[test]
    fn notices() {
        let chunk = chunk(Stream::Notice, b"its node is down");
        assert_eq!(notice(&chunk), "web.1: its node is down");
    }
}
