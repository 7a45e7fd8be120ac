//! Invalid files and their error messages.

use crate::support::{DIRECTORY, MemoryFiles, request};
use std::path::{Path, PathBuf};

/// (description, file, errors)
const CASES: &[(&str, &str, &str)] = &[
    ("empty", "", "compose.yml: the file is empty"),
    (
        "only a comment",
        "# nothing\n",
        "compose.yml: the file is empty",
    ),
    (
        "a list",
        "- a\n",
        "compose.yml:1:1: a compose file must be a mapping, not a list; define services under `services:`",
    ),
    (
        "one word",
        "services",
        "compose.yml:1:1: a compose file must be a mapping, not a single value; define services under `services:`",
    ),
    (
        "no services",
        "volumes: {a: }",
        "compose.yml:1:1: the compose file defines no services; add them under `services:`",
    ),
    (
        "services as a list",
        "services: [a]",
        "compose.yml:1:11: `services` must be a mapping, not a list",
    ),
    (
        "a service as text",
        "services: {a: b}",
        "compose.yml:1:15: a service must be a mapping, not a single value",
    ),
    (
        "no image",
        "services: {a: {command: x}}",
        "compose.yml:1:12: service `a` has no `image`",
    ),
    (
        "a bad image",
        "services: {a: {image: 'A B'}}",
        "compose.yml:1:23: `A B` is not an image reference: only letters, digits and `-_./:@+` are allowed",
    ),
    (
        "a bad service name",
        "services: {'a b': {image: a}}",
        "compose.yml:1:12: `a b` is not a valid service name: only letters, digits, `-`, `_` and `.` are allowed",
    ),
    (
        "an unknown key",
        "services: {a: {image: a, enviroment: {}}}",
        "compose.yml:1:26: unknown key `enviroment` in a service; did you mean `environment`?",
    ),
    (
        "no allowed clients",
        "services: {a: {image: a, x-domain: {name: a.example, allow: []}}}",
        "compose.yml:1:36: `allow` is empty: give it a value, or remove it",
    ),
    (
        "allow without a value",
        "services: {a: {image: a, x-domain: {name: a.example, allow: }}}",
        "compose.yml:1:36: `allow` is empty: give it a value, or remove it",
    ),
    (
        "an empty path",
        "services: {a: {image: a, x-domain: {name: a.example, path: ''}}}",
        "compose.yml:1:36: `path` is empty: give it a value, or remove it",
    ),
    (
        "no allowed sources",
        "services: {a: {image: a, ports: [{target: 80, x-allow-from: []}]}}",
        "compose.yml:1:61: `x-allow-from` is empty; list the subnets, or remove the key to allow all clients",
    ),
    (
        "a bad allowed source",
        "services: {a: {image: a, ports: [{target: 80, x-allow-from: [lan]}]}}",
        "compose.yml:1:62: `lan` is not a subnet such as 10.1.0.0/16",
    ),
    (
        "allowed sources beside the ports",
        "services: {a: {image: a, x-allow-from: [10.0.0.0/8]}}",
        "compose.yml:1:26: `x-allow-from` is not supported: set it in an item of `ports`, beside `target` and `published`",
    ),
    (
        "an unknown top key",
        "servces: {a: {image: a}}",
        "compose.yml:1:1: unknown key `servces` in a compose file; did you mean `services`?",
    ),
    (
        "services of a version 1 file",
        "web: {image: a}\nservice: {build: .}\n",
        "compose.yml:1:1: unknown key `web` in a compose file; to define a service, put it under `services:`\ncompose.yml:2:1: unknown key `service` in a compose file; to define a service, put it under `services:`",
    ),
    (
        "ulimits in the syntax of the command line",
        "services: {a: {image: a, ulimits: {nofile: '10:20', nproc: many}}}",
        "compose.yml:1:44: ulimit `nofile` must be a number or a mapping with `soft` and `hard`, not `10:20`; write {soft: 10, hard: 20}\ncompose.yml:1:60: ulimit `nproc` must be a number or a mapping with `soft` and `hard`, not `many`; write {soft: 1024, hard: 2048}",
    ),
    (
        "a key in the wrong place",
        "services: {a: {image: a, replicas: 2}}",
        "compose.yml:1:26: unknown key `replicas` in a service; it belongs in `deploy`",
    ),
    (
        "a key of the service in `deploy`",
        "services: {a: {image: a, deploy: {image: x}}}",
        "compose.yml:1:35: unknown key `image` in `deploy`; it belongs in a service",
    ),
    (
        "a key in another spelling",
        "services: {a: {image: a, Working-Dir: /}}",
        "compose.yml:1:26: unknown key `Working-Dir` in a service; did you mean `working_dir`?",
    ),
    (
        "an unknown key without a suggestion",
        "services: {a: {image: a, zzzzzzzz: 1}}",
        "compose.yml:1:26: unknown key `zzzzzzzz` in a service",
    ),
    (
        "a refused key",
        "services: {a: {image: a, credential_spec: {file: b}}}",
        "compose.yml:1:26: `credential_spec` is not supported: it only applies to Windows containers",
    ),
    (
        "a tab",
        "services:\n\ta: {image: a}\n",
        "compose.yml:2:2: this line is indented with a tab; use spaces",
    ),
    (
        "a tab after spaces",
        "services:\n  a:\n  \timage: a\n",
        "compose.yml:3:4: this line is indented with a tab; use spaces",
    ),
    (
        "a missing closing bracket",
        "services: {a: [",
        "compose.yml:2:1: missing value or closing bracket",
    ),
    (
        "a missing closing quote, before another quoted text",
        "services:\n  a:\n    image: \"a\n    user: \"b\"\n",
        "compose.yml:3:12: missing closing quote",
    ),
    (
        "a missing closing quote",
        "services: {a: {image: \"a}}\n",
        "compose.yml:1:23: missing closing quote",
    ),
    (
        "bad indentation",
        "services:\n  a:\n    image: a\n   command: b\n",
        "compose.yml:4:4: wrong indentation; align this line with the lines around it",
    ),
    (
        "an unknown anchor",
        "services:\n  a: *gone\n",
        "compose.yml:2:6: unknown anchor; define it above with &NAME",
    ),
    (
        "an alias in its own anchor",
        "a: &a [*a]\n",
        "compose.yml:1:8: this alias is inside its own anchor",
    ),
    (
        "a duplicate key",
        "services:\n  a: {image: a}\n  a: {image: b}\n",
        "compose.yml:3:3: duplicate key `a`; it is already defined in line 2",
    ),
    (
        "a key that is a list",
        "services: {[a]: {image: a}}",
        "compose.yml:1:12: a key must be a single value, not a list",
    ),
    (
        "a merge of text",
        "services: {a: {<<: b, image: a}}",
        "compose.yml:1:16: `<<` must be a mapping or a list of mappings; for example `<<: *name`",
    ),
    (
        "an unknown key in a second document",
        "services: {a: {image: a}}\n---\nb: c\n",
        "compose.yml:3:1: unknown key `b` in a compose file",
    ),
    (
        "a bad port",
        "services: {a: {image: a, ports: ['80:x']}}",
        "compose.yml:1:34: `80:x` is not a valid port mapping; write [IP:][PUBLISHED:]TARGET[/tcp|udp|sctp] with ports from 1 to 65535 or ranges such as 8000-8010",
    ),
    (
        "a port too large",
        "services: {a: {image: a, ports: [70000, '1:2:3:4:5']}}",
        "compose.yml:1:34: `70000` is not a valid port mapping; write [IP:][PUBLISHED:]TARGET[/tcp|udp|sctp] with ports from 1 to 65535 or ranges such as 8000-8010\ncompose.yml:1:41: `1:2:3:4:5` is not a valid port mapping; write [IP:][PUBLISHED:]TARGET[/tcp|udp|sctp] with ports from 1 to 65535 or ranges such as 8000-8010",
    ),
    (
        "port zero",
        "services: {a: {image: a, ports: [{target: 0}]}}",
        "compose.yml:1:43: `target` must be a port from 1 to 65535, not `0`",
    ),
    (
        "port ranges of different lengths",
        "services: {a: {image: a, ports: ['1-3:1-2']}}",
        "compose.yml:1:34: the published range has 3 ports, but the container range has 2; both ranges must have the same length",
    ),
    (
        "a reversed port range",
        "services: {a: {image: a, ports: ['3-1:3-1']}}",
        "compose.yml:1:34: `3-1:3-1` is not a valid port mapping; write [IP:][PUBLISHED:]TARGET[/tcp|udp|sctp] with ports from 1 to 65535 or ranges such as 8000-8010",
    ),
    (
        "too many ports",
        "services: {a: {image: a, ports: ['1-65535:1-65535']}}",
        "compose.yml:1:34: the service publishes more than 1024 ports",
    ),
    (
        "a port without target",
        "services: {a: {image: a, ports: [{published: 80}]}}",
        "compose.yml:1:34: a port needs a `target`, the port in the container",
    ),
    (
        "a bad volume",
        "services: {a: {image: a, volumes: ['a:b', '/a:/b:/c:/d', '/a:/b:xy']}}",
        "compose.yml:1:36: `a:b` is not a valid volume: the target must be an absolute path; write [SOURCE:]TARGET[:MODE]; paths that contain colons need the long syntax\ncompose.yml:1:43: `/a:/b:/c:/d` is not a valid volume: too many colons; write [SOURCE:]TARGET[:MODE]; paths that contain colons need the long syntax\ncompose.yml:1:58: `/a:/b:xy` is not a valid volume: unknown mode `xy`; write [SOURCE:]TARGET[:MODE]; paths that contain colons need the long syntax",
    ),
    (
        "an undeclared volume",
        "services: {a: {image: a, volumes: ['dta:/b']}}\nvolumes: {data: }",
        "compose.yml:1:36: undefined volume `dta`; did you mean `data`?",
    ),
    (
        "a relative path without `./`",
        "services: {a: {image: a, volumes: ['src/x:/b']}}",
        "compose.yml:1:36: undefined volume `src/x`; for a relative path, write `./src/x`",
    ),
    (
        "an undeclared network",
        "services: {a: {image: a, networks: [n]}}",
        "compose.yml:1:37: undefined network `n`; define it under the top-level `networks`",
    ),
    (
        "an undeclared secret",
        "services: {a: {image: a, secrets: [s]}}",
        "compose.yml:1:36: undefined secret `s`; define it under the top-level `secrets`",
    ),
    (
        "a secret without a source",
        "services: {a: {image: a, secrets: [s]}}\nsecrets: {s: }",
        "compose.yml:2:11: `s` needs exactly one source for its content; set `file`, `environment`, `content` or `external: true`",
    ),
    (
        "a secret from an unset variable",
        "services: {a: {image: a, secrets: [s]}}\nsecrets: {s: {environment: GONE}}",
        "compose.yml:2:28: variable `GONE` is not set; it must hold the content of `s`",
    ),
    (
        "external with settings",
        "services: {a: {image: a, volumes: ['v:/v']}}\nvolumes: {v: {external: true, driver: x}}",
        "compose.yml:2:31: `driver` cannot be used with `external`; only `name` is allowed with `external`",
    ),
    (
        "a bad duration",
        "services: {a: {image: a, stop_grace_period: 10}}",
        "compose.yml:1:45: `stop_grace_period`: `10` is not a duration such as 10s, 1m30s or 500ms",
    ),
    (
        "a bad size",
        "services: {a: {image: a, mem_limit: 10x, shm_size: []}}",
        "compose.yml:1:37: `mem_limit`: `10x` is not a size such as 64m, 1.5g or 1GiB\ncompose.yml:1:52: `shm_size` must be a single value, not a list",
    ),
    (
        "a bad number",
        "services: {a: {image: a, deploy: {replicas: -1}}}",
        "compose.yml:1:45: `replicas` must be a whole number in the allowed range, not `-1`",
    ),
    (
        "a bad flag",
        "services: {a: {image: a, tty: maybe}}",
        "compose.yml:1:31: `tty` must be true or false, not `maybe`",
    ),
    (
        "a bad choice",
        "services: {a: {image: a, deploy: {mode: all}}}",
        "compose.yml:1:41: `mode` must be one of replicated, global, replicated-job, global-job, not `all`",
    ),
    (
        "a bad mode of a file",
        "services: {a: {image: a, configs: [{source: c, mode: 99999}]}}\nconfigs: {c: {content: x}}",
        "compose.yml:1:54: `mode` must be an octal number such as 0440, not `99999`",
    ),
    (
        "a bad constraint",
        "services: {a: {image: a, deploy: {placement: {constraints: [zone=west]}}}}",
        "compose.yml:1:61: constraint `zone=west` has no `==` or `!=`, as in `node.labels.zone==west`",
    ),
    (
        "a global with replicas",
        "services: {a: {image: a, deploy: {mode: global, replicas: 2}}}",
        "compose.yml:1:59: `replicas` is not allowed in global mode, which runs one task per node; remove `replicas` or use `mode: replicated`",
    ),
    (
        "two different limits",
        "services: {a: {image: a, mem_limit: 1m, deploy: {resources: {limits: {memory: 2m}}}}}",
        "compose.yml:1:37: `mem_limit` and `deploy.resources.limits.memory` have different values; remove `mem_limit`",
    ),
    (
        "a command with an unclosed quote",
        "services: {a: {image: a, command: \"it's\"}}",
        "compose.yml:1:35: `command`: missing closing single quote",
    ),
    (
        "a mapping for text",
        "services: {a: {image: {a: b}, command: {a: b}, labels: text}}",
        "compose.yml:1:23: `image` must be a single value, not a mapping\ncompose.yml:1:40: `command` must be a string or a list of strings, not a mapping\ncompose.yml:1:56: `labels` must be a mapping of names to values, not `text`",
    ),
    (
        "a required variable",
        "services: {a: {image: '${GONE:?say which}'}}",
        "compose.yml:1:23: required variable `GONE` is not set or is empty: say which",
    ),
    (
        "a missing closing brace",
        "services: {a: {image: '${GONE'}}",
        "compose.yml:1:23: missing closing brace in `${GONE`",
    ),
    (
        "an invalid variable expression",
        "services: {a: {image: '${A/b}'}}",
        "compose.yml:1:23: invalid interpolation format `${A/b}`; use ${A}, ${A:-default}, ${A:?error}, ${A:+replacement}, or $$ for a literal $",
    ),
    (
        "depends on itself",
        "services: {a: {image: a, depends_on: [a]}}",
        "compose.yml:1:39: circular dependency between services: `a → a`",
    ),
    (
        "a dependency cycle",
        "services:\n  a: {image: a, depends_on: [b]}\n  b: {image: b, depends_on: [c]}\n  c: {image: c, depends_on: [b]}\n",
        "compose.yml:4:30: circular dependency between services: `b → c → b`",
    ),
    (
        "a dependency cycle through a link",
        "services: {a: {image: a, links: [b]}, b: {image: b, depends_on: [a]}}",
        "compose.yml:1:66: circular dependency between services: `a → b → a`",
    ),
    (
        "depends on an unknown service",
        "services: {web: {image: a, depends_on: [bd]}, db: {image: b}}",
        "compose.yml:1:41: no such service: `bd`; did you mean `db`?",
    ),
    (
        "extends itself",
        "services: {a: {extends: a, image: a}}",
        "compose.yml:1:25: circular reference in `extends`: `a → a`",
    ),
    (
        "circular extends",
        "services: {a: {extends: b}, b: {extends: {service: a}}}",
        "compose.yml:1:42: circular reference in `extends`: `a → b → a`",
    ),
    (
        "extends an unknown service",
        "services: {a: {extends: basis}, base: {image: a}}",
        "compose.yml:1:25: cannot extend service `basis`: no such service",
    ),
    (
        "extends a missing file",
        "services: {a: {extends: {file: gone.yml, service: a}}}",
        "compose.yml:1:25: cannot read `gone.yml`: no such file or directory",
    ),
    (
        "extends without a service",
        "services: {a: {extends: []}}",
        "compose.yml:1:25: `extends` needs a service name; write `extends: {service: NAME}`; add `file: FILE` for another file",
    ),
    (
        "includes itself",
        "include: [compose.yml]\nservices: {a: {image: a}}",
        "compose.yml:1:11: circular `include`: `compose.yml` includes itself",
    ),
    (
        "includes a missing file",
        "include: [gone.yml]",
        "compose.yml:1:11: cannot read `gone.yml`: no such file or directory",
    ),
    (
        "includes a mapping",
        "include: {path: a}",
        "compose.yml:1:10: cannot read `a`: no such file or directory",
    ),
    (
        "a missing env file",
        "services: {a: {image: a, env_file: gone.env}}",
        "compose.yml:1:36: cannot read `gone.env`: no such file or directory",
    ),
    (
        "an invalid env file",
        "{services: {a: {image: a, env_file: compose.yml}}}",
        "compose.yml:1:1: this is not a valid variable name; write NAME=value, or start a comment with #",
    ),
    (
        "a bad health check",
        "services: {a: {image: a, healthcheck: {test: [curl, x]}}}",
        "compose.yml:1:46: `test` must start with CMD, CMD-SHELL or NONE; for example [\"CMD-SHELL\", \"curl -f localhost\"]",
    ),
    (
        "a bad host",
        "services: {a: {image: a, extra_hosts: [nowhere]}}",
        "compose.yml:1:40: `nowhere` is not a valid extra host; write HOST:IP or HOST:host-gateway",
    ),
    (
        "a bad subnet",
        "services: {a: {image: a}}\nnetworks: {default: {ipam: {config: [{subnet: 10.0.0.0/99}]}}}",
        "compose.yml:2:47: `10.0.0.0/99` is not a subnet such as 10.1.0.0/16",
    ),
    (
        "a bad tag",
        "services: !<tag:a {a: {image: a}}",
        "compose.yml:1:11: invalid YAML: while scanning a verbatim tag, did not find the expected '>'",
    ),
    (
        "a line break in an image",
        "services: {a: {image: \"a\\nb\"}}",
        "compose.yml:1:23: `a�b` is not an image reference: only letters, digits and `-_./:@+` are allowed",
    ),
    (
        "a profile without a list",
        "services: {a: {image: a, profiles: b}}",
        "compose.yml:1:36: `profiles` must be a list, not `b`",
    ),
    (
        "variables as mappings in a list",
        "services: {a: {image: a, environment: [A: b]}}",
        "compose.yml:1:40: expected NAME=value, not a mapping",
    ),
    (
        "an unknown tag",
        "services: !reste {a: {image: a}}",
        "compose.yml:1:11: unknown YAML tag `reste`; use `!reset` or `!override`",
    ),
    (
        "a control character",
        "services: {a: {image: \"a\u{1b}[31m\"}}",
        "compose.yml:1:25: control characters are not allowed",
    ),
    (
        "an escaped control character",
        "services: {a: {image: \"a\\e[31m\"}}",
        "compose.yml:1:23: `a�[31m` is not an image reference: only letters, digits and `-_./:@+` are allowed",
    ),
];

pub(crate) fn problems(bytes: &[u8]) -> String {
    let path = Path::new(DIRECTORY).join("compose.yml");
    let files = MemoryFiles([(path, bytes.to_vec())].into());
    let mut request = request(&["compose.yml"]);
    request.files = vec![PathBuf::from("compose.yml")];
    match compose::load(&request, &files) {
        Ok(_) => "(no problem)".to_owned(),
        Err(problems) => problems.to_string(),
    }
}

#[test]
fn each_file_has_its_error() {
    let wrong: Vec<String> = CASES
        .iter()
        .map(|(case, file, expected)| (case, problems(file.as_bytes()), expected))
        .filter(|(_, found, expected)| found != *expected)
        .map(|(case, found, _)| format!("{case}:\n{found}"))
        .collect();
    assert!(
        wrong.is_empty(),
        "{} cases differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    assert!(CASES.len() >= 50, "the table has lost cases");
}

#[test]
fn the_number_of_errors_is_limited() {
    let services: String = (0..100)
        .map(|n| format!("  s{n:03}: {{command: a}}\n"))
        .collect();
    let text = problems(format!("services:\n{services}").as_bytes());
    assert_eq!(text.lines().count(), 21);
    assert_eq!(text.lines().last(), Some("and 80 more"));
}
