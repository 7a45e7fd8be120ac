//! The status of services and tasks, as users see it.

use expect_test::{Expect, expect};

/// Compares only the output of `status`.
fn check(scenario: &str, expected: Expect) {
    let output = crate::world::play(scenario);
    let is_status = |it: &&str| it.starts_with("  ") || it.contains(" of ");
    let lines: String = output
        .lines()
        .filter(is_status)
        .map(|it| format!("{it}\n"))
        .collect();
    expected.assert_eq(&lines);
}

#[test]
fn a_service_converges_when_its_tasks_have_run_for_a_second() {
    check(
        "node a memory=1g
         service web replicas=2 reserve=600m
         status web
         plan
         status web
         web.1 running
         status web
         node b memory=1g
         settle
         status web
         advance 1s
         status web
         scale web 1
         plan
         status web
         settle
         status web",
        expect![[r#"
            0 of 2, progressing: the number of tasks is changing
            0 of 2, progressing: web.1 is assigned on a
              web.1 is assigned on a
              web.2 is pending (no suitable node: 1 lacking memory (need 600MiB, best has 424MiB))
            1 of 2, progressing: web.2 is pending (no suitable node: 1 lacking memory (need 600MiB, best has 424MiB))
              web.1 is running on a
              web.2 is pending (no suitable node: 1 lacking memory (need 600MiB, best has 424MiB))
            2 of 2, progressing: the tasks have just started
              web.1 is running on a
              web.2 is running on b
            2 of 2, converged
              web.1 is running on a
              web.2 is running on b
            1 of 1, 1 stopping, progressing: web.1 is stopping on a
              web.2 is running on b
            1 of 1, converged
              web.2 is running on b
        "#]],
    );
}

/// The managers decide whether a task is restarted, and the status follows them.
#[test]
fn a_service_has_failed_if_its_tasks_are_not_restarted() {
    check(
        "node a
         service web replicas=1 restart=on-failure attempts=1 delay=20s
         settle
         web.1 failed
         plan
         advance 19s
         status web
         advance 1s
         settle
         web.1 failed
         plan
         status web",
        expect![[r#"
            0 of 1, progressing: web.1 failed on a (exited with code 1)
              web.1 failed on a (exited with code 1)
            0 of 1, failed: web.1 failed and is not restarted: exited with code 1
              web.1 failed on a (exited with code 1)
        "#]],
    );
}

#[test]
fn completed_tasks_count_unless_they_are_restarted() {
    check(
        "node a
         service once replicas=1 restart=on-failure
         settle
         once.1 complete
         plan
         status once
         service forever replicas=1
         settle
         forever.1 complete
         plan
         status forever",
        expect![[r#"
            1 of 1, converged
              once.1 completed on a
            0 of 1, progressing: forever.1 completed on a
              forever.1 completed on a
        "#]],
    );
}

#[test]
fn a_missing_image_is_not_a_failure_of_the_service() {
    check(
        "node a
         node b
         service web replicas=1 restart=none
         plan
         web.1 no-image
         status web
         plan
         status web",
        expect![[r#"
            0 of 1, progressing: web.1 was rejected on a (No such image: web:1)
              web.1 was rejected on a (No such image: web:1)
            0 of 1, progressing: web.1 is assigned on b
              web.1 is assigned on b
        "#]],
    );
}

#[test]
fn a_job_returns_the_exit_code_of_its_process_and_runs_again_after_an_update() {
    check(
        "node a
         job once completions=1 restart=none
         settle
         status once
         once.1 failed
         plan
         status once
         update once image=web:2
         status once
         settle
         once.1 complete
         status once
         update once image=web:3
         status once",
        expect![[r#"
            0 of 1, progressing: once.1 is running on a
              once.1 is running on a
            0 of 1, failed with exit code 1: once.1 failed and is not restarted: exited with code 1
              once.1 failed on a (exited with code 1)
            0 of 1, progressing: once.1 failed on a (exited with code 1)
              once.1 failed on a (exited with code 1)
            1 of 1, converged
              once.1 completed on a
            0 of 1, progressing: once.1 completed on a
              once.1 completed on a
        "#]],
    );
}

#[test]
fn tasks_on_nodes_that_are_down_do_not_count() {
    check(
        "node a
         service web replicas=1 volume=data:strict
         settle
         advance 2s
         status web
         down a
         status web",
        expect![[r#"
            1 of 1, converged
              web.1 is running on a
            0 of 1, progressing: web.1 is on a, which is down (waits for its node, which holds its volume data)
              web.1 is on a, which is down (waits for its node, which holds its volume data)
        "#]],
    );
}

#[test]
fn a_global_job_stays_converged_when_a_node_goes_down() {
    let output = crate::world::play(
        "node a
         node b
         job sweep
         settle
         sweep.a complete
         sweep.b complete
         plan
         down b
         plan
         status sweep",
    );
    assert!(output.contains("2 of 2, converged"), "{output}");
}

#[test]
fn a_failed_update_is_a_failure_of_its_command_only() {
    check(
        "node a
         service web replicas=1 action=pause
         settle
         advance 10s
         update web image=web:2
         plan
         status web 2
         web.1 ready
         plan
         web.1 shutdown
         plan
         web.1 failed
         plan
         status web 2
         status web 1
         status web
         status web replicas",
        expect![[r#"
            1 of 1, progressing: web.1 is assigned on a
              web.1 is assigned on a
            web paused: 1 of 1 tasks failed: exited with code 1
            0 of 1, failed: update paused: 1 of 1 tasks failed: exited with code 1; `skep service rollback web` undoes it
              web.1 failed on a (exited with code 1)
            0 of 1, failed: another command replaced version 1 of the service by version 2 (see `skep service history`)
              web.1 failed on a (exited with code 1)
            0 of 1, failed: update paused: 1 of 1 tasks failed: exited with code 1; `skep service rollback web` undoes it
              web.1 failed on a (exited with code 1)
            0 of 1, progressing: web.1 failed on a (exited with code 1)
              web.1 failed on a (exited with code 1)
        "#]],
    );
}

#[test]
fn an_old_failure_does_not_hide_the_task_of_an_update() {
    check(
        "node a
         service web replicas=1
         settle
         web.1 failed
         advance 1m
         settle
         advance 1m
         update web image=web:2
         plan
         web.1 ready
         plan
         status web",
        expect![[r#"
            0 of 1, 1 stopping, progressing: web.1 is stopping on a
              web.1 is ready on a
        "#]],
    );
}

#[test]
fn an_update_says_what_it_waits_for() {
    check(
        "node a
         node b
         service web replicas=2 parallelism=0
         settle
         advance 1s
         update web image=web:2
         plan
         status web
         web.1 ready
         plan
         status web
         web.2 ready
         plan
         status web",
        expect![[r#"
            2 of 2, progressing: web.1 is assigned on a
              web.1 is assigned on a
              web.2 is assigned on b
            1 of 2, 1 stopping, progressing: web.2 is assigned on b
              web.2 is assigned on b
              web.1 is ready on a
            0 of 2, 2 stopping, progressing: web.1 is stopping on a
              web.1 is ready on a
              web.2 is ready on b
        "#]],
    );
}

#[test]
fn an_update_without_room_says_what_is_missing() {
    check(
        "node a memory=1g
         service web replicas=1 reserve=300m
         settle
         advance 1s
         update web image=web:2 reserve=2g
         plan
         status web",
        expect![[r#"
            1 of 1, progressing: web.1 is pending (no suitable node: 1 lacking memory (need 2GiB, best has 1GiB))
              web.1 is pending (no suitable node: 1 lacking memory (need 2GiB, best has 1GiB))
        "#]],
    );
}

#[test]
fn a_version_that_a_user_has_rolled_back_is_no_remedy() {
    let remedies_after = |commands| {
        let crashes = "db.1 failed\nadvance 10s\nplan\n".repeat(3);
        crate::world::last_output(&format!(
            "node a
             service db replicas=1 volume=data
             settle
             volumes a data
             update db image=db:2
             settle
             advance 1m
             settle
             {commands}
             {crashes}remedies db"
        ))
    };

    let upgraded = remedies_after("plan");
    assert!(upgraded.contains("skep service rollback"), "{upgraded}");

    let undone = remedies_after("rollback db\nsettle\nadvance 1m\nsettle");
    assert!(!undone.contains("skep service rollback"), "{undone}");
}
