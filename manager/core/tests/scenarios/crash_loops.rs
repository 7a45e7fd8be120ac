//! Tasks that keep failing, or never start.

use crate::world::{after, play};
use manager_core::status::diagnose;

/// After how many milliseconds the planner wants to run again, at the end of the scenario.
fn next_plan(scenario: &str) -> Option<u64> {
    let output = play(scenario);
    let millis = output
        .lines()
        .rev()
        .find_map(|it| it.strip_prefix("next plan in "))?
        .strip_suffix(" ms")?;
    millis.parse().ok()
}

#[test]
fn restarts_slow_down_until_a_task_is_stable() {
    let mut scenario = "node a\nservice web replicas=1 delay=5s\nplan".to_owned();
    for (runs, waits) in [5, 5, 5, 10, 20, 40, 80, 160, 300, 300]
        .map(|it| (0, it))
        .into_iter()
        .chain([(60, 5)])
    {
        scenario += &format!("\nweb.1 running\nplan\nadvance {runs}s\nweb.1 failed\nplan");
        let millis = next_plan(&scenario).expect("the planner waits");
        assert_eq!((millis + 500) / 1_000, waits, "{scenario}");
        scenario += &format!("\nadvance {millis}ms\nplan");
    }
}

#[test]
fn a_client_stops_waiting_for_a_crash_loop_but_the_cluster_keeps_trying() {
    let after_crashes = |count: usize, command: &str| {
        let crash = "advance 5s\nplan\nweb.1 running\nplan\nweb.1 failed\nplan\n";
        let start = "node a\nservice web replicas=1 delay=5s\nplan\n";
        let output = play(&format!("{start}{}{command}", crash.repeat(count)));
        let status = output.lines().rfind(|it| it.contains(" of 1, "));
        status.expect("it has a status").to_owned()
    };

    assert!(after_crashes(3, "status web 1").contains("progressing"));
    assert!(after_crashes(4, "status web 1").contains("failed to start (exited with code 1)"));
    assert!(after_crashes(4, "status web").contains("progressing"));

    let recovery = "advance 20s\nplan\nweb.1 running\nplan\nadvance 1s\nstatus web 1";
    assert!(after_crashes(4, recovery).contains("converged"));
}

#[test]
fn a_task_that_takes_its_nodes_down_is_not_passed_on_at_once() {
    // The node may fail while the task is still starting.
    for start in ["web.1 running\nplan", "plan"] {
        let mut scenario =
            "node a\nnode b\nnode c\nnode d\nnode e\nservice web replicas=1\nplan".to_owned();
        for node in ["a", "b", "c", "d"] {
            scenario += &format!("\n{start}\nadvance 10s\ndown {node}\nplan");
        }
        let output = play(&scenario);
        assert!(
            output.contains("web.1 on d new") && !output.contains("on e"),
            "{output}"
        );
        assert!(play(&(scenario + "\nadvance 11s\nplan")).contains("web.1 on e new"));
    }
}

#[test]
fn earlier_power_cuts_do_not_delay_a_failover() {
    let run = "web.1 running\nplan\nadvance 10s";
    let power_cuts = format!("{run}\nweb.1 rebooted\nplan\n").repeat(4);

    let output = play(&format!(
        "node a\nservice web replicas=1\nplan\n{power_cuts}{run}\nnode b\ndown a\nplan"
    ));
    assert!(output.contains("web.1 on b new"), "{output}");
}

#[test]
fn a_task_that_its_node_does_not_begin_moves() {
    for (seconds, moves) in [(299, false), (301, true)] {
        let scenario = "node a\nnode b\nservice web replicas=1\nplan";
        let output = play(&format!(
            "{scenario}\nadvance {seconds}s\nscale web 1\nplan"
        ));
        assert_eq!(output.contains("web.1 on b new"), moves, "{output}");
    }
}

#[test]
fn tasks_that_were_stopped_with_their_stack_have_not_failed() {
    let stop_and_start = "stack stop\nplan\nweb.1 shutdown\nplan\nadvance 5s\nstack start\nplan";
    let run = "web.1 running\nplan\nadvance 1s";

    let mut scenario = "node a\nservice web replicas=1 stack=app\nplan".to_owned();
    for _ in 0..3 {
        scenario += &format!("\n{run}\n{stop_and_start}");
    }

    let output = play(&format!("{scenario}\n{run}\nnode b\ndown a\nplan"));
    assert!(output.contains("web.1 on b new"), "{output}");
}

#[test]
fn the_first_failure_of_the_last_series_is_kept_and_named() {
    let start = "node a\nservice web replicas=1\n";
    let crash = "settle\nadvance 1s\nweb.1 failed\nadvance 300s\n";
    let long_run = "settle\nadvance 3600s\nweb.1 failed\nadvance 300s\n";
    let reboot = "settle\nadvance 1s\nweb.1 rebooted\nadvance 300s\n";
    let update = "update web image=web:2 action=continue\n";
    let crashes = crash.repeat(8);

    for (until_first, afterwards) in [
        (crash.to_owned(), crashes.clone()),
        (long_run.to_owned(), format!("{crashes}{reboot}{crashes}")),
        (format!("{crashes}{long_run}"), crashes.clone()),
        (format!("{crashes}{update}{crash}"), crashes.clone()),
    ] {
        let early = after(&format!("{start}{until_first}settle"));
        let findings = diagnose(early.view(), early.service("web"), None).findings;
        let first = findings[0].failures[0].id;
        assert_eq!(findings[0].first_failure, None, "{until_first}");

        let late = after(&format!("{start}{until_first}{afterwards}settle"));
        let service = late.service("web");
        let findings = diagnose(late.view(), service, None).findings;
        let named = findings.iter().find_map(|it| it.first_failure.as_ref());
        assert_eq!(named.map(|it| it.id), Some(first), "{findings:?}");

        let ended = late.state.tasks_of(service.id).filter(|it| !it.is_live());
        assert_eq!(ended.count(), 6, "{until_first}");
    }
}

#[test]
fn a_service_that_keeps_exiting_with_0_gets_the_advice_to_run_once() {
    let status_after = |runs: usize| {
        let run = "advance 10s\nsettle\ninit.1 complete\n".repeat(runs);
        play(&format!(
            "node a\nservice init replicas=1\n{run}status init"
        ))
    };

    assert!(!status_after(1).contains(r#"restart: "no""#));
    assert!(status_after(2).contains(r#"restart: "no""#));
}
