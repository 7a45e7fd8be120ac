//! The causes, remedies and warnings of the forecast. The simulation checks that it comes true.

use crate::world::check;
use expect_test::{Expect, expect};

const THREE_MANAGERS: &str = "
    node a role=manager memory=2g
    node b role=manager
    node c role=manager
    images a web:1 own:1
    images b web:1
    images c web:1
";

#[track_caller]
fn with_three_managers(scenario: &str, expected: Expect) {
    check(&format!("{THREE_MANAGERS}{scenario}"), expected);
}

#[test]
fn stateless_services_continue_or_return() {
    with_three_managers(
        "service web replicas=3
         service one replicas=1
         service once replicas=1 at-most-one
         settle
         forecast",
        expect![[r#"
            a: everything is back within 40 seconds
            b: everything is back within 55 seconds
            c: no running service is affected
        "#]],
    );
}

#[test]
fn each_service_that_stays_down_has_its_cause() {
    with_three_managers(
        "files a /dev/ttyUSB0
         service db replicas=1 volume=data
         settle
         service web replicas=3 needs=db
         service zigbee replicas=1 device=/dev/ttyUSB0
         service big replicas=1 reserve=1500m
         service fixed replicas=1 constraint=node.hostname==a
         settle
         forecast a",
        expect![[r#"
            big stays down, because its replacement can't start (no suitable node: 1 down, 2 lacking memory (need 1.46GiB, best has 1GiB))
            db stays down, because volume data has no copy on another node
            fixed stays down, because no other node is suitable for it
            zigbee stays down, because device /dev/ttyUSB0 has no copy on another node
            web stays down, because it needs db
            skep service inspect --pretty big
            skep add USER@HOST
            skep volume update --failover auto data
            skep service inspect --pretty fixed
        "#]],
    );
}

#[test]
fn a_failover_that_is_due_needs_the_remaining_nodes() {
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data auto
         plan
         b synced
         plan
         down a
         forecast",
        expect![[r#"
            b: db stays down, because volume data can't fail over (its primary is down already, and the failover needs this node)
            b: nothing can be deployed or moved until it is back
            c: db stays down, because volume data can't fail over (its primary is down already, and the failover needs this node)
            c: nothing can be deployed or moved until it is back
        "#]],
    );
}

#[test]
fn only_an_automatic_failover_brings_data_back() {
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data manual
         plan
         b synced
         plan
         forecast a",
        expect![[r#"
            db stays down, because volume data only fails over manually
            skep volume update --failover auto data
        "#]],
    );
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data auto
         plan
         b synced
         plan
         a confirms
         plan
         service web replicas=1 needs=db
         settle
         forecast a",
        expect![[r#"
            db is back within 3 minutes, and loses up to 65 seconds of changes
            web is back within 3 minutes, and loses up to 65 seconds of changes
        "#]],
    );
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data auto
         plan
         b synced
         plan
         a confirms
         plan
         b cut-off
         forecast a",
        expect![[r#"
            db stays down, because volume data can't fail over (its last sync has failed)
            skep volume inspect data
        "#]],
    );
}

#[test]
fn other_programs_on_the_next_node_can_be_in_the_way() {
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data auto
         plan
         b synced
         plan
         a confirms
         plan
         b docker-run data
         forecast a",
        expect![[r#"
            db stays down, because volume data can't fail over (b runs the container other, which writes to its own data in the place of volume data)
            skep volume inspect data
        "#]],
    );
    with_three_managers(
        "service dns replicas=1 host-network
         settle
         forecast a",
        expect![[r#"
            dns is back within 40 seconds, if its ports are free on b
        "#]],
    );
}

#[test]
fn a_task_needs_the_files_that_it_reads_but_not_its_scratch_space() {
    let web = "files a /srv/site\n service web replicas=1 volume=/srv/site:ro,anonymous scratch=web-anonymous-data2\n settle";
    with_three_managers(
        &format!("{web}\n forecast a"),
        expect![[r#"
            web stays down, because bind mount /srv/site has no copy on another node
        "#]],
    );
    with_three_managers(
        &format!("{web}\n files b /srv/site\n update web shared=/srv/site\n plan\n forecast a"),
        expect![[r#"
            web is back within 40 seconds, if the new node has /srv/site, without the data on that node
        "#]],
    );
}

#[test]
fn without_a_quorum_nothing_moves_and_leases_end() {
    check(
        "node a role=manager
         node b role=manager
         service web replicas=2
         service once replicas=1 at-most-one
         settle
         forecast",
        expect![[r#"
            a: once stays down, because there is no leader to move it
            a: nothing can be deployed or moved until you run `skep recover`
            b: once stays down, because it must not run twice, and so stops without a leader
            b: nothing can be deployed or moved until you run `skep recover`
        "#]],
    );
    check(
        "node a role=manager
         node b
         node c
         service web replicas=1
         settle
         forecast a",
        expect![[r#"
            web stays down, because there is no leader to move it
            skep node promote b c
        "#]],
    );
}

#[test]
fn a_site_needs_the_service_that_checks_its_logins() {
    with_three_managers(
        "service sso replicas=1 volume=users
         settle
         service web replicas=3
         site sso
         login web sso
         settle
         forecast a",
        expect![[r#"
            web.example (sso) stays down, because volume users has no copy on another node
            private.example (web) stays down, because it needs sso
            skep volume update --failover auto users
            skep address add ADDRESS
        "#]],
    );
}

#[test]
fn no_standby_is_advised_against_a_constraint() {
    with_three_managers(
        "service db replicas=1 volume=data constraint=node.hostname==a
         settle
         forecast a",
        expect![[r#"
            db stays down, because volume data has no copy on another node
            skep service inspect --pretty db
            skep add USER@HOST
        "#]],
    );
}

#[test]
fn a_slow_start_begins_only_when_the_needed_service_is_back() {
    with_three_managers(
        "service db replicas=1 constraint=node.hostname!=c
         plan
         advance 1m
         settle
         drain b
         drain c
         service web replicas=1 needs=db
         plan
         advance 2m
         settle
         active b
         forecast a",
        expect![[r#"
            web is back within 4 minutes
            db is back within 2 minutes
        "#]],
    );
}

#[test]
fn a_share_must_be_mounted_on_the_next_node() {
    with_three_managers(
        "service media replicas=1 volume=/mnt/nas:shared
         settle
         forecast a",
        expect![[r#"
            media is back within 40 seconds, if the new node has /mnt/nas
        "#]],
    );
}

#[test]
fn a_change_warns_only_if_more_stays_down() {
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data auto
         plan
         b synced
         plan
         a confirms
         plan
         forecast drain b",
        expect![[""]],
    );
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         standby data auto
         plan
         b synced
         plan
         a confirms
         plan
         drain c
         forecast drain b",
        expect![[r#"
            after this change, db stays down if a fails, because volume data can't fail over (b is draining)
        "#]],
    );
    with_three_managers(
        "service db replicas=1 volume=data
         settle
         forecast update db force=1",
        expect![[""]],
    );
    with_three_managers(
        "service web replicas=2
         settle
         forecast update web constraint=node.hostname==c",
        expect![[r#"
            after this change, web stays down if c fails, because no other node is suitable for it
        "#]],
    );
    with_three_managers(
        "forecast create db replicas=1 volume=/srv/db",
        expect![[""]],
    );
}

#[test]
fn an_image_must_be_on_another_node() {
    let built = "service built replicas=1 image=own:1\n settle";
    with_three_managers(
        &format!("{built}\n forecast a"),
        expect![[r#"
            built stays down, because no other suitable node can get its image
            skep image ls
        "#]],
    );
    with_three_managers(
        &format!("{built}\n images c own:1\n drain c\n forecast a"),
        expect![[r#"
            built is back within 40 seconds, plus the time to get an image
        "#]],
    );
}
