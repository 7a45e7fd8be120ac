//! The differences between two versions of a spec, for plans and histories.
//!
//! Both specs are serialized and flattened to maps from paths to values, which are then compared.

use common::formats::text::one_line;
use common::formats::units::{display_bytes, display_duration};
use common::image::short_digest;
use common::node::resources::display_cpus;
use common::service::STACK_DIRECTORY_LABEL;
use common::service::hostname::INHERITED_HOSTNAME_LABEL;
use common::service::update::Ratio;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maps the path of a service's field to its key in Compose files. Longer paths come first, since
/// the first match is used.
const COMPOSE_KEYS: &[(&str, &str)] = &[
    ("autoscale.cpu_percent", "x-scale.cpu"),
    ("autoscale", "x-scale"),
    ("domains", "x-domain"),
    ("endpoint", "deploy.endpoint_mode"),
    ("labels", "deploy.labels"),
    ("mode.Replicated.replicas", "deploy.replicas"),
    ("mode.ReplicatedJob.completions", "deploy.replicas"),
    ("mode", "deploy.mode"),
    ("no_rebalance", "x-no-rebalance"),
    ("on_unhealthy", "x-on-unhealthy"),
    (
        "rollback.failure_ratio_max",
        "deploy.rollback_config.max_failure_ratio",
    ),
    (
        "rollback.on_failure",
        "deploy.rollback_config.failure_action",
    ),
    ("rollback", "deploy.rollback_config"),
    ("schedule.zone.name", "x-schedule.timezone"),
    ("schedule", "x-schedule"),
    ("task.at_most_one", "x-at-most-one"),
    ("task.backup.before", "x-before-backup"),
    ("task.backup.excluded", "x-backup"),
    ("task.constraints", "deploy.placement.constraints"),
    ("task.container.args", "command"),
    ("task.container.dns.options", "dns_opt"),
    ("task.container.dns.search", "dns_search"),
    ("task.container.dns.servers", "dns"),
    ("task.container.docker_api", "x-docker-api"),
    ("task.container.domain_name", "domainname"),
    ("task.container.env", "environment"),
    ("task.container.groups", "group_add"),
    ("task.container.health", "healthcheck"),
    ("task.container.exposed[", ".protocol"),
    ("task.container.image_share", "x-image-share"),
    ("task.container.kernel.capabilities_added", "cap_add"),
    ("task.container.kernel.capabilities_dropped", "cap_drop"),
    ("task.container.kernel.cpu_set", "cpuset"),
    (
        "task.container.kernel.oom_score_adjustment",
        "oom_score_adj",
    ),
    ("task.container.kernel.security_options", "security_opt"),
    ("task.container.kernel.shm_bytes", "shm_size"),
    ("task.container.kernel.storage_options", "storage_opt"),
    ("task.container.kernel.user_namespace", "userns_mode"),
    ("task.container.mounts", "volumes"),
    ("task.container.name", "container_name"),
    ("task.container.network", "network_mode"),
    ("task.container.stop_grace", "stop_grace_period"),
    ("task.container.workdir", "working_dir"),
    (
        "task.generic",
        "deploy.resources.reservations.generic_resources",
    ),
    ("task.limits.cpu_nanos", "deploy.resources.limits.cpus"),
    ("task.limits.memory_bytes", "deploy.resources.limits.memory"),
    ("task.pids_max", "deploy.resources.limits.pids"),
    (
        "task.replicas_max_per_node",
        "deploy.placement.max_replicas_per_node",
    ),
    (
        "task.reservations.cpu_nanos",
        "deploy.resources.reservations.cpus",
    ),
    (
        "task.reservations.memory_bytes",
        "deploy.resources.reservations.memory",
    ),
    (
        "task.restart.attempts_max",
        "deploy.restart_policy.max_attempts",
    ),
    ("task.restart", "deploy.restart_policy"),
    ("task.spread", "deploy.placement.preferences"),
    ("task.standby_policies", "x-standby"),
    ("task.volume_policies", "x-volume-policy"),
    (
        "update.failure_ratio_max",
        "deploy.update_config.max_failure_ratio",
    ),
    ("update.on_failure", "deploy.update_config.failure_action"),
    ("update", "deploy.update_config"),
];

/// The same for the fields inside a mount.
const MOUNT_KEYS: &[(&str, &str)] = &[
    (".source.Bind.path", ".source"),
    (".source.Volume.name", ".source"),
    (".source.Bind", ".bind"),
    (".source.Volume", ".volume"),
    (".source.Tmpfs", ".tmpfs"),
];

/// The elements of these lists refer to content that the cluster stores.
const REFERENCE_LISTS: [&str; 5] = [
    "task.container.configs[",
    "task.container.secrets[",
    "task.container.files[",
    "task.container.initial_data[",
    "task.container.variables[",
];

/// The fields whose values are keywords, each by the start and the end of its path.
const KEYWORD_FIELDS: &[(&str, &str)] = &[
    ("domains[", ".protocol"),
    ("domains[", ".tls"),
    ("on_unhealthy", ""),
    ("ports[", ".mode"),
    ("ports[", ".protocol"),
    ("rollback.", ""),
    ("schedule.missed", ""),
    ("schedule.overlap", ""),
    ("task.container.docker_api", ""),
    ("task.container.image_share", ""),
    ("task.container.mounts[", ".access"),
    ("task.container.pull_policy", ""),
    ("task.restart.condition", ""),
    ("task.standby_policies.", ".failover"),
    ("task.volume_policies.", ""),
    ("update.", ""),
];

/// The values that an element has unless the user sets them, each with the start and the end of its
/// path. All other fields default to false or to an empty text.
const DEFAULTS: &[(&str, &str, &str)] = &[
    ("domains[", ".idle_timeout", "5m"),
    ("domains[", ".path", "/"),
    ("domains[", ".protocol", "Http"),
    ("domains[", ".tls", "Auto"),
    ("ports[", ".mode", "Ingress"),
    ("ports[", ".protocol", "Tcp"),
    ("task.container.mounts[", ".access", "ReadWrite"),
];

/// A field that differs between two versions of a spec.
#[derive(Debug, PartialEq)]
pub struct Difference {
    /// The field's path in the serialized spec, such as `task.container.image`.
    path: String,
    pub old: Option<Value>,
    pub new: Option<Value>,
}

impl Difference {
    /// Returns the field's path without the structs around it, such as `image`.
    pub fn field(&self) -> &str {
        let path = self.path.trim_prefix("task.");
        path.trim_prefix("container.")
    }

    /// Returns the key of a service's field in Compose files.
    pub fn compose_key(&self) -> String {
        if self.path.starts_with("ports[") {
            return self.path.replace("allowed_sources", "x-allow-from");
        }

        for (field, key) in COMPOSE_KEYS {
            if let Some(rest) = self.path.strip_prefix(field)
                && (rest.is_empty() || rest.starts_with(['.', '[']))
            {
                let in_mount = MOUNT_KEYS.iter().find(|(field, _)| rest.contains(field));
                let rest =
                    in_mount.map_or(rest.to_owned(), |(field, key)| rest.replace(field, key));
                return format!("{key}{rest}");
            }
        }

        let field = self.field();
        field.trim_prefix("kernel.").to_owned()
    }

    /// Formats the values as `OLD -> NEW`.
    pub fn change(&self) -> String {
        format!("{} -> {}", self.old_text(), self.new_text())
    }

    pub fn old_text(&self) -> String {
        self.display(self.old.as_ref())
    }

    pub fn new_text(&self) -> String {
        self.display(self.new.as_ref())
    }

    /// Whether skep derives the field, so that no Compose file has it.
    fn is_internal(&self) -> bool {
        let is_added_or_removed = self.old.is_none() || self.new.is_none();
        let is_of_reference = REFERENCE_LISTS.iter().any(|it| self.path.starts_with(it));

        is_of_reference && is_added_or_removed && !self.path.ends_with("].name")
            || self.path.ends_with(".is_relative")
            || self.path.ends_with("].ipv6") && is_added_or_removed
            || self.path.starts_with("task.host_ports[")
            || self.path.starts_with("local_tag")
            || self.path == "is_from_registry"
            || matches!(
                self.path.strip_prefix("labels."),
                Some(STACK_DIRECTORY_LABEL | INHERITED_HOSTNAME_LABEL)
            )
    }

    /// Whether the field comes or goes with an element of a list, without the user having set it.
    fn is_default_of_element(&self) -> bool {
        let ((Some(value), None) | (None, Some(value))) = (&self.old, &self.new) else {
            return false;
        };

        let is_listed = DEFAULTS.iter().any(|(start, end, default)| {
            self.path.starts_with(start) && self.path.ends_with(end) && value == default
        });
        let is_empty = *value == false || *value == "";
        is_listed || is_empty && self.path.contains("].")
    }

    /// Whether this is the encrypted object with the values of a service's variables.
    pub fn is_of_variables(&self) -> bool {
        self.path.starts_with("task.container.variables[")
    }

    /// Whether the value is a word such as `start-first`, which serde writes as `StartFirst`.
    fn is_keyword(&self) -> bool {
        let mut fields = KEYWORD_FIELDS.iter();
        fields.any(|(start, end)| self.path.starts_with(start) && self.path.ends_with(end))
    }

    fn is_dependency_condition(&self) -> bool {
        self.path.starts_with("depends_on") && self.path.ends_with(".condition")
    }

    fn display(&self, value: Option<&Value>) -> String {
        let has_unit = |unit: &str| self.path.ends_with(unit);
        let text = match (value, value.and_then(Value::as_u64)) {
            (None | Some(Value::Null), _) => "(none)".to_owned(),
            (Some(_), Some(0)) if has_unit("cpu_nanos") || has_unit("_bytes") => {
                "(none)".to_owned()
            }
            (Some(_), Some(nanos)) if has_unit("cpu_nanos") => display_cpus(nanos).to_string(),
            (Some(_), Some(bytes)) if has_unit("_bytes") => display_bytes(bytes).to_string(),
            (Some(_), Some(millionths)) if has_unit("failure_ratio_max") => {
                let millionths = u32::try_from(millionths).unwrap_or(u32::MAX);
                Ratio(millionths).share().to_string()
            }
            (Some(Value::String(name)), _) if self.is_dependency_condition() => {
                let condition = name.replace("Successfully", "_successfully").to_lowercase();
                format!("service_{condition}")
            }
            (Some(Value::String(name)), _) if self.is_keyword() => with_hyphens(name),
            (Some(Value::String(text)), _) => with_variable_names(&short_digest(text)),
            (Some(other), _) => other.to_string(),
        };
        one_line(&text)
    }
}

/// Returns the differences in the order of their fields' names.
pub fn differences<T: Serialize>(old: &T, new: &T) -> Vec<Difference> {
    let mut new_fields = fields(new);

    let mut compared = Vec::new();
    for (path, old) in fields(old) {
        let new = new_fields.remove(&path);
        compared.push(Difference {
            path,
            old: Some(old),
            new,
        });
    }
    for (path, new) in new_fields {
        compared.push(Difference {
            path,
            old: None,
            new: Some(new),
        });
    }

    let mut found: Vec<Difference> = compared
        .into_iter()
        .filter(|it| without_null(it.old.as_ref()) != without_null(it.new.as_ref()))
        .filter(|it| !it.is_internal() && !it.is_default_of_element())
        .map(describe_reference)
        .collect();
    // `docker stack deploy` copies the image to this label.
    if found.iter().any(|it| it.path == "task.container.image") {
        found.retain(|it| it.path != "labels.com.docker.stack.image");
    }
    found.sort_by(|a, b| a.field().cmp(b.field()));
    found
}

/// Writes `{{variable "NAME"}}` as in a Compose file: `${NAME}`.
fn with_variable_names(mut text: &str) -> String {
    let mut result = String::new();
    while let Some((before, rest)) = text.split_once(r#"{{variable ""#)
        && let Some((name, after)) = rest.split_once(r#""}}"#)
    {
        result += &format!("{before}${{{name}}}");
        text = after;
    }
    result + text
}

fn with_hyphens(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

/// A field that is null means the same as one that is missing.
fn without_null(value: Option<&Value>) -> Option<&Value> {
    value.filter(|it| !it.is_null())
}

/// A replaced config, secret or network has a new ID, which means nothing to users.
fn describe_reference(difference: Difference) -> Difference {
    let is_replaced = difference.old.is_some() && difference.new.is_some();
    let reworded = |path: &str, old: &str, new: &str| Difference {
        path: path.to_owned(),
        old: difference.old.is_some().then(|| old.into()),
        new: difference.new.is_some().then(|| new.into()),
    };

    if let Some(path) = difference.path.strip_suffix(".file")
        && REFERENCE_LISTS.iter().any(|list| path.starts_with(list))
        && is_replaced
    {
        return reworded(path, "content", "new content");
    }

    if let Some(path) = difference.path.strip_suffix(".network")
        && path.starts_with("task.networks.")
    {
        let new = if is_replaced {
            "another network"
        } else {
            "network"
        };
        return reworded(path, "network", new);
    }

    difference
}

fn fields<T: Serialize>(spec: &T) -> BTreeMap<String, Value> {
    let mut fields = BTreeMap::new();
    let value = serde_json::to_value(spec).expect("a spec can be serialized");
    flatten("", value, &mut fields);
    fields
}

fn flatten(path: &str, value: Value, fields: &mut BTreeMap<String, Value>) {
    if let Some(duration) = as_duration(&value) {
        let text = display_duration(duration).to_string();
        fields.insert(path.to_owned(), Value::String(text));
        return;
    }

    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let path = if path.is_empty() {
                    key
                } else {
                    format!("{path}.{key}")
                };
                flatten(&path, value, fields);
            }
        }
        Value::Array(items) => flatten_list(path, items, fields),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            fields.insert(path.to_owned(), value);
        }
    }
}

/// Identifies elements by name instead of by position, if they have one.
fn flatten_list(path: &str, items: Vec<Value>, fields: &mut BTreeMap<String, Value>) {
    for (index, item) in items.into_iter().enumerate() {
        let (key, item) = with_name(path, &item).unwrap_or((index.to_string(), item));
        let path = match (path, item.get("kind").and_then(Value::as_str)) {
            ("task.container.config_refs", Some("Secret")) => "task.container.secrets",
            ("task.container.config_refs", Some("Files")) => "task.container.files",
            ("task.container.config_refs", Some("InitialData")) => "task.container.initial_data",
            ("task.container.config_refs", Some("Variables")) => "task.container.variables",
            ("task.container.config_refs", _) => "task.container.configs",
            (path, _) => path,
        };
        flatten(&format!("{path}[{key}]"), item, fields);
    }
}

/// Returns the name and the value of an element of the list at `path`, if it has a name.
fn with_name(path: &str, item: &Value) -> Option<(String, Value)> {
    match item {
        Value::String(text) if path.ends_with(".env") => {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            Some((name.to_owned(), Value::String(value.to_owned())))
        }
        Value::String(volume) if path == "task.backup.excluded" => {
            Some((volume.clone(), Value::Bool(false)))
        }
        Value::Object(map) => {
            let keys = ["target", "name", "service"];
            let name = keys.iter().find_map(|key| map.get(*key))?.as_str()?;
            Some((name.to_owned(), item.clone()))
        }
        _ => None,
    }
}

/// Recognizes a `Duration` by the two fields that serde writes for it.
fn as_duration(value: &Value) -> Option<Duration> {
    let map = value.as_object().filter(|it| it.len() == 2)?;
    let nanos = u32::try_from(map.get("nanos")?.as_u64()?).ok()?;
    Some(Duration::new(map.get("secs")?.as_u64()?, nanos))
}
