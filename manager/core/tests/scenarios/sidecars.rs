//! Sidecars, which use the network of another service's task.

use crate::world::check;
use expect_test::expect;

#[test]
fn a_sidecar_follows_the_owner_of_its_network() {
    check(
        "node a
         node b
         service vpn replicas=1
         service app replicas=1 network=service:vpn
         plan
         status app
         settle
         down a
         plan
         settle
         status app",
        expect![[r#"
            app.1 new
            app.1 waits: no suitable node: 2 without a running task of vpn, whose network it uses
            vpn.1 on a new
            --
            0 of 1, progressing: app.1 is pending (no suitable node: 2 without a running task of vpn, whose network it uses)
              app.1 is pending (no suitable node: 2 without a running task of vpn, whose network it uses)
            --
            app.1 waits: no suitable node: 2 without a running task of vpn, whose network it uses
            --
            app.1 on a placed
            --
            --
            app.1 new
            app.1 on a shutdown
            app.1 waits: no suitable node: 1 down, 1 without a running task of vpn, whose network it uses
            next plan in 86399999 ms
            vpn.1 on a shutdown
            vpn.1 on b new
            --
            app.1 waits: no suitable node: 1 down, 1 without a running task of vpn, whose network it uses
            next plan in 86399999 ms
            --
            app.1 on b placed
            next plan in 86399997 ms
            --
            next plan in 86399996 ms
            --
            --
            --
            1 of 1, progressing: the tasks have just started
              app.1 is running on b
        "#]],
    );
}

#[test]
fn a_sidecar_is_replaced_with_the_task_whose_network_it_has() {
    check(
        "node a
         service vpn replicas=1 order=start-first
         service app replicas=1 network=service:vpn
         settle
         update vpn force=1
         settle
         status app",
        expect![[r#"
            app.1 new
            app.1 waits: no suitable node: 1 without a running task of vpn, whose network it uses
            vpn.1 on a new
            --
            app.1 on a placed
            --
            --
            next plan in 599999 ms
            vpn.1 on a prepared
            --
            next plan in 599998 ms
            vpn.1 on a running
            --
            app.1 on a new
            app.1 on a shutdown
            next plan in 4999 ms
            vpn.1 on a shutdown
            --
            next plan in 4998 ms
            --
            next plan in 4997 ms
            --
            next plan in 4996 ms
            --
            1 of 1, progressing: the tasks have just started
              app.1 is running on a
        "#]],
    );
}

#[test]
fn the_owner_goes_where_its_sidecars_can_run() {
    check(
        "node a
         node b
         node c label=zone=west
         files b /srv/downloads
         service vpn replicas=1
         service torrents replicas=1 network=service:vpn volume=/srv/downloads
         service tunnel replicas=1
         service probe replicas=1 network=service:tunnel constraint=node.labels.zone==west
         settle
         status torrents
         status probe",
        expect![[r#"
            probe.1 new
            probe.1 waits: no suitable node: 2 not matching node.labels.zone==west, 1 without a running task of tunnel, whose network it uses
            torrents.1 new
            torrents.1 waits: no suitable node: 2 not the primary of bind mount /srv/downloads (it is on b), 1 without a running task of vpn, whose network it uses
            tunnel.1 on c new
            vpn.1 new
            vpn.1 on b placed
            --
            /srv/downloads exists on b
            probe.1 waits: no suitable node: 2 not matching node.labels.zone==west, 1 without a running task of tunnel, whose network it uses
            torrents.1 on b placed
            --
            probe.1 waits: no suitable node: 2 not matching node.labels.zone==west, 1 without a running task of tunnel, whose network it uses
            --
            probe.1 on c placed
            --
            --
            1 of 1, progressing: the tasks have just started
              torrents.1 is running on b
            --
            1 of 1, progressing: the tasks have just started
              probe.1 is running on c
        "#]],
    );
}

#[test]
fn the_volumes_of_a_sidecar_and_its_owner_move_together() {
    check(
        "node a
         node b
         service vpn replicas=1 volume=keys
         service app replicas=1 network=service:vpn volume=data
         settle
         mv data b
         replications",
        expect![[r#"
            app.1 new
            app.1 waits: no suitable node: 1 unsuitable for vpn, which needs the same volumes, 1 without a running task of vpn, whose network it uses
            vpn.1 on a new
            --
            app.1 on a placed
            --
            --
            data,keys on b: Move Preparing
        "#]],
    );
}

#[test]
fn data_that_a_sidecar_shares_is_put_where_its_owner_can_run() {
    check(
        "node a
         node b label=zone=west
         service library replicas=1 volume=media
         service vpn replicas=1 constraint=node.labels.zone==west
         service torrents replicas=1 network=service:vpn volume=media
         settle
         status torrents",
        expect![[r#"
            library.1 on b new
            torrents.1 new
            torrents.1 waits: no suitable node: 1 not the primary of volume media (it is on b), 1 without a running task of vpn, whose network it uses
            vpn.1 on b new
            --
            torrents.1 waits: no suitable node: 1 not the primary of volume media (it is on b), 1 without a running task of vpn, whose network it uses
            --
            torrents.1 on b placed
            --
            --
            1 of 1, progressing: the tasks have just started
              torrents.1 is running on b
        "#]],
    );
}
