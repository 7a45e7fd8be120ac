//! Autoscaling with real containers.

use tests::cluster::{WAIT_LIMIT, boot, form, rows, text, wait_running};
use tests::hosts::{Host, binary};

const STACK: &str = "
services:
  web:
    image: box:1
    command: http 80
    ports: ['80:80']
    x-scale: {max: 2, requests: 5/s, down_delay: 3s}
";

fn replicas(host: &Host, service: &str) -> String {
    let filter = format!("name={service}");
    text(
        &rows(host, &["service", "ls", "--filter", &filter])[0],
        "Replicas",
    )
    .to_owned()
}

pub(crate) fn start_testbox(host: &Host, name: &'static str, arguments: &str) {
    let line = format!("{} {arguments}", binary("testbox").display());
    host.start_program(
        name,
        &line.split(' ').map(str::to_owned).collect::<Vec<_>>(),
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn replicas_follow_cpu_and_requests() {
    let lab = boot("autoscale", 2);
    form(&lab, 1);
    let host = lab.host(1);
    let shows = |service, expected: &str| {
        lab.wait_for(expected, WAIT_LIMIT, || replicas(host, service) == expected);
    };
    host.write_file("/root/compose.yml", STACK.as_bytes());
    host.shell(
        "skep service create -d --name busy --limit-cpu 0.02 --replicas-max-per-node 1 \
         --scale-max 6 --scale-cpu 20% box:1 spin; skep stack deploy -q app",
    )
    .ok();
    start_testbox(host, "load", &format!("call {}:80 2000 20", host.address()));
    shows("app_web", "2/2 (1–2)");
    assert!(
        host.shell("skep stack plan app")
            .ok()
            .contains("1 unchanged")
    );
    shows("busy", "2/2 (1–6, wants 6, room for 2)");
    host.kill_program("load");
    host.shell("skep service scale -q busy=1").ok();
    shows("app_web", "1/1 (1–2)");
    shows("busy", "1/1 (1–6, paused)");
    host.shell("skep service scale busy=auto").ok();
    wait_running(&lab, host, "busy", 2);
    let events = host.shell("skep events --filter event=autoscale").ok();
    assert!(
        events.contains("replicas 2 -> 1: requests 0/s per task, target 5/s"),
        "{events}"
    );
}
