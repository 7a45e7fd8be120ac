//! Tests of placeholder expansion.

use super::*;
use crate::container::{Access, BindMount, Mount, VolumeMount};
use crate::service::TaskSpec;
use crate::task::{DesiredState, Slot};
use crate::{NodeId, ServiceId, TaskId};
use std::assert_matches;

fn assignment() -> Assignment {
    let container = ContainerSpec::of_image("redis".parse().expect("an image"));
    let labels = [("zone", "west"), ("com.docker.stack.namespace", "shop")];
    Assignment {
        task: TaskId(1),
        service: ServiceId(4),
        service_name: "shop_web".to_owned(),
        service_labels: labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        slot: Slot::Replica(2),
        node: NodeId(3),
        desired: DesiredState::Running,
        target_ports: Vec::new(),
        was_running: false,
        is_job: false,
        keeps_unhealthy: false,
        image_volumes: [].into(),
        required_volumes: Default::default(),
        volume_instances: Default::default(),
        accepted_writers: Default::default(),
        data_lease: None,
        created_at: Default::default(),
        network_container: None,
        addresses: [].into(),
        spec: Arc::new(TaskSpec::of_container(container)),
    }
}

fn context(machine: &str) -> PlaceholderContext {
    let platform = Platform::from_machine("linux", machine);
    PlaceholderContext {
        node_name: "rasp11".to_owned(),
        platform,
    }
}

#[test]
fn placeholders_are_expanded() {
    let cases = [
        ("", ""),
        ("a {{- .Task.Slot -}}\n b", "a2b"),
        (r#"{{if eq .Task.Slot "2"}}a{{else}}b{{end}}c"#, "ac"),
        (
            r#"{{if ne .Task.Slot "2"}}a{{else if eq .Task.Slot "2"}}b{{else}}c{{end}}"#,
            "b",
        ),
        (
            r#"{{if eq .Task.Slot "1"}}{{if eq .Task.Slot "3"}}a{{else}}b{{end}}{{end}}"#,
            "",
        ),
        ("plain }} text", "plain }} text"),
        ("{{.Service.ID}}", "0000000000004"),
        ("{{.Service.Name}}", "shop_web"),
        ("{{.Service.Labels.zone}}", "west"),
        ("{{index .Service.Labels \"zone\"}}", "west"),
        (
            "{{ index  .Service.Labels `com.docker.stack.namespace` }}",
            "shop",
        ),
        ("<{{index .Service.Labels \"nothing\"}}>", "<>"),
        ("{{.Node.ID}}", "0000000000003"),
        ("{{.Node.Hostname}}", "rasp11"),
        (
            "{{.Node.Platform.Architecture}}/{{.Node.Platform.OS}}",
            "aarch64/linux",
        ),
        ("{{.Task.ID}}", "0000000000001"),
        ("{{.Task.Name}}", "shop_web.2.0000000000001"),
        ("a-{{ .Task.Slot\t}}{{.Task.Slot}}-b", "a-22-b"),
        ("{{\"{{\"}}.Time}}", "{{.Time}}"),
        ("{{`{{.Time}} \"\\n\"`}}", "{{.Time}} \"\\n\""),
    ];
    for (given, expected) in cases {
        let expanded = assignment().expand(given, &context("aarch64"));
        assert_eq!(expanded.as_deref(), Ok(expected), "{given}");
    }
}

#[test]
fn the_slot_of_a_global_task_is_its_node() {
    let global = Assignment {
        slot: Slot::Node(NodeId(3)),
        ..assignment()
    };
    let expanded = global.expand("{{.Task.Slot}}", &context("x86_64"));
    assert_eq!(expanded.as_deref(), Ok("0000000000003"));
}

#[test]
fn invalid_placeholders_are_rejected() {
    let unknown = "is not a supported placeholder";
    let cases = [
        ("{{.Task.Slots}}", unknown),
        ("{{}}", unknown),
        ("{{{.Task.Slot}}}", unknown),
        ("{{.Service.Labels}}", unknown),
        ("{{.Service.Labels.}}", unknown),
        ("{{.Service.Labels.com.example}}", unknown),
        ("{{.Task.Slot | printf \"%03s\"}}", unknown),
        ("{{if .Task.Slot}}a{{end}}", unknown),
        (r#"{{if eq .Task.Slot "1"}}a"#, "needs exactly one"),
        ("{{else}}", "needs exactly one"),
        ("{{env \"HOME\"}}", unknown),
        ("{{\"\\n\"}}", unknown),
        (
            "a{{.Task.Slot",
            "the braces in `{{.Task.Slot` are not closed",
        ),
        ("{{\"a}}", "are not closed"),
        ("{{.Task.Slot}}{{", "the braces in `{{` are"),
        (
            "{{.Service.Labels.rack}}",
            "has no label `rack`: add it (--label rack=VALUE",
        ),
    ];
    for (given, reason) in cases {
        let result = assignment()
            .expand(given, &context("aarch64"))
            .map_err(|it| it.to_string());
        let is_expected = result.as_ref().is_err_and(|it| it.contains(reason));
        assert!(is_expected, "{given}: {result:?} instead of `{reason}`");
    }
}

#[test]
fn the_error_lists_all_placeholders() {
    let message = BadPlaceholder::Unknown {
        given: "{{.A}}".to_owned(),
    }
    .to_string();
    let begin = "{{.A}} is not a supported placeholder: use {{.Service.ID}}, ";
    let end = "{{.Task.Slot}}, {{.Service.Labels.KEY}} or {{index .Service.Labels \"KEY\"}}, \
               without functions or loops; for two literal braces write {{\"{{\"}}";
    assert!(
        message.starts_with(begin) && message.ends_with(end),
        "{message}"
    );
}

fn with(edit: impl FnOnce(&mut ContainerSpec)) -> Assignment {
    let mut assignment = assignment();
    edit(&mut Arc::make_mut(&mut assignment.spec).container);
    assignment
}

fn mount(target: &str, source: MountSource) -> Mount {
    Mount {
        target: target.to_owned(),
        access: Access::ReadWrite,
        source,
    }
}

/// A volume with the same text in all fields that support placeholders.
fn volume(text: &str) -> MountSource {
    let map = || [("key".to_owned(), text.to_owned())].into();
    let name = Some(text.to_owned());
    MountSource::Volume(VolumeMount {
        name,
        labels: map(),
        options: map(),
        ..Default::default()
    })
}

#[test]
fn only_supported_fields_are_expanded() {
    let slot = "{{.Task.Slot}}";
    let given = with(|it| {
        it.hostname = Some(format!("web-{slot}"));
        it.env = vec![format!("A={slot}={slot}"), "B".to_owned(), "C=".to_owned()];
        let bind = MountSource::Bind(BindMount::of_path(format!("/srv/{slot}")));
        it.mounts = vec![
            mount(&format!("/at/{slot}"), bind),
            mount("/v", volume(slot)),
        ];
        // As in Swarm, arguments are not expanded.
        it.args = Some(vec![slot.to_owned()]);
    });
    let expected = with(|it| {
        it.hostname = Some("web-2".to_owned());
        it.env = ["A=2=2", "B", "C="].map(str::to_owned).into();
        let bind = MountSource::Bind(BindMount::of_path("/srv/2"));
        it.mounts = vec![mount("/at/2", bind), mount("/v", volume("2"))];
        it.args = Some(vec![slot.to_owned()]);
    });
    assert_eq!(given.expand_placeholders(&context("x86_64")), Ok(expected));
}

#[test]
fn errors_name_the_field() {
    type Edit = fn(&mut ContainerSpec);
    let cases: [(Edit, &str); 5] = [
        (|it| it.hostname = Some("{{.A}}".to_owned()), "host name"),
        (
            |it| it.env = vec!["A=1".to_owned(), "B={{.A}}".to_owned()],
            "environment variable B",
        ),
        (
            |it| {
                it.mounts = vec![mount(
                    "/b",
                    MountSource::Bind(BindMount::of_path("/{{.A}}")),
                )]
            },
            "source of mount /b",
        ),
        (
            |it| it.mounts = vec![mount("/v", volume("{{.A}}"))],
            "source of mount /v",
        ),
        (
            |it| it.mounts = vec![mount("/{{.A}}", volume("v"))],
            "mount target /{{.A}}",
        ),
    ];
    for (edit, field) in cases {
        let result = with(edit).expand_placeholders(&context("x86_64"));
        assert_eq!(result.map_err(|it| it.field), Err(field.to_owned()));
    }
}

#[test]
fn a_misspelled_or_misplaced_secret_does_not_become_a_literal_password() {
    let error_of = |edit: fn(&mut ContainerSpec)| {
        let mut assignment = assignment();
        edit(&mut Arc::make_mut(&mut assignment.spec).container);

        let expanded = assignment.expand_placeholders(&context("aarch64"));
        expanded.expect_err("it cannot be filled in").reason
    };

    let misspelled = error_of(|it| it.env.push(r#"PASSWORD={{secret "bd"}}"#.to_owned()));
    assert_matches!(misspelled, BadPlaceholder::NoSecret { .. });

    let misplaced = error_of(|it| it.hostname = Some(r#"{{secret "db"}}"#.to_owned()));
    assert_matches!(misplaced, BadPlaceholder::MisplacedSecret { .. });
}
