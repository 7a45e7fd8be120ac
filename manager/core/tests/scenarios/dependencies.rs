//! Start and removal order of services that depend on each other.

use expect_test::expect;

use crate::world::{check, last_output};

#[test]
fn services_start_after_their_dependencies() {
    check(
        "node a
         service web replicas=2 needs=db:healthy,migrate:complete
         job migrate completions=1 needs=db:healthy
         service db replicas=1
         plan
         db.1 running
         plan
         migrate.1 running
         migrate.1 complete
         plan",
        expect![[r#"
            db.1 on a new
            migrate.1 new
            migrate.1 waits: waits for db to be healthy
            web.1 new
            web.1 waits: waits for db to be healthy, migrate to complete
            web.2 new
            web.2 waits: waits for db to be healthy, migrate to complete
            --
            migrate.1 on a placed
            web.1 waits: waits for migrate to complete
            web.2 waits: waits for migrate to complete
            --
            web.1 on a placed
            web.2 on a placed
        "#]],
    );
}

#[test]
fn a_restarted_task_does_not_wait_for_dependencies() {
    check(
        "node a
         service web replicas=1 needs=db delay=0
         service db replicas=1 delay=10s
         settle
         db.1 failed
         web.1 failed
         plan",
        expect![[r#"
            db.1 on a new
            web.1 new
            web.1 waits: waits for db to run
            --
            web.1 on a placed
            --
            --
            next plan in 9998 ms
            web.1 on a new
        "#]],
    );
}

#[test]
fn only_required_dependencies_block_a_service() {
    check(
        "node a
         service web replicas=1 needs=db
         service api replicas=1 needs=cache?
         service worker replicas=1 needs=queue?
         service queue replicas=1 reserve=9g
         plan
         advance 1m
         plan",
        expect![[r#"
            api.1 on a new
            next plan in 60000 ms
            queue.1 new
            queue.1 waits: no suitable node: 1 lacking memory (need 9GiB, best has 1GiB)
            web.1 new
            web.1 waits: waits for db to run (there is no such service)
            worker.1 new
            worker.1 waits: waits for queue to run
            --
            queue.1 waits: no suitable node: 1 lacking memory (need 9GiB, best has 1GiB)
            web.1 waits: waits for db to run (there is no such service)
            worker.1 on a placed
        "#]],
    );
}

#[test]
fn services_are_removed_before_their_dependencies() {
    check(
        "node a
         service web replicas=1 needs=api
         service api replicas=1 needs=db
         service db replicas=1
         settle
         remove db
         remove web
         remove api
         settle",
        expect![[r#"
            api.1 new
            api.1 waits: waits for db to run
            db.1 on a new
            web.1 new
            web.1 waits: waits for api to run
            --
            api.1 on a placed
            web.1 waits: waits for api to run
            --
            web.1 on a placed
            --
            --
            web.1 on a remove
            --
            api.1 on a remove
            service web dropped
            web.1 removed
            --
            api.1 removed
            db.1 on a remove
            service api dropped
            --
            db.1 removed
            service db dropped
        "#]],
    );
}

#[test]
fn circular_dependencies_are_removed_together() {
    check(
        "node a
         service hen replicas=1 needs=egg?
         service egg replicas=1 needs=hen?
         advance 1m
         settle
         remove hen
         remove egg
         settle",
        expect![[r#"
            egg.1 new
            egg.1 waits: waits for hen to run
            hen.1 new
            hen.1 waits: waits for egg to run
            next plan in 60000 ms
            --
            egg.1 removed
            hen.1 removed
            service egg dropped
            service hen dropped
        "#]],
    );
}

#[test]
fn a_stack_starts_again_although_its_last_service_has_not_stopped() {
    let output = last_output(
        "node a
         service web replicas=1 needs=db stack=app
         service db replicas=1 stack=app
         settle
         stack stop
         plan
         web.1 shutdown
         advance 1s
         stack start
         plan",
    );
    assert!(output.contains("web.1 on a new"), "{output}");
}

#[test]
fn a_stack_stops_in_reverse_order_and_starts_in_order() {
    check(
        "node a
         service web replicas=1 needs=db stack=app
         service db replicas=1 stack=app
         settle
         stack stop
         plan
         web.1 shutdown
         plan
         db.1 shutdown
         plan
         stack start
         plan
         db.1 running
         plan",
        expect![[r#"
            db.1 on a new
            web.1 new
            web.1 waits: waits for db to run
            --
            web.1 on a placed
            --
            --
            web.1 on a shutdown
            --
            db.1 on a shutdown
            --
            --
            db.1 on a new
            web.1 new
            web.1 waits: waits for db to run
            --
            web.1 on a placed
        "#]],
    );
}

#[test]
fn a_service_on_the_network_of_the_host_joins_the_port_that_it_reaches_by_localhost() {
    check(
        "node a
         node b
         service files stack=home replicas=1 volume=files constraint=node.hostname==a
         service db stack=home replicas=1 port=3306 host-ip=127.0.0.1 constraint=node.hostname==b
         settle
         service near stack=home replicas=1 host-network needs=db:healthy
         service other stack=home replicas=1 needs=db:healthy
         plan",
        expect![[r#"
            db.1 on b new
            files.1 on a new
            --
            --
            --
            near.1 on b new
            other.1 on a new
        "#]],
    );
}
