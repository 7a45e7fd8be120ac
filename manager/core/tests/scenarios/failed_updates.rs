//! Failed updates: pause and rollback.

use expect_test::expect;

use crate::world::{check, last_output, play};

#[test]
fn a_failed_update_is_rolled_back() {
    check(
        "node a
         service web replicas=3 action=rollback delay=1s
         settle
         update web image=bad:1
         plan
         web.1 ready
         plan
         web.1 shutdown
         plan
         web.1 running
         plan
         web.1 failed
         settle
         advance 5s
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on a new
            web.3 on a new
            --
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared bad:1
            --
            next plan in 599998 ms
            web.1 on a shutdown
            web.2 on a prepared bad:1
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 600000 ms
            --
            next plan in 599999 ms
            web rolled back from 2 to 1: 1 of 3 tasks failed: exited with code 1
            web.1 on a new
            web.2 on a remove
            --
            next plan in 599997 ms
            web.2 removed
            --
            next plan in 5000 ms
            --
            web rollback_completed
        "#]],
    );
}

#[test]
fn a_failed_update_pauses_and_keeps_the_other_tasks() {
    check(
        "node a
         service web replicas=3 delay=1s
         settle
         update web image=bad:1
         plan
         web.1 ready
         plan
         web.1 shutdown
         plan
         web.1 running
         plan
         web.1 failed
         plan
         web.2 failed
         advance 1s
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on a new
            web.3 on a new
            --
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared bad:1
            --
            next plan in 599998 ms
            web.1 on a shutdown
            web.2 on a prepared bad:1
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 600000 ms
            --
            next plan in 999 ms
            web paused: 1 of 3 tasks failed: exited with code 1
            web.2 on a remove
            --
            web.1 on a new
            web.2 on a new
        "#]],
    );
}

#[test]
fn a_stop_asks_before_it_ends_the_last_tasks_that_work() {
    let questions = |before: &str| {
        let output = play(&format!(
            "node a
             deploy a web replicas=2 delay=1s + db replicas=1 volume=data
             settle
             {before}
             asks stack stop"
        ));
        let lines = output.lines().filter(|it| it.starts_with("asks"));
        lines.collect::<Vec<_>>().join("\n")
    };
    let failed_update = "update web image=bad:1\nsettle\nweb.1 failed\nplan";
    expect!["asks: the update of web has failed, and a start would use that version: first deploy one that works, or roll back"].assert_eq(&questions(failed_update));

    let asked = questions("down a\nplan");
    expect![[r#"
        asks: a is down, so db stops there only when it is back
        asks: a is down, so web stops there only when it is back"#]]
    .assert_eq(&asked);

    assert_eq!(questions("plan"), "asks nothing");
}

#[test]
fn a_rollback_replaces_only_updated_tasks() {
    check(
        "node a
         service web replicas=3
         settle
         update web image=web:2
         plan
         web.1 ready
         plan
         web.1 shutdown
         plan
         web.1 running
         rollback web 1
         settle
         advance 5s
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on a new
            web.3 on a new
            --
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared web:2
            --
            next plan in 599998 ms
            web.1 on a shutdown
            web.2 on a prepared web:2
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 599999 ms
            web.1 on a prepared
            web.2 on a remove
            --
            next plan in 599997 ms
            web.2 removed
            --
            next plan in 599996 ms
            web.1 on a shutdown
            --
            next plan in 599994 ms
            web.1 on a running
            --
            next plan in 5000 ms
            --
            web rollback_completed
        "#]],
    );
}

#[test]
fn a_manual_rollback_skips_the_version_that_failed() {
    check(
        "node a
         service web replicas=1 image=web:2 monitor=5s action=rollback delay=0
         settle
         update web image=web:3
         settle
         advance 10s
         settle
         update web image=web:4
         settle
         web.1 failed
         settle
         advance 10s
         settle
         rollback web
         plan",
        expect![[r#"
            web.1 on a new web:2
            --
            --
            next plan in 599999 ms
            web.1 on a prepared web:3
            --
            next plan in 599998 ms
            web.1 on a shutdown
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 5000 ms
            --
            web completed
            --
            next plan in 599999 ms
            web.1 on a prepared web:4
            --
            next plan in 599998 ms
            web.1 on a shutdown
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 5000 ms
            --
            next plan in 599999 ms
            web rolled back from 3 to 2: 1 of 1 tasks failed: exited with code 1
            web.1 on a new web:4
            web.1 on a shutdown
            --
            next plan in 599997 ms
            web.1 on a new web:3
            --
            next plan in 5000 ms
            --
            web rollback_completed
            --
            next plan in 599999 ms
            web.1 on a prepared web:2
        "#]],
    );
}

#[test]
fn a_version_that_never_worked_is_no_rollback_target() {
    check(
        "node a
         service web replicas=1 action=rollback restart=any
         settle
         update web image=bad:1
         plan
         web.1 ready
         plan
         web.1 shutdown
         plan
         web.1 running
         plan
         web.1 failed
         plan
         web.1 running
         plan
         web.1 failed
         plan
         update web image=bad:2
         plan
         web.1 running
         plan
         web.1 failed
         plan",
        expect![[r#"
            web.1 on a new
            --
            --
            next plan in 599999 ms
            web.1 on a prepared bad:1
            --
            next plan in 599998 ms
            web.1 on a shutdown
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 5000 ms
            --
            next plan in 599999 ms
            web rolled back from 2 to 1: 1 of 1 tasks failed: exited with code 1
            web.1 on a new
            --
            next plan in 5000 ms
            --
            next plan in 4999 ms
            web rollback_paused: 1 of 1 tasks failed: exited with code 1
            --
            next plan in 599999 ms
            web.1 on a new bad:2
            --
            next plan in 5000 ms
            --
            next plan in 4999 ms
            web paused: 1 of 1 tasks failed: exited with code 1
        "#]],
    );
}

#[test]
fn no_rollback_to_a_port_that_another_service_publishes_now() {
    check(
        "node a
         service web replicas=1 action=rollback port=80
         settle
         update web image=bad:1 port=81
         service proxy replicas=1 port=80
         settle
         web.1 failed
         plan",
        expect![[r#"
            web.1 on a new
            --
            --
            next plan in 599998 ms
            proxy.1 on a new
            web.1 on a prepared bad:1
            --
            next plan in 599997 ms
            web.1 on a shutdown
            --
            next plan in 599995 ms
            web.1 on a running
            --
            next plan in 5000 ms
            --
            next plan in 4999 ms
            --
            next plan in 4999 ms
            web paused: 1 of 1 tasks failed: exited with code 1
        "#]],
    );
}

#[test]
fn an_unreachable_registry_pauses_an_update_at_the_third_attempt() {
    let mut scenario =
        "node a\nimages a\nservice web replicas=1\nsettle\nupdate web image=far:1\nplan".to_owned();
    let mut is_paused = Vec::new();
    for pause in [10, 20, 40] {
        scenario += "\nweb.1 no-registry\nplan";
        is_paused.push(play(&scenario).contains("web paused"));
        scenario += &format!("\nadvance {pause}s\nplan");
    }
    assert_eq!(is_paused, [false, false, true]);
}

/// The steps of an update of one slot to an image that exits.
fn failing_update(image: &str) -> String {
    let steps = ["ready", "shutdown", "running", "failed"].map(|it| format!("plan\nweb.1 {it}\n"));
    format!(
        "update web image={image}\n{}plan\nadvance 6s\nsettle\n",
        steps.concat()
    )
}

/// What the planner does in the last steps of a scenario.
fn output_of(scenario: &str, last_steps: &str) -> String {
    let scenario = format!("node a\nservice web replicas=1\nsettle\n{scenario}");
    play(&format!("{scenario}\n{last_steps}")).split_off(play(&scenario).len())
}

#[test]
fn a_rollback_skips_all_versions_that_were_paused() {
    let updates = failing_update("bad:1") + &failing_update("bad:2");
    let output = output_of(
        &updates,
        "rollback web\nsettle\nadvance 6s\nplan\nrollback web",
    );
    assert!(
        output.contains("web rollback_completed") && !output.contains("bad:"),
        "{output}"
    );
    assert!(
        output.contains("web has no working version to roll back to"),
        "{output}"
    );
}

#[test]
fn scaling_a_paused_service_starts_the_version_that_works() {
    let output = output_of(&failing_update("bad:1"), "scale web 2\nsettle");
    assert!(
        output.contains("web.2 on a new") && !output.contains("bad:1"),
        "{output}"
    );
}

#[test]
fn a_paused_rollback_does_not_restart_the_version_that_failed() {
    let rollback = failing_update("bad:1").replace("update web image=bad:1", "rollback web 2");
    let scenario = failing_update("bad:1") + "rollback web\nsettle\nadvance 6s\nplan";
    let output = output_of(&scenario, &rollback);
    let (_, after_pause) = output
        .split_once("rollback_paused")
        .expect("the rollback is paused");
    assert!(
        after_pause.contains("web.1 on a new") && !after_pause.contains("bad:1"),
        "{output}"
    );
}

#[test]
fn a_paused_rollback_does_not_return_to_the_version_that_it_replaces() {
    let rollback = failing_update("x").replace("update web image=x", "rollback web");
    let output = output_of("update web image=bad:1\nsettle", &rollback);
    let (_, after_pause) = output
        .split_once("rollback_paused")
        .expect("the rollback is paused");
    assert!(
        after_pause.contains("web.1 on a new") && !after_pause.contains("bad:1"),
        "{output}"
    );
}

#[test]
fn the_old_image_does_not_return_to_data_that_the_new_one_has_had() {
    let after_failure = |settings: &str| {
        last_output(&format!(
            "node a
             service db replicas=1 {settings}
             settle
             update db image=bad:1
             plan
             db.1 ready
             plan
             db.1 shutdown
             plan
             db.1 running
             plan
             db.1 failed
             plan
             advance 5s
             plan"
        ))
    };

    expect!["db.1 on a new"].assert_eq(&after_failure(""));
    expect!["db.1 on a new bad:1"].assert_eq(&after_failure("volume=rows"));
}

#[test]
fn a_rollback_converges_with_the_old_task_that_a_failed_one_should_have_replaced() {
    let status = last_output(
        "node a
         service web replicas=1 order=start-first
         settle
         update web image=bad:1
         plan
         web.1 ready
         plan
         web.1 failed
         settle
         advance 10m
         rollback web
         settle
         advance 10s
         settle
         status web",
    );
    assert!(status.starts_with("1 of 1, converged"), "{status}");
}

#[test]
fn an_old_task_that_ends_after_its_replacement_has_failed_returns_in_its_version() {
    let failed = "update web image=bad:1 order=start-first
                  plan\nweb.1 ready\nplan\nweb.1 failed\nsettle";
    let output = output_of(failed, "web.1 failed\nplan\nadvance 10s\nplan");
    assert!(
        output.contains("web.1 on a new") && !output.contains("bad:1"),
        "{output}"
    );
}
