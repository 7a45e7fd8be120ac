//! The socket of a read-only mount.
//!
//! It is not enough to allow only GET: that also reads files of containers, exports images and
//! attaches to processes. So a route must be on a list, and answers lose the fields in which users
//! keep passwords.

use crate::answer::{Answer, ApiError, json_holding, json_lines, read_json, stream_of_json};
use crate::call::{Call, Query};
use crate::process;
use crate::routes::{self, ClusterHandler};
use crate::settings::TaskClient;
use futures_util::StreamExt as _;
use http::Method;
use serde_json::Value;
use std::sync::Once;
use tokio::sync::OwnedSemaphorePermit;

/// These fields are emptied wherever they occur.
const HIDDEN_FIELDS: [&str; 20] = [
    // Variables, and the commands into which Compose files interpolate them.
    "Env",
    "Command",
    "Cmd",
    "Path",
    "Args",
    "Entrypoint",
    "OnBuild",
    "BeforeBackup",
    // The command of a health check, and its output.
    "Test",
    "Log",
    // The errors of tasks and containers quote commands and the options of mounts.
    "Err",
    "Error",
    "Message",
    // The content of configs.
    "Data",
    // The options of drivers have the passwords of CIFS shares and the tokens of log servers.
    "Options",
    "DriverOpts",
    "LogConfig",
    "Annotations",
    "HttpProxy",
    "HttpsProxy",
];

/// What an allowed route answers with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Document,
    Events,
    /// Logs, statistics or a word, which are passed on as they are.
    Plain,
}

pub(crate) async fn answer(
    mut call: Call,
    task: &TaskClient,
    cluster: Option<ClusterHandler>,
    turn: OwnedSemaphorePermit,
) -> Answer {
    let Some(content) = allowed(&call.method, &call.path()) else {
        return Err(refusal(&call, task));
    };

    call.strip();
    if call.path()[0] == "containers" {
        // The details of log lines are the variables that the log driver has recorded.
        call.query.remove("details");
    }
    if content == Content::Events {
        call.query = without_guessed_commands(call.query)?;
    }
    let response = routes::answer(call, cluster).await?;

    match content {
        Content::Plain => Ok(response),
        Content::Events if response.status().is_success() => {
            let events = json_lines(response.into_body());
            Ok(stream_of_json(events.map(without_command)))
        }
        Content::Events | Content::Document => {
            let mut document = read_json(response).await?;
            redact(&mut document);
            Ok(json_holding(&document, turn))
        }
    }
}

fn allowed(method: &Method, path: &[&str]) -> Option<Content> {
    if method == Method::HEAD && path == ["_ping"] {
        return Some(Content::Plain);
    }
    if method != Method::GET {
        return None;
    }

    match path {
        ["_ping"] | ["containers", _, "logs" | "stats"] | ["services" | "tasks", _, "logs"] => {
            Some(Content::Plain)
        }
        ["events"] => Some(Content::Events),
        ["version" | "info"]
        | ["containers" | "images", "json"]
        | ["containers", _, "json"]
        | ["images", _, .., "json"] => Some(Content::Document),
        [kind] | [kind, _] => {
            let kinds = [
                "networks", "volumes", "services", "tasks", "nodes", "secrets", "configs",
            ];
            kinds.contains(kind).then_some(Content::Document)
        }
        _ => None,
    }
}

fn refusal(call: &Call, task: &TaskClient) -> ApiError {
    let request = format!("{} /{}", call.method, call.path().join("/"));

    // Few programs show the error. A line for each request would fill the card.
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        let task = &task.name;
        tracing::warn!(
            task,
            request,
            "the read-only Docker socket has refused a request"
        );
    });

    if !call.method.is_safe() {
        process::report_refused_write();
    }

    ApiError::Forbidden(format!(
        "skep does not allow {request}, because {} mounts the Docker socket read-only: remove \
         `:ro` from the mount if it may have full control of this node and the cluster",
        task.name
    ))
}

fn redact(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            for (key, field) in fields {
                match key.as_str() {
                    // Users choose these keys, and proxies need the values.
                    "Labels" => {}
                    key if HIDDEN_FIELDS.contains(&key) => clear(field),
                    _ => redact(field),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The field keeps its type, because clients expect it.
fn clear(value: &mut Value) {
    match value {
        Value::Array(items) => items.clear(),
        Value::Object(fields) => fields.clear(),
        Value::String(text) => text.clear(),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// The engine compares a filter with the whole action, so a client could guess a command with it.
fn without_guessed_commands(query: Query) -> Result<Query, ApiError> {
    let Some(text) = query.get("filters") else {
        return Ok(query);
    };
    let filters: Value = serde_json::from_str(text)
        .map_err(|_| ApiError::Invalid("invalid `filters`".to_owned()))?;

    let events: Vec<&str> = match &filters["event"] {
        Value::Array(list) => list.iter().filter_map(Value::as_str).collect(),
        Value::Object(set) => set.keys().map(String::as_str).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    };
    if events.iter().any(|it| command_start(it).is_some()) {
        let text = "a read-only Docker socket does not filter events by their commands";
        return Err(ApiError::Forbidden(text.to_owned()));
    }

    // The engine gets what was checked, and not a text that it might read in another way.
    Ok(query.with("filters", &filters.to_string()))
}

/// The actions of `docker exec` and of health checks end with the command: `exec_start: sh -c …`.
fn command_start(action: &str) -> Option<usize> {
    action.find(':').filter(|_| action.starts_with("exec_"))
}

fn without_command(mut event: Value) -> Value {
    for key in ["Action", "status"] {
        if let Some(Value::String(action)) = event.get_mut(key)
            && let Some(end) = command_start(action)
        {
            action.truncate(end);
        }
    }
    event
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_listed_routes_are_allowed() {
        let cases = [
            ("HEAD /_ping", true),
            ("GET /containers/json", true),
            ("GET /containers/web/json", true),
            ("GET /images/ghcr.io/me/app:1/json", true),
            ("GET /services/web", true),
            ("GET /tasks/abc/logs", true),
            ("HEAD /containers/web/archive", false),
            ("GET /containers/web/archive", false),
            ("GET /containers/web/export", false),
            ("GET /containers/web/attach/ws", false),
            ("GET /containers/web/top", false),
            ("GET /exec/abc/json", false),
            ("GET /images/get", false),
            ("GET /images/app/get", false),
            ("GET /images/app/history", false),
            ("GET /swarm", false),
            ("GET /debug/vars", false),
            ("POST /services/create", false),
            ("DELETE /services/web", false),
        ];
        for (request, expected) in cases {
            let (method, path) = request.split_once(" /").unwrap();
            let path: Vec<&str> = path.split('/').collect();

            let content = allowed(&method.parse().unwrap(), &path);
            assert_eq!(content.is_some(), expected, "{request}");
        }
    }

    #[test]
    fn hidden_fields_keep_their_types_and_labels_stay() {
        let mut document = json!([{
            "Command": "redis-server --requirepass hunter2",
            "Path": "mysql -phunter2",
            "State": { "Error": "exec: mysql -phunter2: not found" },
            "Config": { "Env": ["PASSWORD=hunter2"], "Labels": { "Env": "production" } },
            "Mounts": [{ "DriverConfig": { "Options": { "o": "password=hunter2" } } }],
        }]);
        redact(&mut document);

        let expected = json!([{
            "Command": "",
            "Path": "",
            "State": { "Error": "" },
            "Config": { "Env": [], "Labels": { "Env": "production" } },
            "Mounts": [{ "DriverConfig": { "Options": {} } }],
        }]);
        assert_eq!(document, expected);
    }

    #[test]
    fn filters_cannot_guess_commands() {
        let is_allowed = |filters| {
            let query = Query::default().with("filters", filters);
            without_guessed_commands(query).is_ok()
        };

        assert!(is_allowed(
            r#"{"event":["exec_start","health_status: healthy"]}"#
        ));
        assert!(!is_allowed(r#"{"event":["exec_start: mysql -ph"]}"#));
        assert!(!is_allowed(
            r#"{"event":{"exec\u005fstart: mysql -ph":true}}"#
        ));
    }

    #[test]
    fn events_lose_commands_but_not_the_health() {
        let action = |text| without_command(json!({ "Action": text }))["Action"].clone();

        assert_eq!(action("exec_start: mysql -phunter2"), "exec_start");
        assert_eq!(action("health_status: healthy"), "health_status: healthy");
    }
}
