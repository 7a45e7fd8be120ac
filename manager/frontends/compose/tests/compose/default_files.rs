//! Which files are read, and how the stack is named, if the user says nothing. The expected results
//! are those of `docker compose config`.

use crate::support::{MemoryFiles, request};
use compose::Loaded;

fn load(files: &[(&str, &str)]) -> Option<Loaded> {
    let files = MemoryFiles::of(files);
    let mut request = request(&[]);
    request.stack = None;

    compose::add_default_files(&mut request, &files);
    if request.files.is_empty() {
        return None;
    }
    Some(compose::load(&request, &files).expect("it is valid"))
}

#[test]
fn the_files_are_those_of_docker_compose() {
    let all = ["a", "b", "c"].map(|it| format!("services: {{{it}: {{image: x}}}}"));

    // The first file has the service `a`, the second `b`, and so on.
    for (names, variables, expected) in [
        ("compose.yml compose.yaml", "", "b"),
        ("compose.yml compose.override.yml", "", "ab"),
        ("compose.yaml docker-compose.override.yml", "", "ab"),
        (
            "compose.yml compose.override.yaml compose.override.yml",
            "",
            "ac",
        ),
        ("compose.override.yml", "", ""),
        ("other.yml", "not an env file", ""),
        ("compose.yml", "COMPOSE_FILE=", "a"),
        (
            "compose.yml compose.override.yml x",
            "COMPOSE_FILE=compose.yml:x",
            "ac",
        ),
        ("x y", "COMPOSE_PATH_SEPARATOR=,\nCOMPOSE_FILE=x,y", "ab"),
    ] {
        let mut files = vec![(".env", variables)];
        files.extend(names.split(' ').zip(all.iter().map(String::as_str)));

        let services = load(&files).map(|it| String::from_iter(it.project.services.into_keys()));
        assert_eq!(services.unwrap_or_default(), expected, "{names}");
    }
}

#[test]
fn a_file_in_another_directory_gets_the_variables_of_both() {
    let loaded = load(&[
        (".env", "COMPOSE_FILE=shop/web.yml\nA=outer"),
        ("shop/.env", "A=inner\nB=inner"),
        ("shop/web.yml", "services: {web: {image: $A-$B}}"),
    ]);

    let loaded = loaded.expect("the variable names a file");
    assert_eq!(loaded.project.name, "shop");
    assert!(loaded.render().contains("outer-inner"));
}

/// With another name, the stack would get new, empty volumes.
#[test]
fn the_variable_overrides_the_name_in_the_file() {
    for (value, expected) in [("staging", "staging"), ("", "shop")] {
        let loaded = load(&[
            (".env", &format!("COMPOSE_PROJECT_NAME={value}")),
            ("compose.yml", "{name: shop, services: {web: {image: x}}}"),
        ]);
        assert_eq!(loaded.expect("there is a file").project.name, expected);
    }
}
