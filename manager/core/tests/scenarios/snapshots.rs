//! Which snapshots are made, which expire, and when they prove that the live data is old.

use crate::replications::{automatic, output_after};
use crate::world::last_output;
use crate::world::one_volume::MOVED;
use expect_test::expect;

/// The node `b` has the standby, and a daily snapshot of the data 1.
const FIRST_DAY: &str = "standby data manual\nwork";
const NEXT_DAY: &str = "write data\nadvance 25h\nwork";
/// The data 1 expires as soon as `b` confirms that it has the snapshot of the third day.
const THIRD_DAY_UNCONFIRMED: &str =
    "write data\nadvance 25h\nwork\nwrite data\nadvance 25h\nb synced\nplan\nb synced\nplan";

fn snapshots_after(commands: &[&str]) -> String {
    output_after("", &format!("{}\nplan\nsnapshots", commands.join("\n")))
}

fn alarm_after(commands: &[&str]) -> String {
    let commands = commands.join("\n");
    output_after("", &format!("{commands}\nadvance 1m\nplan\nold-data"))
}

#[test]
fn a_snapshot_expires_only_after_two_newer_ones() {
    assert_eq!(
        snapshots_after(&[FIRST_DAY, NEXT_DAY]),
        "b: daily 1, Ancestor\nb: daily 2, Ancestor"
    );
    assert_eq!(
        snapshots_after(&[FIRST_DAY, THIRD_DAY_UNCONFIRMED]),
        "b: daily 1, Ancestor\nb: daily 2, Ancestor\nb: daily 3, Ancestor"
    );
    assert_eq!(
        snapshots_after(&[FIRST_DAY, THIRD_DAY_UNCONFIRMED, "b synced"]),
        "b: daily 2, Ancestor\nb: daily 3, Ancestor"
    );
}

#[test]
fn a_jump_of_the_wall_clock_changes_nothing() {
    for jump in ["clock +9000h", "clock -10h"] {
        let jumped = format!("write data\n{jump}\nwork");
        assert_eq!(
            snapshots_after(&[FIRST_DAY, NEXT_DAY, &jumped, &jumped]),
            "b: daily 1, Ancestor\nb: daily 2, Ancestor"
        );
    }
}

#[test]
fn nothing_expires_without_a_working_primary() {
    for failure in ["down a", "engine-dies a", "a read-only data"] {
        let later = "b synced\nplan\nadvance 9000h\nb synced";
        let snapshots = snapshots_after(&[FIRST_DAY, THIRD_DAY_UNCONFIRMED, failure, later]);
        assert!(snapshots.contains("daily 1"), "{failure}: {snapshots}");
    }
}

#[test]
fn data_that_does_not_change_gets_no_new_snapshot() {
    let idle_day = "advance 25h\nwork";
    assert_eq!(
        snapshots_after(&[FIRST_DAY, NEXT_DAY, idle_day, idle_day, idle_day]),
        "b: daily 1, Ancestor\nb: daily 2, Ancestor"
    );
}

#[test]
fn data_that_was_replaced_without_a_change_is_listed_once() {
    let there_and_back = "mv data b\nwork\nmv data a\nwork";
    assert_eq!(
        snapshots_after(&[FIRST_DAY, there_and_back, there_and_back]),
        "b: daily 1, Ancestor"
    );
}

#[test]
fn data_that_a_restore_has_replaced_stays_on_both_of_its_nodes() {
    let restored = "write data\nwork\nrestore-snapshot data 1\nwork";
    let snapshots = snapshots_after(&[FIRST_DAY, restored]);
    assert_eq!(snapshots.matches(" 2, Diverged").count(), 2, "{snapshots}");
}

#[test]
fn a_restore_that_another_node_cannot_install_is_aborted() {
    let installing = "restore-snapshot data 1\nplan\nb synced\nplan\ndb.1 shutdown\nplan\nplan";
    let operations_after = |failures| {
        let failing = "b cut-off\nplan\n".repeat(failures);
        output_after(
            "",
            &format!("{FIRST_DAY}\n{installing}\n{failing}replications"),
        )
    };

    assert!(operations_after(2).contains("Installing"));
    assert!(!operations_after(3).contains("Installing"));
}

#[test]
fn a_former_primary_moves_its_files_into_a_snapshot() {
    assert_eq!(snapshots_after(&[MOVED]), "a: former primary ?, Pending");
    assert_eq!(
        snapshots_after(&[MOVED, "work"]),
        "a: former primary 1, Ancestor"
    );
    assert_eq!(
        output_after("", &format!("{MOVED}\nwork\ncopies")),
        "data: primary on b"
    );
}

#[test]
fn a_removed_primary_that_joins_again_keeps_its_files_in_place() {
    // The markers may be reported before the volumes, by which the leader recognizes the machine.
    let joins_again = "write data
         down a
         remove-node a
         node back hostname=a
         back has-removed-disk
         plan
         back synced";
    assert_eq!(
        snapshots_after(&[FIRST_DAY, joins_again, "volumes back data\nwork"]),
        "b: daily 1, Ancestor"
    );
}

#[test]
fn a_listed_copy_becomes_a_snapshot_only_if_no_user_has_left_it_behind() {
    let listed = "service reader replicas=1 volume=data:ro scratch=data constraint=node.hostname==b
         settle
         volumes b data
         plan
         remove reader
         settle";
    let was_primary = "b has-newer data\nwork";
    assert!(snapshots_after(&[listed, was_primary]).starts_with("b: former primary"));

    let left_behind = "standby data manual\nwork\nscale db 0\nsettle\nset-primary data b\nwork";
    assert!(!snapshots_after(&[left_behind]).contains("a: former primary"));
}

#[test]
fn a_snapshot_that_is_newer_than_the_standby_is_the_first_remedy() {
    let after = |commands: &[&str], last| {
        output_after(
            "",
            &format!("{}\ndown a\nplan\n{last}", commands.join("\n")),
        )
    };

    // The node `c` has had the data for a while, which a recovered state would not know.
    let elsewhere = "node c\nc has-newer data\nplan\nc synced\nplan\nc synced\nplan";
    let health = after(&[FIRST_DAY, elsewhere], "health");
    assert!(
        health.contains(r#"["skep snapshot restore data "#),
        "{health}"
    );

    let question = after(&[FIRST_DAY, elsewhere], "ask-failover data");
    assert!(
        question.contains("on c is newer than the standby"),
        "{question}"
    );

    assert!(!after(&[FIRST_DAY], "health").contains("snapshot restore"));
}

#[test]
fn moves_do_not_push_out_the_daily_snapshots() {
    let moves = "write data\nmv data b\nwork\nwrite data\nmv data a\nwork\n".repeat(3);
    expect![[r#"
        b: daily 1, Ancestor
        a: former primary 6, Ancestor
        b: former primary 7, Ancestor"#]]
    .assert_eq(&snapshots_after(&[FIRST_DAY, &moves]));

    let later = snapshots_after(&[FIRST_DAY, &moves, NEXT_DAY, NEXT_DAY]);
    assert_eq!(later, "b: daily 8, Ancestor\nb: daily 9, Ancestor");
}

#[test]
fn writes_that_a_failover_has_lost_stay() {
    let failover = "write data\ndown a\nfailover data\nwork\nup a\nadvance 5s\nwork";
    expect![[r#"
        a: former primary 2, Diverged
        a: daily 4, Ancestor
        a: daily 5, Ancestor"#]]
    .assert_eq(&snapshots_after(&[
        FIRST_DAY, failover, NEXT_DAY, NEXT_DAY, NEXT_DAY,
    ]));
}

#[test]
fn snapshots_that_a_restore_has_undone_stay() {
    let undone = [FIRST_DAY, NEXT_DAY, "restore-snapshot data 1\nwork"].join("\n");
    expect![[r#"
        b: daily 2, Diverged
        a: former primary 2, Diverged
        a: daily 4, Ancestor
        a: daily 5, Ancestor"#]]
    .assert_eq(&snapshots_after(&[&undone, NEXT_DAY, NEXT_DAY, NEXT_DAY]));
    assert_eq!(alarm_after(&[&undone]), "");
}

#[test]
fn snapshots_that_an_old_image_lacks_do_not_replace_older_ones() {
    let image = "a saves-image";
    let old = "a old-image\nb synced";
    assert_eq!(
        snapshots_after(&[FIRST_DAY, image, THIRD_DAY_UNCONFIRMED, old]),
        "b: daily 1, Ancestor\nb: daily 2, Diverged\nb: daily 3, Diverged"
    );
}

#[test]
fn a_snapshot_does_not_expire_while_it_is_restored() {
    let restore = "restore-snapshot data 1\nplan\nb synced";
    let snapshots = snapshots_after(&[FIRST_DAY, THIRD_DAY_UNCONFIRMED, restore]);
    assert!(snapshots.contains("daily 1"), "{snapshots}");
}

#[test]
fn a_user_can_make_room_for_a_failover_that_is_under_way() {
    let failover = "down a\nfailover data\nplan";
    assert_eq!(
        snapshots_after(&[FIRST_DAY, NEXT_DAY, failover, "remove-snapshot 1"]),
        "b: daily 2, Ancestor"
    );
}

#[test]
fn a_user_cannot_remove_a_snapshot_while_it_is_restored() {
    let commands = [
        FIRST_DAY,
        NEXT_DAY,
        "restore-snapshot data 1",
        "remove-snapshot 1",
    ];
    let answer = output_after("", &commands.join("\n"));
    assert!(answer.starts_with("refuses: "), "{answer}");
}

#[test]
fn the_snapshot_from_before_the_last_upgrade_never_expires() {
    let upgrade =
        |image| format!("write data\ndeploy a db replicas=1 volume=data image={image}\nwork");
    let snapshots = last_output(&format!(
        "node a
         deploy a db replicas=1 volume=data
         settle
         node b
         {FIRST_DAY}
         {}
         {}
         {NEXT_DAY}
         {NEXT_DAY}
         {NEXT_DAY}
         snapshots",
        upgrade("db:2"),
        upgrade("db:3"),
    ));

    assert_eq!(
        snapshots,
        "b: before upgrade 3, Ancestor\nb: daily 5, Ancestor\nb: daily 6, Ancestor"
    );
}

#[test]
fn a_full_disk_deletes_nothing_and_names_what_could_be_removed() {
    let full = [FIRST_DAY, NEXT_DAY, "write data\nadvance 25h\nb full\nplan"].join("\n");
    assert_eq!(
        snapshots_after(&[&full]),
        "b: daily 1, Ancestor\nb: daily 2, Ancestor"
    );

    let health = output_after("", &format!("{full}\nhealth"));
    assert_eq!(health.matches("skep snapshot rm").count(), 2, "{health}");
}

#[test]
fn a_restore_says_if_it_splits_a_group() {
    let grown = "update db volume=data,logs\nsettle\nvolumes a data logs\nwrite data\nwork";
    let restore = |commands| {
        let commands = format!("{FIRST_DAY}\n{grown}\n{commands}\nrestore-snapshot data 1");
        output_after("", &commands)
    };

    let split = restore("plan");
    assert!(split.contains("until that is on b too"), "{split}");

    let whole = restore("mv logs b\nwork");
    assert!(whole.contains("lacks volume logs, which stays"), "{whole}");
    assert!(!whole.contains("can't start"), "{whole}");
}

#[test]
fn an_ordinary_failover_and_a_recovery_raise_no_alarm() {
    let failover = automatic("work\nwrite data\ndown a\nplan\nadvance 3m\nplan\nwork");
    let back = "write data\nup a\nadvance 5s\nwork";

    assert!(snapshots_after(&[&failover, back]).contains("Diverged"));
    assert_eq!(alarm_after(&[&failover, back]), "");
    assert_eq!(alarm_after(&[&failover, back, "recover\nwork"]), "");
}

#[test]
fn an_old_image_stops_the_standby_until_the_user_decides() {
    let old = [FIRST_DAY, "a saves-image", NEXT_DAY, "a old-image\nwork"].join("\n");

    for meanwhile in ["plan", NEXT_DAY, "elect\nwork"] {
        let alarm = alarm_after(&[&old, meanwhile]);
        assert!(alarm.contains("that its standby on b has"), "{alarm}");
    }
    for decision in ["accept-loss data\nwork", "failover data\nwork"] {
        assert_eq!(alarm_after(&[&old, decision]), "", "{decision}");
    }

    let accepted = snapshots_after(&[&old, "accept-loss data", NEXT_DAY, NEXT_DAY, NEXT_DAY]);
    assert!(accepted.contains(" 2, Diverged"), "{accepted}");
}

#[test]
fn an_image_with_the_same_data_raises_no_alarm() {
    let same = "a saves-image\nwork\na old-image\nwork";
    assert_eq!(alarm_after(&[FIRST_DAY, NEXT_DAY, same]), "");
}

#[test]
fn a_state_from_before_a_move_raises_an_alarm_until_the_user_decides() {
    // The former primary has not archived its files, or has started from an image that has them.
    let recovered = format!("save-state\n{MOVED}\nwrite data\nrecover\nwork");

    let alarm = alarm_after(&[&recovered]);
    assert!(
        alarm.contains("data on a lacks changes that snapshot"),
        "{alarm}"
    );

    for decision in ["accept-loss data\nwork", "restore-snapshot data 2\nwork"] {
        assert_eq!(alarm_after(&[&recovered, decision]), "", "{decision}");
    }
}

#[test]
fn an_image_from_before_the_first_move_raises_an_alarm_although_it_has_no_marker() {
    let image = "write data\nsave-state\na saves-image";
    let recovered =
        format!("{image}\n{MOVED}\nwork\nwrite data\na old-image\nrecover\nvolumes a data\nwork");

    let alarm = alarm_after(&[&recovered]);
    assert!(alarm.contains("on a has no record of snapshot"), "{alarm}");
    assert_eq!(alarm_after(&[&recovered, "accept-loss data\nwork"]), "");

    let by_hand = "scale db 0\nsettle\nset-primary data c\nvolumes c data\nwork";
    assert_eq!(alarm_after(&[MOVED, "node c\nwork", by_hand]), "");
}

#[test]
fn why_offers_the_ways_out_of_old_data() {
    let recovered = format!("save-state\n{MOVED}\nwrite data\nrecover\nwork\nadvance 1m\nplan");

    let remedies = output_after("", &format!("{recovered}\nremedies db"));
    assert!(
        remedies.contains("skep snapshot restore data"),
        "{remedies}"
    );
}

#[test]
fn a_new_primary_says_if_its_files_have_become_a_snapshot() {
    let question_after = |commands: &str| {
        let stop = "scale db 0\nsettle";
        output_after("", &format!("{commands}\n{stop}\nasks set-primary data b"))
    };

    let question = question_after(&format!("save-state\n{MOVED}\nwrite data\nrecover\nwork"));
    assert!(
        question.contains("which are a snapshot now: `skep snapshot restore data "),
        "{question}"
    );

    assert!(!question_after(FIRST_DAY).contains("snapshot restore"));
}

#[test]
fn a_state_from_before_a_move_lists_the_data_of_both_nodes() {
    let recovered = format!("save-state\n{MOVED}\nwork\nwrite data\nrecover\nwork");
    assert_eq!(
        snapshots_after(&[&recovered]),
        "a: former primary 1, Unknown\nb: former primary 2, Unknown"
    );
}

#[test]
fn a_service_asks_before_it_starts_beside_the_snapshot_of_a_lost_volume() {
    let deploy = "service blog replicas=1 volume=posts";
    let lost = format!(
        "save-state\ndown b\n{deploy}\nsettle\nvolumes a data posts\nup b\nadvance 10m
         standby posts manual\nwork\nrecover\ndown a\nvolumes a data\nwork"
    );

    let question = output_after("", &format!("{lost}\nasks {deploy}"));
    assert!(
        question.contains("not with the data in its snapshot on b"),
        "{question}"
    );
}

#[test]
fn a_service_does_not_ask_if_a_node_has_newer_data_than_the_snapshot() {
    let deploy = "service blog replicas=1 volume=posts";
    let forgotten = format!(
        "save-state\ndown b\n{deploy}\nsettle\nvolumes a data posts\nup b\nadvance 10m
         standby posts manual\nwork\nwrite posts\nrecover\nwork"
    );

    assert!(snapshots_after(&[&forgotten]).contains("b: former standby"));
    assert_eq!(
        output_after("", &format!("{forgotten}\nasks {deploy}")),
        "asks nothing"
    );
}

#[test]
fn a_forgotten_service_starts_on_the_newer_of_two_former_primaries() {
    let deploy = "service blog replicas=1 volume=posts";

    let forgotten = format!(
        "save-state\ndown b\n{deploy}\nsettle\nvolumes a data posts\nup b\nadvance 10m
         standby posts manual\nwork\nb has-newer posts\nrecover\nvolumes b posts\nwork"
    );

    // The node `b` is the busier one.
    let load = "service web replicas=3 constraint=node.hostname==b\nsettle";
    let placed = output_after("", &format!("{forgotten}\n{load}\n{deploy}\nplan"));
    assert!(placed.contains("blog.1 on b"), "{placed}");
}

#[test]
fn why_offers_the_copy_of_a_move_whose_source_has_died() {
    let died = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\ndown a\nplan\nwork";

    let remedies = output_after("", &format!("{died}\nremedies db"));
    assert!(remedies.contains("skep snapshot "), "{remedies}");
}

#[test]
fn snapshots_are_offered_while_the_standby_is_down() {
    let lost = "down b\ndown a\nplan\nremove-node a\nplan\nhealth";
    let health = output_after("", &format!("{FIRST_DAY}\n{lost}"));
    assert!(
        health.contains(r#"--pretty b", "skep snapshot ls data""#),
        "{health}"
    );
}

#[test]
fn a_standby_does_not_get_ahead_of_a_move_to_a_third_node() {
    let last_sync = "node c\nmv data c\nc synced\nplan\ndb.1 shutdown\nplan\nc synced\nplan";
    // This stands for a file system on which each sync counts a snapshot.
    let one_more = "write data\nb synced";

    assert_eq!(alarm_after(&[FIRST_DAY, last_sync, one_more, "work"]), "");
}

#[test]
fn an_alarm_about_old_data_names_the_newest_snapshot() {
    let elsewhere = "node c\nc has-newer data\nplan\nc synced\nplan\nc synced\nplan";

    // The second image is from before the data had a marker.
    let images = [[FIRST_DAY, "a saves-image"], ["a saves-image", FIRST_DAY]];
    for image in images.map(|it| it.join("\n")) {
        let old = format!("{image}\n{NEXT_DAY}\n{elsewhere}\na old-image\nwork");
        let health = output_after("", &format!("{old}\nadvance 1m\nhealth"));
        assert!(
            health.contains(r#"["skep snapshot restore data "#),
            "{health}"
        );
    }

    // The snapshot on `b` is newer than the one on `c`, but has only just been reported.
    let recovered = format!("save-state\n{MOVED}\nwrite data\nrecover\ndown b\nwork\n{elsewhere}");
    assert!(alarm_after(&[&recovered]).contains("on c has"));

    let back = "advance 1m\nup b\nb synced\nplan\nb synced\nplan\nb synced\nplan";
    let alarm = output_after("", &format!("{recovered}\n{back}\nold-data"));
    assert!(alarm.contains("on b has"), "{alarm}");
}
