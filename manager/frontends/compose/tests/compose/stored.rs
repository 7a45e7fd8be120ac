//! The file that the cluster keeps shows no password, and loads as the same project.

use crate::support::{MemoryFiles, request};
use common::stack::ComposeFile;

const WITH_SECRET: &str = "services: {db: {image: db, secrets: [key]}}";

/// Returns what the cluster keeps of the text, after checking what holds for each file.
fn stored(text: &str) -> ComposeFile {
    let files = MemoryFiles::of(&[
        ("compose.yml", text),
        (".env", "PASSWORD=hunter2\nKEY=swordfish\n"),
        ("db.env", "PASSWORD=hunter2\n"),
        (
            "base.yml",
            "services: {db: {image: db, environment: [A=$PASSWORD]}}",
        ),
    ]);
    let loaded = compose::load(&request(&["compose.yml"]), &files).expect(text);
    let file = loaded.file_to_store();

    assert!(!file.text.contains("hunter2"), "{file:?}");
    assert!(!format!("{file:?}").contains("swordfish"), "{file:?}");

    let again = compose::load_stored("demo", &file).expect(text);
    assert_eq!(again.render_portable(), loaded.render_portable());
    assert_eq!(again.file_to_store().text, file.text);
    file
}

#[test]
fn a_file_that_needs_no_other_is_kept_as_written() {
    for text in [
        "# Notes\nservices: {db: {image: 'db:$TAG', environment: [A=$PASSWORD]}}",
        "services: {db: {image: db, environment: ['A=${PASSWORD:-default}']}}",
        "services: {db: {image: db, environment: [PASSWORD]}}",
        "services: {db: {image: db, environment: [A=$UNSET]}}",
        "services: {db: {build: ., volumes: ['./data:/data']}} # Needs no $KEY",
        "services: {db: {image: db, configs: [a]}}\nconfigs: {a: {environment: PASSWORD}}",
        &format!("{WITH_SECRET}\nsecrets: {{key: {{environment: KEY}}}}"),
        &format!("{WITH_SECRET}\nsecrets: {{key: {{file: key.txt}}}}"),
    ] {
        assert_eq!(stored(text).text, text);
    }
}

#[test]
fn other_files_are_kept_merged() {
    for (text, expected) in [
        (
            "services: {db: {image: db, env_file: db.env}}",
            "${DB__PASSWORD?}",
        ),
        (
            "services: {db: {image: db, env_file: [{path: db.env, required: false}]}}",
            "${DB__PASSWORD?}",
        ),
        ("include: [base.yml]", "${PASSWORD?}"),
        (
            "services: {db: {image: db, volumes: ['../data:/data']}}",
            "source: /srv/data",
        ),
        (
            "services: {db: {image: db}}\nsecrets: {unused: {content: swordfish}}",
            "name: demo",
        ),
        (
            &format!("{WITH_SECRET}\nsecrets: {{key: {{content: $KEY}}}}"),
            "name: demo_key",
        ),
    ] {
        let file = stored(text);
        assert!(file.text.contains(expected), "{file:?}");
    }
}

#[test]
fn an_edit_cannot_blank_a_variable() {
    let mut file = stored("services: {db: {image: db, environment: [A=$PASSWORD]}}");
    file.text = file.text.replace("PASSWORD", "PASWORD");

    let error = compose::load_stored("demo", &file).unwrap_err().to_string();
    assert!(
        error.contains("no value of the variable `PASWORD`"),
        "{error}"
    );
}

#[test]
fn a_merged_file_keeps_the_variables_of_the_original() {
    let text = "services: {db: {image: 'db:${TAG:-old}', env_file: db.env}}";
    assert!(stored(text).variables.contains_key("TAG"));
}

#[test]
fn a_pasted_env_file_replaces_only_the_variables_that_it_sets() {
    let file = ComposeFile {
        text: "services: {web: {image: 'app:${TAG}', hostname: $HOST, env_file: .env}}".to_owned(),
        variables: [("TAG", "1"), ("HOST", "kept")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        commit: None,
    };

    let loaded = compose::load_pasted("demo", &file, "export TAG=2\n").unwrap();
    let rendered = loaded.render_portable();
    assert!(
        rendered.contains("app:2") && rendered.contains("kept"),
        "{rendered}"
    );
    assert!(
        rendered.contains("TAG:") && !rendered.contains("HOST"),
        "{rendered}"
    );
}
