//! What a user can observe of a project: in Docker, inside its containers, and from the network.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tests::hosts::{Host, Lab, Output};
use tests::registry::Registry;

/// The value of each fact, such as `web.1 health`. A fact without a value is left out.
pub(super) type Facts = BTreeMap<String, String>;

const INSIDE_CONTAINER: &str = include_str!("inside_container.sh");
const PROBE_PORTS: &str = include_str!("probe_ports.py");

/// These fields of `docker inspect` can describe the same thing in several ways, so the test
/// compares their effect instead.
const COMPARED_BY_EFFECT: [&str; 9] = [
    "Config.Hostname",
    "Config.Image",
    "Config.Volumes",
    "HostConfig.Binds",
    "HostConfig.Mounts",
    "HostConfig.NetworkMode",
    "HostConfig.PortBindings",
    "HostConfig.Tmpfs",
    "HostConfig.VolumesFrom",
];
const UNORDERED: [&str; 3] = [
    "HostConfig.CapAdd",
    "HostConfig.CapDrop",
    "HostConfig.Ulimits",
];

/// Lists of words.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Probes {
    /// The service `client` sends a request to each of these.
    pub(super) names: &'static str,
    /// It looks these up only once, as nginx does.
    pub(super) cached_names: &'static str,
    /// The ports of the host that are tried, such as `80/tcp`.
    pub(super) ports: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tool {
    Compose,
    Skep,
}

/// A host that runs the project.
pub(super) struct Side<'a> {
    lab: &'a Lab,
    pub(super) host: &'a Host,
    pub(super) tool: Tool,
    pub(super) project: &'static str,
    probes: Probes,
    pub(super) registry: Option<&'a Registry<'a>>,

    /// The running containers before the last event, by their replica.
    containers_before: BTreeMap<String, Value>,
    lookups_before: usize,
}

impl<'a> Side<'a> {
    pub(super) fn new(
        lab: &'a Lab,
        host: &'a Host,
        tool: Tool,
        project: &'static str,
        probes: Probes,
    ) -> Side<'a> {
        Side {
            lab,
            host,
            tool,
            project,
            probes,
            registry: None,
            containers_before: BTreeMap::new(),
            lookups_before: 0,
        }
    }

    /// Runs a script in the project's directory.
    pub(super) fn shell(&self, script: &str) -> Output {
        let project = self.project;
        let label = match self.tool {
            Tool::Compose => "com.docker.compose.service=$1".to_owned(),
            Tool::Skep => format!("skep.service.name={project}_$1"),
        };

        self.host.shell(&format!(
            "container() {{ docker ps -q --filter label={label}; }}
             cd {project}
             {script}"
        ))
    }

    /// Remembers the containers, and writes a row to each `/data`, which must survive the event.
    pub(super) fn before_event(&mut self, name: &str) {
        self.containers_before = self.running_containers();
        self.lookups_before = self.registry.map_or(0, |it| it.lookups_by(self.host));

        for container in self.containers_before.values() {
            if mounts(container).any(|it| it["Destination"] == "/data") {
                let script = format!("printf '{name} ' >>/data/rows");
                self.exec(container, &script, &[]);
            }
        }
    }

    pub(super) fn observe(&self) -> Facts {
        let mut facts = Facts::new();

        let containers = self.running_containers();
        for (replica, container) in &containers {
            for (fact, value) in self.of_container(replica, container) {
                facts.insert(format!("{replica} {fact}"), value);
            }
        }

        if containers.is_empty() {
            facts.extend(self.of_remains());
        }
        if let Some(registry) = self.registry {
            let has_asked = registry.lookups_by(self.host) > self.lookups_before;
            facts.insert("registry asked".to_owned(), yes_or_no(has_asked));
        }
        facts.extend(self.of_ports());
        facts
    }

    /// Returns the output of `docker inspect` by replica, such as `web.1`.
    fn running_containers(&self) -> BTreeMap<String, Value> {
        // This fails if there are none, or if one has just been removed.
        let inspected = self.host.shell("docker inspect $(docker ps -q)").stdout;
        let containers: Vec<Value> = serde_json::from_str(&inspected).unwrap_or_default();

        let with_replica = |it: Value| (self.replica_of(&it["Config"]["Labels"]), it);
        containers.into_iter().map(with_replica).collect()
    }

    fn replica_of(&self, labels: &Value) -> String {
        let label = |name: &str| labels[name].as_str().unwrap_or_default();

        match self.tool {
            Tool::Compose => {
                let service = label("com.docker.compose.service");
                format!("{service}.{}", label("com.docker.compose.container-number"))
            }
            Tool::Skep => {
                let prefix = format!("{}_", self.project);
                let service = label("skep.service.name").trim_prefix(&prefix);
                format!("{service}.{}", label("skep.task.slot"))
            }
        }
    }

    fn of_container(&self, replica: &str, container: &Value) -> Facts {
        let mut facts = self.inside(replica, container);
        let mut add = |fact: &str, value: String| facts.insert(fact.to_owned(), value);

        add("name", text(&container["Name"]).replace('/', ""));
        if let Some(health) = container.pointer("/State/Health/Status") {
            add("health", text(health));
        }

        if let Some(before) = self.containers_before.get(replica) {
            let has_changed = |field| yes_or_no(before.pointer(field) != container.pointer(field));
            add("recreated", has_changed("/Id"));
            add("restarted", has_changed("/State/StartedAt"));
            add("hostname changed", has_changed("/Config/Hostname"));
        }

        // The script inside the container describes those in memory.
        for mount in mounts(container).filter(|it| it["Type"] != "tmpfs") {
            let target = text(&mount["Destination"]);
            add(&format!("mount {target}"), describe_mount(mount));
        }

        for section in ["Config", "HostConfig"] {
            flatten(section.to_owned(), &container[section], &mut facts);
        }
        facts
    }

    fn inside(&self, replica: &str, container: &Value) -> Facts {
        let arguments: &[&str] = match replica {
            "client.1" => &[self.probes.names, self.probes.cached_names],
            _ => &[],
        };
        let mut facts = parse(&self.exec(container, INSIDE_CONTAINER, arguments).stdout);

        // Docker's defaults differ from host to host.
        if let Some(hostname) = facts.get_mut("hostname") {
            if hostname.len() == 12 && hostname.bytes().all(|it| it.is_ascii_hexdigit()) {
                "(a container ID)".clone_into(hostname);
            } else if hostname == self.host.name() {
                "(that of the host)".clone_into(hostname);
            }
        }
        facts
    }

    fn exec(&self, container: &Value, script: &str, arguments: &[&str]) -> Output {
        let id = text(&container["Id"]);
        let command = ["exec", &id, "sh", "-c", script, "sh"];
        self.host.docker(&[&command[..], arguments].concat())
    }

    /// Returns what is left of a project that doesn't run.
    fn of_remains(&self) -> Facts {
        let script = r#"
            echo "containers left = $(docker ps -aq | wc -l)"
            docker volume ls -q | grep -v '^[0-9a-f]\{64\}$' | sed 's/.*/volume & = exists/'
            find . -path '*/data/*' -type f | sed 's/.*/file & = exists/'"#;
        parse(&self.shell(script).ok())
    }

    fn of_ports(&self) -> Facts {
        let ports = self.probes.ports;
        if ports.is_empty() {
            return Facts::new();
        }

        let from_outside = format!(
            "IPv4={} IPv6=fd00::{}",
            self.host.address(),
            self.host.index()
        );
        let from_host = "localhost=127.0.0.1 localhost6=::1";
        let probe = |addresses| ["python3", "-Sc", PROBE_PORTS, addresses, ports];

        let mut facts = parse(&self.lab.run_outside(&probe(&from_outside)).ok());
        facts.extend(parse(&self.host.run(&probe(from_host)).ok()));
        facts
    }
}

/// Reads lines of the form `FACT = VALUE`.
fn parse(lines: &str) -> Facts {
    let pairs = lines.lines().filter_map(|it| it.split_once(" = "));
    pairs
        .map(|(fact, value)| (fact.to_owned(), value.trim().to_owned()))
        .collect()
}

fn mounts(container: &Value) -> impl Iterator<Item = &Value> {
    container["Mounts"].as_array().into_iter().flatten()
}

/// The source of a read-only mount matters only through its files, which are facts of their own.
fn describe_mount(mount: &Value) -> String {
    if mount["RW"] == false {
        return "read-only".to_owned();
    }

    match mount["Name"].as_str() {
        Some(name) if name.len() == 64 => "an anonymous volume".to_owned(),
        Some(name) => format!("the volume {name}"),
        None => format!("{} {}", text(&mount["Source"]), text(&mount["Propagation"])),
    }
}

/// Adds a fact for each field that doesn't have Docker's default.
fn flatten(path: String, value: &Value, facts: &mut Facts) {
    if COMPARED_BY_EFFECT.contains(&path.as_str()) {
        return;
    }

    match value {
        Value::Object(fields) if fields.is_empty() && path.contains("ExposedPorts.") => {
            facts.insert(path, "exposed".to_owned());
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                flatten(format!("{path}.{name}"), field, facts);
            }
        }
        Value::Array(variables) if path == "Config.Env" => {
            for variable in variables.iter().map(text) {
                let (name, value) = variable.split_once('=').unwrap_or((&variable, "(unset)"));
                facts.insert(format!("variable {name}"), value.to_owned());
            }
        }
        Value::Array(items) if UNORDERED.contains(&path.as_str()) => {
            let items = BTreeSet::from_iter(items.iter().map(|it| text(it).replace("CAP_", "")));
            facts.insert(path, Vec::from_iter(items).join(" "));
        }
        _ if path == "Config.StopTimeout" && *value == 10 => {}
        _ => {
            let value = text(value);
            if !["", "null", "false", "0", "[]"].contains(&value.as_str()) {
                facts.insert(path, value);
            }
        }
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn yes_or_no(is_true: bool) -> String {
    if is_true { "yes" } else { "no" }.to_owned()
}
