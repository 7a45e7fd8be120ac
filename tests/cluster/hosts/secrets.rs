//! Secrets and configs: containers find them, and secrets are stored nowhere else.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crate::inprocess::Client;
use manager::raft::snapshot_store::SnapshotStore;
use manager::store::{KeyRange, Record, Store, Tree};
use runtime::autolock::KeyFiles;
use runtime::codec::SealContext;
use serde_json::Value;
use tempfile::TempDir;
use tests::cluster::{WAIT_LIMIT, boot, containers, form_with, leader, rows, text, wait_running};
use tests::hosts::{Daemon, Host, Lab, Signal, binary};

/// How much process memory is read at a time.
const CHUNK_BYTES: usize = 1 << 20;
const ALL_LINES: usize = usize::MAX;
const MANAGERS: usize = 3;
/// Raft writes a snapshot after 2,000 log entries.
const ENTRIES: usize = 2_100;
const DATA: &str = "/var/lib/skep";

/// A unique text.
fn random_text() -> String {
    hex::encode(runtime::clock::random_bytes::<24>())
}

/// Creates a config or secret from standard input, so that no file contains it.
fn create(host: &Host, kind: &str, name: &str, content: &str) -> String {
    let program = binary("skep").display().to_string();
    host.run_with_input(&[&program, kind, "create", name, "-"], content.as_bytes())
        .ok()
}

/// The path of a host's file outside the host.
fn outer_path(host: &Host, path: &str) -> PathBuf {
    PathBuf::from(format!("/proc/{}/root{path}", host.daemon_process()))
}

fn contains(bytes: &[u8], needle: &str) -> bool {
    memchr::memmem::find(bytes, needle.as_bytes()).is_some()
}

/// All files in a folder that contain a text.
fn files_with(folder: &Path, needle: &str) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(folder) else {
        return Vec::new();
    };
    let paths = entries.filter_map(|it| Some(it.ok()?.path()));
    let mut found = Vec::new();
    for path in paths {
        let Ok(metadata) = path.symlink_metadata() else {
            continue;
        };
        if metadata.is_dir() {
            found.extend(files_with(&path, needle));
        } else if metadata.is_file()
            && std::fs::read(&path).is_ok_and(|content| contains(&content, needle))
        {
            found.push(path);
        }
    }
    found
}

/// Whether the memory of the host's daemon contains a text.
fn memory_contains(host: &Host, needle: &str) -> bool {
    let process = host.daemon_process();
    let maps = std::fs::read_to_string(format!("/proc/{process}/maps")).expect("the daemon runs");
    let mut memory = File::open(format!("/proc/{process}/mem")).expect("root can read the memory");
    maps.lines().any(|line| {
        let (range, rest) = line
            .split_once(' ')
            .expect("each line has a range and its properties");
        let (begin, end) = range
            .split_once('-')
            .expect("a range has a start and an end");
        let number = |text| u64::from_str_radix(text, 16).expect("addresses are hexadecimal");
        rest.starts_with("rw") && region_contains(&mut memory, number(begin)..number(end), needle)
    })
}

fn region_contains(memory: &mut File, region: std::ops::Range<u64>, needle: &str) -> bool {
    if memory.seek(SeekFrom::Start(region.start)).is_err() {
        return false;
    }
    let mut left = usize::try_from(region.end - region.start).expect("the size fits into a usize");
    let mut chunk: Vec<u8> = Vec::new();
    while left > 0 {
        // A text may begin in one chunk and end in the next.
        let kept = chunk.len().saturating_sub(needle.len());
        chunk.drain(..kept);
        let begin = chunk.len();
        chunk.append(&mut vec![0; left.min(CHUNK_BYTES)]);
        // Some listed pages belong to the kernel and cannot be read.
        if memory.read_exact(&mut chunk[begin..]).is_err() {
            return false;
        }
        left -= chunk.len() - begin;
        if contains(&chunk, needle) {
            return true;
        }
    }
    false
}

fn inside(host: &Host, container: &str, command: &[&str]) -> tests::hosts::Output {
    host.docker(&[&["exec", container, "/testbox"][..], command].concat())
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_secret_is_only_stored_where_a_container_uses_it() {
    let lab = boot("secrets", MANAGERS + 1);
    form_with(&lab, MANAGERS, Daemon::Worker);
    let first = lab.host(2);
    let last = lab.host(3);
    let secret = random_text();
    let config = random_text();
    let id = create(first, "secret", "db-password", &secret);
    create(first, "config", "app.conf", &config);
    let create = [
        &[
            "service",
            "create",
            "-q",
            "--name",
            "web",
            "--constraint",
            "node.hostname==rasp3",
        ][..],
        &[
            "--secret",
            "source=db-password,target=pw,uid=1000,gid=1001,mode=0400",
        ],
        &[
            "--secret",
            "db-password",
            "--config",
            "source=app.conf,target=/etc/app/app.conf",
        ],
        &["box:1", "sleep"],
    ];
    first.skep(&create.concat()).ok();
    wait_running(&lab, first, "web", 1);

    let container = containers(last, "web")
        .pop()
        .expect("the service runs there");
    let files = [
        ("/run/secrets/pw", &secret, "400 1000:1001"),
        ("/run/secrets/db-password", &secret, "444 0:0"),
        ("/etc/app/app.conf", &config, "444 0:0"),
    ];
    for (path, content, mode) in files {
        assert_eq!(
            &inside(last, &container, &["cat", path]).ok(),
            content,
            "{path}"
        );
        assert_eq!(
            inside(last, &container, &["stat", path]).ok(),
            mode,
            "{path}"
        );
        let refused = inside(last, &container, &["write", path, "x"]).refused();
        assert!(
            refused.contains("Read-only file system"),
            "{path}: {refused}"
        );
    }
    let mounts = inside(last, &container, &["cat", "/proc/mounts"]).lines();
    let memory = |it: &&String| it.contains(" /run/secrets/") && it.starts_with("tmpfs ");
    assert_eq!(mounts.iter().filter(memory).count(), 2, "{mounts:#?}");
    let inspected = last.docker(&["inspect", &container]).ok();
    assert!(inspected.contains("/run/secrets/pw"), "{inspected}");
    check_not_stored(&lab, Some(last), &secret);
    // Proves that the search works: managers keep configs unencrypted in memory.
    for host in lab.hosts().take(MANAGERS) {
        assert!(
            memory_contains(host, &config),
            "{} does not have the config in memory",
            host.name()
        );
    }
    check_output(first, &id, &secret, &config);
    check_backups(&lab, &secret, &config);

    let task_files = outer_path(last, "/run/skep/files");
    assert_eq!(files_with(&task_files, &secret).len(), 2);
    first.skep(&["service", "rm", "web"]).ok();
    lab.wait_for("the files of the task are deleted", WAIT_LIMIT, || {
        std::fs::read_dir(&task_files).is_ok_and(|it| it.count() == 0)
    });
    check_not_stored(&lab, None, &secret);
    first.skep(&["secret", "rm", "db-password"]).ok();
    first.skep(&["config", "rm", "app.conf"]).ok();
    assert!(rows(first, &["secret", "ls"]).is_empty());
}

/// Asserts that only the host `user`, whose task uses the secret, stores it.
fn check_not_stored(lab: &Lab, user: Option<&Host>, secret: &str) {
    for host in lab.hosts() {
        let name = host.name();
        let is_user = user.is_some_and(|it| it.name() == name);

        // The user keeps one file for a boot without a leader.
        let in_folder = |folder: &str| files_with(&outer_path(host, folder), secret);
        lab.wait_for(
            "only its user has the secret on its disk",
            WAIT_LIMIT,
            || in_folder(DATA).len() == usize::from(is_user),
        );
        assert!(
            in_folder(DATA)
                .iter()
                .all(|it| it.starts_with(outer_path(host, DATA).join("offline")))
        );
        assert_eq!(
            in_folder("/var/lib/docker"),
            Vec::<PathBuf>::new(),
            "on {name}"
        );

        let logs = [host.daemon_log(ALL_LINES), host.engine_log(ALL_LINES)];
        assert!(
            !logs.concat().contains(secret),
            "a log of {name} contains the secret"
        );
        let all = host.docker(&["ps", "-aq"]).lines();
        for container in &all {
            let inspected = host.docker(&["inspect", container]).ok();
            assert!(!inspected.contains(secret), "{inspected}");
        }
        // Also on `user`: the daemon erases the secret in its memory after writing it to `/run`.
        assert!(
            !memory_contains(host, secret),
            "the memory of the daemon on {name} contains the secret"
        );
        let files = files_with(&outer_path(host, "/run/skep"), secret).len();
        assert_eq!(files > 0, is_user, "the secret in /run of {name}");
    }
}

/// Copies of the data folders must not contain the secret, neither encrypted with the node's key
/// nor in clear. Checks copies of running and of stopped daemons, before and after a Raft snapshot.
/// A config, which is not secret, proves that the search works.
fn check_backups(lab: &Lab, secret: &str, config: &str) {
    let search = |host: &Host| {
        let copy = backup(host);

        // `check_not_stored` has checked what a node keeps for its own tasks.
        let mut found = files_with(copy.path(), secret);
        found.retain(|it| !it.starts_with(copy.path().join("offline")));
        assert_eq!(found, Vec::<PathBuf>::new(), "of {}", host.name());
    };
    let holds_config = |host: &Host, wanted: Tree| {
        host.kill_daemon(Signal::SIGSTOP);
        let copy = backup(host);
        host.kill_daemon(Signal::SIGCONT);
        let values = decrypted_values(copy.path());
        for (tree, value) in &values {
            assert!(!contains(value, secret), "{tree:?} contains the secret");
        }
        values
            .iter()
            .any(|(tree, value)| *tree == wanted && contains(value, config))
    };
    let host = lab.host(1);
    lab.hosts().for_each(search);
    assert!(
        holds_config(host, Tree::RaftLog),
        "the Raft log contains the config"
    );
    write_entries(lab);
    lab.hosts().for_each(search);
    lab.wait_for("a snapshot contains the config", WAIT_LIMIT, || {
        holds_config(host, Tree::RaftSnapshot)
    });
}

fn backup(host: &Host) -> TempDir {
    let folder = TempDir::new().expect("a folder can be created");
    let from = outer_path(host, DATA).join(".").display().to_string();
    let to = folder.path().display().to_string();
    let copied = std::process::Command::new("cp")
        .args(["-a", &from, &to])
        .status();
    // Ignores the exit code, because files may disappear during the copy.
    copied.expect("cp is installed");
    folder
}

/// All decrypted values of a database.
fn decrypted_values(folder: &Path) -> Vec<(Tree, Vec<u8>)> {
    let (store, _writer) =
        Store::open(folder, &KeyFiles::default()).expect("the copy can be opened");
    let mut values = Vec::new();
    for tree in [Tree::RaftState, Tree::RaftLog, Tree::RaftSnapshot] {
        let records = store.disk().scan(tree, &KeyRange::all(), usize::MAX);
        for Record { key, value } in records.expect("the database can be read") {
            // Log entries are bound to their index, the first 8 bytes of the key. Their values
            // start with the number of parts, which is always one here.
            let (key, value) = match tree {
                Tree::RaftLog => (&key[..8], &value[2..]),
                Tree::RaftState | Tree::RaftSnapshot => (&key[..], &value[..]),
            };
            let clear = store.key().decode_bytes(
                SealContext {
                    tree: tree.name(),
                    key,
                },
                value,
            );
            values.push((tree, clear.expect("the node's key decrypts the value")));
        }
    }

    // A snapshot is compressed and split into pieces, which can hide a text from the search.
    let snapshots = SnapshotStore::open(store).expect("the snapshots can be opened");
    if let Some((_, state)) = snapshots.load().expect("the snapshot can be read") {
        values.push((Tree::RaftSnapshot, state));
    }
    values
}

/// Writes log entries one by one, because concurrent writes share an entry.
fn write_entries(lab: &Lab) {
    let leader = lab.host(leader(lab.host(1)).expect("there is a leader"));
    let client = Client::of(&outer_path(leader, "/run/skep/skep.sock"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime can be created");

    // All managers share one disk here. If it stalls, the leader has no quorum for a moment.
    for number in 0..ENTRIES {
        let value = number.to_string();
        lab.wait_for("the leader accepts a write", WAIT_LIMIT, || {
            let outcome = runtime.block_on(client.put_label("rasp1", "entry", &value));
            outcome.is_ok()
        });
    }
}

fn check_output(host: &Host, id: &str, secret: &str, config: &str) {
    let listed = rows(host, &["secret", "ls", "--filter", "name=db"]);
    assert_eq!((listed.len(), text(&listed[0], "ID")), (1, id));
    let begin = &id[..6];
    for command in [
        &["secret", "inspect", begin][..],
        &["secret", "inspect", "--pretty", id],
    ] {
        let shown = host.skep(command).ok();
        assert!(
            shown.contains("db-password") && !shown.contains(secret),
            "{shown}"
        );
    }
    let shown = host
        .skep(&["config", "inspect", "--pretty", "app.conf"])
        .ok();
    assert!(shown.contains(config), "{shown}");
    let shown: Value =
        serde_json::from_str(&host.skep(&["config", "inspect", "app.conf"]).ok()).expect("JSON");
    assert!(shown[0]["Spec"]["Data"].is_string(), "{shown}");
    let expect_error = |command: &[&str], code: i32, words: &str| {
        let output = host.skep(command);
        assert_eq!(output.code, code, "{command:?}: {output:?}");
        let error = output.refused();
        assert!(
            error.contains(words),
            "{command:?} prints {error:?}, not {words:?}"
        );
    };
    expect_error(&["secret", "rm", "db-password"], 1, "in use by web");
    expect_error(
        &["secret", "create", "db-password", "/etc/hostname"],
        1,
        "already exists",
    );
    expect_error(
        &["config", "create", "new", "/nowhere"],
        1,
        "cannot read /nowhere",
    );
    expect_error(
        &["config", "create", "new", "/dev/zero"],
        2,
        "a config is limited to 1000KiB",
    );
    expect_error(&["secret", "create", "new", "/dev/null"], 2, "is empty");
    expect_error(
        &["secret", "inspect", "nosuch"],
        1,
        "no such secret: nosuch (`skep secret ls`",
    );
    expect_error(
        &["service", "create", "--secret", "nosuch", "box:1"],
        1,
        "no such secret: nosuch",
    );
}
