//! Volumes move to other nodes, and standbys take over from them.

use crate::backups::start_sftp_server;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, ready, rows, skep, status, text, token, wait_running,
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
      - /var/lib/app/files:/files
      - /var/lib/app/settings:/settings
      - {type: bind, source: REPORT, target: /report, bind: {x-volume-policy: none}}
volumes:
  rows: {x-standby: STANDBY}
"#;

const CREATE_FILES: &str = "mkdir -p /var/lib/app/files/shared && cd /var/lib/app &&
    echo setting >settings && cd files && head -c 3000000 /dev/urandom >large &&
    ln large hard && ln -s /etc/passwd link && truncate -s 1G sparse && touch 'odd name' &&
    chown 70:71 shared large && chmod 2750 shared";

const LIST_FILES: &str = "cd /var/lib/app &&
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
    assert_eq!(column(&lab, "Home"), "rasp2");
    lab
}

fn column(lab: &Lab, key: &str) -> String {
    let volumes = rows(lab.host(1), &["volume", "ls"]);
    let found = volumes.iter().find(|it| text(it, "Name") == "app_rows");
    found.map_or(String::new(), |it| text(it, key).to_owned())
}

/// Waits for a kept copy on the node with this word in its reason, and returns its ID.
fn kept_copy(lab: &Lab, node: &str, reason: &str) -> String {
    let find = || {
        let copies = rows(lab.host(1), &["volume", "kept", "ls"]);
        let found = copies
            .iter()
            .find(|it| text(it, "Node") == node && text(it, "Reason").contains(reason));
        found.map(|it| text(it, "ID").to_owned())
    };

    lab.wait_for("the copy is kept", WAIT_LIMIT, || find().is_some());
    find().expect("it stays")
}

/// Returns the count in the node's copy of the volume.
fn count_on(host: &Host) -> u64 {
    let folder = "$(docker volume inspect -f '{{.Mountpoint}}' app_rows)";
    let count = host.shell(&format!("od -An -tu8 {folder}/count")).ok();
    count.trim().parse().expect("the file has one number")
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
        .shell("mkdir -p /var/lib/app && echo mine >/var/lib/app/settings")
        .ok();
    let refusal = skep(&lab, "volume mv app_rows rasp3").refused();
    assert!(
        refusal.contains("other data at /var/lib/app/settings"),
        "{refusal}"
    );
    assert_eq!(count_at_start(&lab, 1), 0);
    target.shell("rm -r /var/lib/app").ok();

    let output = skep(&lab, "volume mv app_rows rasp3").ok();
    assert!(output.contains("rasp2 keeps a copy"), "{output}");
    assert_eq!(count_at_start(&lab, 2), count_on(lab.host(2)));
    assert_eq!(target.shell(LIST_FILES).ok(), files);
    assert_eq!(column(&lab, "Copies"), "rasp2 (1 kept)");

    // On the way back, the kept copy is in the way, with an edit that is nowhere else.
    lab.host(2).shell("echo edited >/var/lib/app/settings").ok();
    skep(
        &lab,
        "node update --availability drain --move-volumes rasp3",
    )
    .ok();
    assert_eq!(count_at_start(&lab, 3), count_on(target));
    assert_eq!(containers(target, "app_db"), [""; 0]);
    assert_eq!(lab.host(2).shell(LIST_FILES).ok(), files);

    let set_aside = kept_copy(&lab, "rasp2", "move");
    let listed = skep(&lab, "volume kept ls").ok();
    assert!(
        listed
            .lines()
            .any(|it| it.starts_with(&set_aside) && it.contains("never")),
        "{listed}"
    );

    skep(&lab, &format!("volume kept use --yes {set_aside}")).ok();
    assert_eq!(
        lab.host(2).shell("cat /var/lib/app/settings").ok(),
        "edited"
    );

    let replaced = kept_copy(&lab, "rasp2", "other data");
    let question = skep(&lab, &format!("volume kept rm {replaced}")).refused();
    assert!(question.contains("nowhere else"), "{question}");

    skep(&lab, &format!("volume kept rm --yes {replaced}")).ok();
    lab.wait_for("the node has deleted it", WAIT_LIMIT, || {
        !lab.host(2)
            .shell("ls /var/lib/app; docker volume ls -q")
            .ok()
            .contains("-kept-")
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_takes_over_and_the_former_home_keeps_its_data() {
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

    let count_before = count_on(lab.host(2));
    wait_synced(&lab);

    lab.power_off(2);
    lab.wait_for("the home is down", WAIT_LIMIT, || {
        status(manager, "rasp2") == "Down"
    });
    lab.wait_for("the standby takes over", 2 * WAIT_LIMIT, || {
        column(&lab, "Home") == "rasp3"
    });
    assert!(count_at_start(&lab, 2) >= count_before);
    assert_eq!(lab.host(3).shell(LIST_FILES).ok(), files);

    lab.power_on(2);
    lab.wait_for("the former home is back", WAIT_LIMIT, || {
        ready(manager) == 3
    });
    lab.wait_for("it gets a standby", WAIT_LIMIT, || has_standby_on("rasp2"));
    assert_eq!(column(&lab, "Copies"), "rasp2 (1 kept)");
    assert_eq!(containers(lab.host(2), "app_db"), [""; 0]);

    // One volume loses its files, and gets new ones before the next sync. The others go on.
    // No sync may see a part of the deletion, so the standby is away meanwhile.
    lab.host(2).kill_daemon(Signal::SIGKILL);
    lab.host(3)
        .shell("cd /var/lib/app/files && rm -r * && echo new >large")
        .ok();
    lab.host(2).start_daemon(Daemon::Full);

    let emptied = kept_copy(&lab, "rasp2", "emptied");
    let problems = skep(&lab, "status").stdout;
    assert!(
        problems.contains("/var/lib/app/files was emptied"),
        "{problems}"
    );
    wait_synced(&lab);

    let put_to_use = format!("volume kept use --yes {emptied}");
    let refusal = skep(&lab, &put_to_use).refused();
    assert!(refusal.contains("first run `skep volume mv"), "{refusal}");

    skep(&lab, "volume mv app_rows rasp2").ok();
    skep(&lab, &put_to_use).ok();
    wait_running(&lab, manager, "app_db", 1);
    assert_eq!(lab.host(2).shell(LIST_FILES).ok(), files);
    kept_copy(&lab, "rasp2", "failover");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_home_that_joins_again_gets_a_standby_that_works() {
    let lab = cluster_with_counter("rejoined-home", "{every: 2s}");
    let manager = lab.host(1);
    let home = lab.host(2);

    // Only a complete copy has an age.
    let complete_copies = || column(&lab, "Standby").matches(" old)").count();
    lab.wait_for("the standby is complete", WAIT_LIMIT, || {
        complete_copies() == 1
    });

    home.skep(&["leave"]).ok();
    home.shell("echo from an old image >/var/lib/app/settings")
        .ok();
    skep(&lab, "node rm --force --yes rasp2").ok();
    let token = token(manager, "worker");
    home.skep(&["join", "--token", &token, &manager.current_address()])
        .ok();

    let previous = kept_copy(&lab, "rasp3", "other data");
    lab.wait_for("a new one is complete", WAIT_LIMIT, || {
        complete_copies() == 1
    });

    assert!(count_at_start(&lab, 2) > 0);
    let problems = skep(&lab, "status").stdout;
    assert!(!problems.contains("standby"), "{problems}");

    // Both copies are on the same node.
    skep(&lab, &format!("volume kept use --yes {previous}")).ok();
    let settings = lab.host(3).shell("cat /var/lib/app/settings").ok();
    assert_eq!(settings, "setting");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_home_with_an_old_image_of_its_card_does_not_overwrite_the_standby() {
    let lab = cluster_with_counter("old-card", "{every: 2s}");
    let home = lab.host(2);
    wait_synced(&lab);

    // The image has the bind mounts. The named volume is on another disk, and stays as it is.
    home.shell("cp -a /var/lib/skep/generations /root/image")
        .ok();
    home.shell("echo newer >/var/lib/app/settings").ok();
    wait_synced(&lab);

    home.kill_daemon(Signal::SIGKILL);
    home.shell("cp /root/image/* /var/lib/skep/generations")
        .ok();
    home.shell("echo setting >/var/lib/app/settings").ok();
    home.start_daemon(Daemon::Full);

    lab.wait_for("the status names the cause", WAIT_LIMIT, || {
        let problems = skep(&lab, "status").stdout;
        problems.contains("has gone back to older data") && problems.contains("an old image")
    });

    wait_synced(&lab);
    let newer = kept_copy(&lab, "rasp3", "went back");
    skep(&lab, &format!("volume kept use --yes {newer}")).ok();
    assert_eq!(lab.host(3).shell("cat /var/lib/app/settings").ok(), "newer");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_becomes_plain_files_without_a_cluster() {
    let lab = cluster_with_counter("export", "{every: 2s}");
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
            "cd {folder} && test -s app_rows/count && echo x >>var/lib/app/files/large"
        ))
        .ok();
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_purge_deletes_the_files_of_standbys_and_backups_but_no_data() {
    let lab = cluster_with_counter("purge-copies", "{every: 2s}");
    let home = lab.host(2);
    let standby = lab.host(3);
    let files = home.shell(LIST_FILES).ok();
    wait_synced(&lab);

    let manager = lab.host(1);
    let passphrase = runtime::clock::seed().to_string();
    manager.write_file("/root/passphrase", passphrase.as_bytes());
    let target = start_sftp_server(&lab, manager, manager);
    let setup = format!("backup setup --passphrase-file /root/passphrase {target}");
    skep(&lab, &setup).ok();

    // The home's daemon crashes during the next backup, which waits for the server.
    home.shell("iptables -A OUTPUT -p tcp --dport 2222 -j DROP")
        .ok();
    skep(&lab, "backup run --detach").ok();
    lab.wait_for("restic has the key for SSH", WAIT_LIMIT, || {
        home.shell("test -s /run/skep/restic-*/key").is_ok()
    });
    home.kill_daemon(Signal::SIGKILL);
    standby.kill_daemon(Signal::SIGTERM);

    // A user may have chosen a data directory that already had a folder with this name. The
    // name of the file is a valid ID by chance.
    standby.write_file("/var/lib/skep/copies/databases2024", b"precious");

    home.skep(&["purge", "--yes"]).ok();
    standby.skep(&["purge", "--yes"]).ok();

    let left = "find /var/lib/skep /run/skep -mindepth 1";
    assert_eq!(home.shell(left).stdout, "");
    assert_eq!(
        standby.shell(left).stdout.trim_end(),
        "/var/lib/skep/copies\n/var/lib/skep/copies/databases2024"
    );

    assert_eq!(home.shell(LIST_FILES).ok(), files);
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
    let home = lab.host(2);
    let files = home.shell(LIST_FILES).ok();
    wait_synced(&lab);

    // The owner has prepared an empty directory on the new card.
    home.kill_daemon(Signal::SIGKILL);
    home.shell("docker rm -f $(docker ps -aq) && docker volume rm app_rows")
        .ok();
    home.shell("rm -r /var/lib/skep/* /var/lib/app && mkdir -p /var/lib/app/files")
        .ok();
    home.start_daemon(Daemon::Full);
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(manager, "rasp2") == "Down"
    });

    let token = token(manager, "manager");
    home.skep(&["rejoin", "--manager-token", &token, manager.address()])
        .ok();

    lab.wait_for("the standby has taken over", WAIT_LIMIT, || {
        column(&lab, "Home") == "rasp3"
    });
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
    count_at_start(&lab, 3);

    let remedy = format!("volume kept use {}", kept_copy(&lab, "rasp3", "recovery"));
    assert!(
        skep(&lab, "status")
            .stdout
            .contains("app_rows may have old data")
    );
    let newest = count_on(lab.host(3));

    skep(&lab, &format!("{remedy} --yes")).ok();
    assert!(count_at_start(&lab, 4) >= newest);
    assert_eq!(column(&lab, "Home"), "rasp3");
    assert!(!skep(&lab, "status").stdout.contains("old data"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_restored_cluster_finds_a_later_standby_whose_home_has_died() {
    let lab = cluster_with_counter("later-standby", "{every: 2s}");
    let manager = lab.host(1);
    wait_synced(&lab);
    manager.write_file("/root/key", runtime::clock::seed().to_string().as_bytes());
    skep(&lab, "backup save --passphrase-file /root/key /root/backup").ok();

    skep(&lab, "volume mv app_rows rasp3").ok();
    count_at_start(&lab, 2);
    lab.host(3).write_file("/var/lib/app/files/later", b"new");
    wait_synced(&lab);

    lab.power_off(3);
    super::recovery::wipe(&lab, manager);
    skep(
        &lab,
        "restore /root/backup --passphrase-file /root/key --yes",
    )
    .ok();
    count_at_start(&lab, 3);

    let id = kept_copy(&lab, "rasp2", "recovery");
    assert!(
        skep(&lab, "status")
            .stdout
            .contains("app_rows may have old data")
    );

    skep(&lab, &format!("volume kept use {id} --yes")).ok();
    count_at_start(&lab, 4);
    assert_eq!(
        lab.host(2).shell("cat /var/lib/app/files/later").ok(),
        "new"
    );
    assert!(!skep(&lab, "status").stdout.contains("old data"));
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
        "volume rm --yes /var/lib/app/files /var/lib/app/settings",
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
