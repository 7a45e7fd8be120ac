//! Scheduled jobs, with real containers and a clock that jumps.

use crate::autoscaling::start_testbox;
use tests::cluster::{WAIT_LIMIT, boot, form_started, rows};
use tests::hosts::{Clock, Daemon, Lab};

/// One host, and a webhook whose messages are in the log `alerts`.
pub(crate) fn with_clock(lab: &Lab) -> Clock {
    let host = lab.host(1);
    let clock = Clock::build(&lab.folder().join(host.name()));
    let preload = format!("LD_PRELOAD={}", clock.library.display());
    host.start_daemon_through(&["env", &preload], Daemon::Full, &[]);
    form_started(lab, 1, Daemon::Full);
    start_testbox(host, "alerts", "webhook 9000");
    host.shell("skep alert add webhook http://127.0.0.1:9000/secret-path")
        .ok();
    clock
}

pub(crate) fn wait_for_alert(lab: &Lab, title: &str) {
    lab.wait_for(title, WAIT_LIMIT, || {
        lab.host(1).program_log("alerts").contains(title)
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_scheduled_job_runs_keeps_its_logs_and_reports_a_failure() {
    let lab = boot("cron", 1);
    let clock = with_clock(&lab);
    let host = lab.host(1);
    let create = "skep service create -q --name backup --schedule 03:00 --timezone";
    assert!(
        host.shell(&format!("{create} Mars/Base box:1"))
            .refused()
            .contains("no time zone")
    );
    host.shell(&format!("{create} UTC box:1 print first")).ok();
    clock.set_days_ahead(3);
    let results = || {
        host.shell("skep cron ls --format '{{.Result}}' backup")
            .lines()
    };
    lab.wait_for("the latest of three runs", WAIT_LIMIT, || {
        results().starts_with(&["succeeded".to_owned(), "missed".to_owned()])
    });
    let run = rows(host, &["cron", "ls", "backup"])[0]["Run"].clone();
    host.shell("skep service update -q --args 'cat /absent' backup; skep cron pause backup")
        .ok();
    assert!(
        host.shell("skep cron run backup")
            .refused()
            .contains("exited with code 1")
    );
    assert!(
        host.shell("skep logs backup 2>&1")
            .ok()
            .contains("No such file")
    );
    assert_eq!(
        host.shell(&format!("skep logs --raw --run {run} backup"))
            .ok(),
        "first"
    );
    let list = host.shell("skep cron ls; skep alert ls").ok();
    assert!(
        list.contains("paused") && list.contains("failed") && !list.contains("secret"),
        "{list}"
    );
    wait_for_alert(&lab, "[firing] job-failed backup");
}
