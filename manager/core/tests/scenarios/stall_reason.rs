//! The reported reasons for stalled updates.

use expect_test::{Expect, expect};

/// Compares only the output of `why`.
fn check(scenario: &str, reasons: Expect) {
    let output = crate::world::play(scenario);
    let is_reason = |it: &&str| it.starts_with("no progress") || *it == "no stall";
    let lines: String = output
        .lines()
        .filter(is_reason)
        .map(|it| format!("{it}\n"))
        .collect();
    reasons.assert_eq(&lines);
}

#[test]
fn a_stall_is_reported_after_a_minute() {
    check(
        "node a memory=1g
         node b memory=1g
         service web replicas=2 reserve=300m
         settle
         why web
         update web image=web:2 reserve=2g
         plan
         advance 59s
         why web
         advance 1s
         why web
         update web image=web:3 reserve=300m
         why web
         settle
         why web",
        expect![[r#"
            no stall
            no stall
            no progress for 60 s; web.1: no suitable node: 2 lacking memory (need 2GiB, best has 1GiB)
            no stall
            no stall
        "#]],
    );
}

#[test]
fn the_update_delay_is_not_a_stall() {
    check(
        "node a
         service web replicas=2
         settle
         update web image=web:2 update-delay=10m
         settle
         advance 9m
         plan
         why web",
        expect![[r#"
            no stall
        "#]],
    );
}

#[test]
fn the_monitor_period_is_not_a_stall() {
    check(
        "node a
         service web replicas=1
         settle
         update web image=web:2 monitor=10m
         settle
         advance 5m
         plan
         why web",
        expect![[r#"
            no stall
        "#]],
    );
}

#[test]
fn the_states_of_new_and_old_tasks_are_reported() {
    check(
        "node a
         node b
         service web replicas=2 parallelism=0
         settle
         update web image=web:2
         plan
         advance 2m
         plan
         why web
         web.1 ready
         plan
         advance 1m
         why web
         down a
         plan
         why web",
        expect![[r#"
            no progress for 120 s; web.1: the new task is assigned on a; web.2: the new task is assigned on b
            no progress for 180 s; web.1: the previous task has not stopped on a yet; web.2: the new task is assigned on b
            no progress for 180 s; web.1 and one more: the new task is assigned on b
        "#]],
    );
}

#[test]
fn the_failure_is_reported_if_the_update_continues() {
    check(
        "node a
         service web replicas=1 action=continue delay=5m
         settle
         update web image=web:2
         plan
         web.1 ready
         plan
         web.1 shutdown
         plan
         web.1 running
         plan
         web.1 failed
         plan
         advance 2m
         plan
         why web",
        expect![[r#"
            no progress for 120 s; web.1: task: non-zero exit (1)
        "#]],
    );
}

#[test]
fn tasks_of_global_services_are_named_by_node() {
    check(
        "node a memory=1g
         node b memory=1g
         node c memory=1g
         service web reserve=300m parallelism=0
         settle
         update web image=web:2 reserve=2g
         plan
         advance 2m
         plan
         why web",
        expect![[r#"
            no progress for 120 s; web on a and 2 more: no suitable node: 1 lacking memory (need 2GiB, best has 1GiB)
        "#]],
    );
}
