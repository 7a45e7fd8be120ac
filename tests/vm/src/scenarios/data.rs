//! Moves and backups, within the sandbox of the systemd units and with cgroup v2.

use crate::cluster::{manager, worker};
use crate::command::assert_contains;
use crate::lab::{Lab, random_text};
use crate::machine::Machine;
use std::time::{Duration, Instant};

const COPY_LIMIT: Duration = Duration::from_secs(3_600);
const POLL_PERIOD: Duration = Duration::from_secs(15);

/// For the daemons, home directories are read-only.
const COMPOSE: &str = r#"
services:
  app:
    image: box:1
    command: [sh, -c, "while sleep 1; do date >/rows/time; done"]
    stop_signal: SIGKILL
    volumes: ["rows:/rows", "/root/data:/files", "./page:/page:ro"]
volumes:
  rows:
"#;

const CREATE_FILES: &str = r#"mkdir -p /root/data/shared /root/data/many; cd /root/data
    head -c 3000000 /dev/urandom >random; ln random hard; ln -s /etc/passwd link; mkfifo fifo
    mknod null c 1 3; touch "$(printf 'odd \n\377*name')" program
    truncate -s 4200M large; echo end >>large
    chown 70:71 . shared random; chmod 2750 shared; chmod 4755 program
    setfattr -n user.note -v kept random
    setfattr -n security.capability -v 0sAQAAAgAgAAAAAAAAAAAAAAAAAAA= program
    setfacl -m u:72:rx -m d:g:73:rwx shared
    # An emulated machine would need up to an hour for the larger number.
    if [ "$(systemd-detect-virt)" = kvm ]; then count=100000; else count=5000; fi
    cd many; seq $count | xargs touch"#;

const DESCRIBE_FILES: &str = r#"cd /root/data; export LC_ALL=C
    find . -path ./many -prune -o -printf '%p %y %m %U %G %n %l %T@\n' | sort | cat -v
    find many -printf '%p %y %m %T@\n' | sort | cksum
    getfattr --dump --match=- --encoding=hex shared random program
    cksum random; stat -c '%s' large; tail -c 4 large; stat -c %t:%T null"#;

pub(super) fn move_and_restore(lab: &Lab<'_>) {
    let manager = manager(lab);
    let worker = worker(lab);
    worker.shell(CREATE_FILES).ok();
    let files = worker.shell(DESCRIBE_FILES).ok();
    assert_has_hole(worker);

    manager.write_file("files/compose.yml", COMPOSE);
    manager.write_file("files/page", "sent along");
    manager.shell("cd files; skep stack deploy").ok();
    let page = manager.shell("skep exec files_app cat /page");
    assert_eq!(page.ok(), "sent along");

    // skep asks before it moves data to another kind of processor.
    manager
        .shell("skep volume mv -d --yes files_rows rasp1")
        .ok();
    wait_for_copy(manager);
    assert_eq!(manager.shell(DESCRIBE_FILES).ok(), files);
    assert_has_hole(manager);

    manager.write_file("passphrase", &random_text());
    // During the pause, the copier checks each file, which is slow with emulation.
    let setup = "skep backup setup --max-pause 50s --passphrase-file passphrase /srv/backups";
    manager
        .shell(&format!("systemd-run --unit backup --same-dir {setup}"))
        .ok();
    wait_long("the backup ends", || {
        !manager.shell("systemctl is-active backup").is_ok()
    });

    manager.shell("rm /root/data/random").ok();
    manager
        .shell("skep snapshot restore -d --yes files_rows")
        .ok();
    wait_for_copy(manager);
    assert_eq!(manager.shell(DESCRIBE_FILES).ok(), files);

    // restic 0.14, which Debian 12 has, cannot restore holes.
    let options = manager.shell("restic restore --help").ok();
    if options.contains("--sparse") {
        assert_has_hole(manager);
    }

    manager.shell("skep stack rm files").ok();
}

/// The sparse file `large` may use some space, because file systems differ in how they fill a hole's
/// edge.
fn assert_has_hole(machine: &Machine) {
    let used = machine.shell("du -m /root/data/large | cut -f 1").ok();
    let used_mebibytes: u64 = used.parse().expect("it is a number");
    assert!(used_mebibytes < 10, "the file uses {used_mebibytes} MiB");
}

fn wait_for_copy(manager: &Machine) {
    let inspect = || manager.shell("skep volume inspect files_rows").ok();

    wait_long("the copy ends", || !inspect().contains(r#""Copies""#));
    assert_contains(&inspect(), r#""MoveFailure": """#);
}

/// An emulated machine needs much longer for these files than for anything else.
fn wait_long(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + COPY_LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(POLL_PERIOD);
    }
}
