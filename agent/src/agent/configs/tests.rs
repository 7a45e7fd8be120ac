//! Tests: what tasks find of their configs and secrets, and that nothing is left afterwards.

use super::*;
use common::config::ConfigContent;
use common::container::ContainerSpec;
use common::service::TaskSpec;
use common::task::{DesiredState, Slot};
use common::{Name, NodeId, ServiceId};
use runtime::sealing::new_secrets_key;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

const TASK: TaskId = TaskId(7);

/// A folder on a tmpfs, like the daemon's.
fn in_memory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").expect("every Linux has /dev/shm")
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

fn assignment(config_refs: Vec<ConfigRef>) -> Assignment {
    let image = "box:1".parse().expect("an image");
    let container = ContainerSpec {
        config_refs,
        ..ContainerSpec::of_image(image)
    };
    Assignment {
        task: TASK,
        service: ServiceId(1),
        service_name: "web".to_owned(),
        service_labels: BTreeMap::new(),
        slot: Slot::Replica(1),
        node: NodeId(1),
        desired: DesiredState::Running,
        target_ports: Vec::new(),
        was_running: false,
        is_job: false,
        keeps_unhealthy: false,
        image_volumes: [].into(),
        required_volumes: Default::default(),
        volume_instances: BTreeMap::new(),
        accepted_writers: Default::default(),
        data_lease: None,
        created_at: Default::default(),
        network_container: None,
        addresses: [].into(),
        spec: Arc::new(TaskSpec::of_container(container)),
    }
}

/// A config and a secret, with the decrypted content of the secret.
struct Sent {
    set: ConfigSet,
    config_refs: Vec<ConfigRef>,
    clear: Vec<u8>,
}

fn sent() -> Sent {
    let secret = new_secrets_key();
    let key = SecretsKey::new(&secret).expect("a good key");
    let clear = runtime::clock::random_bytes::<64>().to_vec();
    let config = name("app.conf");
    let password = name("password");
    let sealed = key
        .content(ConfigKind::Secret, &password, &clear)
        .expect("it is small");
    let put = vec![
        DeliveredConfig {
            file: ConfigId(1),
            name: config.clone(),
            content: ConfigContent::Config(b"listen".to_vec().into()),
        },
        DeliveredConfig {
            file: ConfigId(2),
            name: password.clone(),
            content: sealed,
        },
    ];
    // Every process may set its own user as the owner.
    let uid = nix::unistd::geteuid().as_raw();
    let gid = nix::unistd::getegid().as_raw();
    let own = |config_ref: ConfigRef| ConfigRef {
        uid,
        gid,
        ..config_ref
    };
    let config_refs = vec![
        own(ConfigRef {
            target: "/etc/app".to_owned(),
            ..ConfigRef::of(ConfigId(1), ConfigKind::Config, config)
        }),
        own(ConfigRef {
            mode: 0o400,
            ..ConfigRef::of(ConfigId(2), ConfigKind::Secret, password)
        }),
    ];
    let set = ConfigSet {
        extent: Extent::Complete,
        key: Some(secret),
        put,
    };
    Sent {
        set,
        config_refs,
        clear,
    }
}

fn write_files(configs: &mut ConfigStore, assignment: Assignment) -> Result<Assignment, String> {
    let config_mounts = configs.mounts_for(&assignment).expect("it has configs");
    config_mounts
        .write_files(&assignment, &PlaceholderContext::default())
        .map_err(|it| it.to_string())
}

fn refused(detail: &str, written: Result<Assignment, String>) {
    let error = written.expect_err(detail);
    assert!(error.contains(detail), "{error}");
}

#[test]
fn configs_are_written_as_specified_and_removed_with_their_task() {
    let run_dir = in_memory();
    let Sent {
        set,
        config_refs,
        clear,
    } = sent();
    let mut configs = ConfigStore::open(run_dir.path());
    configs.update(set);
    assert!(configs.mounts_for(&assignment(Vec::new())).is_none());
    // Twice, as when the first attempt was followed by an image pull.
    write_files(&mut configs, assignment(config_refs.clone())).expect("it can be written");
    let written = write_files(&mut configs, assignment(config_refs)).expect("it can be written");
    let folder = run_dir.path().join("files").join(TASK.to_string());
    let expected = [
        ("/etc/app", 0o444, &b"listen"[..]),
        ("/run/secrets/password", 0o400, &clear),
    ];
    let mounts = &written.spec.container.mounts;
    assert_eq!(mounts.len(), expected.len());
    for (number, (mount, (target, mode, content))) in mounts.iter().zip(expected).enumerate() {
        let path = folder.join(number.to_string());
        let source = MountSource::Bind(BindMount::of_path(path.display().to_string()));
        assert_eq!(
            (mount.target.as_str(), mount.access),
            (target, Access::ReadOnly)
        );
        assert_eq!(mount.source, source);
        let metadata = std::fs::metadata(&path).expect("it is there");
        assert_eq!(metadata.permissions().mode() & 0o7777, mode, "{target}");
        assert_eq!(metadata.uid(), nix::unistd::geteuid().as_raw());
        assert_eq!(std::fs::read(&path).expect("it is there"), content);
    }
    for folder in [folder.parent().expect("it has one"), &folder] {
        let mode = std::fs::metadata(folder)
            .expect("it is there")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o700, "{}", folder.display());
    }
    configs.retain(|task| task == TASK);
    assert!(folder.exists());
    // A restarted agent finds the folder, too.
    let mut configs = ConfigStore::open(run_dir.path());
    configs.retain(|task| task == TASK);
    assert!(folder.exists());
    configs.retain(|_| false);
    assert!(!folder.exists());
}

#[test]
fn missing_configs_and_keys_are_reported_and_leave_no_files() {
    let run_dir = in_memory();
    let mut configs = ConfigStore::open(run_dir.path());
    let Sent {
        set, config_refs, ..
    } = sent();
    refused(
        "config app.conf: no manager has sent it",
        write_files(&mut configs, assignment(config_refs)),
    );
    configs.update(ConfigSet { key: None, ..set });
    let Sent {
        set, config_refs, ..
    } = sent();
    refused(
        "secret password: no manager",
        write_files(&mut configs, assignment(config_refs.clone())),
    );
    let other = ConfigSet {
        key: Some(new_secrets_key()),
        ..set.clone()
    };
    configs.update(other);
    refused(
        "secret password: it was encrypted",
        write_files(&mut configs, assignment(config_refs.clone())),
    );
    assert!(!run_dir.path().join("files").join(TASK.to_string()).exists());
    configs.update(set.clone());
    write_files(&mut configs, assignment(config_refs.clone())).expect("all is there");
    // The managers remove the secret.
    let extent = Extent::Changes {
        remove: vec![ConfigId(2)],
    };
    configs.update(ConfigSet {
        extent,
        key: None,
        put: Vec::new(),
    });
    assert_eq!(configs.key, None, "without secrets, no key is kept");
    refused(
        "secret password: no manager has sent it",
        write_files(&mut configs, assignment(config_refs)),
    );
}

#[test]
fn secrets_are_never_written_to_a_disk() {
    let Sent {
        set, config_refs, ..
    } = sent();
    let run_dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("it can be made");
    let is_in_memory = |path: &Path| folder::is_in_memory(path).expect("it is there");
    assert!(
        !is_in_memory(run_dir.path()),
        "this test needs the repository on a disk"
    );
    let root = run_dir.path().join("files");
    let mut configs = ConfigStore::open(run_dir.path());
    configs.update(set);
    // Only root may mount a tmpfs, and only where Docker Engine would see it.
    match write_files(&mut configs, assignment(config_refs)) {
        Ok(_) => assert!(is_in_memory(&root.join(TASK.to_string()))),
        Err(error) => assert!(error.contains("--run-dir on a tmpfs"), "{error}"),
    }
    configs.retain(|_| false);
    assert!(
        !is_in_memory(&root),
        "the tmpfs is unmounted with the last task"
    );
}
