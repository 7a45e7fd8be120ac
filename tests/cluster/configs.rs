//! Configs and secrets, from the command line to the container.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::inprocess::{Client, Cluster};
use common::config::{ConfigKind, ConfigRef, NewConfig};
use common::container::MountSource;
use common::{ConfigId, Name};
use runtime::sealing::SecretsKey;

/// Creates a config or secret like the command line.
async fn create(client: &Client, kind: ConfigKind, name: &str, clear: &[u8]) -> ConfigId {
    let key = client
        .sealing_key()
        .await
        .expect("a manager returns the key");
    let key = SecretsKey::new(&key).expect("the key is valid");
    let name: Name = name.parse().expect("the name is valid");
    let content = key
        .content(kind, &name, clear)
        .expect("the content is small enough");
    let digest = key.digest(clear);
    let new = NewConfig {
        name,
        labels: BTreeMap::new(),
        stack: None,
        digest,
        content,
    };
    client
        .create_config(&new)
        .await
        .expect("the name is unused")
}

/// A reference with the current user as owner, because only root may set another owner.
fn reference(id: ConfigId, kind: ConfigKind, name: &str) -> ConfigRef {
    let uid = nix::unistd::geteuid().as_raw();
    let gid = nix::unistd::getegid().as_raw();
    ConfigRef {
        uid,
        gid,
        mode: 0o440,
        ..ConfigRef::of(id, kind, name.parse().expect("the name is valid"))
    }
}

/// The mounts of a service's container, by target. `None` if it does not run.
fn mounted(cluster: &Cluster, service: &str) -> Option<BTreeMap<String, PathBuf>> {
    let begin = format!("{service}.");
    let mut running = cluster.nodes().iter().flat_map(|it| it.engine().running());
    let container = running.find(|it| it.name.starts_with(&begin))?;
    let mounts = container.mounts.into_iter().map(|it| match it.source {
        MountSource::Bind(bind) => (it.target, PathBuf::from(bind.path)),
        MountSource::Volume { .. } | MountSource::Tmpfs { .. } => panic!("{it:?}"),
    });
    Some(mounts.collect())
}

fn contains(folder: &Path, needle: &[u8]) -> bool {
    let entries = std::fs::read_dir(folder).expect("the folder can be read");
    entries
        .map(|it| it.expect("the folder can be read").path())
        .any(|path| {
            if path.is_dir() {
                return contains(&path, needle);
            }
            // A missing file was renamed in the meantime, and is read with its new name.
            let content = std::fs::read(&path).unwrap_or_default();
            content.windows(needle.len()).any(|it| it == needle)
        })
}

#[tokio::test]
async fn a_secret_is_only_stored_on_nodes_whose_tasks_use_it() {
    let mut cluster = Cluster::formed(3, 1).await;
    let client = cluster.client(1);
    let clear = runtime::clock::random_bytes::<48>();
    let secret = create(&client, ConfigKind::Secret, "password", &clear).await;
    let config = create(&client, ConfigKind::Config, "app.conf", b"listen = 80").await;
    let config_refs = [
        reference(secret, ConfigKind::Secret, "password"),
        reference(config, ConfigKind::Config, "app.conf"),
    ];
    client
        .create_with_configs("web", &config_refs)
        .await
        .expect("the service is created");
    cluster
        .wait_for("the service runs", async |it| mounted(it, "web").is_some())
        .await;
    let found = mounted(&cluster, "web").expect("the service runs");
    let path = &found["/run/secrets/password"];
    assert_eq!(std::fs::read(path).expect("the file exists"), clear);
    let mode = std::fs::metadata(path)
        .expect("the file exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o7777, 0o440);
    assert_eq!(
        std::fs::read(&found["/app.conf"]).expect("the file exists"),
        b"listen = 80"
    );
    for node in cluster.nodes() {
        let runs_task = path.starts_with(node.run_dir());
        assert!(
            !contains(node.data_dir(), &clear),
            "the secret is on the disk of {}",
            node.name()
        );
        assert_eq!(
            contains(node.run_dir(), &clear),
            runs_task,
            "the secret in memory of {}",
            node.name()
        );
    }

    let shown = client
        .configs(ConfigKind::Secret)
        .await
        .expect("the manager answers");
    assert_eq!(
        (shown.len(), shown[0].content.as_ref()),
        (1, None),
        "the content of a secret is never returned"
    );
    let shown = client
        .configs(ConfigKind::Config)
        .await
        .expect("the manager answers");
    assert_eq!(shown[0].content.as_deref(), Some(&b"listen = 80"[..]));
    let refused = client
        .remove_config(ConfigKind::Secret, "password")
        .await
        .expect_err("the secret is in use");
    assert!(refused.message().contains("in use by web"), "{refused:?}");

    client
        .remove_service("web")
        .await
        .expect("the service exists");
    let path = path.clone();
    let config = found["/app.conf"].clone();
    cluster
        .wait_for("the files are deleted", async |_| {
            !path.exists() && !config.exists()
        })
        .await;
    client
        .remove_config(ConfigKind::Secret, "password")
        .await
        .expect("the secret is unused");
    assert!(
        client
            .configs(ConfigKind::Secret)
            .await
            .expect("the manager answers")
            .is_empty()
    );
}

/// A restarted daemon keeps the files of running tasks, and deletes all others.
#[tokio::test]
async fn secrets_of_running_tasks_survive_a_restart_of_the_daemon() {
    let mut cluster = Cluster::formed(1, 1).await;
    let client = cluster.client(0);
    let id = create(&client, ConfigKind::Secret, "password", b"one of a kind").await;
    let config_refs = [reference(id, ConfigKind::Secret, "password")];
    client
        .create_with_configs("web", &config_refs)
        .await
        .expect("the service is created");
    cluster
        .wait_for("the service runs", async |it| mounted(it, "web").is_some())
        .await;
    let path = mounted(&cluster, "web").expect("the service runs")["/run/secrets/password"].clone();
    let runs_task = |it: &crate::inprocess::Node| path.starts_with(it.run_dir());
    let position = cluster
        .nodes()
        .iter()
        .position(runs_task)
        .expect("the service runs");
    cluster.node(position).kill();
    cluster.start(position).await;
    cluster.wait_healthy().await;
    cluster.wait_running(0, "web", 1).await;
    assert!(path.exists(), "the container still runs");

    // Files of unknown tasks are deleted at the start.
    let left = path
        .parent()
        .expect("the file has a parent folder")
        .with_file_name("0000000000001");
    cluster.node(position).kill();
    std::fs::create_dir(&left).expect("the test can write to the node's folder");
    cluster.start(position).await;
    cluster
        .wait_for("files of unknown tasks are deleted", async |_| {
            !left.exists()
        })
        .await;
    assert!(path.exists(), "the container still runs");
    cluster.wait_healthy().await;
    client.scale("web", 0).await.expect("the service exists");
    cluster
        .wait_for("the files are deleted", async |_| !path.exists())
        .await;
}
