//! What becomes of relative paths, on a node and on a laptop.

use crate::specs::loaded;
use common::NodeId;
use common::config::ConfigKind;
use common::container::MountSource;
use common::file_tree::{Entry, EntryContent, FileTree, Unsendable};
use common::service::ServiceSpec;
use compose::spec::{self, Specs, Surroundings};
use compose::{Loaded, Problems};
use expect_test::expect;
use std::fmt::Write;
use std::path::Path;

const ON_NODE: Option<NodeId> = Some(NodeId(7));
const ON_LAPTOP: Option<NodeId> = None;

/// The name of a path says what is there.
fn read(path: &Path, _bytes_max: usize) -> Result<FileTree, Unsendable> {
    let entry = |path: &str, content| Entry {
        path: path.to_owned(),
        uid: 1000,
        gid: 1000,
        mode: 0o664,
        content,
    };
    let file = |path| entry(path, EntryContent::File(b"text".to_vec().into()));
    let folder = entry("", EntryContent::Folder);

    let entries = match path.file_name().and_then(|it| it.to_str()) {
        Some("missing") => return Err(Unsendable::Missing),
        Some("large") => return Err(Unsendable::TooLarge),
        Some("empty") => vec![folder],
        Some("file") => vec![file("")],
        Some(_) | None => vec![folder, file("file")],
    };
    Ok(FileTree { entries })
}

/// Loads a project with one service for each list of mounts. Each machine has its own directory.
fn project(node: Option<NodeId>, services: &[&str]) -> Loaded {
    let mut text = "services:\n".to_owned();
    for (number, mounts) in services.iter().enumerate() {
        writeln!(text, "  s{number}: {{image: a, volumes: [{mounts}]}}")
            .expect("strings can be written");
    }

    let directory = if node.is_some() {
        "/pi/app"
    } else {
        "/laptop/app"
    };
    loaded(&text, |it| it.project_directory = Some(directory.into()))
}

fn convert(
    loaded: &Loaded,
    node: Option<NodeId>,
    deployed: &[ServiceSpec],
) -> Result<Specs, Problems> {
    let surroundings = Surroundings {
        node,
        services: deployed,
        paths_with_data: &[],
        read,
    };
    spec::services(loaded, &surroundings)
}

fn deploy(node: Option<NodeId>, services: &[&str], deployed: &[ServiceSpec]) -> Specs {
    convert(&project(node, services), node, deployed).expect("the paths are valid")
}

fn shown(specs: Result<Specs, Problems>) -> String {
    let specs = match specs {
        Ok(specs) => specs,
        Err(problems) => return format!("  {problems}\n"),
    };

    let mut text = String::new();
    for remark in &specs.remarks {
        writeln!(text, "  {}: {}", remark.path, remark.text).expect("strings can be written");
    }
    for container in specs.services.iter().map(|it| &it.task.container) {
        for mount in &container.mounts {
            if let MountSource::Bind(bind) = &mount.source {
                writeln!(text, "    bind {} at {}", bind.path, mount.target)
                    .expect("strings can be written");
            }
        }
        for it in &container.config_refs {
            writeln!(text, "    {} {} at {}", it.kind, it.name, it.target)
                .expect("strings can be written");
        }
    }
    text
}

fn first_deployments(node: Option<NodeId>) -> String {
    let cases: [&[&str]; 14] = [
        &["./file:/a:ro"],
        &["./conf/nginx:/a/:ro", "./conf/nginx:/b:ro"],
        &["./missing:/a:ro"],
        &["./empty:/a:ro"],
        &["./large:/a:ro"],
        &["../shared:/a:ro"],
        &["../.ssh/file:/a:ro"],
        &["./file:/a"],
        &["{type: bind, source: ./missing, target: /a, bind: {create_host_path: false}}"],
        &["./missing:/a"],
        &["./large:/a"],
        &["../shared:/a"],
        &["./data/certs:/a:ro", "./data:/b"],
        &["{type: bind, source: ./file, target: /a, read_only: true, \
           bind: {x-volume-policy: strict}}"],
    ];

    let mut text = String::new();
    for services in cases {
        writeln!(text, "{}", services.join(" and ")).expect("strings can be written");
        text += &shown(convert(&project(node, services), node, &[]));
    }
    text
}

#[test]
fn the_first_deployment_on_a_node() {
    expect![[r#"
        ./file:/a:ro
          ./file: uploaded with the deployment, so the tasks can run on any node
            files demo_file at /a
        ./conf/nginx:/a/:ro and ./conf/nginx:/b:ro
          ./conf/nginx: uploaded with the deployment, so the tasks can run on any node
          ./conf/nginx: uploaded with the deployment, so the tasks can run on any node
            files demo_conf-nginx-18191aa6 at /a
            files demo_conf-nginx-18191aa6 at /b
        ./missing:/a:ro
          ./missing: stays on its node, because it does not exist
            bind /pi/app/missing at /a
        ./empty:/a:ro
          ./empty: stays on its node, because it is empty
            bind /pi/app/empty at /a
        ./large:/a:ro
          ./large: stays on its node, because it exceeds the 2 MiB that a deployment can send
            bind /pi/app/large at /a
        ../shared:/a:ro
          /pi/shared: uploaded with the deployment, so the tasks can run on any node
            files demo_..-shared-2db3eeba at /a
        ../.ssh/file:/a:ro
          /pi/.ssh/file: stays on its node, because it is a hidden path outside the project directory
            bind /pi/.ssh/file at /a
        ./file:/a
          ./file: data on its node; if it is only read, add `:ro` to run on any node
            bind /pi/app/file at /a
        {type: bind, source: ./missing, target: /a, bind: {create_host_path: false}}
          ./missing: data on its node
            bind /pi/app/missing at /a
        ./missing:/a
          ./missing: data on its node
            bind /pi/app/missing at /a
        ./large:/a
          ./large: data on its node
            bind /pi/app/large at /a
        ../shared:/a
          /pi/shared: data on its node
            bind /pi/shared at /a
        ./data/certs:/a:ro and ./data:/b
          ./data/certs: stays on its node, because it is written by another mount
          ./data: data on its node
            bind /pi/app/data/certs at /a
            bind /pi/app/data at /b
        {type: bind, source: ./file, target: /a, read_only: true, bind: {x-volume-policy: strict}}
          ./file: stays on its node, because it has a volume policy
            bind /pi/app/file at /a
    "#]]
    .assert_eq(&first_deployments(ON_NODE));
}

#[test]
fn the_first_deployment_from_a_laptop() {
    expect![[r#"
        ./file:/a:ro
          ./file: uploaded with the deployment, so the tasks can run on any node
            files demo_file at /a
        ./conf/nginx:/a/:ro and ./conf/nginx:/b:ro
          ./conf/nginx: uploaded with the deployment, so the tasks can run on any node
          ./conf/nginx: uploaded with the deployment, so the tasks can run on any node
            files demo_conf-nginx-18191aa6 at /a
            files demo_conf-nginx-18191aa6 at /b
        ./missing:/a:ro
          compose.yml:2:28: `./missing` does not exist; if it is on the nodes, mount its absolute path
        ./empty:/a:ro
          ./empty: uploaded with the deployment, so the tasks can run on any node
            files demo_empty at /a
        ./large:/a:ro
          compose.yml:2:28: `./large` exceeds the 2 MiB that a deployment can send; build it into an image, or mount an absolute path of the nodes
        ../shared:/a:ro
          /laptop/shared: uploaded with the deployment, so the tasks can run on any node
            files demo_..-shared-2db3eeba at /a
        ../.ssh/file:/a:ro
          compose.yml:2:28: `/laptop/.ssh/file` is a hidden path outside the project directory; use a secret, or an absolute path of the nodes
        ./file:/a
          ./file: data in /srv/skep/demo/file, which starts with the content on this machine; edits are sent only with `:ro`
            bind /srv/skep/demo/file at /a
            initial data demo_file at /srv/skep/demo/file
        {type: bind, source: ./missing, target: /a, bind: {create_host_path: false}}
          compose.yml:2:41: `./missing` does not exist; to start empty, set `create_host_path: true` in its `bind`
        ./missing:/a
          ./missing: data in /srv/skep/demo/missing, which starts empty
            bind /srv/skep/demo/missing at /a
        ./large:/a
          compose.yml:2:28: `./large` is the first content of its data, but exceeds the 2 MiB that a deployment can send; move it away to start empty, and copy it in with `skep cp`
        ../shared:/a
          compose.yml:2:28: `/laptop/shared` is writable, but is outside the project directory; use a named volume, or an absolute path of the nodes
        ./data/certs:/a:ro and ./data:/b
          ./data/certs: data in /srv/skep/demo/data/certs, which starts with the content on this machine; edits are not sent, because it is written by another mount
          ./data: data in /srv/skep/demo/data, which starts with the content on this machine
            bind /srv/skep/demo/data/certs at /a
            initial data demo_data at /srv/skep/demo/data
            bind /srv/skep/demo/data at /b
            initial data demo_data at /srv/skep/demo/data
        {type: bind, source: ./file, target: /a, read_only: true, bind: {x-volume-policy: strict}}
          ./file: data in /srv/skep/demo/file, which starts with the content on this machine; edits are not sent, because it has a volume policy
            bind /srv/skep/demo/file at /a
            initial data demo_file at /srv/skep/demo/file
    "#]].assert_eq(&first_deployments(ON_LAPTOP));
}

#[test]
fn another_machine_deploys_the_same_specs_and_sends_no_data() {
    let services = ["./data:/data, ./file:/etc/file:ro, ./missing:/log"];

    for (first, second) in [
        (ON_NODE, ON_LAPTOP),
        (ON_LAPTOP, ON_NODE),
        (ON_LAPTOP, ON_LAPTOP),
    ] {
        let before = deploy(first, &services, &[]);
        let after = deploy(second, &services, &before.services);

        assert_eq!(after.services, before.services);
        assert_eq!(after.node, None, "the data is not on this machine");
        let sent: Vec<&str> = after.files.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(sent, ["demo_file"]);
    }
}

#[test]
fn a_folder_that_stayed_on_its_node_is_not_needed_on_a_laptop() {
    let services = ["./large:/music:ro"];
    let before = deploy(ON_NODE, &services, &[]);

    let after = deploy(ON_LAPTOP, &services, &before.services);
    assert_eq!(after.services, before.services);
}

#[test]
fn what_another_stack_writes_is_not_copied() {
    let mut others = deploy(ON_NODE, &["/pi/app/certs:/certs"], &[]).services;
    others[0].name = "certbot".parse().unwrap();
    others[0].stack = None;

    let specs = deploy(ON_NODE, &["./certs:/certs:ro"], &others);
    assert_eq!(specs.files, []);
}

#[test]
fn a_stored_file_gets_no_files_of_the_user() {
    for mounts in ["./file:/a:ro", "./file:/a"] {
        let mut loaded = project(ON_LAPTOP, &[mounts]);
        loaded.is_trusted = false;

        let files = convert(&loaded, ON_LAPTOP, &[]).map(|it| it.files);
        assert_eq!(files.unwrap_or_default(), [], "{mounts}");
    }
}

#[test]
fn the_settings_of_a_path_follow_it_to_the_node() {
    let mount = "{type: bind, source: ./data, target: /a, \
                 bind: {x-standby: true, x-backup: false, x-volume-policy: strict}}";
    let specs = deploy(ON_LAPTOP, &[mount], &[]);

    let task = &specs.services[0].task;
    let path = "/srv/skep/demo/data";
    assert!(task.standby_policies.contains_key(path));
    assert!(task.volume_policies.contains_key(path));
    assert!(task.backup.excluded.contains(path));
}

#[test]
fn the_standby_of_the_file_covers_written_data_without_settings_of_its_own() {
    let text = "
x-standby: {copies: 2}
services:
  a: {image: a, volumes: ['./missing:/a', 'rows:/b', '/srv/media:/c:ro', '/etc/localtime:/d']}
  b: {image: a, volumes: ['own:/a', '/srv/beside:/b']}
  c: {image: a, volumes: ['cache:/a']}
  d: {image: a}
volumes: {rows: {}, own: {x-standby: true}, cache: {x-standby: false}}
";
    let specs = convert(&loaded(text, |_| {}), ON_LAPTOP, &[]).expect("it is valid");

    let policies = specs
        .services
        .iter()
        .flat_map(|it| &it.task.standby_policies);
    let copies: Vec<_> = policies
        .map(|(source, it)| (source.as_str(), it.copies))
        .collect();
    let expected = [
        ("/srv/skep/demo/missing", 2),
        ("demo_rows", 2),
        ("demo_own", 1),
        ("demo_cache", 0),
        ("anonymous volumes", 2),
    ];
    assert_eq!(copies, expected);
}

#[test]
fn a_file_server_above_the_project_does_not_turn_its_files_into_data() {
    let mut others = deploy(ON_NODE, &["/srv:/srv"], &[]).services;
    others[0].name = "samba".parse().unwrap();
    others[0].stack = None;

    let specs = deploy(ON_LAPTOP, &["./file:/a:ro"], &others);
    assert_eq!(specs.files[0].kind, ConfigKind::Files);
}

#[test]
fn a_new_path_in_existing_data_gets_its_first_content() {
    let before = deploy(ON_LAPTOP, &["./data:/data"], &[]);
    let services = ["./data/file:/file, ./data:/data"];

    let after = deploy(ON_LAPTOP, &services, &before.services);
    let references = &after.services[0].task.container.config_refs;
    let targets: Vec<&str> = references.iter().map(|it| it.target.as_str()).collect();
    assert_eq!(targets, ["/srv/skep/demo/data", "/srv/skep/demo/data/file"]);
    assert_eq!(after.files.len(), 1);

    let again = deploy(ON_LAPTOP, &services, &after.services);
    assert_eq!(again.services, after.services);
}

#[test]
fn a_global_service_shares_the_directory_that_another_one_writes() {
    let text = "services:
      proxy: {image: a, deploy: {mode: global}, volumes: ['./certs:/a:ro', './cache:/b']}
      renewal: {image: a, volumes: ['./certs:/a']}";
    let specs = convert(&loaded(text, |_| {}), ON_LAPTOP, &[]).unwrap();

    let is_one_directory = |index: usize| {
        let mount = &specs.services[0].task.container.mounts[index];
        matches!(&mount.source, MountSource::Bind(bind) if bind.is_relative)
    };
    assert!(is_one_directory(0));
    assert!(!is_one_directory(1));
}
