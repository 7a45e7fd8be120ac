//! Volumes move to other nodes, and standbys take over from them.

use crate::backups::start_sftp_server;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, ready, rows, skep, status, text, token, wait_for_snapshot,
};
use tests::hosts::{Daemon, Host, Lab, Signal};

/// The counter has a named volume, a folder and a single file, which form one group.
const COMPOSE: &str = r#"
services:
  db:
    image: box:1
    command: [counter, /data, /report]
    stop_grace_period: 1s
    deploy: {placement: {constraints: [node.hostname != rasp1]}}
    volumes:
      - rows:/data
      - /var/lib/data/app/files:/files
      - /var/lib/data/app/settings:/settings
      - {type: bind, source: REPORT, target: /report, bind: {x-volume-policy: none}}
volumes:
  rows: {x-standby: STANDBY}
"#;

const CREATE_FILES: &str = "mkdir -p /var/lib/data/app/files/shared && cd /var/lib/data/app &&
    echo setting >settings && cd files && head -c 3000000 /dev/urandom >large &&
    ln large hard && ln -s /etc/passwd link && truncate -s 1G sparse && touch 'odd name' &&
    chown 70:71 shared large && chmod 2750 shared";

const LIST_FILES: &str = "cd /var/lib/data/app &&
    find files settings -printf '%p %y %m %U %G %n %l %T@\\n' | sort &&
    stat -c %s files/sparse && cat settings files/large | cksum";

/// Three nodes, which are all managers if the failover is automatic. The data is on `rasp2`.
fn cluster_with_counter(name: &str, standby: &str) -> Lab {
    let lab = boot(name, 3);
    form(&lab, if standby.contains("auto") { 3 } else { 1 });

    let report = lab.folder().join("report");
    std::fs::write(&report, "").expect("the lab's folder is writable");
    let compose = COMPOSE
        .replace("REPORT", &report.display().to_string())
        .replace("STANDBY", standby);
    lab.host(1).write_file("/root/app.yml", compose.as_bytes());
    lab.host(2).shell(CREATE_FILES).ok();

    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();
    assert_eq!(column(&lab, "Primary"), "rasp2");
    lab
}

fn column(lab: &Lab, key: &str) -> String {
    let volumes = rows(lab.host(1), &["volume", "ls"]);
    let found = volumes.iter().find(|it| text(it, "Name") == "app_rows");
    found.map_or(String::new(), |it| text(it, key).to_owned())
}

/// Returns the count in the live data.
fn count_on(host: &Host) -> u64 {
    count_in(
        host,
        "$(docker volume inspect -f '{{.Mountpoint}}' app_rows)",
    )
}

/// Returns the count in the snapshot of a former primary, where `app_rows` is the third volume.
fn count_in_snapshot(host: &Host, id: &str) -> u64 {
    count_in(
        host,
        &format!("/var/lib/docker/.skep-copies/{id}/volumes/2"),
    )
}

fn count_in(host: &Host, folder: &str) -> u64 {
    let count = host.shell(&format!("od -An -tu8 {folder}/count")).ok();
    count.trim().parse().expect("the file has one number")
}

fn restore(lab: &Lab, id: &str) {
    skep(lab, &format!("snapshot restore --yes app_rows {id}")).ok();
}

fn wait_for_problem(lab: &Lab, text: &str) {
    lab.wait_for(text, WAIT_LIMIT, || {
        skep(lab, "status --format json").stdout.contains(text)
    });
}

/// Waits until the standby has all that was written so far.
fn wait_synced(lab: &Lab) {
    let manager = lab.host(1);
    let format = "{{range .Copies}}{{if .CompleteUntil}}{{.CompleteUntil}}{{end}}{{end}}";
    let complete_until = || {
        manager
            .skep(&["volume", "inspect", "-f", format, "app_rows"])
            .ok()
    };

    // The stated time is rounded down, so a later one follows all that was written before.
    let written_at = manager.shell("date -u +%Y-%m-%dT%H:%M:%SZ").ok();
    lab.wait_for("the standby is newer", WAIT_LIMIT, || {
        complete_until() > written_at
    });
}

/// Waits for the counter's start with this number, and returns the count that it has found.
fn count_at_start(lab: &Lab, number: usize) -> u64 {
    let report = || std::fs::read_to_string(lab.folder().join("report")).unwrap_or_default();
    lab.wait_for("the counter starts", WAIT_LIMIT, || {
        report().lines().count() >= number
    });

    let text = report();
    assert_eq!(text.lines().count(), number, "{text}");
    let last = text.lines().last().and_then(|it| it.strip_prefix("start "));
    let first_count: u64 = last.and_then(|it| it.parse().ok()).expect("one writer");

    println!("start {number} has found the count {}", first_count - 1);
    first_count - 1
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_move_takes_all_data_along_and_overwrites_nothing() {
    let lab = cluster_with_counter("moves", "false");
    let files = lab.host(2).shell(LIST_FILES).ok();

    let refusal = skep(&lab, "volume mv app_rows rasp1").refused();
    assert!(refusal.contains("rasp1 cannot run app_db"), "{refusal}");

    // Other data in the way ends the move before the task has stopped.
    let target = lab.host(3);
    target
        .shell("mkdir -p /var/lib/data/app && echo mine >/var/lib/data/app/settings")
        .ok();
    let refusal = skep(&lab, "volume mv app_rows rasp3").refused();
    assert!(
        refusal.contains("other data at /var/lib/data/app/settings"),
        "{refusal}"
    );
    assert_eq!(count_at_start(&lab, 1), 0);
    target.shell("rm -r /var/lib/data/app").ok();

    let output = skep(&lab, "volume mv app_rows rasp3").ok();
    assert!(output.contains("kept as a snapshot"), "{output}");
    assert_eq!(target.shell(LIST_FILES).ok(), files);

    let source = lab.host(2);
    let first = wait_for_snapshot(&lab, "rasp2", "former primary", "ancestor");
    assert_eq!(count_at_start(&lab, 2), count_in_snapshot(source, &first));
    assert_eq!(
        source
            .shell("ls /var/lib/data/app; docker volume ls -q")
            .ok(),
        ""
    );
    lab.wait_for("only the snapshot is listed", WAIT_LIMIT, || {
        column(&lab, "Copies") == "rasp2 (1 snapshot)"
    });

    target.shell("echo edited >/var/lib/data/app/settings").ok();
    let edited_files = target.shell(LIST_FILES).ok();
    skep(
        &lab,
        "node update --availability drain --move-volumes rasp3",
    )
    .ok();

    let second = wait_for_snapshot(&lab, "rasp3", "former primary", "ancestor");
    assert_eq!(count_at_start(&lab, 3), count_in_snapshot(target, &second));
    assert_eq!(containers(target, "app_db"), [""; 0]);
    assert_eq!(source.shell(LIST_FILES).ok(), edited_files);

    restore(&lab, &first);
    assert_eq!(count_at_start(&lab, 4), count_in_snapshot(source, &first));
    assert_eq!(source.shell(LIST_FILES).ok(), files);

    let replaced = wait_for_snapshot(&lab, "rasp2", "former primary", "diverged");
    let question = skep(&lab, &format!("snapshot rm {replaced}")).refused();
    assert!(question.contains("nowhere else"), "{question}");

    // The snapshot has a folder on each of the two disks.
    let folders = format!("ls -d /var/lib/*/.skep-copies/{replaced}");
    assert_eq!(source.shell(&folders).stdout.lines().count(), 2);

    skep(&lab, &format!("snapshot rm --yes {replaced}")).ok();
    lab.wait_for("the node has deleted it", WAIT_LIMIT, || {
        source.shell(&folders).stdout.is_empty()
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_takes_over_and_the_former_primary_keeps_its_data() {
    let standby = "{every: 2s, failover: auto, failover_after: 1s}";
    let lab = cluster_with_counter("standbys", standby);
    let manager = lab.host(1);
    let files = lab.host(2).shell(LIST_FILES).ok();

    let has_standby_on = |node: &str| {
        let standby = column(&lab, "Standby");
        standby.starts_with(node) && standby.ends_with("old)")
    };
    lab.wait_for("the standby is complete", WAIT_LIMIT, || {
        has_standby_on("rasp3")
    });

    let daily = wait_for_snapshot(&lab, "rasp3", "daily", "ancestor");
    let export = |folder: &str| {
        lab.host(3).skep(&["volume", "export", &daily, folder]).ok();
        let listing = LIST_FILES.replace("cd /var", &format!("cd {folder}/var"));
        assert_eq!(lab.host(3).shell(&listing).ok(), files);
        count_in(lab.host(3), &format!("{folder}/app_rows"))
    };
    let daily_count = export("/root/before");

    let count_before = count_on(lab.host(2));
    wait_synced(&lab);

    lab.power_off(2);
    lab.wait_for("the primary is down", WAIT_LIMIT, || {
        status(manager, "rasp2") == "Down"
    });
    lab.wait_for("the standby takes over", 2 * WAIT_LIMIT, || {
        column(&lab, "Primary") == "rasp3"
    });
    assert!(count_at_start(&lab, 2) >= count_before);
    assert_eq!(lab.host(3).shell(LIST_FILES).ok(), files);

    lab.power_on(2);
    lab.wait_for("the former primary is back", WAIT_LIMIT, || {
        ready(manager) == 3
    });
    lab.wait_for("it gets a standby", WAIT_LIMIT, || has_standby_on("rasp2"));
    let former = wait_for_snapshot(&lab, "rasp2", "former primary", "diverged");
    assert_eq!(containers(lab.host(2), "app_db"), [""; 0]);

    // The standby follows an `rm`, and Docker's cleanup deletes no snapshot.
    let destroy = "cd /var/lib/data/app; echo overwritten 1<>settings
        rm -rf files/* /var/lib/docker/volumes/app_rows/_data/*";
    lab.host(3).shell(destroy).ok();
    wait_synced(&lab);
    for host in lab.hosts() {
        host.shell("docker system prune --volumes -f").ok();
    }
    assert!(count_in_snapshot(lab.host(2), &former) >= count_before);

    restore(&lab, &daily);
    assert_eq!(count_at_start(&lab, 3), daily_count);
    assert_eq!(lab.host(3).shell(LIST_FILES).ok(), files);

    // The snapshot stays, and shares no file with the live data.
    lab.host(3).shell(destroy).ok();
    assert_eq!(wait_for_snapshot(&lab, "rasp3", "daily", "ancestor"), daily);
    assert_eq!(export("/root/after"), daily_count);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_primary_that_joins_again_keeps_its_standby_and_its_snapshots() {
    let lab = cluster_with_counter("rejoined-primary", "{every: 2s}");
    let manager = lab.host(1);
    let primary = lab.host(2);

    let daily = wait_for_snapshot(&lab, "rasp3", "daily", "ancestor");

    primary.skep(&["leave"]).ok();
    primary
        .shell("echo edited >/var/lib/data/app/settings")
        .ok();
    skep(&lab, "node rm --force --yes rasp2").ok();
    let token = token(manager, "worker");
    primary
        .skep(&["join", "--token", &token, &manager.current_address()])
        .ok();

    assert!(count_at_start(&lab, 2) > 0);
    wait_synced(&lab);
    let problems = skep(&lab, "status").stdout;
    assert!(!problems.contains("standby"), "{problems}");

    // The snapshot and the standby are on the same node.
    restore(&lab, &daily);
    let settings = lab.host(3).shell("cat /var/lib/data/app/settings").ok();
    assert_eq!(settings, "setting");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_primary_with_an_old_image_of_its_card_does_not_overwrite_the_standby() {
    let lab = cluster_with_counter("old-card", "{every: 2s}");
    let primary = lab.host(2);
    wait_synced(&lab);

    // The image has the bind mounts. The named volume is on another disk, and stays as it is.
    primary
        .shell("cp -a /var/lib/data/.skep-copies /root/image")
        .ok();
    primary.shell("echo newer >/var/lib/data/app/settings").ok();
    let count = count_on(primary);
    wait_synced(&lab);

    primary.kill_daemon(Signal::SIGKILL);
    primary
        .shell("cp /root/image/* /var/lib/data/.skep-copies")
        .ok();
    primary
        .shell("echo setting >/var/lib/data/app/settings")
        .ok();
    primary.start_daemon(Daemon::Full);

    wait_for_problem(&lab, "lacks changes that its standby on rasp3 has");
    let problems = skep(&lab, "status").stdout;
    for remedy in ["skep volume failover app_rows", "--accept-loss"] {
        assert!(problems.contains(remedy), "{problems}");
    }
    wait_for_snapshot(&lab, "rasp3", "standby", "diverged");

    // Not even the last sync of a failover overwrites it.
    skep(&lab, "volume failover --yes app_rows").ok();
    assert!(count_at_start(&lab, 2) >= count);
    assert_eq!(
        lab.host(3).shell("cat /var/lib/data/app/settings").ok(),
        "newer"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_becomes_plain_files_without_a_cluster() {
    let lab = cluster_with_counter("export", "{every: 2s}");
    wait_for_snapshot(&lab, "rasp3", "daily", "ancestor");

    // Without an ID, the export is of the snapshot that descends from all others.
    lab.host(2)
        .shell("echo newer >/var/lib/data/app/settings")
        .ok();
    let files = lab.host(2).shell(LIST_FILES).ok();
    wait_synced(&lab);

    let last = lab.host(3);
    lab.power_off(1);
    lab.power_off(2);
    last.kill_daemon(Signal::SIGKILL);

    // Changes of the first export do not reach the standby.
    for folder in ["/root/first", "/root/second"] {
        last.skep(&["volume", "export", "app_rows", folder]).ok();

        let listing = LIST_FILES.replace("cd /var", &format!("cd {folder}/var"));
        assert_eq!(last.shell(&listing).ok(), files);
        last.shell(&format!(
            "cd {folder} && test -s app_rows/count && echo x >>var/lib/data/app/files/large"
        ))
        .ok();
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_purge_deletes_the_files_of_standbys_and_backups_but_no_data() {
    let lab = cluster_with_counter("purge-copies", "{every: 2s}");
    let primary = lab.host(2);
    let standby = lab.host(3);
    let files = primary.shell(LIST_FILES).ok();
    wait_synced(&lab);

    let manager = lab.host(1);
    let passphrase = runtime::clock::seed().to_string();
    manager.write_file("/root/passphrase", passphrase.as_bytes());
    let target = start_sftp_server(&lab, manager, manager);
    let setup = format!("backup setup --passphrase-file /root/passphrase {target}");
    skep(&lab, &setup).ok();

    // The primary's daemon crashes during the next backup, which waits for the server.
    primary
        .shell("iptables -A OUTPUT -p tcp --dport 2222 -j DROP")
        .ok();
    skep(&lab, "backup run --detach").ok();
    lab.wait_for("restic has the key for SSH", WAIT_LIMIT, || {
        primary.shell("test -s /run/skep/restic-*/key").is_ok()
    });
    primary.kill_daemon(Signal::SIGKILL);
    standby.kill_daemon(Signal::SIGTERM);

    // A user may have chosen a data directory that already had a folder with this name. The
    // name of the file is a valid ID by chance.
    standby.write_file("/var/lib/skep/copies/databases2024", b"precious");

    // A bind mount on the same disk as the data directory has its marker there.
    primary
        .shell("cp -a /var/lib/data/.skep-copies /var/lib/skep/markers")
        .ok();

    primary.skep(&["purge", "--yes"]).ok();
    standby.skep(&["purge", "--yes"]).ok();

    let left = "find /var/lib/skep /run/skep -mindepth 1";
    assert_eq!(primary.shell(left).stdout, "");
    assert_eq!(
        standby.shell(left).stdout.trim_end(),
        "/var/lib/skep/copies\n/var/lib/skep/copies/databases2024"
    );

    assert_eq!(primary.shell(LIST_FILES).ok(), files);
    let copies = "$(docker info -f '{{.DockerRootDir}}')/.skep-copies";
    let export = format!("skep volume export --from {copies} app_rows /root/rescued");
    standby.shell(&export).ok();
    let listing = LIST_FILES.replace("cd /var", "cd /root/rescued/var");
    assert_eq!(standby.shell(&listing).ok(), files);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_data_of_a_node_with_a_new_card_comes_back_from_its_standby() {
    let lab = cluster_with_counter("new-card", "{every: 2s}");
    let manager = lab.host(1);
    let primary = lab.host(2);
    let files = primary.shell(LIST_FILES).ok();
    wait_synced(&lab);

    // The owner has prepared an empty directory on the new card.
    primary.kill_daemon(Signal::SIGKILL);
    primary
        .shell("docker rm -f $(docker ps -aq) && docker volume rm app_rows")
        .ok();
    primary
        .shell("rm -r /var/lib/skep/* /var/lib/data/app && mkdir -p /var/lib/data/app/files")
        .ok();
    primary.start_daemon(Daemon::Full);
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(manager, "rasp2") == "Down"
    });

    let token = token(manager, "manager");
    primary
        .skep(&["rejoin", "--manager-token", &token, manager.address()])
        .ok();

    wait_for_problem(&lab, "is missing on rasp2; rasp3 has a standby");
    assert!(column(&lab, "Primary").starts_with("rasp2"));

    skep(&lab, "volume failover --yes app_rows").ok();
    assert!(count_at_start(&lab, 2) > 0);
    assert_eq!(lab.host(3).shell(LIST_FILES).ok(), files);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_restored_cluster_finds_the_data_that_has_moved_since_its_backup() {
    let lab = cluster_with_counter("moved-since", "false");
    let manager = lab.host(1);
    manager.write_file("/root/key", runtime::clock::seed().to_string().as_bytes());
    skep(&lab, "backup save --passphrase-file /root/key /root/backup").ok();

    skep(&lab, "volume mv app_rows rasp3").ok();
    count_at_start(&lab, 2);

    super::recovery::wipe(&lab, manager);
    skep(
        &lab,
        "restore /root/backup --passphrase-file /root/key --yes",
    )
    .ok();

    // The primary of the restored state no longer has the files, so no task starts with old data.
    let newest = wait_for_snapshot(&lab, "rasp3", "former primary", "unknown");
    wait_for_problem(&lab, "is missing on rasp2");
    count_at_start(&lab, 2);

    restore(&lab, &newest);
    let count = count_in_snapshot(lab.host(3), &newest);
    assert_eq!(count_at_start(&lab, 3), count);
    assert_eq!(column(&lab, "Primary"), "rasp3");
    wait_for_problem(&lab, r#""Problems":[]"#);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_restored_cluster_finds_a_later_standby_whose_primary_has_died() {
    let lab = cluster_with_counter("later-standby", "{every: 2s}");
    let manager = lab.host(1);
    wait_synced(&lab);
    manager.write_file("/root/key", runtime::clock::seed().to_string().as_bytes());
    skep(&lab, "backup save --passphrase-file /root/key /root/backup").ok();

    skep(&lab, "volume mv app_rows rasp3").ok();
    count_at_start(&lab, 2);
    lab.host(3)
        .write_file("/var/lib/data/app/files/later", b"new");
    wait_synced(&lab);

    lab.power_off(3);
    super::recovery::wipe(&lab, manager);
    skep(
        &lab,
        "restore /root/backup --passphrase-file /root/key --yes",
    )
    .ok();

    let newest = wait_for_snapshot(&lab, "rasp2", "former standby", "unknown");
    wait_for_problem(&lab, "is missing on rasp2");

    restore(&lab, &newest);
    assert!(count_at_start(&lab, 3) > 0);
    assert_eq!(
        lab.host(2).read_file("/var/lib/data/app/files/later"),
        "new"
    );
    assert!(!skep(&lab, "status").stdout.contains("lacks changes"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_of_several_volumes_is_deleted_with_the_last_of_them() {
    let lab = cluster_with_counter("removal", "{every: 2s}");
    wait_synced(&lab);
    skep(&lab, "stack rm app").ok();
    lab.wait_for("no service has the volume", WAIT_LIMIT, || {
        column(&lab, "Services").is_empty()
    });

    let removal = skep(&lab, "volume rm app_rows");
    assert!(
        removal.stderr.contains("A copy of app_rows stays"),
        "{}",
        removal.stderr
    );

    // The copy now has the only data of the first volume, so skep may ask.
    skep(
        &lab,
        "volume rm --yes /var/lib/data/app/files /var/lib/data/app/settings",
    )
    .ok();
    lab.wait_for("no volume is listed", WAIT_LIMIT, || {
        skep(&lab, "volume ls -q").ok().is_empty()
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn no_mount_leads_out_of_data_from_another_node() {
    const NESTED: &str = "
services:
  web:
    image: box:1
    stop_grace_period: 1s
    volumes: [/var/lib/app:/app, /var/lib/app/public:/www:ro]
";
    let lab = boot("foreign-symlink", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);

    worker
        .shell("mkdir -p /var/lib/app/public && echo hello >/var/lib/app/public/page")
        .ok();
    manager.write_file("/root/app.yml", NESTED.as_bytes());
    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();

    worker
        .shell("cd /var/lib/app && mv public old && ln -s /var/lib/skep public")
        .ok();
    skep(&lab, "volume mv -d /var/lib/app rasp1").ok();
    lab.wait_for("the status names the symlink", WAIT_LIMIT, || {
        let status = skep(&lab, "status --format json").ok();
        status.contains("the symlink /var/lib/app/public leads out of /var/lib/app")
    });
    assert_eq!(containers(manager, "app_web"), [""; 0]);

    manager.shell("ln -sfn old /var/lib/app/public").ok();
    lab.wait_for("a symlink within the data is mounted", WAIT_LIMIT, || {
        containers(manager, "app_web").len() == 1
    });
}
