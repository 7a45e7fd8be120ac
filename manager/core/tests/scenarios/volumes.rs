//! Volume affinity: tasks stay on the node that has the data of their volume.

use expect_test::expect;

use crate::world::check;

#[test]
fn a_single_task_stays_with_its_data() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         db.1 failed
         advance 10s
         plan
         drain a
         settle
         active a
         settle",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a new
            --
            db.1 new
            db.1 on a shutdown
            db.1 waits: no suitable node: 1 draining, 1 not the primary of volume data (it is on a)
            --
            db.1 waits: no suitable node: 1 draining, 1 not the primary of volume data (it is on a)
            --
            db.1 on a placed
            --
        "#]],
    );
}

#[test]
fn an_empty_volume_does_not_pass_for_the_one_that_has_had_the_data() {
    check(
        "node a
         service db replicas=1 volume=data
         settle
         volumes a data#1
         plan
         db.1 rebooted
         volumes a data#2:empty
         advance 10s
         plan
         volumes a data#2
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            data#1 has files
            --
            db.1 new
            db.1 waits: no suitable node: 1 missing volume data (is its disk mounted? `skep why` shows how else to go on)
            --
            data#2 has files
            db.1 on a placed
        "#]],
    );
}

#[test]
fn a_volume_may_be_emptied_and_an_empty_one_may_be_replaced() {
    check(
        "node a
         service db replicas=1 volume=data
         settle
         volumes a data#1:empty
         plan
         db.1 rebooted
         volumes a data#2:empty
         advance 10s
         plan
         settle
         volumes a data#2
         plan
         db.1 rebooted
         volumes a data#2:empty
         advance 60s
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            --
            db.1 on a new
            --
            --
            --
            data#2 has files
            --
            db.1 on a new
        "#]],
    );
}

#[test]
fn a_task_waits_for_the_node_with_its_volume() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         down a
         plan
         up a
         plan
         down a
         plan
         up a
         db.1 rebooted
         advance 10s
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            --
            --
            --
            db.1 on a new
        "#]],
    );
}

#[test]
fn a_task_that_may_have_started_waits_for_its_node() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         plan
         down a
         plan
         forget-volume data
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a shutdown
            db.1 on b new
            next plan in 86399998 ms
        "#]],
    );
}

#[test]
fn a_task_that_was_rejected_has_created_no_volume() {
    check(
        "node a
         node b
         images a
         images b
         service db replicas=1 volume=data
         plan
         db.1 no-image
         plan
         db.1 running
         db.1 failed
         advance 10s
         plan",
        expect![[r#"
            db.1 on a new
            --
            db.1 on b new
            --
            db.1 on b new
        "#]],
    );
}

#[test]
fn existing_volumes_are_used() {
    check(
        "node a
         node b
         node c
         volumes b data
         service db replicas=1 volume=data
         plan",
        expect![[r#"
            data exists on b
            db.1 on b new
        "#]],
    );
}

#[test]
fn two_services_share_one_volume() {
    check(
        "node a
         node b
         service backup replicas=1 volume=data
         service db replicas=1 volume=data
         plan",
        expect![[r#"
            backup.1 on a new
            db.1 on a new
        "#]],
    );
}

#[test]
fn by_default_only_single_tasks_are_bound_to_a_volume() {
    check(
        "node a
         node b
         service each replicas=2 volume=own
         service all replicas=2 volume=one:strict
         settle
         down a
         plan",
        expect![[r#"
            all.1 on a new
            all.2 on a new
            each.1 on a new
            each.2 on b new
            --
            --
            --
            --
            --
            each.1 on a shutdown
            each.1 on b new
            next plan in 86399999 ms
        "#]],
    );
}

#[test]
fn a_missing_volume_is_not_replaced_by_an_empty_one() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         volumes a data
         plan
         db.1 failed
         volumes a
         advance 10s
         plan
         forget-volume data
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            --
            db.1 new
            db.1 waits: no suitable node: 1 missing volume data (is its disk mounted? `skep why` shows how else to go on), 1 not the primary of volume data (it is on a)
            --
            db.1 on a placed
        "#]],
    );
}

#[test]
fn a_task_leaves_its_down_node_when_its_volume_is_forgotten() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         down a
         plan
         forget-volume data
         advance 10s
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            --
            db.1 on a shutdown
            db.1 on b new
            next plan in 86389998 ms
        "#]],
    );
}

#[test]
fn a_removed_volume_stays_listed_until_its_node_has_deleted_it() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         volumes a data
         remove db
         settle
         remove-volume data
         service db replicas=1 volume=data
         plan
         volumes a
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a remove
            --
            db.1 removed
            service db dropped
            --
            db.1 on b new
            --
            data gone from a
        "#]],
    );
}

#[test]
fn a_removed_node_stays_the_primary() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         down a
         plan
         remove-node a
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            --
            db.1 new
            db.1 orphaned
            db.1 shutdown
            db.1 waits: no suitable node: 1 not the primary of volume data (it is on a removed node, a)
        "#]],
    );
}

#[test]
fn volumes_of_the_same_name_on_other_nodes_move_no_task() {
    check(
        "node a
         node b
         service backup volume=data
         service db replicas=1 volume=data constraint=node.hostname==b
         settle
         update db image=web:2 constraint=node.hostname!=x
         settle",
        expect![[r#"
            backup.a on a new
            backup.b on b new
            db.1 on b new
            --
            --
            --
            --
            db.1 on b prepared web:2
            next plan in 599999 ms
            --
            db.1 on b shutdown
            next plan in 599998 ms
            --
            db.1 on b running
            next plan in 599996 ms
            --
            next plan in 5000 ms
        "#]],
    );
}

#[test]
fn the_last_replica_stays_on_its_node() {
    check(
        "node a
         node b
         node c
         service db replicas=1 volume=data
         settle
         update db replicas=3 strict=data
         settle
         scale db 1
         settle
         update db image=web:2
         settle",
        expect![[r#"
            db.1 on a new
            --
            --
            db.2 on a new
            db.3 on a new
            next plan in 599999 ms
            --
            next plan in 600000 ms
            --
            next plan in 5000 ms
            --
            db completed
            db.2 on a remove
            db.3 on a remove
            --
            db.3 removed
            --
            db.2 removed
            --
            db.1 on a prepared web:2
            next plan in 599999 ms
            --
            db.1 on a shutdown
            next plan in 599998 ms
            --
            db.1 on a running
            next plan in 599996 ms
            --
            next plan in 5000 ms
        "#]],
    );
}

#[test]
fn a_volume_is_free_only_when_the_removed_service_has_stopped() {
    check(
        "node a
         node b
         service old replicas=1 volume=data
         settle
         remove old
         service new replicas=1 volume=data
         plan
         old.1 shutdown
         plan",
        expect![[r#"
            old.1 on a new
            --
            --
            new.1 new
            new.1 waits: no suitable node: 1 not the primary of volume data (it is on a), 1 where a previous task still writes to its data
            old.1 on a remove
            --
            new.1 on a placed
            old.1 removed
            service old dropped
        "#]],
    );
}

#[test]
fn a_removed_volume_on_a_lost_node_binds_no_task() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         remove db
         settle
         down a
         remove-volume data
         service db replicas=1 volume=data
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a remove
            --
            db.1 removed
            service db dropped
            --
            db.1 on b new
        "#]],
    );
}

#[test]
fn a_reported_volume_binds_a_task_before_it_runs() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         plan
         volumes a data
         plan
         down a
         plan
         drain a
         plan",
        expect![[r#"
            db.1 on a new
            --
            data found on a
            --
            --
            db.1 new
            db.1 on a shutdown
            db.1 waits: no suitable node: 1 down, 1 not the primary of volume data (it is on a)
            next plan in 86399998 ms
        "#]],
    );
}
