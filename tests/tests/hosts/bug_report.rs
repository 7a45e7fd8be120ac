//! `skep doctor --report` describes a cluster in any condition, and reveals no secret.

use tests::cluster::{WAIT_LIMIT, boot, form, token, wait_running};
use tests::hosts::{Host, Signal};

const SECRET: &str = "hunter2";
const PLANT: &str = "
    echo hunter2 | skep secret create key -
    echo hunter2 | skep config create settings -
    skep alert add webhook 'http://127.0.0.1:9/hunter2?token=hunter2'
    skep node update --label-add key=hunter2 rasp1
    skep volume create --node rasp1 --label key=hunter2 \
        --opt type=tmpfs --opt device=tmpfs --opt o=password=hunter2 share
    skep service create -d --name web --mode global --secret key --config settings \
        --label key=hunter2 -e URL=mysql://ann:hunter2@db box:1 print hunter2 1000
    skep service create -d --name typo --restart-condition none --entrypoint /hunter2 box:1";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_report_has_no_secrets_and_needs_no_leader() {
    let lab = boot("report", 3);
    form(&lab, 2);
    let manager = lab.host(1);
    let worker = lab.host(3);

    manager.shell(PLANT).ok();
    wait_running(&lab, manager, "web", 3);
    lab.wait_for("the engine's error quotes the command", WAIT_LIMIT, || {
        manager
            .shell("skep service ps --no-trunc typo")
            .stdout
            .contains(SECRET)
    });

    let secrets = [
        SECRET.to_owned(),
        token(manager, "worker"),
        token(manager, "manager"),
    ];
    let expect = |host: &Host, texts: &[&str]| {
        lab.wait_for(&format!("a report with {texts:?}"), 2 * WAIT_LIMIT, || {
            let report = host.shell("cd /run; cat \"$(skep doctor --report)\"").ok();
            assert!(secrets.iter().all(|it| !report.contains(it)), "{report}");
            texts.iter().all(|it| report.contains(it))
        });
    };
    expect(
        manager,
        &["typo.1", "refused by the engine", "share", "Docker Engine"],
    );

    lab.power_off(2);
    expect(manager, &["There is no leader", "typo.1", "Docker Engine"]);
    expect(worker, &[r#""Container":"web."#, "Docker Engine"]);

    worker.kill_daemon(Signal::SIGKILL);
    expect(worker, &["# Daemon\nnot available", "cgroups"]);
}
