//! Applications without a health check that listen late, or never.

use tests::calls::call_published_port;
use tests::cluster::{boot, form, skep, wait_error};

#[test]
fn a_task_gets_connections_once_it_listens() {
    let lab = boot("readiness", 2);
    form(&lab, 1);
    skep(&lab, "service create -d --name wrong -p 8081:81 box:1 http 80").ok();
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
