//! Rolling updates.

use expect_test::expect;

use crate::world::{check, play};

#[test]
fn stop_first_replaces_one_slot_after_the_other() {
    check(
        "node a
         node b
         service web replicas=2
         settle
         update web image=web:2
         settle",
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared web:2
            --
            next plan in 599998 ms
            web.1 on a shutdown
            web.2 on b prepared web:2
            --
            next plan in 599998 ms
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 599999 ms
            web.2 on b shutdown
            --
            next plan in 599997 ms
            web.2 on b running
            --
            next plan in 5000 ms
        "#]],
    );
}

#[test]
fn start_first_overlaps_only_on_data_that_is_meant_for_several_writers() {
    for (settings, overlaps) in [
        ("replicas=2 volume=rows", false),
        ("global volume=rows", false),
        ("global volume=/nas:shared", false),
        ("replicas=1 volume=/nas:shared at-most-one", false),
        ("replicas=2 volume=/nas:shared", true),
        ("replicas=2 volume=cache:none", true),
        ("replicas=2 volume=/etc/app:ro", true),
    ] {
        let output = play(&format!(
            "node a
             service db order=start-first {settings}
             settle
             update db image=web:2
             settle"
        ));

        let position = |text| output.find(text).expect("the update has taken place");
        let starts_first = position(" running") < position(" shutdown");
        assert_eq!(starts_first, overlaps, "{settings}: {output}");
    }
}

#[test]
fn start_first_does_not_run_two_tasks_on_the_same_data() {
    check(
        "node a
         service db replicas=1 order=start-first volume=data
         service cache replicas=1 order=start-first volume=anonymous
         settle
         locations db
         locations cache
         update db image=web:2
         update cache image=web:2
         settle",
        expect![[r#"
            cache.1 on a new
            db.1 on a new
            --
            --
            --
            volume data: on a, where its first task was placed; despite start-first, the old task stops first, so that only one writes
            --
            volume cache-anonymous-data1: on a, where its first task was placed; despite start-first, the old task stops first, so that only one writes
            --
            cache.1 on a prepared web:2
            db.1 on a prepared web:2
            next plan in 599998 ms
            --
            db.1 on a shutdown
            next plan in 599997 ms
            --
            db.1 on a running
            next plan in 599995 ms
            --
            next plan in 5000 ms
            --
            cache.1 on a shutdown
            next plan in 4999 ms
            --
            cache.1 on a running
            next plan in 4997 ms
            --
            next plan in 4996 ms
        "#]],
    );
}

#[test]
fn start_first_starts_the_new_task_before_it_stops_the_old_one() {
    check(
        "node a
         service web replicas=2 order=start-first parallelism=0
         settle
         update web image=web:2
         settle
         advance 5s
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on a new
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared web:2
            web.2 on a prepared web:2
            --
            next plan in 599998 ms
            web.2 on a running
            --
            next plan in 599999 ms
            web.2 on a shutdown
            --
            next plan in 599998 ms
            web.1 on a running
            --
            next plan in 4999 ms
            web.1 on a shutdown
            --
            next plan in 4998 ms
            --
            next plan in 4997 ms
            --
            web completed
        "#]],
    );
}

#[test]
fn start_first_replaces_one_slot_after_the_other() {
    check(
        "node a
         service web replicas=3 order=start-first
         settle
         update web image=web:2
         settle",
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
            web.1 on a running
            web.2 on a prepared web:2
            --
            next plan in 599999 ms
            web.1 on a shutdown
            --
            next plan in 599998 ms
            --
            next plan in 599997 ms
            web.2 on a running
            web.3 on a prepared web:2
            --
            next plan in 599999 ms
            web.2 on a shutdown
            --
            next plan in 599998 ms
            web.3 on a running
            --
            next plan in 4999 ms
            web.3 on a shutdown
            --
            next plan in 4998 ms
            --
            next plan in 4997 ms
        "#]],
    );
}

#[test]
fn tasks_that_satisfy_the_new_spec_are_not_restarted() {
    check(
        "node a label=zone=west
         node b
         service web replicas=2
         settle
         update web reserve=10m restart=on-failure
         settle
         update web constraint=node.labels.zone==west
         settle",
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            --
            --
            web completed
            --
            next plan in 599999 ms
            web.2 on a prepared
            --
            next plan in 599998 ms
            web.2 on b shutdown
            --
            next plan in 599996 ms
            web.2 on a running
            --
            next plan in 5000 ms
        "#]],
    );
}

#[test]
fn a_missing_image_stops_no_running_task() {
    check(
        "node a
         node b
         service web replicas=2
         settle
         update web image=typo:1
         plan
         web.1 no-image
         plan
         web.1 no-image
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared typo:1
            --
            next plan in 599997 ms
            web.1 on b prepared typo:1
            --
            web paused: no node has the image typo:1 or can pull it
            web.1 prepared typo:1
            web.1 removed
        "#]],
    );
}

/// A new update tries the nodes again.
#[test]
fn a_paused_update_is_resumed_by_the_next_one() {
    check(
        "node a
         node b
         service web replicas=2
         settle
         update web image=later:1
         plan
         web.1 no-image
         plan
         web.1 no-image
         plan
         scale web 3
         settle
         update web image=later:1
         settle
         advance 5s
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            --
            --
            next plan in 599999 ms
            web.1 on a prepared later:1
            --
            next plan in 599997 ms
            web.1 on b prepared later:1
            --
            web paused: no node has the image later:1 or can pull it
            web.1 prepared later:1
            web.1 removed
            --
            web.3 on a new
            --
            --
            next plan in 599999 ms
            web.1 on b prepared later:1
            --
            next plan in 599998 ms
            web.1 on a shutdown
            web.2 on a prepared later:1
            --
            next plan in 599998 ms
            --
            next plan in 599996 ms
            web.1 on b running
            --
            next plan in 599999 ms
            web.2 on b shutdown
            web.3 on b prepared later:1
            --
            next plan in 599999 ms
            --
            next plan in 599997 ms
            web.2 on a running
            --
            next plan in 599999 ms
            web.3 on a shutdown
            --
            next plan in 599997 ms
            web.3 on b running
            --
            next plan in 5000 ms
            --
            web completed
        "#]],
    );
}

#[test]
fn a_new_update_replaces_an_unfinished_one() {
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
         update web image=web:3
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
            web.1 on a prepared web:3
            web.2 on a remove
            --
            next plan in 599997 ms
            web.2 removed
            --
            next plan in 599996 ms
            web.1 on a shutdown
            web.2 on a prepared web:3
            --
            next plan in 599994 ms
            web.1 on a running
            --
            next plan in 599994 ms
            --
            next plan in 599999 ms
            web.2 on a shutdown
            web.3 on a prepared web:3
            --
            next plan in 599999 ms
            --
            next plan in 599997 ms
            web.2 on a running
            --
            next plan in 599999 ms
            web.3 on a shutdown
            --
            next plan in 599997 ms
            web.3 on a running
            --
            next plan in 5000 ms
            --
            web completed
        "#]],
    );
}

#[test]
fn an_update_without_free_resources_pauses_at_its_deadline() {
    check(
        "node a memory=1g
         service web replicas=1 reserve=600m deadline=1m
         settle
         update web image=web:2
         plan
         update web image=web:3 reserve=2g
         plan
         advance 1m
         plan",
        expect![[r#"
            web.1 on a new
            --
            --
            next plan in 59999 ms
            web.1 on a prepared web:2
            --
            next plan in 59999 ms
            web.1 on a remove
            web.1 prepared web:3
            web.1 waits: no suitable node: 1 lacking memory (need 2GiB, best has 1GiB)
            --
            web paused: no progress for 60 s
            web.1 removed
        "#]],
    );
}

#[test]
fn a_global_service_is_updated_on_a_node_that_returns() {
    check(
        "node a
         node b
         service web
         settle
         down b
         update web image=web:2
         settle
         advance 5s
         plan
         up b
         advance 2s
         settle",
        expect![[r#"
            web.a on a new
            web.b on b new
            --
            --
            --
            next plan in 599999 ms
            web.a on a prepared web:2
            --
            next plan in 599998 ms
            web.a on a shutdown
            --
            next plan in 599996 ms
            web.a on a running
            --
            next plan in 5000 ms
            --
            web completed
            --
            web.b on b prepared web:2
            --
            web.b on b shutdown
            --
            web.b on b running
            --
        "#]],
    );
}

#[test]
fn a_new_task_takes_over_the_generic_resources_of_the_old_one() {
    check(
        "node a generic=gpu:1
         service web replicas=1 generic=gpu:1
         settle
         update web image=web:2
         settle",
        expect![[r#"
            web.1 on a new
            --
            --
            next plan in 599999 ms
            web.1 on a prepared web:2
            --
            next plan in 599998 ms
            web.1 on a shutdown
            --
            next plan in 599996 ms
            web.1 on a running
            --
            next plan in 5000 ms
        "#]],
    );
}

#[test]
fn tasks_above_the_maximum_per_node_move() {
    check(
        "node a
         service web replicas=2
         settle
         node b
         update web max-per-node=1
         settle",
        expect![[r#"
            web.1 on a new
            web.2 on a new
            --
            --
            --
            next plan in 599999 ms
            web.2 on b prepared
            --
            next plan in 599998 ms
            web.2 on a shutdown
            --
            next plan in 599996 ms
            web.2 on b running
            --
            next plan in 5000 ms
        "#]],
    );
}

#[test]
fn tasks_above_the_maximum_per_node_stay_until_another_node_is_free() {
    check(
        "node a
         service web replicas=2
         settle
         update web max-per-node=1
         settle
         node b
         settle",
        expect![[r#"
            web.1 on a new
            web.2 on a new
            --
            --
            --
            next plan in 599999 ms
            web.2 prepared
            web.2 waits: no suitable node: 1 at max replicas per node (1)
            --
            next plan in 599997 ms
            web.2 on b placed
            --
            next plan in 599996 ms
            web.2 on a shutdown
            --
            next plan in 599994 ms
            web.2 on b running
            --
            next plan in 5000 ms
        "#]],
    );
}
