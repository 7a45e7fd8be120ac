//! Applications without a health check that listen late, or never.

use tests::calls::{Calls, call_published_port, exec_in_service};
use tests::cluster::{WAIT_LIMIT, boot, form, skep, wait_error};
use tests::hosts::Host;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_gets_connections_once_it_listens() {
    let lab = boot("readiness", 2);
    form(&lab, 1);
    skep(
        &lab,
        "service create -d --name wrong -p 8081:81 box:1 http 80",
    )
    .ok();
    let create =
        "service create -q --name web -p 8080:80 --update-monitor 1s --stop-grace-period 1s";
    skep(&lab, &format!("{create} box:1 late-http 80 1500")).ok();
    let calls = call_published_port(&lab, &[1], 8080, 1_000, || {
        skep(&lab, "service scale web=2").ok();
        skep(&lab, "service update --force web").ok();
    });
    assert_eq!(calls.failed, 0, "{}", calls.output);
    wait_error(&lab, "wrong", "port 81 was not open");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_update_stops_no_task_that_listens_for_one_that_does_not() {
    let lab = boot("closed-port", 2);
    form(&lab, 1);
    let create = "service create -q --name web -p 8080:80 --update-order start-first \
                  --update-monitor 1s --stop-grace-period 1s";
    skep(&lab, &format!("{create} box:1 http 80")).ok();
    lab.wait_for("all nodes know where the task listens", WAIT_LIMIT, || {
        let knows = |it: &Host| it.shell("grep -F '[80]' /run/skep/network.json").is_ok();
        lab.hosts().all(knows)
    });

    let calls = call_published_port(&lab, &[1], 8080, 1_000, || {
        let update = ["service", "update", "-d", "--args=http 81", "web"];
        lab.host(1).skep(&update).ok();
        wait_error(&lab, "web", "the other tasks get the connections");
    });
    assert_eq!(calls.failed, 0, "{}", calls.output);

    // The corrected port needs no new task, so the one that waits must notice it.
    skep(
        &lab,
        "service update -q --publish-rm 80 --publish-add 8080:81 web",
    )
    .ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_waits_for_the_port_on_which_other_tasks_listen() {
    let lab = boot("other-tasks", 2);
    form(&lab, 1);
    skep(&lab, "network create back").ok();
    skep(
        &lab,
        "service create -q --name client --network back box:1 sleep",
    )
    .ok();
    let create = "service create -q --name comments --network back --update-monitor 1s";
    skep(
        &lab,
        &format!("{create} --stop-grace-period 1s box:1 late-http 4001 3000"),
    )
    .ok();
    lab.wait_for(
        "all nodes have the port of the first task",
        WAIT_LIMIT,
        || {
            lab.hosts()
                .all(|it| it.shell("grep -F '[4001]' /run/skep/network.json").is_ok())
        },
    );

    let command = ["call", "comments:4001", "300", "100"];
    let call = || Calls::read(&exec_in_service(&lab, "client", &command));
    let calls = std::thread::scope(|scope| {
        let scaling = scope.spawn(|| skep(&lab, "service scale comments=3").ok());
        let during = std::iter::from_fn(|| (!scaling.is_finished()).then(call));
        Calls::sum(during.chain(std::iter::once_with(call)))
    });
    eprintln!(
        "{} of {} requests failed",
        calls.failed,
        calls.failed + calls.answered()
    );
    assert_eq!(
        (calls.failed, calls.answers.len()),
        (0, 3),
        "{}",
        calls.output
    );
}
