//! A network outage replaces no task, several failed nodes lose theirs after a while, and tasks
//! spread to nodes that return.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tests::calls::{under_load, wait_answering};
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form_with, links_work, ready, reason, running, skep, status,
    tasks, text,
};
use tests::hosts::{Daemon, Lab};

const SWITCH_REBOOT: Duration = Duration::from_secs(30);
/// A failover after an outage and a rebalancing both wait for a minute, and then take their time.
const SLOW_LIMIT: Duration = Duration::from_secs(180);
const PORT: u16 = 8080;

fn deploy(lab: &Lab, replicas: usize) {
    let flags = format!("--name web --replicas {replicas} --publish {PORT}:80");
    skep(lab, &format!("service create -q {flags} box:1 http 80")).ok();
    wait_answering(lab, 1, PORT, replicas);
}

/// According to the managers.
fn spread(lab: &Lab) -> Vec<usize> {
    let running = running(lab.host(1), "web");
    let on = |node: String| running.iter().filter(|it| text(it, "Node") == node).count();
    lab.hosts()
        .map(|it| on(format!("rasp{}", it.index())))
        .collect()
}

fn task_ids(lab: &Lab) -> BTreeSet<String> {
    tasks(lab.host(1), "web")
        .iter()
        .map(|it| text(it, "ID").to_owned())
        .collect()
}

fn all_containers(lab: &Lab) -> BTreeSet<String> {
    lab.hosts().flat_map(|it| containers(it, "web")).collect()
}

fn assert_switch_reboot_replaces_nothing(lab: &Lab) {
    let tasks_before = task_ids(lab);
    let containers_before = all_containers(lab);

    lab.cut_all();
    std::thread::sleep(SWITCH_REBOOT);
    lab.heal_all();

    // Without a leader, a manager lists the nodes as they were before the outage.
    lab.wait_for("there is a leader", WAIT_LIMIT, || {
        skep(lab, "node update --label-add switch=rebooted rasp1").is_ok()
    });
    lab.wait_for("all nodes are connected", WAIT_LIMIT, || {
        ready(lab.host(1)) == lab.hosts().count() && links_work(lab.host(1))
    });
    wait_answering(lab, 1, PORT, tasks_before.len());

    assert_eq!(
        task_ids(lab),
        tasks_before,
        "{}",
        skep(lab, "events").stdout
    );
    assert_eq!(all_containers(lab), containers_before);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn one_manager_keeps_the_tasks_of_its_workers_while_the_network_is_down() {
    let lab = boot("switch", 3);
    let manager = lab.host(1);
    manager
        .run(&["ip", "route", "add", "default", "via", &lab.gateway()])
        .ok();
    form_with(&lab, 1, Daemon::Worker);

    deploy(&lab, 3);
    assert_switch_reboot_replaces_nothing(&lab);

    // Two nodes remain, so only the manager's own link can show that the network has failed.
    lab.power_off(3);
    lab.wait_for("the task has moved", WAIT_LIMIT, || {
        spread(&lab)[..2].iter().sum::<usize>() == 3
    });
    skep(&lab, "node rm --force rasp3").ok();
    let before = spread(&lab);

    for (cut, witness) in [
        (Lab::cut as fn(&Lab, usize), "link"),
        (Lab::cut_silently, "gateway"),
    ] {
        cut(&lab, 1);
        lab.wait_for("the worker is down", WAIT_LIMIT, || {
            status(manager, "rasp2") == "Down"
        });
        let reason = reason(manager, "rasp2");
        assert!(reason.contains(witness), "{reason}");

        lab.heal(1);
        lab.wait_for("the worker is back", WAIT_LIMIT, || ready(manager) == 2);
        assert_eq!(spread(&lab), before);
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn three_managers_wait_for_the_network_replace_lost_tasks_and_spread_them_again() {
    let lab = boot("outage", 5);
    form_with(&lab, 3, Daemon::Worker);
    deploy(&lab, 5);
    assert_switch_reboot_replaces_nothing(&lab);

    let failed_at = Instant::now();
    [4, 5].into_iter().for_each(|it| lab.cut(it));
    [4, 5].into_iter().for_each(|it| lab.power_off(it));
    lab.wait_for("the status shows what skep waits for", WAIT_LIMIT, || {
        skep(&lab, "status")
            .stdout
            .contains("The network may have failed")
    });
    eprintln!("{}", skep(&lab, "status").stdout);

    lab.wait_for("the tasks run on the other nodes", SLOW_LIMIT, || {
        spread(&lab)[..3].iter().sum::<usize>() == 5
    });
    eprintln!(
        "the tasks of two failed nodes run again after {:.1?}",
        failed_at.elapsed()
    );
    wait_answering(&lab, 1, PORT, 5);

    [4, 5].into_iter().for_each(|it| lab.power_on(it));
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
        ready(lab.host(1)) == 5
    });
    let returned_at = Instant::now();

    let (calls, ()) = under_load(&lab, &[1, 2], PORT, 20, || {
        lab.wait_for("the spread is even", SLOW_LIMIT, || spread(&lab) == [1; 5]);
        eprintln!("the spread is even after {:.1?}", returned_at.elapsed());
        lab.wait_for("the old tasks have stopped", WAIT_LIMIT, || {
            all_containers(&lab).len() == 5
        });
    });
    eprintln!(
        "{} requests were answered, {} failed",
        calls.answered(),
        calls.failed
    );
    assert_eq!(calls.failed, 0, "{}", calls.output);
}
