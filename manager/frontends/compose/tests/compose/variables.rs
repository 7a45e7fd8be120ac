//! The value of a variable is in no spec and in no printed file, and the container still gets it.

use crate::specs::specs;
use crate::support::{MemoryFiles, request};
use common::container::ContainerSpec;
use common::service::placeholder::secrets::{self, SecretPlaceholder};
use compose::Loaded;
use compose::spec::Specs;

const PASSWORDS: &[&str] = &[
    "hunter2",
    "hunter2 hunter2x",
    "$hunter2$$",
    "{{hunter2}}",
    "{hunter2=ü}",
    "a\"hunter2\"b",
];

const USES: &[&str] = &[
    "environment: [A=$PASSWORD]",
    "environment: [PASSWORD]",
    "environment: {A: '${PASSWORD:-other}'}",
    "environment: {A: '${UNSET:-x${PASSWORD}}'}",
    "environment: {A: 'db://$USER:${PASSWORD}@db/$$HOME'}",
    "environment: {A: '{${PASSWORD}}'}",
    "environment: {A: '{{ .Other ${PASSWORD} }}'}",
    "env_file: .env",
    "env_file: derived.env",
    "command: 'serve --password=$PASSWORD --user $USER'",
    "command: [serve, $PASSWORD]",
    "entrypoint: [sh, -c, 'login $PASSWORD']",
    "healthcheck: {test: 'ping -p$PASSWORD'}",
    "healthcheck: {test: [CMD, ping, $PASSWORD]}",
    "x-before-update: 'migrate $PASSWORD'",
];

fn load(service: &str, password: &str) -> Loaded {
    let files = MemoryFiles::of(&[
        ("compose.yml", "services: {db: {image: db}}"),
        ("more.yml", &format!("services: {{db: {{{service}}}}}")),
        (".env", &format!("USER=db\nPASSWORD='{password}'")),
        ("derived.env", "URL=db://${PASSWORD}@db"),
    ]);
    compose::load(&request(&["compose.yml", "more.yml"]), &files).expect(service)
}

/// Returns the container as its node would create it.
fn filled_in(specs: &Specs) -> ContainerSpec {
    let mut container = specs.services[0].task.container.clone();
    for entry in &mut container.env {
        *entry = entry.replace(r#"{{"{{"}}"#, "{{");
    }

    let filled = secrets::fill_in(&container, |placeholder, source| match placeholder {
        SecretPlaceholder::Variable(name) => Ok(specs.variables[&source.name][name].clone()),
        SecretPlaceholder::Secret(_) => Err("the service has no secret"),
    });
    filled.expect("all values are there")
}

#[test]
fn each_password_is_hidden_in_each_use_and_arrives_unchanged() {
    for service in USES {
        for password in PASSWORDS {
            let mut loaded = load(service, password);
            let converted = specs(&loaded).unwrap();

            let given = &loaded.project.services["db"].task.container;
            let filled = filled_in(&converted);
            assert_eq!(filled.env, given.env);
            assert_eq!(filled.args, given.args);
            assert_eq!(filled.entrypoint, given.entrypoint);
            assert_eq!(filled.health, given.health);

            // Saving the file in the dashboard must replace no task.
            let stored = loaded.file_to_store();
            let again = specs(&compose::load_stored("demo", &stored).unwrap()).unwrap();
            assert_eq!(again.services, converted.services);
            assert_eq!(again.variables, converted.variables);

            assert!(loaded.hide_values());
            for shown in [
                format!("{:?}", converted.services),
                format!("{:?}", converted.migrations),
                stored.text,
                loaded.render(),
                loaded.render_json(),
            ] {
                assert!(!shown.contains("hunter2"), "{service}: {shown}");
            }
        }
    }
}

#[test]
fn placeholders_stay_whole() {
    let service = r#"environment: ['A=$USER:{{secret "db"}}', B=$PASSWORD]"#;
    let converted = specs(&load(service, "{{.Task.Slot}}")).unwrap();

    assert_eq!(
        converted.services[0].task.container.env,
        [
            r#"A={{variable "USER"}}:{{secret "db"}}"#,
            "B={{.Task.Slot}}"
        ]
    );
}
