//! Files from public collections that mean here what they mean under `docker compose`.

use crate::specs::specs;
use crate::support::{MemoryFiles, request};
use common::service::{RestartCondition, ServiceSpec, TaskSpec};
use compose::Loaded;

fn load(text: &str) -> Loaded {
    let files = MemoryFiles::of(&[("compose.yml", text)]);
    compose::load(&request(&["compose.yml"]), &files).unwrap_or_else(|it| panic!("{it}"))
}

/// Returns the task of each service, in the order of their names.
fn tasks(loaded: &Loaded) -> Vec<TaskSpec> {
    let mut services: Vec<ServiceSpec> = specs(loaded).expect("it is valid").services;
    services.sort_by(|a, b| a.name.cmp(&b.name));
    services
        .iter()
        .map(|it| TaskSpec::clone(&it.task))
        .collect()
}

#[test]
fn a_closing_bracket_may_be_in_the_column_of_its_key() {
    let brackets = "services:
  a:
    image: a
    command: [
      one,
      two
    ]
    environment: {
      A: b
    }
    entrypoint:
      - |
        [
        ]
";
    let lines = r#"services: {a: {image: a, command: [one, two], environment: {A: b}, entrypoint: ["[\n]\n"]}}"#;
    assert_eq!(tasks(&load(brackets)), tasks(&load(lines)));
}

#[test]
fn further_lines_of_a_quoted_text_need_no_indentation() {
    let several_lines = r#"services:
  a:
    image: a
    command:
      - "one \"é\"
      two

  three"
      - 'it''s
      four'
    user: "fi\
    ve"
"#;
    let one_line =
        r#"services: {a: {image: a, command: ["one \"é\" two\nthree", "it's four"], user: five}}"#;
    assert_eq!(tasks(&load(several_lines)), tasks(&load(one_line)));
}

#[test]
fn further_words_of_a_shell_check_become_its_arguments() {
    let service = |test: &str| {
        load(&format!(
            "services: {{a: {{image: a, healthcheck: {{test: {test}}}}}}}"
        ))
    };
    let given = service("[CMD-SHELL, pg_isready, -d, db]");

    assert_eq!(
        tasks(&given),
        tasks(&service("[CMD, /bin/sh, -c, pg_isready, -d, db]"))
    );
    assert!(
        given.warnings[0]
            .to_string()
            .contains("runs only `pg_isready`")
    );
}

#[test]
fn a_repeated_mount_counts_once() {
    let loaded = load("services: {a: {image: a, volumes: [/a:/a, /b:/b, /a:/a]}}");
    assert_eq!(tasks(&loaded)[0].container.mounts.len(), 2);
}

#[test]
fn the_templates_of_other_programs_are_left_to_them() {
    for (given, expected) in [
        (
            "{{ .GatewayID }}/{{.Task.Slot}}",
            r#"{{"{{"}} .GatewayID }}/{{.Task.Slot}}"#,
        ),
        ("a{{b", r#"a{{"{{"}}b"#),
        (r#"{{"{{"}}"#, r#"{{"{{"}}"#),
        ("{{.Task.Sloth}}", "{{.Task.Sloth}}"),
    ] {
        let loaded = load(&format!(
            "services: {{a: {{image: a, environment: ['A={given}']}}}}"
        ));
        assert_eq!(tasks(&loaded)[0].container.env, [format!("A={expected}")]);
    }
}

#[test]
fn a_service_whose_completion_is_awaited_runs_once() {
    let loaded = load(
        "services:
  a: {image: a}
  b: {image: a, restart: on-failure}
  c: {image: a}
  d:
    image: a
    depends_on:
      a: {condition: service_completed_successfully}
      b: {condition: service_completed_successfully}
      c: {condition: service_started}
",
    );

    use RestartCondition::{Any, Never, OnFailure};
    let conditions: Vec<_> = tasks(&loaded)
        .iter()
        .map(|it| it.restart.condition)
        .collect();
    assert_eq!(conditions, [Never, OnFailure, Any, Any]);
}

#[test]
fn a_sidecar_depends_on_the_owner_of_its_network() {
    for mode in ["service:vpn", "container:gluetun"] {
        let loaded = load(&format!(
            "services:
  app: {{image: a, network_mode: '{mode}'}}
  vpn: {{image: a, container_name: gluetun}}"
        ));
        let services = specs(&loaded).expect("it is valid").services;

        let vpn = &services[1].name;
        assert_eq!(services[0].task.container.network.owner(), Some(vpn));
        assert_eq!(services[0].depends_on[0].service, *vpn);
    }
}

#[test]
fn volumes_from_shares_mounts_and_names_the_anonymous_ones() {
    let given = load(
        "services:
  a: {image: a, volumes_from: ['b:ro'], volumes: ['/own:/logs']}
  b: {image: a, volumes_from: [c]}
  c: {image: a, volumes: [/var/www, '/srv/logs:/logs']}",
    );
    let expected = load(
        "services:
  a: {image: a, volumes: ['/own:/logs', 'c-anonymous-var-www:/var/www:ro']}
  b: {image: a, volumes: ['c-anonymous-var-www:/var/www', '/srv/logs:/logs']}
  c: {image: a, volumes: ['c-anonymous-var-www:/var/www', '/srv/logs:/logs']}
volumes: {c-anonymous-var-www: {}}",
    );
    assert_eq!(tasks(&given), tasks(&expected));
}

#[test]
fn the_documents_of_a_file_are_merged() {
    let given = load(
        "services: {a: {image: a, dns: '', environment: [A=1]}}
---
services: {a: {environment: {B: 2}}}
---",
    );
    let expected = load("services: {a: {image: a, environment: [A=1, B=2]}}");
    assert_eq!(tasks(&given), tasks(&expected));
}

#[test]
fn a_sidecar_needs_an_owner_with_one_network() {
    let loaded = load(
        "services:
  app: {image: a, network_mode: 'service:vpn', x-before-update: migrate}
  vpn: {image: a, x-before-update: migrate}
  probe: {image: a, network_mode: 'service:web'}
  web: {image: a, deploy: {replicas: 2}}
  lost: {image: a, network_mode: 'service:vpm'}",
    );
    let problems = specs(&loaded).expect_err("it is invalid").to_string();

    for expected in [
        "`web` has several replicas",
        "`vpn` has `x-before-update` too",
        "no such service: `vpm`",
    ] {
        assert!(problems.contains(expected), "{problems}");
    }
}
