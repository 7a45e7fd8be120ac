//! Primaries: which mounts tie a task to a node, and what a user must confirm.

use crate::world::{after, check, last_output, play};
use expect_test::expect;
use manager_core::state::volume_groups;

#[test]
fn only_data_keeps_a_task_on_a_node_that_is_down() {
    check(
        "node a
         files a /dev/ttyUSB0
         service absolute replicas=1 volume=/srv/db
         service sharded replicas=1 volume=shard-{{.Task.Slot}}
         service stick replicas=1 device=/dev/ttyUSB0
         service reader replicas=1 volume=/etc/app:ro
         service system replicas=1 volume=/var/run/docker.sock,/etc/localtime
         service nas replicas=1 volume=/mnt/nas:shared
         service scratch replicas=1 volume=/var/cache/app:none
         settle
         node b
         files b /dev/ttyUSB0 /etc/app
         down a
         plan",
        expect![[r#"
            absolute.1 new
            absolute.1 on a placed
            nas.1 on a new
            reader.1 new
            reader.1 on a placed
            scratch.1 on a new
            sharded.1 on a new
            stick.1 new
            stick.1 on a placed
            stick:/dev/ttyUSB0 exists on a
            system.1 on a new
            --
            --
            --
            --
            --
            --
            --
            --
            nas.1 on a shutdown
            nas.1 on b new
            next plan in 86399999 ms
            scratch.1 on a shutdown
            scratch.1 on b new
            system.1 on a shutdown
            system.1 on b new
        "#]],
    );
}

#[test]
fn the_first_task_goes_to_the_node_with_content() {
    check(
        "node a
         node b
         node c
         files b /srv/db
         files c /dev/ttyUSB0 /etc/app
         service db replicas=1 volume=/srv/db/
         service stick replicas=1 device=/dev/ttyUSB0
         service reader replicas=1 volume=/etc/app:ro
         service unplugged replicas=1 device=/dev/ttyACM0
         plan
         locations db",
        expect![[r#"
            /srv/db exists on b
            db.1 new
            db.1 on b placed
            reader.1 new
            reader.1 on c placed
            reader:/etc/app exists on c
            stick.1 new
            stick.1 on c placed
            stick:/dev/ttyUSB0 exists on c
            unplugged.1 new
            unplugged.1 waits: no suitable node: 3 without device /dev/ttyACM0
            --
            bind mount /srv/db: on b, where it existed before its first task
        "#]],
    );
}

#[test]
fn new_data_goes_to_the_node_where_the_user_deploys() {
    for (before, db, expected) in [
        ("", "volume=/mnt/usb/db", "c"),
        ("", "volume=rows", "c"),
        ("files b /mnt/usb/db", "volume=/mnt/usb/db", "b"),
        ("volumes b rows", "volume=rows", "b"),
        ("", "volume=rows constraint=node.hostname==b", "b"),
        ("drain c", "volume=rows", "a"),
    ] {
        let output = last_output(&format!(
            "node a
             node b
             node c
             {before}
             deploy c app replicas=1 + db replicas=1 {db}
             plan"
        ));
        let is_placed = output.contains(&format!("db.1 on {expected}"));
        assert!(is_placed, "{before}, {db}: {output}");
    }
}

#[test]
fn only_the_first_replica_prefers_the_node_where_the_user_deploys() {
    let output = last_output(
        "node a
         node b
         deploy b db replicas=2 volume=shard-{{.Task.Slot}}
         plan",
    );
    assert_eq!(output, "db.1 on b new\ndb.2 on a new");
}

#[test]
fn a_task_waits_for_a_disk_that_is_not_mounted() {
    check(
        "node a
         node b
         service db replicas=1 volume=/mnt/usb/db
         settle
         db.1 rebooted
         files a
         plan
         files a /mnt/usb/db
         plan",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            db.1 new
            db.1 waits: no suitable node: 1 missing bind mount /mnt/usb/db (is its disk mounted? `skep why` shows how else to go on), 1 not the primary of bind mount /mnt/usb/db (it is on a)
            --
            db.1 on a placed
        "#]],
    );
}

#[test]
fn services_that_share_data_are_placed_for_all_of_them() {
    check(
        "node a
         node b
         node c
         deploy c app replicas=1 volume=html + web replicas=2 volume=html:ro,./nginx.conf:ro strict=html + db replicas=1 volume=rows + backup replicas=1 volume=html:ro,rows:ro
         plan
         locations web",
        expect![[r#"
            app.1 on c new
            backup.1 on c new
            db.1 on c new
            web.1 on c new
            web.2 on c new
            --
            volume html: on c, where its first task was placed; all replicas run there
            bind mount /nginx.conf: on c, where the Compose file with the relative path was deployed; all replicas run there
        "#]],
    );
}

#[test]
fn a_group_meets_the_constraints_and_reservations_of_all_its_services() {
    check(
        "node a label=disk=ssd memory=512m
         node b
         node c label=disk=ssd
         deploy a downloads replicas=1 volume=/media/downloads reserve=300m + player replicas=1 volume=/media reserve=300m constraint=node.labels.disk==ssd
         plan",
        expect![[r#"
            downloads.1 new
            downloads.1 on c placed
            player.1 new
            player.1 on c placed
        "#]],
    );
}

#[test]
fn services_that_constraints_keep_apart_have_a_directory_each() {
    check(
        "node a
         node b
         deploy a primary replicas=1 volume=/data constraint=node.hostname==a + standby replicas=1 volume=/data constraint=node.hostname==b
         settle
         node c
         asks service third replicas=1 volume=/data constraint=node.hostname==c
         copies",
        expect![[r#"
            primary.1 new
            primary.1 on a placed
            standby.1 new
            standby.1 on b placed
            --
            --
            --
            asks: third would start with a directory of its own on another node, not with the data in bind mount /data on a
            --
            /data: primary on a
            standby:/data: primary on b
        "#]],
    );
}

#[test]
fn a_deployment_on_another_manager_moves_nothing() {
    check(
        "node a
         node b
         deploy b db replicas=1 volume=./db + agent volume=./agent.yml:ro
         plan
         db.1 running
         asks deploy a db replicas=1 volume=./db + agent volume=./agent.yml:ro
         plan
         asks deploy a db replicas=1 volume=./other/db",
        expect![[r#"
            agent.b on b new
            db.1 on b new
            --
            agent: it keeps using /agent.yml on b, not the files on a
            db: it keeps using /db on b, not the files on a
            --
            asks nothing
            --
            --
            asks: db would start with bind mount /other/db at /data1, not with the data in bind mount /db on b
        "#]],
    );
}

#[test]
fn a_stack_that_is_deployed_again_with_another_path_asks() {
    check(
        "node a
         node b
         deploy a db replicas=1 volume=./db
         settle
         remove db
         settle
         asks deploy b db replicas=1 volume=./other/db",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a remove
            --
            db.1 removed
            service db dropped
            --
            asks: db would start with bind mount /other/db at /data1, not with the data in bind mount /db on a
        "#]],
    );
}

#[test]
fn scaling_between_one_replica_and_several_needs_a_policy() {
    const REFUSES: &str = "refuses: db needs a policy";
    const ASKS: &str = "asks: several replicas of db would write to";
    const PASSES: &str = "asks nothing";

    for (settings, change, expected) in [
        ("replicas=1 volume=data", "replicas=3", REFUSES),
        ("replicas=1 volume=/srv/db", "replicas=3", REFUSES),
        ("replicas=1 volume=/mnt/films:ro", "replicas=3", REFUSES),
        ("replicas=1 volume=./db", "replicas=3", REFUSES),
        ("replicas=1 volume=anonymous", "replicas=3", REFUSES),
        ("replicas=1 volume=plugin", "replicas=3", REFUSES),
        ("replicas=1 device=/dev/ttyUSB0", "replicas=3", REFUSES),
        ("replicas=3 volume=data", "replicas=1", REFUSES),
        ("replicas=2 volume=data:strict", "volume=data", REFUSES),
        ("replicas=1 volume=data", "replicas=3 strict=data", ASKS),
        ("replicas=1 volume=/nas:shared", "replicas=3", ASKS),
        ("replicas=1 volume=data", "replicas=3 scratch=data", PASSES),
        ("replicas=3 volume=data", "replicas=1 scratch=data", PASSES),
        (
            "replicas=1 volume=shard-{{.Task.Slot}}",
            "replicas=3",
            PASSES,
        ),
        ("replicas=1 volume=/etc/localtime", "replicas=3", PASSES),
        ("replicas=1 volume=data", "replicas=0", PASSES),
        ("replicas=3 volume=data", "replicas=0", PASSES),
        ("replicas=3 volume=data", "replicas=2", PASSES),
    ] {
        let output = last_output(&format!(
            "node a
             node b
             files a /dev/ttyUSB0 /mnt/films
             service db {settings}
             settle
             asks update db {change}"
        ));
        assert!(
            output.starts_with(expected),
            "{settings}, {change}: {output}"
        );
    }
}

#[test]
fn a_detour_to_several_replicas_needs_a_policy_too() {
    let output_of = |first: &str, commands: &str| {
        last_output(&format!(
            "node a
             node b
             service db {first}
             settle
             {commands}"
        ))
    };
    let via_zero = "scale db 0\n settle\n asks scale db 3";
    let via_removal = "remove db\n settle\n asks service db replicas=3 volume=data";

    expect![[r#"
        refuses: db needs a policy for volume data to run several replicas, because the data is only on a
        Choose `strict` to run all replicas on the node with the data, `none` to give each node its own copy, or `shared` if every node mounts the same storage.
        Set `x-volume-policy` in the Compose file, or pass `--volume-policy data=POLICY` to `skep service create` or `skep service update`."#]].assert_eq(&output_of("replicas=1 volume=data", via_removal));
    assert!(output_of("replicas=1 volume=data", via_zero).starts_with("refuses"));
    assert!(output_of("replicas=1 volume=/films:ro", via_zero).starts_with("refuses"));
    assert_eq!(
        output_of("replicas=3 volume=data", via_zero),
        "asks nothing"
    );
}

#[test]
fn replicas_need_a_policy_for_data_that_pins_another_service() {
    let deployed = |services: &str| last_output(&format!("node a\n asks deploy a {services}"));
    let app = "app replicas=1 volume=html,/srv/www";

    for (web, is_refused) in [
        ("replicas=2 volume=html:ro", true),
        ("replicas=2 volume=/srv/www/public:ro", true),
        ("replicas=2 volume=html:ro strict=html", false),
        ("replicas=2 volume=other", false),
        ("global volume=html:ro", false),
    ] {
        let output = deployed(&format!("{app} + web {web}"));
        let names_app = output.contains("because app uses the same data");
        assert_eq!(names_app, is_refused, "{web}: {output}");
    }
}

#[test]
fn a_rollback_keeps_the_policy_that_the_replicas_need() {
    let output = last_output(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         update db replicas=2 strict=data image=web:2
         settle
         rollback db
         settle
         locations db",
    );
    assert!(output.ends_with("all replicas run there"), "{output}");
}

#[test]
fn services_that_are_deployed_with_several_replicas_have_data_on_each_node() {
    check(
        "node a
         node b
         service cache replicas=2 volume=/var/cache/app
         settle
         locations cache
         asks scale cache 4
         asks drain a
         plan",
        expect![[r#"
            cache.1 on a new
            cache.2 on b new
            --
            --
            --
            bind mount /var/cache/app: each node has its own data
            --
            asks nothing
            --
            asks nothing
            --
            cache.1 on a shutdown
            cache.1 on b new
            cache.3 on b new
            cache.4 on b new
        "#]],
    );
}

#[test]
fn each_slot_keeps_its_own_volume() {
    check(
        "node a
         node b
         service db replicas=2 volume=shard-{{.Task.Slot}}
         settle
         db.1 failed
         asks scale db 1
         advance 10s
         settle
         asks scale db 2
         asks drain b
         plan",
        expect![[r#"
            db.1 on a new
            db.2 on b new
            --
            --
            --
            asks nothing
            --
            db.1 on a new
            db.2 on b remove
            --
            --
            db.2 removed
            --
            asks nothing
            --
            asks: db.2 would not run: volume shard-2 is on b, and a drained node runs no tasks (`--move-volumes` takes the data along)
            --
            db.2 new
            db.2 waits: no suitable node: 1 draining, 1 not the primary of volume shard-2 (it is on b)
        "#]],
    );
}

#[test]
fn a_machine_that_joins_again_gets_its_data_recognized() {
    check(
        "node a
         node b
         service db replicas=1 volume=/srv/db
         settle
         down a
         asks remove-node a
         plan
         copies
         node new-card hostname=a
         node stranger
         files stranger /srv/db
         plan
         node a-2 hostname=a
         files a-2 /srv/db
         plan
         copies",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            asks: bind mount /srv/db is on a. Its tasks wait until the machine joins again, or until `skep volume rm --forget /srv/db` gives up the data
            asks: db.1 would not run: bind mount /srv/db is on a removed node, a
            --
            db.1 new
            db.1 orphaned
            db.1 shutdown
            db.1 waits: no suitable node: 1 not the primary of bind mount /srv/db (it is on a removed node, a)
            --
            /srv/db: primary on a, removed
            --
            db.1 waits: no suitable node: 3 not the primary of bind mount /srv/db (it is on a removed node, a)
            next plan in 599999 ms
            --
            a-2 has returned
            db.1 on a-2 placed
            --
            /srv/db: primary on a-2
        "#]],
    );
}

#[test]
fn removing_a_node_names_its_copy_of_a_volume_without_a_primary() {
    check(
        "node a
         node b
         service db replicas=1 volume=/srv/db
         settle
         remove db
         settle
         set-primary /srv/db b
         remove-volume /srv/db b
         down a
         asks remove-node a",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            db.1 on a remove
            --
            db.1 removed
            service db dropped
            --
            asks: this gives up the copies of bind mount /srv/db on a, which may have data that exists nowhere else
        "#]],
    );
}

#[test]
fn a_task_does_not_start_beside_one_that_is_still_stopping() {
    check(
        "node a
         service db replicas=1 volume=/srv/db
         settle
         drain a
         plan
         active a
         plan
         db.1 shutdown
         plan",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            db.1 new
            db.1 on a shutdown
            db.1 waits: no suitable node: 1 draining
            --
            db.1 waits: no suitable node: 1 where a previous task still writes to its data
            --
            db.1 on a placed
        "#]],
    );
}

#[test]
fn only_a_command_changes_a_primary() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         asks update db constraint=node.hostname==b
         plan
         set-primary data b
         scale db 0
         settle
         asks set-primary data b
         scale db 1
         settle
         copies",
        expect![[r#"
            db.1 on a new
            --
            --
            asks: db.1 would not run: volume data is on a, which does not match node.hostname==b
            --
            db.1 prepared
            db.1 waits: no suitable node: 1 not matching node.hostname==b, 1 not the primary of volume data (it is on a)
            next plan in 599999 ms
            --
            refuses: db.1 uses data on a: stop its service first, or move the data with `skep volume mv`
            --
            db completed
            db.1 on a remove
            db.1 removed
            --
            db.1 removed
            --
            asks: no data is copied from a: tasks use whatever b has as volume data, which may be nothing
            --
            db.1 on b new
            --
            --
            data: unused on a
            data: primary on b
        "#]],
    );
}

#[test]
fn a_drain_asks_about_tasks_that_no_other_node_can_run() {
    check(
        "node a
         node b
         service web replicas=1 constraint=node.hostname==a
         service free replicas=2
         settle
         asks drain b
         asks drain a",
        expect![[r#"
            free.1 on b new
            free.2 on a new
            web.1 on a new
            --
            --
            --
            --
            asks nothing
            --
            asks: web.1 would not run: no other node is available and suitable
            asks: free.2 would not run: no other node is available and suitable
        "#]],
    );
}

#[test]
fn anonymous_volumes_without_a_primary_survive_an_update_but_do_not_hold_back_a_failover() {
    check(
        "node a
         node b
         service cache replicas=1 volume=anonymous scratch=cache-anonymous-data1
         settle
         locations cache
         service weight replicas=3 constraint=node.hostname==a
         update cache image=web:2
         settle
         down a
         remove weight
         plan",
        expect![[r#"
            cache.1 on a new
            --
            --
            volume cache-anonymous-data1: each node has its own data
            --
            cache.1 on a prepared web:2
            next plan in 599999 ms
            weight.1 on a new
            weight.2 on a new
            weight.3 on a new
            --
            cache.1 on a shutdown
            next plan in 599998 ms
            --
            cache.1 on a running
            next plan in 599996 ms
            --
            next plan in 5000 ms
            --
            next plan in 4999 ms
            --
            next plan in 4998 ms
            --
            next plan in 4997 ms
            --
            cache.1 leaves its anonymous volumes on a
            cache.1 on a shutdown
            cache.1 on b new web:2
            next plan in 599989 ms
            weight.1 on a remove
            weight.2 on a remove
            weight.3 on a remove
        "#]],
    );
}

#[test]
fn a_volume_that_a_new_machine_creates_is_not_taken_for_the_lost_one() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         down a
         remove-node a
         service backup volume=data:ro
         node new-card hostname=a
         settle
         volumes new-card data
         plan
         copies",
        expect![[r#"
            db.1 on a new
            --
            --
            backup.b on b new
            backup.new-card on new-card new
            db.1 new
            db.1 orphaned
            db.1 shutdown
            db.1 waits: no suitable node: 2 not the primary of volume data (it is on a removed node, a)
            --
            db.1 waits: no suitable node: 2 not the primary of volume data (it is on a removed node, a)
            --
            db.1 waits: no suitable node: 2 not the primary of volume data (it is on a removed node, a)
            --
            db.1 waits: no suitable node: 2 not the primary of volume data (it is on a removed node, a)
            --
            data: primary on a, removed
            data: copy on b
            data: copy on new-card
        "#]],
    );
}

#[test]
fn a_job_does_not_pin_replicas_that_have_data_on_each_node() {
    check(
        "node a
         node b
         service app replicas=2 volume=static
         service proxy replicas=2 volume=static:ro
         settle
         job migrate completions=1 volume=static
         plan
         locations proxy",
        expect![[r#"
            app.1 on a new
            app.2 on b new
            proxy.1 on a new
            proxy.2 on b new
            --
            --
            --
            --
            --
            migrate.1 on a new
            static exists on a
            --
        "#]],
    );
}

#[test]
fn a_finished_job_is_not_a_second_writer() {
    let writers_after = |commands: &str| {
        last_output(&format!(
            "node a
             job seed completions=1 volume=data
             plan
             seed.1 running
             {commands}
             service db replicas=1 volume=data
             writers db"
        ))
    };

    assert!(writers_after("").contains("db and the service seed"));
    assert_eq!(writers_after("seed.1 complete\n plan"), "");
}

#[test]
fn a_policy_gives_the_volume_of_a_plugin_a_primary() {
    check(
        "node a
         node b
         service db replicas=1 volume=plugin:strict
         settle
         volumes a
         db.1 rebooted
         plan
         down a
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a new
            --
        "#]],
    );
}

#[test]
fn a_renamed_writer_on_shared_storage_waits_for_the_previous_one() {
    check(
        "node a
         node b
         service db replicas=1 volume=/mnt/nas:shared at-most-one
         settle
         remove db
         service postgres replicas=1 volume=/mnt/nas:shared at-most-one
         plan
         db.1 shutdown
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a remove
            postgres.1 new
            postgres.1 waits: waits until the previous task on a has stopped
            --
            db.1 removed
            postgres.1 on a placed
            service db dropped
        "#]],
    );
}

#[test]
fn no_other_task_creates_the_directory_of_a_disk_that_is_not_mounted() {
    check(
        "node a
         node b
         service db replicas=1 volume=/mnt/usb/db
         settle
         files a
         service backup volume=/mnt/usb/db/dumps
         plan
         files a /mnt/usb/db
         plan",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            backup.a new
            backup.a waits: no suitable node: 1 missing bind mount /mnt/usb/db (is its disk mounted? `skep why` shows how else to go on)
            backup.b on b new
            --
            backup.a on a placed
        "#]],
    );
}

#[test]
fn a_failed_pull_does_not_move_an_update_away_from_its_anonymous_volumes() {
    check(
        "node a
         node b
         service db replicas=1 volume=anonymous scratch=db-anonymous-data1
         settle
         update db image=web:2
         plan
         db.1 no-registry
         plan",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a prepared web:2
            next plan in 599999 ms
            --
            db.1 prepared web:2
            db.1 waits: no suitable node: 1 without its anonymous volumes (they are on a), 1 without the image
            next plan in 9999 ms
        "#]],
    );
}

#[test]
fn going_back_to_an_old_volume_or_losing_a_mount_asks() {
    check(
        "node a
         service db replicas=1 volume=data,logs
         settle
         asks update db volume=data2,logs
         settle
         asks rollback db
         settle
         asks update db volume=data",
        expect![[r#"
            db.1 on a new
            --
            --
            asks: db would start with volume data2 at /data1, not with the data in volume data on a
            --
            db.1 on a prepared
            next plan in 599999 ms
            --
            db.1 on a shutdown
            next plan in 599998 ms
            --
            db.1 on a running
            next plan in 599996 ms
            --
            next plan in 5000 ms
            --
            asks: db would start with volume data at /data1, not with the data in volume data2 on a
            --
            db.1 on a prepared
            next plan in 599999 ms
            --
            db.1 on a shutdown
            next plan in 599998 ms
            --
            db.1 on a running
            next plan in 599996 ms
            --
            next plan in 5000 ms
            --
            asks: db would start with no volume at /data2, not with the data in volume logs on a
        "#]],
    );
}

#[test]
fn a_name_for_an_anonymous_volume_asks() {
    check(
        "node a
         service db replicas=1 volume=anonymous
         settle
         asks update db volume=data",
        expect![[r#"
            db.1 on a new
            --
            --
            asks: db would start with volume data at /data1, not with the data in volume db-anonymous-data1 on a
        "#]],
    );
}

/// The database is placed on `a`, and only then does that node pull the image.
const WITH_VOLUME_OF_IMAGE: &str = "node a
     node b
     service db replicas=1 image=db:1
     plan
     images a db:1=/rows
     volumes a db-anonymous-rows
     volumes b
     settle";

#[test]
fn the_volume_of_an_image_gets_a_primary_like_a_named_one() {
    check(
        &format!(
            "{WITH_VOLUME_OF_IMAGE}
             locations db
             asks drain a
             down a
             plan"
        ),
        expect![[r#"
            db.1 on a new db:1
            --
            --
            db-anonymous-rows found on a
            the image of db.1 declares {"/rows"}
            --
            --
            volume db-anonymous-rows: on a, where its first task was placed
            --
            asks: db.1 would not run: volume db-anonymous-rows is on a, and a drained node runs no tasks (`--move-volumes` takes the data along)
            --
            db.1 new db:1
            db.1 on a shutdown
            db.1 waits: no suitable node: 1 down, 1 not the primary of volume db-anonymous-rows (it is on a)
            next plan in 86399999 ms
        "#]],
    );
}

#[test]
fn a_service_returns_to_the_volume_of_its_image_before_any_node_has_the_new_image() {
    for (change, expected) in [
        ("scale db 0\n settle\n scale db 1", "db.1 on a new db:1"),
        ("update db image=db:2", "db.1 on a prepared db:2"),
        (
            "remove db\n settle\n service db replicas=1 image=db:2",
            "db.1 on a new db:2",
        ),
    ] {
        let busy = "service weight replicas=3 constraint=node.hostname==a\n settle";
        let output = last_output(&format!(
            "{WITH_VOLUME_OF_IMAGE}\n {busy}\n {change}\n plan"
        ));
        assert!(output.contains(expected), "{change}: {output}");
    }
}

#[test]
fn no_image_takes_a_volume_from_its_service() {
    for other_image in [
        "images b db:1",
        "update db image=db:2\n images a db:1=/rows db:2",
    ] {
        let output = last_output(&format!(
            "{WITH_VOLUME_OF_IMAGE}\n {other_image}\n settle\n asks drain a"
        ));
        assert!(output.contains("db-anonymous-rows is on a"), "{output}");
    }
}

#[test]
fn a_rollback_drops_the_volume_that_the_undone_image_has_added() {
    let upgraded = format!(
        "{WITH_VOLUME_OF_IMAGE}
         images a db:1=/rows db:2=/new
         update db image=db:2
         settle"
    );
    let locations =
        |commands: &str| last_output(&format!("{upgraded}\n {commands}\n locations db"));
    assert!(locations("").contains("db-anonymous-new"));

    for undo in [
        "rollback db",
        "update db image=db:1",
        "rollback db\n settle\n remove db\n settle\n service db replicas=1 image=db:1",
    ] {
        let output = locations(undo);
        assert!(output.contains("db-anonymous-rows: on a"), "{output}");
        assert!(!output.contains("db-anonymous-new"), "{undo}: {output}");
    }

    let redone = locations("rollback db\n settle\n update db image=db:2");
    assert!(redone.contains("db-anonymous-new: on a"), "{redone}");
}

#[test]
fn a_task_does_not_start_beside_an_empty_copy_of_a_dropped_volume() {
    let output = play(
        "node a
         node b
         images a db:1 db:2=/new
         images b db:1 db:3=/new
         service db replicas=1 image=db:1 constraint=node.hostname==a
         settle
         update db image=db:2
         settle
         update db image=db:1 replicas=0
         settle
         update db image=db:3 replicas=1 constraint=node.hostname==b
         settle",
    );

    assert!(output.contains("and it has to stop"), "{output}");
    assert!(output.contains("db-anonymous-new (it is on a)"), "{output}");
}

#[test]
fn the_policy_of_a_path_on_the_node_does_not_apply_to_that_path_in_the_container() {
    let output = last_output(
        "node a
         service db replicas=1 image=db:1 volume=/rows:shared
         plan
         images a db:1=/rows
         settle
         locations db",
    );
    assert!(output.contains("db-anonymous-rows: on a"), "{output}");
}

#[test]
fn a_new_service_finds_the_anonymous_volume_of_an_earlier_cluster() {
    let output = last_output(
        "node a
         node b
         volumes b db-anonymous-rows
         service db replicas=1 image=db:1
         plan",
    );
    assert!(output.contains("db.1 on b new"), "{output}");
}

#[test]
fn another_volume_asks_also_if_each_node_has_its_own_data() {
    for (mode, volume, name) in [
        ("global", "anonymous", "db-anonymous-data1"),
        ("replicas=2", "rows", "rows"),
    ] {
        let output = last_output(&format!(
            "node a
             node b
             service db {mode} volume={volume}
             settle
             asks update db volume=other"
        ));
        let question = format!("not with the data in volume {name} on a and 1 more");
        assert!(output.contains(&question), "{output}");
    }
}

#[test]
fn further_replicas_have_anonymous_volumes_of_their_own() {
    check(
        &format!(
            "{WITH_VOLUME_OF_IMAGE}
             images b db:1=/rows
             asks scale db 2
             asks update db replicas=2 scratch=db-anonymous-rows
             settle
             locations db"
        ),
        expect![[r#"
            db.1 on a new db:1
            --
            --
            db-anonymous-rows found on a
            the image of db.1 declares {"/rows"}
            --
            --
            refuses: db needs a policy for volume db-anonymous-rows to scale between one replica and several
            Replicas can't share an anonymous volume. If it's only a cache, mount a tmpfs at /rows or pass `--volume-policy db-anonymous-rows=none`.
            Otherwise mount it there by its name, and set its `x-volume-policy`.
            --
            asks nothing
            --
            db.2 on b new db:1
            next plan in 599999 ms
            --
            next plan in 5000 ms
            --
            anonymous volume /rows: each replica has its own, which is kept in updates, but not in a failover
        "#]],
    );
}

#[test]
fn the_node_of_a_reader_does_not_become_the_primary() {
    check(
        "node a
         node b
         files b /srv/www
         deploy a web replicas=2 volume=/srv/www:ro
         settle
         deploy a editor replicas=1 volume=/srv/www + web replicas=2 volume=/srv/www:ro strict=/srv/www image=web:2
         plan
         copies",
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            --
            --
            /srv/www exists on b
            editor.1 new
            editor.1 on b placed
            next plan in 599997 ms
            web.1 on a shutdown
            web.1 on b placed
            web.1 prepared web:2
            web.2 on b prepared web:2
            --
            /srv/www: primary on b
        "#]],
    );
}

#[test]
fn lost_data_is_not_silently_replaced_by_a_stray_copy() {
    check(
        "node a
         node b
         service db replicas=1 volume=data
         settle
         scale db 0
         settle
         set-primary data b
         scale db 1
         settle
         down b
         forget-volume data",
        expect![[r#"
            db.1 on a new
            --
            --
            db.1 on a remove
            --
            db.1 removed
            --
            db.1 on b new
            --
            --
            a has other files as data, which tasks would start with: use them with `skep volume update --primary a data`, or first run `skep volume rm --node a data`
        "#]],
    );
}

#[test]
fn a_node_that_joins_again_is_recognized_after_its_stack_was_removed() {
    check(
        "node a
         node b
         service db replicas=1 volume=/srv/db
         settle
         remove db
         settle
         down a
         remove-node a
         node a-2 hostname=a
         plan
         files a-2 /srv/db
         plan
         asks service db replicas=1 volume=/srv/db
         copies",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            db.1 on a remove
            --
            db.1 removed
            service db dropped
            --
            next plan in 600000 ms
            --
            a-2 has returned
            --
            asks nothing
            --
            /srv/db: primary on a-2
        "#]],
    );
}

#[test]
fn giving_up_data_is_advised_only_after_a_long_time() {
    let remedies_after = |time: &str| {
        play(&format!(
            "node a
             node b
             service db replicas=1 volume=data
             settle
             down a
             plan
             advance {time}
             remedies db"
        ))
    };

    assert!(!remedies_after("14s").contains("--forget"));
    assert!(remedies_after("3600s").contains("skep volume rm --forget data"));
}

#[test]
fn a_task_stays_on_a_silent_node_until_another_one_matches_its_constraints() {
    check(
        "node a label=zone=west
         node b
         service web replicas=1 constraint=node.labels.zone==west
         settle
         down a
         plan
         node c label=zone=west
         plan",
        expect![[r#"
            web.1 on a new
            --
            --
            --
            next plan in 86399998 ms
            web.1 on a shutdown
            web.1 on c new
        "#]],
    );
}

#[test]
fn a_database_does_not_wait_until_its_primary_is_stable() {
    check(
        "node a
         service db replicas=1 volume=/srv/db
         settle
         down a
         up a
         db.1 rebooted
         service web replicas=1
         plan",
        expect![[r#"
            db.1 new
            db.1 on a placed
            --
            --
            db.1 new
            db.1 on a placed
            next plan in 1995 ms
            web.1 new
            web.1 waits: no suitable node: 1 recently down and not yet stable
        "#]],
    );
}

#[test]
fn a_path_that_is_only_read_pins_its_task_but_is_never_copied() {
    let player = |films: &str| {
        format!(
            "node a
             node b
             files a /mnt/films
             service player replicas=1 volume=settings,/mnt/films:ro {films}
             settle
             files b /mnt/films"
        )
    };
    let copied = |films: &str| {
        let groups = volume_groups::groups(&after(&player(films)).state);
        Vec::from_iter(groups[0].volumes.iter().map(ToString::to_string))
    };
    assert_eq!(copied(""), ["settings"]);
    assert_eq!(copied("strict=/mnt/films"), ["/mnt/films", "settings"]);

    let removed = format!("{}\n remove player\n settle\n copies", player(""));
    assert_eq!(last_output(&removed), "settings: primary on a");
}

#[test]
fn readers_of_one_path_are_independent_until_a_service_writes_there() {
    check(
        "node a
         node b
         files a /certs
         files b /certs
         service one replicas=1 volume=/certs:ro constraint=node.hostname==a
         service two replicas=1 volume=/certs:ro constraint=node.hostname==b
         settle
         copies
         service renewal replicas=1 volume=/certs constraint=node.hostname==a
         settle
         copies
         locations two",
        expect![[r#"
            one.1 new
            one.1 on a placed
            one:/certs exists on a
            two.1 new
            two.1 on b placed
            two:/certs exists on b
            --
            --
            --
            one:/certs: primary on a
            two:/certs: primary on b
            --
            /certs exists on a
            renewal.1 new
            renewal.1 on a placed
            --
            --
            /certs: primary on a
            two:/certs: primary on b
            --
            bind mount /certs: on b, where it existed before its first task
        "#]],
    );
}

#[test]
fn a_reader_waits_for_a_disk_that_is_not_mounted() {
    check(
        "node a
         node b
         files a /mnt/films
         service player replicas=1 volume=/mnt/films:ro
         settle
         files a
         plan
         player.1 rebooted
         plan
         files a /mnt/films
         plan",
        expect![[r#"
            player.1 new
            player.1 on a placed
            player:/mnt/films exists on a
            --
            --
            --
            player.1 new
            player.1 waits: no suitable node: 1 missing bind mount /mnt/films (is its disk mounted? `skep why` shows how else to go on), 1 not the primary of bind mount /mnt/films (it is on a)
            --
            player.1 on a placed
        "#]],
    );
}

#[test]
fn a_new_primary_for_a_part_of_a_group_names_the_rest() {
    let output = play(
        "node a
         service db replicas=1 volume=rows,uploads
         settle
         volumes a rows uploads
         node b
         down a
         plan
         asks set-primary rows b",
    );
    assert!(output.contains("but volume uploads is on a"), "{output}");
}
