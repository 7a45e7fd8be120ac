//! Service specs. Prints only the differences from a service that has an image and no other key.

use crate::support::{MemoryFiles, request};
use crate::{keys, stacks};
use common::NodeId;
use common::container::ContainerSpec;
use common::network::NetworkSpec;
use common::service::{Mode, ServiceSpec, TaskSpec};
use compose::spec::{self, Specs, Surroundings};
use compose::{Loaded, Problems, Request, Strictness};
use expect_test::{Expect, expect, expect_file};
use serde_json::Value;
use std::fmt::Write;

const NODE: NodeId = NodeId(7);

pub(super) fn specs(loaded: &Loaded) -> Result<Specs, Problems> {
    spec::services(loaded, &Surroundings::of_node(NODE))
}

/// Adds a line `path = value` for each leaf of a JSON value.
fn flatten(path: &str, value: &Value, lines: &mut Vec<String>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                flatten(&path, value, lines);
            }
        }
        Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => lines.push(format!("{path} = {value}")),
    }
}

fn lines(spec: &ServiceSpec) -> Vec<String> {
    let mut lines = Vec::new();
    flatten(
        "",
        &serde_json::to_value(spec).expect("a spec converts to JSON"),
        &mut lines,
    );
    lines
}

fn image_only(spec: &ServiceSpec) -> ServiceSpec {
    let container = ContainerSpec::of_image(spec.task.container.image.clone());
    let task = TaskSpec::of_container(container);
    ServiceSpec::new(spec.name.clone(), Mode::Replicated { replicas: 1 }, task)
}

fn differences(spec: &ServiceSpec) -> Vec<String> {
    let plain = lines(&image_only(spec));
    lines(spec)
        .into_iter()
        .filter(|line| !plain.contains(line))
        .collect()
}

fn network_differences(network: NetworkSpec) -> Vec<String> {
    let lines = |spec: &NetworkSpec| {
        let mut lines = Vec::new();
        flatten(
            "",
            &serde_json::to_value(spec).expect("a spec converts to JSON"),
            &mut lines,
        );
        lines
    };
    let plain = lines(&NetworkSpec::new(network.name.clone()));
    lines(&network)
        .into_iter()
        .filter(|it| !plain.contains(it))
        .collect()
}

pub(super) fn shown(outcome: Result<Specs, Problems>) -> String {
    let Specs {
        services,
        networks,
        migrations: _,
        warnings,
        ..
    } = match outcome {
        Ok(specs) => specs,
        Err(problems) => return format!("{problems}\n"),
    };
    let mut text = String::new();
    for spec in services {
        writeln!(text, "{} of {}", spec.name, spec.task.container.image)
            .expect("writing to a string cannot fail");
        for line in differences(&spec) {
            writeln!(text, "  {line}").expect("writing to a string cannot fail");
        }
    }
    for network in networks {
        writeln!(text, "network {}", network.name).expect("writing to a string cannot fail");
        for line in network_differences(network) {
            writeln!(text, "  {line}").expect("writing to a string cannot fail");
        }
    }
    for warning in warnings {
        writeln!(text, "warning: {warning}").expect("writing to a string cannot fail");
    }
    text
}

#[test]
fn examples() {
    let of = |name| shown(stacks::load(name).1.and_then(|loaded| specs(&loaded)));
    expect_file!["../stacks/assignment.specs"].assert_eq(&of("assignment.yml"));
    expect_file!["../stacks/counter.specs"].assert_eq(&of("counter.yml"));
    expect_file!["../stacks/monitoring.specs"].assert_eq(&of("monitoring.yml"));
    expect_file!["../stacks/shop.specs"].assert_eq(&of("shop.yml"));
    expect_file!["../stacks/survey.specs"].assert_eq(&of("survey.yml"));
    expect_file!["../stacks/workshop.specs"].assert_eq(&of("workshop.yml"));
}

/// Fields that `web` in `everything.yml` leaves at their defaults: no compose key sets them, or the
/// key conflicts with another one there.
const DEFAULT_FIELDS: [&str; 7] = [
    "name",
    "on_unhealthy",
    "task.container.image",
    "task.container.network",
    "task.force",
    "task.at_most_one",
    "task.host_ports",
];

fn may_be_default(line: &str) -> bool {
    let path = line.split(" = ").next().unwrap_or_default();
    // All durations in `everything.yml` are whole seconds.
    DEFAULT_FIELDS.contains(&path)
        || path.ends_with(".nanos")
        || path.contains(".progress_deadline.")
}

/// Every key of a service reaches the spec: no field keeps its default.
#[test]
fn every_key_reaches_the_spec() {
    let loaded = keys::load_everything(keys::EVERYTHING).expect("everything.yml loads");
    let specs = specs(&loaded).expect("the project is valid");
    let web = specs
        .services
        .iter()
        .find(|it| it.name.as_str() == "all_web")
        .expect("the service exists");
    let full = lines(web);
    let lost: Vec<String> = lines(&image_only(web))
        .into_iter()
        .filter(|line| full.contains(line) && !may_be_default(line))
        .collect();
    assert!(lost.is_empty(), "fields with default values: {lost:#?}");
    expect_file!["../everything.specs"].assert_eq(&shown(Ok(specs)));
}

pub(super) fn loaded(text: &str, change: impl Fn(&mut Request)) -> Loaded {
    let mut request = request(&["compose.yml"]);
    change(&mut request);
    compose::load(&request, &MemoryFiles::of(&[("compose.yml", text)]))
        .unwrap_or_else(|problems| panic!("{text}: {problems}"))
}

fn with(case: &str) -> Result<Specs, Problems> {
    let text = format!(
        "services:\n  a:\n    image: a\n    {case}\n  b: {{image: b}}\nvolumes:\n  data:\n  own: \
         {{name: mine, driver: nfs, driver_opts: {{o: x}}, labels: {{l: m}}}}\n  there: {{external: \
         true}}\nconfigs: {{c: {{content: c}}, d: {{external: true}}}}\nsecrets: {{s: {{content: s, \
         name: other}}}}\nnetworks: {{n: , out: {{external: true}}}}\n"
    );
    specs(&loaded(&text, |_| {}))
}

/// Adds each case to a service with an image and prints the difference in its spec.
#[track_caller]
pub(super) fn check(cases: &[&str], expected: Expect) {
    let plain = lines(&with("").expect("the project is valid").services[0]);
    let mut found = String::new();
    for case in cases {
        let lines: String = match with(case) {
            Ok(Specs {
                services, warnings, ..
            }) => {
                let lines = lines(&services[0])
                    .into_iter()
                    .filter(|it| !plain.contains(it));
                // Warnings without a location do not depend on the case.
                let warnings = warnings.iter().filter(|it| it.at.is_some());
                let warnings = warnings.map(|it| format!("warning: {it}"));
                lines
                    .chain(warnings)
                    .map(|it| format!("  {it}\n"))
                    .collect()
            }
            Err(problems) => format!("  error: {problems}\n"),
        };
        found += &format!("{case}\n{lines}");
    }
    expected.assert_eq(&found);
}

#[test]
fn modes_and_policies() {
    check(
        &[
            "deploy: {replicas: 0}",
            "deploy: {mode: global}",
            "deploy: {mode: global-job}",
            "deploy: {mode: replicated-job, replicas: 3}",
            "deploy: {mode: replicated-job, restart_policy: {condition: any, delay: 1s}}",
            "restart: 'no'",
            "deploy: {restart_policy: {window: 10s}}",
            "deploy: {update_config: {parallelism: 0, max_failure_ratio: 0.15}}",
            "deploy: {update_config: {parallelism: 99999999999}}",
            "deploy: {rollback_config: {order: start-first, failure_action: continue}}",
            "mem_limit: 64m\n    deploy: {resources: {reservations: {cpus: 0.5}}}",
        ],
        expect![[r#"
            deploy: {replicas: 0}
              mode.Replicated.replicas = 0
            deploy: {mode: global}
              mode = "Global"
            deploy: {mode: global-job}
              mode = "GlobalJob"
              task.restart.condition = "OnFailure"
            deploy: {mode: replicated-job, replicas: 3}
              mode.ReplicatedJob.completions = 3
              mode.ReplicatedJob.concurrent_max = 0
              task.restart.condition = "OnFailure"
            deploy: {mode: replicated-job, restart_policy: {condition: any, delay: 1s}}
              mode.ReplicatedJob.completions = 1
              mode.ReplicatedJob.concurrent_max = 0
              task.restart.delay.nanos = 0
              task.restart.delay.secs = 1
            restart: 'no'
              task.restart.condition = "Never"
            deploy: {restart_policy: {window: 10s}}
              task.restart.window.secs = 10
            deploy: {update_config: {parallelism: 0, max_failure_ratio: 0.15}}
              update.failure_ratio_max = 150000
              update.parallelism = 0
            deploy: {update_config: {parallelism: 99999999999}}
              update.parallelism = 4294967295
            deploy: {rollback_config: {order: start-first, failure_action: continue}}
              rollback.on_failure = "Continue"
              rollback.order = "StartFirst"
            mem_limit: 64m
                deploy: {resources: {reservations: {cpus: 0.5}}}
              task.limits.memory_bytes = 67108864
              task.reservations.cpu_nanos = 500000000
        "#]],
    );
}

#[test]
fn at_most_one_rejects_start_first() {
    let text = "services:\n  a:\n    image: a\n    x-at-most-one: true\n    deploy:\n      \
                update_config: {order: start-first}\n      rollback_config: {order: start-first}\n";
    expect![[r#"
        compose.yml:6:23: `start-first` runs two tasks at a time, which `x-at-most-one` forbids; use `stop-first`
        compose.yml:7:25: `start-first` runs two tasks at a time, which `x-at-most-one` forbids; use `stop-first`
    "#]].assert_eq(&shown(specs(&loaded(text, |_| {}))));
}

#[test]
fn one_writer_on_shared_storage_is_at_most_one_by_default() {
    let nas = "{type: bind, source: /mnt/nas, target: /data, bind: {x-volume-policy: shared}}";
    for (keys, is_at_most_one) in [
        ("volumes: ['nfs:/data']", true),
        (&format!("volumes: [{nas}]"), true),
        ("volumes: ['/srv/db:/data']", false),
        ("volumes: ['nfs:/data:ro']", false),
        ("volumes: ['nfs:/data', '/srv/config:/config']", false),
        ("volumes: ['nfs:/data', '/srv/{{.Node.ID}}:/config']", true),
        ("volumes: ['nfs:/data'], x-at-most-one: false", false),
        ("volumes: ['nfs:/data'], deploy: {replicas: 2}", false),
        (
            "volumes: ['nfs:/data'], deploy: {update_config: {order: start-first}}",
            true,
        ),
    ] {
        let volumes = "volumes: {nfs: {driver_opts: {type: nfs, device: ':/export'}}}";
        let text = format!("services: {{a: {{image: a, {keys}}}}}\n{volumes}\n");
        let specs = specs(&loaded(&text, |_| {})).expect("the project is valid");
        assert_eq!(specs.services[0].task.at_most_one, is_at_most_one, "{keys}");
    }
}

#[test]
fn dependencies() {
    check(
        &[
            "depends_on: [b]",
            "depends_on: {b: {condition: service_healthy, required: false}}",
            "links: [b, 'b:other', a]",
            "links: [b]\n    depends_on: {b: {condition: service_completed_successfully}}",
            "network_mode: host",
            "network_mode: none",
        ],
        expect![[r#"
            depends_on: [b]
              depends_on = [{"condition":"Started","required":true,"service":"demo_b"}]
            depends_on: {b: {condition: service_healthy, required: false}}
              depends_on = [{"condition":"Healthy","required":false,"service":"demo_b"}]
            links: [b, 'b:other', a]
              depends_on = [{"condition":"Started","required":true,"service":"demo_b"}]
              task.networks.demo_default.links.a = "demo_a"
              task.networks.demo_default.links.b = "demo_b"
              task.networks.demo_default.links.other = "demo_b"
            links: [b]
                depends_on: {b: {condition: service_completed_successfully}}
              depends_on = [{"condition":"CompletedSuccessfully","required":true,"service":"demo_b"}]
              task.networks.demo_default.links.b = "demo_b"
            network_mode: host
              task.container.hostname = null
              task.container.network = "Host"
              task.networks = {}
            network_mode: none
              task.container.network = "None"
              task.networks = {}
        "#]],
    );
}

#[test]
fn mounts() {
    check(
        &[
            "volumes: ['data:/a', 'own:/b:ro', 'there:/c', /d]",
            "volumes: ['/srv/x:/a:ro,rslave', '/var/run/docker.sock:/var/run/docker.sock']",
            "volumes: [./x:/a, '~/y:/b']",
            "volumes: [./x:/a]\n    deploy: {mode: global, placement: {constraints: [node.id==0000000000007]}}",
            "volumes: [{type: bind, source: ./x, target: /a, bind: {x-this-node: false}}]",
            "volumes: [{type: bind, source: /x, target: /a, bind: {x-this-node: true}}]",
            "tmpfs: /run:size=1m,mode=1777,noexec",
        ],
        expect![[r#"
            volumes: ['data:/a', 'own:/b:ro', 'there:/c', /d]
              task.container.mounts = [{"access":"ReadWrite","source":{"Volume":{"driver":null,"labels":{"com.docker.stack.namespace":"demo"},"name":"demo_data","nocopy":false,"options":{},"subpath":null}},"target":"/a"},{"access":"ReadOnly","source":{"Volume":{"driver":"nfs","labels":{"com.docker.stack.namespace":"demo","l":"m"},"name":"mine","nocopy":false,"options":{"o":"x"},"subpath":null}},"target":"/b"},{"access":"ReadWrite","source":{"Volume":{"driver":null,"labels":{},"name":"there","nocopy":false,"options":{},"subpath":null}},"target":"/c"},{"access":"ReadWrite","source":{"Volume":{"driver":null,"labels":{},"name":null,"nocopy":false,"options":{},"subpath":null}},"target":"/d"}]
            volumes: ['/srv/x:/a:ro,rslave', '/var/run/docker.sock:/var/run/docker.sock']
              task.container.mounts = [{"access":"ReadOnly","source":{"Bind":{"missing":"Create","path":"/srv/x","propagation":"RecursiveSlave","recursion":"Enabled"}},"target":"/a"},{"access":"ReadWrite","source":{"Bind":{"missing":"Create","path":"/var/run/docker.sock","propagation":null,"recursion":"Enabled"}},"target":"/var/run/docker.sock"}]
              warning: compose.yml:4:5: the Docker socket only shows this service the containers on its own node; choose the node with a constraint, or list the tasks of all nodes with `x-docker-api: all-nodes`
            volumes: [./x:/a, '~/y:/b']
              labels.skep.stack.directory = "/srv/my stack: one"
              task.container.mounts = [{"access":"ReadWrite","source":{"Bind":{"is_relative":true,"missing":"Create","path":"/srv/my stack: one/x","propagation":null,"recursion":"Enabled"}},"target":"/a"},{"access":"ReadWrite","source":{"Bind":{"is_relative":true,"missing":"Create","path":"/people/ann/y","propagation":null,"recursion":"Enabled"}},"target":"/b"}]
            volumes: [./x:/a]
                deploy: {mode: global, placement: {constraints: [node.id==0000000000007]}}
              labels.skep.stack.directory = "/srv/my stack: one"
              mode = "Global"
              task.constraints = ["node.id==0000000000007"]
              task.container.mounts = [{"access":"ReadWrite","source":{"Bind":{"is_relative":true,"missing":"Create","path":"/srv/my stack: one/x","propagation":null,"recursion":"Enabled"}},"target":"/a"}]
            volumes: [{type: bind, source: ./x, target: /a, bind: {x-this-node: false}}]
              task.container.mounts = [{"access":"ReadWrite","source":{"Bind":{"missing":"Create","path":"/srv/my stack: one/x","propagation":null,"recursion":"Enabled"}},"target":"/a"}]
            volumes: [{type: bind, source: /x, target: /a, bind: {x-this-node: true}}]
              labels.skep.stack.directory = "/srv/my stack: one"
              task.container.mounts = [{"access":"ReadWrite","source":{"Bind":{"is_relative":true,"missing":"Create","path":"/x","propagation":null,"recursion":"Enabled"}},"target":"/a"}]
            tmpfs: /run:size=1m,mode=1777,noexec
              task.container.mounts = [{"access":"ReadWrite","source":{"Tmpfs":{"mode":1023,"options":["noexec"],"size_bytes":1048576}},"target":"/run"}]
        "#]],
    );
}

#[test]
fn config_refs() {
    check(
        &[
            "configs: [c, {source: d, target: /etc/d, mode: 0400}]",
            "secrets: [s, {source: s, target: t, uid: '5', gid: '6'}]",
            "secrets: [{source: s, uid: root}]",
        ],
        expect![[r#"
            configs: [c, {source: d, target: /etc/d, mode: 0400}]
              task.container.config_refs = [{"file":0,"gid":0,"kind":"Config","mode":292,"name":"demo_c","target":"/c","uid":0},{"file":0,"gid":0,"kind":"Config","mode":256,"name":"d","target":"/etc/d","uid":0}]
            secrets: [s, {source: s, target: t, uid: '5', gid: '6'}]
              task.container.config_refs = [{"file":0,"gid":0,"kind":"Secret","mode":292,"name":"other","target":"s","uid":0},{"file":0,"gid":6,"kind":"Secret","mode":292,"name":"other","target":"t","uid":5}]
            secrets: [{source: s, uid: root}]
              error: compose.yml:4:27: `uid` must be a number, not `root`
        "#]],
    );
}

#[test]
fn devices_and_generic_resources() {
    check(
        &[
            "gpus: all",
            "deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}",
            "deploy: {resources: {reservations: {generic_resources: \
             [{discrete_resource_spec: {kind: gpu, value: 2}}]}}}",
        ],
        expect![[r#"
            gpus: all
              task.container.kernel.device_requests = [{"capabilities":["gpu"],"choice":"All","driver":null,"options":{}}]
            deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}
              task.container.kernel.device_requests = [{"capabilities":["gpu"],"choice":{"Count":2},"driver":null,"options":{}}]
            deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]}}}
              task.generic.gpu = 2
        "#]],
    );
}

#[test]
fn warnings_and_volume_policies() {
    let text = "services: {a: {image: a, networks: [n]}}\nnetworks: {n: {enable_ipv4: false}}\n";
    let strict = loaded(text, |it| it.strictness = Strictness::Strict);
    expect![[r#"
        compose.yml:2:16: `enable_ipv4: false` is ignored: every network has IPv4 addresses
    "#]]
    .assert_eq(&shown(specs(&strict)));
    let text = "services: {a: {image: a, volumes: ['v:/v']}}\nvolumes:\n  v:\n    \
                x-volume-policy: strict\n";
    expect![[r#"
        demo_a of a
          labels.com.docker.stack.image = "a"
          labels.com.docker.stack.namespace = "demo"
          on_unhealthy = "Keep"
          stack = "demo"
          task.container.hostname = "a-{{.Task.Slot}}"
          task.container.labels.com.docker.stack.namespace = "demo"
          task.container.mounts = [{"access":"ReadWrite","source":{"Volume":{"driver":null,"labels":{"com.docker.stack.namespace":"demo"},"name":"demo_v","nocopy":false,"options":{},"subpath":null}},"target":"/v"}]
          task.networks.demo_default.aliases = ["a"]
          task.networks.demo_default.driver_options = {}
          task.networks.demo_default.ipv4_address = null
          task.networks.demo_default.ipv6_address = null
          task.networks.demo_default.links = {}
          task.networks.demo_default.priority = 0
          task.volume_policies.demo_v = "Strict"
        network demo_default
          labels.com.docker.stack.namespace = "demo"
          stack = "demo"
    "#]].assert_eq(&shown(specs(&loaded(text, |_| {}))));
}

#[test]
fn invalid_names() {
    let long = "x".repeat(60);
    let text = format!(
        "services:\n  {long}:\n    image: a\n    volumes: ['v:/v', 'w:/w']\n    \
         configs: [c]\n    secrets: [s]\n  b: {{image: b, depends_on: [{long}]}}\nvolumes:\n  v:\n    \
         name: a/b\n  w: {{external: {{name: x}}}}\nconfigs:\n  c:\n    name: c d\n    content: c\n\
         secrets: {{s: {{file: s, name: -s}}}}\n"
    );
    let loaded = loaded(&text, |_| {});
    expect![[r#"
        compose.yml:14:5: `c d` is not a valid config name: only letters, digits, `-`, `_` and `.` are allowed
        compose.yml:16:24: `-s` is not a valid secret name: it must begin and end with a letter or a digit"#]].assert_eq(&spec::configs(&loaded).expect_err("the names are invalid").to_string());
    expect![[r#"
        compose.yml:2:3: `demo_xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx…` is not a valid service name: it is longer than 63 characters
        compose.yml:10:5: `a/b` is not a valid volume name; use at least two letters, digits, `_`, `.` or `-`
        compose.yml:11:3: `x` is not a valid volume name; use at least two letters, digits, `_`, `.` or `-`
    "#]].assert_eq(&shown(specs(&loaded)));
}

#[test]
fn placeholders_are_kept_for_the_node() {
    let service = "services:\n  a:\n    image: a\n    hostname: '{{.Node.Hostname}}'\n    \
                   environment:\n      - 'ZONE={{index .Service.Labels \"zone\"}}'\n    \
                   volumes: ['/srv/{{.Task.Slot}}:/s', 'v:/v']\nvolumes:\n  v:\n    \
                   name: 'data-{{.Task.Slot}}'\n";
    let plain = specs(&loaded(service, |_| {})).expect("the project is valid");
    let lines = lines(&plain.services[0])
        .into_iter()
        .filter(|it| it.contains("{{"));
    expect![[r#"
        task.container.env = ["ZONE={{index .Service.Labels \"zone\"}}"]
        task.container.hostname = "{{.Node.Hostname}}"
        task.container.mounts = [{"access":"ReadWrite","source":{"Bind":{"missing":"Create","path":"/srv/{{.Task.Slot}}","propagation":null,"recursion":"Enabled"}},"target":"/s"},{"access":"ReadWrite","source":{"Volume":{"driver":null,"labels":{"com.docker.stack.namespace":"demo"},"name":"data-{{.Task.Slot}}","nocopy":false,"options":{},"subpath":null}},"target":"/v"}]"#]].assert_eq(&lines.collect::<Vec<_>>().join("\n"));
    let held = format!("{service}    x-volume-policy: strict\n");
    assert!(specs(&loaded(&held, |_| {})).is_ok());
}

#[test]
fn declared_configs_and_secrets() {
    let text = "services: {a: {image: a, configs: [c, d, e], secrets: [s, t]}}\n\
                configs: {c: {content: x}, d: {external: {name: there}}, \
                e: {file: ./e, labels: {a: b}}, unused: {file: u}}\n\
                secrets: {s: {environment: TAG}, t: {file: t, name: own}}\n";
    let configs = spec::configs(&loaded(text, |_| {})).expect("the project is valid");
    let lines: Vec<String> = configs.iter().map(|it| format!("{it:?}\n")).collect();
    expect![[r#"
        DeclaredConfig { kind: Config, name: Name("demo_c"), labels: {"com.docker.stack.namespace": "demo"}, content: Inline(Secret(…)) }
        DeclaredConfig { kind: Config, name: Name("demo_e"), labels: {"a": "b", "com.docker.stack.namespace": "demo"}, content: File("/srv/my stack: one/e") }
        DeclaredConfig { kind: Secret, name: Name("demo_s"), labels: {"com.docker.stack.namespace": "demo"}, content: Environment { variable: "TAG", value: Secret(…) } }
        DeclaredConfig { kind: Secret, name: Name("own"), labels: {"com.docker.stack.namespace": "demo"}, content: File("/srv/my stack: one/t") }
    "#]].assert_eq(&lines.concat());
}

#[test]
fn a_secret_with_a_source_is_not_generated() {
    let text = "services: {a: {image: a, secrets: [s]}}\n\
                secrets: {s: {x-generate: password, file: s}}\n";

    let configs = spec::configs(&loaded(text, |_| {})).expect("the project is valid");
    assert!(matches!(
        configs[0].content,
        compose::model::Content::File(_)
    ));
}

#[test]
fn other_spellings_that_docker_accepts_have_the_same_meaning() {
    let converted = |service: &str| {
        let text = format!("services: {{a: {{image: a, {service}}}}}");
        shown(specs(&loaded(&text, |_| {})))
    };

    for (unusual, usual) in [
        ("network_mode: default", "networks: [default]"),
        ("ports: [{target: 1, protocol: UDP}]", "ports: [1/udp]"),
        ("expose: [1/UDP]", "expose: [1/udp]"),
    ] {
        assert_eq!(converted(unusual), converted(usual));
    }
}

#[test]
fn the_settings_of_an_external_network_are_only_a_warning() {
    let text = "services: {a: {image: a}}\nnetworks: {default: {external: true, driver: overlay}}";
    let warnings = loaded(text, |_| {}).warnings;
    assert_eq!(warnings[0].text, "`driver` is ignored with `external`");
}
