//! The Compose files of the loader's tests, and their conversion to what a manager receives.

use common::config::{ConfigContent, Digest, NewConfig};
use common::stack::StackSpec;
use common::{Name, NodeId};
use compose::spec::DeclaredConfig;
use compose::{FileError, FileReader, Loaded, Problems, Request, Strictness};
use proto::v1;
use std::path::Path;

/// The node that has the files to which relative paths refer.
const NODE: NodeId = NodeId(1);
const EXAMPLE: &str = include_str!("../../../deploy/example/compose.yml");

pub(crate) const FILES: [&str; 8] = [
    EXAMPLE,
    include_str!("../../../manager/frontends/compose/tests/everything.yml"),
    include_str!("../../../manager/frontends/compose/tests/stacks/assignment.yml"),
    include_str!("../../../manager/frontends/compose/tests/stacks/counter.yml"),
    include_str!("../../../manager/frontends/compose/tests/stacks/monitoring.yml"),
    include_str!("../../../manager/frontends/compose/tests/stacks/shop.yml"),
    include_str!("../../../manager/frontends/compose/tests/stacks/survey.yml"),
    include_str!("../../../manager/frontends/compose/tests/stacks/workshop.yml"),
];

/// A Compose file, and all other files that it may refer to.
struct Files<'a> {
    compose: &'a [u8],
}

impl FileReader for Files<'_> {
    fn read(&self, path: &Path, _: usize) -> Result<Vec<u8>, FileError> {
        let name = path
            .file_name()
            .and_then(|it| it.to_str())
            .unwrap_or_default();
        let content: &[u8] = match name {
            "compose.yml" => self.compose,
            "base.yml" => b"services: {base: {image: base, tty: true}, web: {image: other}}",
            "part.yml" => b"services: {part: {image: 'part:${PART}', volumes: [./x:/x]}}",
            ".env" => {
                include_bytes!("../../../manager/frontends/compose/tests/stacks/assignment.env")
            }
            _ if name.ends_with(".env") => b"PART=1",
            _ => return Err(FileError::Missing),
        };
        Ok(content.to_vec())
    }
}

pub(crate) fn load(compose: &[u8]) -> Result<Loaded, Problems> {
    let variables = [
        ("HOME", "/people/ann"),
        ("TAG", "7"),
        ("SHOP_DB_PASSWORD", "hush"),
    ];
    let request = Request {
        files: vec!["compose.yml".into()],
        current_directory: "/srv/demo".into(),
        project_directory: None,
        environment: variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        env_files: Vec::new(),
        profiles: Vec::new(),
        services: Vec::new(),
        stack: Some("demo".to_owned()),
        strictness: Strictness::Lenient,
    };
    compose::load(&request, &Files { compose })
}

/// The message that the command line sends.
pub(crate) fn message(loaded: &Loaded) -> Option<v1::StackSpec> {
    let stack: Name = loaded
        .project
        .name
        .parse()
        .expect("the loader has checked the name");
    let surroundings = compose::spec::Surroundings::of_node(NODE);
    let specs = compose::spec::services(loaded, &surroundings).ok()?;
    let configs = compose::spec::configs(loaded).ok()?;

    Some(v1::StackSpec {
        name: stack.to_string(),
        services: specs.services.iter().map(Into::into).collect(),
        networks: specs.networks.iter().map(Into::into).collect(),
        configs: configs
            .into_iter()
            .map(|it| (&new_config(it, &stack)).into())
            .collect(),
        node: Some(NODE.0),
        ..Default::default()
    })
}

/// Of all files that have one.
pub(crate) fn messages() -> impl Iterator<Item = v1::StackSpec> {
    FILES
        .iter()
        .filter_map(|file| message(&load(file.as_bytes()).ok()?))
}

/// The stack of `deploy/quickstart`: it has a port, a volume, a config and a secret.
pub(crate) fn example() -> StackSpec {
    let with_own_secret = EXAMPLE.replace("external: true", "file: password");
    let loaded = load(with_own_secret.as_bytes()).expect("the example is valid");
    let message = message(&loaded).expect("the example is valid");
    message.try_into().expect("the example is valid")
}

fn new_config(declared: DeclaredConfig, stack: &Name) -> NewConfig {
    let content = ConfigContent::new(declared.kind, vec![0; 64].into());

    let DeclaredConfig { name, labels, .. } = declared;
    NewConfig {
        name,
        labels,
        stack: Some(stack.clone()),
        digest: Digest([0; 32]),
        content,
    }
}
