//! Data outlives the usual accidents of a primary: a switch that reboots, a blackout, a shutdown, a
//! card that turns read-only, an engine that fails, and the loss of one of two boards.

use std::thread::sleep;
use std::time::Duration;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, reachable_managers, ready, rows, skep, tasks,
    wait_for_snapshot,
};
use tests::hosts::{Host, Lab, Signal};
use tests::ledger::{Ledger, Settings};

/// The first board only manages, so that the test can always ask it.
fn deploy<'a>(lab: &'a Lab, standby: &str) -> Ledger<'a> {
    let settings = Settings {
        standby,
        constraint: "node.hostname != rasp1",
        stop: Duration::from_millis(300),
    };
    let ledger = Ledger::deploy(lab, "app", settings);

    lab.wait_for("the standby is complete", WAIT_LIMIT, || {
        ledger.standby_complete_until().is_some()
    });
    ledger
}

fn wait_for_status(lab: &Lab, host: &Host, text: &str) {
    lab.wait_for(text, 2 * WAIT_LIMIT, || {
        // The forecast names the same commands before they are needed.
        let mut status = rows(host, &["status"]).pop().unwrap_or_default();
        status["Forecast"].take();
        status.to_string().contains(text)
    });
}

fn wait_until_healthy(lab: &Lab) {
    wait_for_status(lab, lab.host(1), r#""Problems":[]"#);
}

fn wait_for_run(lab: &Lab, ledger: &Ledger<'_>, number: usize) {
    lab.wait_for("the ledger starts again", 3 * WAIT_LIMIT, || {
        ledger.runs().len() >= number
    });
    ledger.wait_for_commit();
}

#[track_caller]
fn assert_no_loss(ledger: &Ledger<'_>) {
    let found = Vec::from_iter(ledger.runs().iter().map(|it| it.found));
    println!("the starts have found {found:?} rows");
    assert_eq!(ledger.lost_commits(0).len(), 0);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_running_task_gets_a_lease_with_the_third_manager_and_outlasts_a_switch_reboot() {
    let lab = boot("data-lease", 3);
    form(&lab, 1);
    let ledger = deploy(&lab, "{every: 2s, failover: auto, failover_after: 40s}");
    let primary = ledger.primary().expect("it has a primary");

    let why = skep(&lab, "why app_db").stdout;
    assert!(why.contains("only fails over manually"), "{why}");
    wait_for_status(&lab, lab.host(1), "fewer than three managers");
    let failover = || skep(&lab, "volume ls --format {{.Failover}}").stdout;
    assert!(!failover().contains("auto"));

    skep(&lab, "node promote rasp2 rasp3").ok();
    wait_until_healthy(&lab);
    lab.wait_for("it is automatic", WAIT_LIMIT, || {
        failover().contains("auto")
    });

    lab.cut_all();
    sleep(Duration::from_secs(12));
    lab.heal_all();
    wait_until_healthy(&lab);
    assert_eq!(ledger.runs().len(), 1);

    // Only the watchdog can stop the task now. The ledger would report a second writer.
    primary.kill_daemon(Signal::SIGSTOP);
    wait_for_run(&lab, &ledger, 2);
    assert_eq!(containers(primary, "app_db"), [""; 0]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_takes_over_after_a_blackout_that_is_longer_than_its_largest_loss() {
    let lab = boot("long-blackout", 3);
    form(&lab, 3);
    let ledger = deploy(
        &lab,
        "{every: 2s, failover: auto, failover_after: 1s, max_loss: 15s}",
    );
    let primary = ledger.primary().expect("it has a primary").index();
    wait_until_healthy(&lab);

    let synced = ledger.last_commit();
    ledger.wait_for_standby();
    (1..=3).for_each(|it| lab.power_off(it));
    sleep(Duration::from_secs(16));
    (1..=3)
        .filter(|it| *it != primary)
        .for_each(|it| lab.power_on(it));

    wait_for_run(&lab, &ledger, 2);
    assert!(ledger.runs()[1].found >= synced.count);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_gets_all_commits_from_a_card_that_turns_read_only() {
    let lab = Lab::with_cards("read-only", 3, 2_000);
    form(&lab, 3);
    let ledger = deploy(&lab, "{every: 1h, failover: auto, failover_after: 1s}");
    wait_until_healthy(&lab);
    ledger.wait_for_commit();

    let fail = "device=$(findmnt -nvo SOURCE /var/lib/docker | tail -n 1)
        mount -o remount,errors=remount-ro /var/lib/docker
        echo worn >/sys/fs/ext4/${device#/dev/}/trigger_fs_error";
    ledger.primary().expect("it has a primary").shell(fail).ok();

    wait_for_run(&lab, &ledger, 2);
    assert_no_loss(&ledger);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_primary_that_shuts_down_hands_all_rows_of_sqlite_over() {
    let lab = boot("hand-over", 3);
    form(&lab, 3);
    let settings = Settings {
        standby: "{every: 1h, failover: auto, failover_after: 1h}",
        constraint: "node.hostname != rasp1",
        stop: Duration::ZERO,
    };
    let ledger = Ledger::deploy_sqlite(&lab, "app", settings);
    wait_until_healthy(&lab);

    let former = ledger.primary().expect("it has a primary");
    let folder = ledger.folder();
    let is_mostly_log = format!("cd {folder}; [ $(stat -c %s db-wal) -gt $(stat -c %s db) ]");
    former.shell(&is_mostly_log).ok();

    lab.shut_down(former.index());
    wait_for_run(&lab, &ledger, 2);
    assert_no_loss(&ledger);

    lab.power_on(former.index());
    let snapshot = wait_for_snapshot(&lab, former.name(), "former primary", "ancestor");
    wait_until_healthy(&lab);

    // Docker's cleanup leaves the snapshot, which then undoes an `rm`.
    former.shell("docker system prune --volumes -f").ok();
    let primary = ledger.primary().expect("it has a primary");
    primary.shell(&format!("rm -rf {folder}/*")).ok();

    skep(&lab, &format!("snapshot restore --yes app_rows {snapshot}")).ok();
    wait_for_run(&lab, &ledger, 3);
    let runs = ledger.runs();
    assert_eq!(runs[2].found, runs[1].found);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_engine_that_stops_or_hangs_costs_no_commit() {
    let lab = boot("failed-engine", 3);
    form(&lab, 3);

    // A regular sync is still waiting for the engine when the last one is due.
    let ledger = deploy(&lab, "{every: 2s, failover: auto, failover_after: 1s}");
    wait_until_healthy(&lab);

    let first = ledger.primary().expect("it has a primary");
    first.kill_engine(Signal::SIGTERM);
    wait_for_run(&lab, &ledger, 2);
    assert_no_loss(&ledger);

    first.start_engine();
    wait_for_snapshot(&lab, first.name(), "former primary", "ancestor");
    wait_until_healthy(&lab);

    let second = ledger.primary().expect("it has a primary");
    second.freeze_engine();
    wait_for_run(&lab, &ledger, 3);
    assert_no_loss(&ledger);

    second.thaw_engine();
    wait_for_snapshot(&lab, second.name(), "former primary", "ancestor");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_failover_by_hand_stops_the_task_that_a_hung_engine_does_not() {
    let lab = boot("hung-engine", 3);
    form(&lab, 1);
    let ledger = deploy(&lab, "{every: 2s}");
    let primary = ledger.primary().expect("it has a primary");

    primary.freeze_engine();
    wait_for_status(&lab, lab.host(1), "skep volume failover");
    skep(&lab, "volume failover --yes app_rows").ok();

    wait_for_run(&lab, &ledger, 2);
    assert_no_loss(&ledger);
    primary.thaw_engine();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_checks_its_files_and_its_disks_although_the_data_is_idle() {
    let lab = boot("lost-standby", 3);
    form(&lab, 1);
    let ledger = deploy(&lab, "{every: 2s}");
    let standby = lab.host(2 + 3 - ledger.primary().expect("it has a primary").index());

    skep(&lab, "service scale app_db=0").ok();
    ledger.wait_for_standby();
    standby.shell("rm -r /var/lib/docker/.skep-copies/*").ok();

    lab.wait_for("it is back", WAIT_LIMIT, || {
        standby
            .shell("ls /var/lib/docker/.skep-copies/*/point")
            .is_ok()
    });

    // The copy is in Docker's data root, but one of its volumes belongs on this disk.
    standby.shell("mount -o remount,bind,ro /var/lib/data").ok();
    wait_for_status(&lab, lab.host(1), "/var/lib/data is read-only");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn either_of_two_boards_carries_on_and_one_command_takes_over() {
    let lab = boot("two-boards", 2);
    form(&lab, 2);
    let [survivor, primary] = [1, 2].map(|it| lab.host(it));

    skep(&lab, "volume create --node rasp2 app_rows").ok();
    let settings = Settings {
        standby: "{every: 1h, failover: auto, failover_after: 1s}",
        constraint: "node.platform.os == linux",
        stop: Duration::from_millis(300),
    };
    let ledger = Ledger::deploy(&lab, "app", settings);
    lab.wait_for("the standby is complete", WAIT_LIMIT, || {
        ledger.standby_complete_until().is_some()
    });

    // For longer than any lease would last.
    lab.power_off(1);
    sleep(Duration::from_secs(12));
    ledger.wait_for_commit();
    assert_eq!(ledger.runs().len(), 1);
    assert!(primary.skep(&["ps"]).ok().contains("running"));
    primary.skep(&["logs", "-n", "1", "db"]).ok();

    lab.power_on(1);
    let booted_at = runtime::clock::wall();
    lab.wait_for("the standby has synced", WAIT_LIMIT, || {
        ledger
            .standby_complete_until()
            .is_some_and(|it| it.0 + 5_000 > booted_at.0)
    });
    ledger.wait_for_commit();

    lab.shut_down(2);
    wait_for_status(&lab, survivor, "skep recover");
    wait_for_status(&lab, survivor, "Offline");
    assert!(skep(&lab, "recover").refused().contains("rasp2 is off"));
    skep(&lab, "recover --yes").ok();
    wait_for_run(&lab, &ledger, 2);
    assert_no_loss(&ledger);

    lab.power_on(2);
    lab.wait_for("the other board is back", 2 * WAIT_LIMIT, || {
        ready(survivor) == 2
    });
    wait_for_status(&lab, survivor, "skep node promote rasp2");
    wait_for_snapshot(&lab, "rasp2", "former primary", "ancestor");
    assert_eq!(ledger.runs().len(), 2);

    // The way back raises no doubt about that snapshot.
    skep(&lab, "node promote rasp2").ok();
    lab.wait_for("it can take over", WAIT_LIMIT, || {
        reachable_managers(survivor) == 2 && ledger.standby_complete_until().is_some()
    });
    lab.shut_down(1);
    wait_for_status(&lab, primary, "Offline");
    primary.skep(&["recover", "--yes"]).ok();

    wait_for_run(&lab, &ledger, 3);
    assert_no_loss(&ledger);
    assert!(!primary.skep(&["status"]).stdout.contains("lacks changes"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_services_of_a_stack_share_a_node_and_a_standby() {
    let compose = r#"
services:
  db: {image: "box:1", command: [stamps, /data], volumes: ["rows:/data"]}
  web: {image: "box:1", command: [stamps, /data], volumes: ["uploads:/data"]}
  cache: {image: "box:1", command: [http, "80"], depends_on: [db]}
volumes:
  rows: {x-standby: {every: 2s}}
  uploads: {x-standby: true}
"#;
    let lab = boot("stack-group", 3);
    form(&lab, 1);
    skep(&lab, "node update -d --availability drain rasp1").ok();
    lab.host(1).write_file("/root/app.yml", compose.as_bytes());
    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();

    let mut nodes = skep(&lab, "stack ps --format {{.Node}} app").lines();
    nodes.dedup();
    assert_eq!(nodes.len(), 1, "{nodes:?}");

    lab.wait_for("they are synced together", WAIT_LIMIT, || {
        let uploads = skep(&lab, "volume inspect app_uploads").ok();
        uploads.contains("app_rows")
            && uploads.contains("every 2s")
            && !skep(&lab, "status").stdout.contains("standby")
    });

    let primary = lab
        .hosts()
        .find(|it| it.name() == nodes[0])
        .expect("it is a host");
    lab.shut_down(primary.index());
    lab.wait_for("the primary is down", WAIT_LIMIT, || {
        ready(lab.host(1)) == 2
    });
    assert_eq!(tasks(lab.host(1), "app_cache").len(), 1, "it waits");

    skep(&lab, "recover --yes").ok();
    let other = lab.host(2 + 3 - primary.index());
    lab.wait_for("it follows the data", WAIT_LIMIT, || {
        containers(other, "app_cache").len() == 1
    });
}
