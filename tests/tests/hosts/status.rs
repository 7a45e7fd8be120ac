//! Faults that no heartbeat shows.

use tests::cluster::{WAIT_LIMIT, boot, form, leader, ready, skep};
use tests::hosts::{Host, Lab};

fn wait_for_status(lab: &Lab, host: &Host, text: &str) {
    lab.wait_for(text, 4 * WAIT_LIMIT, || {
        host.skep(&["status"]).stdout.contains(text)
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_blocked_path_between_two_workers_is_reported_until_it_works() {
    let lab = boot("paths", 3);
    form(&lab, 1);
    skep(
        &lab,
        "service create --name web --mode global -p 8080:80 box:1 http 80",
    )
    .ok();

    lab.cut_between(2, 3);
    wait_for_status(&lab, lab.host(1), "Container traffic is blocked");

    let status = || skep(&lab, "status").stdout;
    let found = status();
    let blocked = Vec::from_iter(found.lines().filter(|it| it.contains("is blocked")));
    assert!(
        blocked.len() == 1 && !blocked[0].contains("rasp1"),
        "{found}"
    );

    lab.heal_all();
    lab.wait_for("the path works", WAIT_LIMIT, || {
        !status().contains("is blocked")
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_paused_task_and_a_domain_with_a_wrong_port_are_not_ready() {
    let lab = boot("not-ready", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let domains = "--domain right.local:80 --domain wrong.local:81";
    skep(
        &lab,
        &format!("service create --name web {domains} box:1 http 80"),
    )
    .ok();

    wait_for_status(&lab, host, "port 81, to which wrong.local leads");
    let listed = skep(&lab, "domain ls").stdout;
    assert_eq!(listed.matches("does not listen").count(), 1, "{listed}");

    host.shell("docker pause $(docker ps -q)").ok();
    wait_for_status(&lab, host, "web.1 is paused on rasp1");
    assert!(!skep(&lab, "status --check").is_ok());

    host.shell("docker unpause $(docker ps -q)").ok();
    lab.wait_for("it runs again", WAIT_LIMIT, || {
        !skep(&lab, "status").stdout.contains("is paused")
    });

    // This is the command that the status offers.
    host.shell("docker pause $(docker ps -q)").ok();
    skep(&lab, "service update --force web").ok();
    assert!(!skep(&lab, "status").stdout.contains("is paused"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn followers_that_cannot_elect_a_leader_are_reported_and_forecast() {
    let lab = boot("followers", 3);
    form(&lab, 3);

    let leading = leader(lab.host(1)).expect("there is a leader");
    let followers = Vec::from_iter((1..=3).filter(|it| *it != leading));

    lab.cut_between(followers[0], followers[1]);
    wait_for_status(&lab, lab.host(leading), "blocked between the managers");
    wait_for_status(&lab, lab.host(leading), "nothing can be deployed or moved");

    lab.heal_all();
    lab.wait_for("the path works", 2 * WAIT_LIMIT, || {
        !skep(&lab, "status").stdout.contains("is blocked")
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn two_boards_that_have_both_taken_over_say_so() {
    let lab = boot("split", 2);
    form(&lab, 2);

    lab.cut_between(1, 2);
    for host in lab.hosts() {
        wait_for_status(&lab, host, "no leader");
        lab.wait_for("it takes over", 4 * WAIT_LIMIT, || {
            host.skep(&["recover", "--yes"]).is_ok()
        });
    }

    lab.heal_all();
    for host in lab.hosts() {
        wait_for_status(&lab, host, "The cluster has split in two");
    }

    lab.power_off(1);
    lab.power_on(1);
    lab.wait_for("they are one cluster", 2 * WAIT_LIMIT, || {
        ready(lab.host(2)) == 2
    });
}
