//! Converts the messages of both builders to text, like `docker build --progress=plain`.

use super::BuilderError;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

const BUILDKIT_STATUS: &str = "moby.buildkit.trace";

#[derive(Debug, Default)]
pub(super) struct BuildOutput {
    /// The steps of BuildKit by their digests.
    steps: BTreeMap<String, Step>,
    image: Option<String>,
    failure: Option<String>,
}

#[derive(Debug)]
struct Step {
    number: usize,
    has_ended: bool,
}

/// A line of the engine's response.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct EngineMessage {
    id: String,
    /// Output of the classic builder.
    stream: String,
    /// The progress of a pull by the classic builder.
    status: String,
    progress_detail: BTreeMap<String, Value>,
    error: Option<String>,
    error_detail: Option<ErrorDetail>,
    aux: Value,
}

#[derive(Debug, Deserialize)]
struct ErrorDetail {
    message: String,
}

/// `moby.buildkit.v1.StatusResponse`, with the fields that are printed.
#[derive(Clone, PartialEq, prost::Message)]
struct BuildKitStatus {
    #[prost(message, repeated, tag = "1")]
    vertexes: Vec<Vertex>,
    #[prost(message, repeated, tag = "3")]
    logs: Vec<VertexLog>,
}

/// A step of the build.
#[derive(Clone, PartialEq, prost::Message)]
struct Vertex {
    #[prost(string, tag = "1")]
    digest: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(bool, tag = "4")]
    cached: bool,
    #[prost(message, optional, tag = "5")]
    started: Option<Time>,
    #[prost(message, optional, tag = "6")]
    completed: Option<Time>,
    #[prost(string, tag = "7")]
    error: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct VertexLog {
    #[prost(string, tag = "1")]
    vertex: String,
    #[prost(bytes = "vec", tag = "4")]
    message: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

impl BuildOutput {
    /// Returns the text of a message, which can be empty or have several lines.
    pub(super) fn read(&mut self, line: &[u8]) -> String {
        // Newer engines may send other messages.
        let Ok(message) = serde_json::from_slice::<EngineMessage>(line) else {
            return String::new();
        };

        let failure = message.error_detail.map(|it| it.message).or(message.error);
        if failure.is_some() {
            self.failure = failure;
        }
        if let Some(id) = message.aux.get("ID").and_then(Value::as_str) {
            self.image = Some(id.to_owned());
        }

        if message.id == BUILDKIT_STATUS {
            let status = BuildKitStatus::from_aux(&message.aux);
            return status.map(|it| self.steps(it)).unwrap_or_default();
        }
        // Messages with the size of a download are left out, because it changes too often.
        if !message.status.is_empty() && message.progress_detail.is_empty() {
            return format!("{} {}\n", message.id, message.status)
                .trim_start()
                .to_owned();
        }
        message.stream
    }

    fn steps(&mut self, status: BuildKitStatus) -> String {
        let mut text = String::new();
        for vertex in status.vertexes {
            let Some(started) = vertex.started else {
                continue;
            };
            let next = self.steps.len() + 1;
            let step = self.steps.entry(vertex.digest).or_insert_with(|| {
                text += &format!("#{next} {}\n", vertex.name);
                Step {
                    number: next,
                    has_ended: false,
                }
            });

            if step.has_ended {
                continue;
            }
            let Some(completed) = vertex.completed else {
                continue;
            };

            step.has_ended = true;
            let result = match (vertex.error.as_str(), vertex.cached) {
                ("", true) => "CACHED".to_owned(),
                ("", false) => format!("DONE {:.1}s", completed.seconds_since(started)),
                (error, _) => format!("ERROR: {error}"),
            };
            text += &format!("#{} {result}\n", step.number);
        }

        for log in status.logs {
            let number = self.steps.get(&log.vertex).map_or(0, |it| it.number);
            for line in String::from_utf8_lossy(&log.message).lines() {
                text += &format!("#{number} {line}\n");
            }
        }
        text
    }

    /// Returns the ID of the image, or why the build has failed.
    pub(super) fn result(self) -> Result<String, BuilderError> {
        match (self.failure, self.image) {
            (Some(message), _) => Err(BuilderError::Failed { message }),
            (None, Some(image)) => Ok(image),
            (None, None) => Err(BuilderError::NoResult),
        }
    }
}

impl BuildKitStatus {
    fn from_aux(aux: &Value) -> Option<BuildKitStatus> {
        let bytes = STANDARD.decode(aux.as_str()?).ok()?;
        BuildKitStatus::decode(&*bytes).ok()
    }
}

impl Time {
    fn seconds_since(self, earlier: Time) -> f64 {
        (self.seconds - earlier.seconds) as f64 + f64::from(self.nanos - earlier.nanos) / 1e9
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[String]) -> (String, Result<String, BuilderError>) {
        let mut output = BuildOutput::default();
        let text = lines.iter().map(|it| output.read(it.as_bytes())).collect();
        (text, output.result())
    }

    #[test]
    fn the_classic_builder() {
        let lines = [
            r#"{"stream":"Step 1/2 : FROM redis"}"#,
            r#"{"stream":"\n"}"#,
            r#"{"status":"Pulling from library/redis","id":"7"}"#,
            r#"{"status":"Downloading","progressDetail":{"current":1,"total":2},"id":"a"}"#,
            r#"{"aux":{"ID":"sha256:00ff"}}"#,
        ];
        let mut lines = lines.map(str::to_owned).to_vec();
        let text = "Step 1/2 : FROM redis\n7 Pulling from library/redis\n";
        assert_eq!(
            read(&lines),
            (text.to_owned(), Ok("sha256:00ff".to_owned()))
        );
        lines
            .push(r#"{"errorDetail":{"code":1,"message":"it returned 1"},"error":"x"}"#.to_owned());
        assert_eq!(read(&lines).1.unwrap_err().to_string(), "it returned 1");
        assert!(read(&[]).1.is_err());
    }

    #[test]
    fn buildkit() {
        let time = |seconds| {
            Some(Time {
                seconds,
                nanos: 500_000_000,
            })
        };
        let waiting = Vertex {
            digest: "a".to_owned(),
            name: "[1/2] FROM redis".to_owned(),
            ..Vertex::default()
        };
        let started = Vertex {
            started: time(1),
            ..waiting.clone()
        };
        let ended = Vertex {
            completed: time(3),
            ..started.clone()
        };
        let cached = Vertex {
            digest: "b".to_owned(),
            cached: true,
            ..ended.clone()
        };
        let failed = Vertex {
            digest: "c".to_owned(),
            error: "oh".to_owned(),
            ..ended.clone()
        };
        let log = VertexLog {
            vertex: "a".to_owned(),
            message: b"one\ntwo\n".to_vec(),
        };
        let line = |vertexes: Vec<Vertex>, logs: Vec<VertexLog>| {
            let status = STANDARD.encode(BuildKitStatus { vertexes, logs }.encode_to_vec());
            format!(r#"{{"id":"moby.buildkit.trace","aux":"{status}"}}"#)
        };
        let lines = [
            line(vec![waiting], vec![]),
            line(vec![started], vec![log]),
            line(vec![ended.clone(), ended, cached, failed], vec![]),
            r#"{"id":"moby.image.id","aux":{"ID":"sha256:00ff"}}"#.to_owned(),
        ];
        let text = "\
#1 [1/2] FROM redis
#1 one
#1 two
#1 DONE 2.0s
#2 [1/2] FROM redis
#2 CACHED
#3 [1/2] FROM redis
#3 ERROR: oh
";
        assert_eq!(
            read(&lines),
            (text.to_owned(), Ok("sha256:00ff".to_owned()))
        );
    }
}
