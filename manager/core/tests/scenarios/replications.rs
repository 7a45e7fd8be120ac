//! Moves, standbys and failovers: no failover leaves two writers, or loses writes silently.

use crate::world::one_volume::{self, MOVED, THREE_MANAGERS, WITH_FEW_MANAGERS, WITH_STANDBY};
use crate::world::{self, last_output};
use common::status::volume::HolderState;
use manager_core::requests::risks::movable_services;
use manager_core::status::volume_views;

fn replications_after(service: &str, commands: &str) -> String {
    output_after(service, &format!("{commands}\nplan\nreplications"))
}

/// Plays the commands in a cluster whose volume `data` is on `a`. Returns the last output.
pub(crate) fn output_after(service: &str, commands: &str) -> String {
    last_output(&one_volume::scenario(service, commands))
}

/// Returns the commands, after those for a standby on `b` that can take over by itself.
pub(crate) fn automatic(commands: &str) -> String {
    format!("{WITH_FEW_MANAGERS}\n{THREE_MANAGERS}\na confirms\nplan\nadvance 1s\n{commands}")
}

fn with_automatic_failover(commands: &str) -> String {
    replications_after("", &automatic(commands))
}

#[test]
fn the_last_step_of_a_move_gets_more_time_for_many_files() {
    let step_after = |report, time| {
        let finishing = format!("mv data b\nb {report}\nplan\ndb.1 shutdown\nplan");
        replications_after("", &format!("{finishing}\nadvance {time}"))
    };

    assert_eq!(step_after("synced", "9m"), "data on b: Move LastSync");
    assert_eq!(step_after("synced", "11m"), "");
    assert_eq!(step_after("many-files", "26m"), "data on b: Move LastSync");
    assert_eq!(step_after("many-files", "27m"), "");
}

#[test]
fn the_copy_of_a_move_outlives_a_source_that_dies() {
    let source_dies = "mv data b\nb synced\ndown a\nplan\nb synced\nplan";
    assert_eq!(
        output_after("", &format!("{source_dies}\nsnapshots")),
        "b: former standby 1, Ancestor"
    );

    let restore = format!("{source_dies}\nrestore-snapshot data 1");
    assert_eq!(
        replications_after("", &restore),
        "data on b: Restore Preparing"
    );
}

/// Without a quorum, no node has reported, and a complete standby must not look useless.
#[test]
fn only_its_node_can_say_that_a_standby_is_incomplete() {
    let standby_after = |report| {
        let commands = format!("standby data manual\nplan\n{report}\nlocations db");
        output_after("", &commands)
    };

    assert!(standby_after("plan").contains("standby on b (no report)"));
    assert!(standby_after("b too-busy").contains("standby on b (incomplete)"));
    assert!(standby_after("b synced").contains(" old)"));
}

#[test]
fn a_volume_is_not_lost_before_its_new_primary_could_report_it() {
    let moved = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\nb synced\nplan
        b installed\nvolumes b\nplan";

    for (time, expected) in [("1s", HolderState::Present), ("1m", HolderState::Lost)] {
        let scenario = one_volume::scenario("", &format!("{moved}\nadvance {time}"));
        let world = world::after(&scenario);

        let volumes = volume_views(world.view(), &[]).expect("it names no volume");
        let primary = volumes[0].primary().expect("it has a primary");
        assert_eq!(primary.node_name, "b");
        assert_eq!(primary.state, expected, "after {time}");
    }
}

#[test]
fn a_paused_node_keeps_its_standby_but_gets_no_new_one() {
    let paused = format!("{WITH_STANDBY}\nnode c\npause b");
    assert_eq!(replications_after("", &paused), "data on b: Standby");

    let problems = output_after("", &format!("{paused}\nplan\nstandby-problems"));
    assert!(problems.contains("cannot take over"), "{problems}");

    let drained = format!("{WITH_STANDBY}\nnode c\ndrain b");
    assert_eq!(
        replications_after("", &drained),
        "data on b: Standby\ndata on c: Standby"
    );

    let paused_before = "node c\npause b\nstandby data manual";
    assert_eq!(replications_after("", paused_before), "data on c: Standby");
}

#[test]
fn of_too_many_standbys_the_one_on_a_paused_node_goes() {
    let two = format!("{WITH_STANDBY}\nnode c\nstandby data two\nplan\nc synced\nplan");
    let one = format!("{two}\npause b\nstandby data manual\nplan\nb synced\nc synced");

    assert_eq!(replications_after("", &one), "data on c: Standby");
}

#[test]
fn a_standby_whose_first_sync_is_too_busy_is_a_problem() {
    let problems = output_after(
        "",
        "standby data manual\nplan\nb too-busy\nstandby-problems",
    );
    assert!(problems.contains("has no complete copy"), "{problems}");
}

#[test]
fn a_move_needs_its_source_until_the_last_sync_is_done() {
    let after = |commands| {
        replications_after(
            "",
            &format!("mv data b\nb synced\nplan\ndb.1 shutdown\nplan\n{commands}"),
        )
    };

    assert_eq!(after("down a"), "");
    assert_eq!(
        after("b synced\ndown a"),
        "data on b: Move Installing all writes"
    );
}

#[test]
fn standbys_follow_the_new_primary_after_a_move() {
    let moved = "node c\nstandby data two\nwork\nwrite data\nmv data b\nwork\nwrite data\nwork";
    assert_eq!(
        replications_after("", moved),
        "data on a: Standby\ndata on c: Standby"
    );

    // The standby on c was not replaced.
    let snapshots = output_after("", &format!("{moved}\nsnapshots"));
    assert!(!snapshots.contains("former standby"), "{snapshots}");

    let world = world::after(&one_volume::scenario("", moved));
    let primary = world.state.node_named("b").expect("a node").id;
    assert!(world.state.standbys().all(|it| it.primary == primary));
}

#[test]
fn a_standby_without_a_policy_becomes_a_snapshot() {
    let off = format!("{WITH_STANDBY}\nstandby data off\nwork");

    assert_eq!(replications_after("", &off), "");
    let snapshots = output_after("", &format!("{off}\nsnapshots"));
    assert!(snapshots.ends_with(" 1, Ancestor"), "{snapshots}");
}

#[test]
fn a_standby_goes_on_until_that_of_a_grown_group_has_taken_over() {
    let grows = "update db volume=data,logs\nsettle\nvolumes a data logs\nplan\nadvance 1m";
    let after = |report| replications_after("", &format!("{WITH_STANDBY}\n{grows}\n{report}"));

    assert_eq!(
        after("b cut-off"),
        "data on b: Standby\ndata,logs on b: Standby"
    );
    assert_eq!(
        after("b synced\nplan\nb synced\nplan"),
        "data,logs on b: Standby"
    );
}

#[test]
fn an_automatic_failover_needs_three_managers_and_a_confirmed_lease() {
    let primary_dies = "down a\nplan\nadvance 3m";
    let after = |commands| {
        replications_after(
            "",
            &format!("{WITH_FEW_MANAGERS}\n{commands}\n{primary_dies}"),
        )
    };

    assert_eq!(after("a confirms\nplan"), "data on b: Standby");
    assert_eq!(after(THREE_MANAGERS), "data on b: Standby");
    assert_eq!(
        with_automatic_failover(primary_dies),
        "data on b: Failover(Policy) Installing"
    );
}

#[test]
fn the_confirmation_of_an_earlier_lease_does_not_count() {
    let commands = "standby data reset\nstandby data manual\nplan\nstandby data auto\nplan
        down a\nplan\nadvance 3m";
    assert_eq!(with_automatic_failover(commands), "data on b: Standby");
}

#[test]
fn the_lease_of_a_removed_primary_is_still_waited_for() {
    let after =
        |time| with_automatic_failover(&format!("down a\nremove-node a\nplan\nadvance {time}"));
    assert_eq!(after("1m"), "data on b: Standby");
    assert_eq!(after("3m"), "data on b: Failover(Policy) Installing");
}

#[test]
fn only_time_with_a_writer_puts_a_standby_behind() {
    let after =
        |commands| with_automatic_failover(&format!("{commands}\nplan\ndown a\nplan\nadvance 1h"));

    assert_eq!(after("advance 12m"), "data on b: Standby");
    assert_eq!(
        after("advance 12m\nplan\nb synced\nplan\na confirms"),
        "data on b: Failover(Policy) Installing"
    );
    assert_eq!(
        after("update db replicas=0\nsettle\nadvance 12m"),
        "data on b: Failover(Policy) Installing"
    );
}

#[test]
fn a_disk_that_stays_read_only_fails_over_after_its_writer_and_a_last_sync() {
    let after = |commands| with_automatic_failover(&format!("a read-only data\nplan\n{commands}"));

    assert_eq!(after("advance 1m"), "data on b: Standby");
    assert_eq!(after("advance 1h"), "data on b: Failover(Policy) Stopping");
    assert_eq!(after("advance 3m\nplan\na confirms"), "data on b: Standby");
    assert_eq!(
        after("advance 3m\nplan\ndb.1 shutdown"),
        "data on b: Failover(Policy) LastSync"
    );
}

#[test]
fn a_failover_states_a_loss_unless_its_last_sync_succeeds() {
    let dead_engine = "engine-dies a\nplan\nadvance 3m\nplan";
    let read_only = "a read-only data\nplan\nadvance 3m\nplan\ndb.1 shutdown\nplan";
    let shutdown = "a shuts-down\nplan\ndb.1 shutdown\nplan";
    let fails = "b cut-off\nplan\nb cut-off";

    for (failure, last_sync, loses_writes) in [
        (dead_engine, "b synced", false),
        (read_only, "b synced", false),
        (shutdown, "b synced", false),
        (dead_engine, "b cut-off\nplan\nb synced", false),
        (dead_engine, fails, true),
        (dead_engine, "advance 3m", true),
        (read_only, fails, true),
        (read_only, "b full", true),
    ] {
        let failed = format!("write data\n{failure}");
        assert_eq!(
            with_automatic_failover(&failed),
            "data on b: Failover(Policy) LastSync"
        );

        let commands = automatic(&format!("{failed}\n{last_sync}\nplan\nb installed\nplan"));
        let copies = output_after("", &format!("{commands}\ncopies"));
        assert!(copies.contains("primary on b"), "{commands}: {copies}");

        let losses = output_after("", &format!("{commands}\nlosses"));
        assert_eq!(!losses.is_empty(), loses_writes, "{commands}: {losses}");
    }
}

#[test]
fn manual_data_never_moves_by_itself() {
    let never_automatic = format!("{WITH_STANDBY}\n{THREE_MANAGERS}\na confirms\nplan\nadvance 1s");
    let no_longer_automatic = automatic("standby data reset\nstandby data manual");

    for before in [never_automatic, no_longer_automatic] {
        for failure in [
            "down a",
            "engine-dies a",
            "a read-only data",
            "a shuts-down",
        ] {
            let commands = format!("{before}\n{failure}\nplan\nadvance 1m");
            assert_eq!(
                replications_after("", &commands),
                "data on b: Standby",
                "{commands}"
            );

            let later = format!("{commands}\nplan\nadvance 9h");
            assert_eq!(
                replications_after("", &later),
                "data on b: Standby",
                "{later}"
            );
        }
    }
}

#[test]
fn a_failover_by_hand_ends_if_the_primary_goes_down_while_its_tasks_run() {
    let after = |commands| replications_after("", &format!("{WITH_STANDBY}\n{commands}"));
    let installing = "data on b: Failover(User) Installing";

    assert_eq!(after("failover data\nplan\ndown a"), "data on b: Standby");
    assert_eq!(
        after("failover data\nplan\ndb.1 shutdown\ndown a"),
        installing
    );
    assert_eq!(after("down a\nfailover data"), installing);
}

#[test]
fn a_leader_whose_clock_is_behind_states_the_true_time_of_a_standby() {
    let commands = format!(
        "advance 3h\n{WITH_STANDBY}\ndown a\nclock -1h\nelect\nb restarts\nplan\nask-failover data"
    );

    let question = output_after("", &commands);
    assert!(
        question.contains("loses the changes after 1970-01-01T03:16:40."),
        "{question}"
    );
    assert!(!question.contains("at most"), "{question}");
}

#[test]
fn a_failed_system_disk_counts_only_if_the_task_does_not_run() {
    let after =
        |commands| with_automatic_failover(&format!("a read-only\nadvance 3m\nplan\n{commands}"));

    assert_eq!(after(""), "data on b: Standby");
    assert_ne!(after("db.1 failed"), "data on b: Standby");
}

#[test]
fn the_next_standby_takes_over_from_one_that_fails_to() {
    let commands =
        "standby data two\nplan\nx synced\ny synced\nz synced\nadvance 5s\nb synced\nplan
        down a\nplan\nadvance 3m\nplan\ndown b";

    let found = with_automatic_failover(commands);
    assert!(
        !found.contains("on b") && found.ends_with("Failover(Policy) Installing"),
        "{found}"
    );
}

#[test]
fn a_primary_that_shuts_down_tries_one_failover_to_a_standby_that_stays() {
    let after = with_automatic_failover;

    assert_eq!(
        after("a shuts-down"),
        "data on b: Failover(Policy) Stopping"
    );
    assert_eq!(after("b shuts-down\na shuts-down"), "data on b: Standby");
    assert_eq!(
        after("a shuts-down\nplan\ncancel data\nb synced"),
        "data on b: Standby"
    );
}

#[test]
fn a_shutdown_whose_last_sync_fails_waits_like_any_other_failure() {
    for failure in ["b cut-off\nplan\nb cut-off\nplan\ndown a", "down a"] {
        let failed = format!("a shuts-down\nplan\ndb.1 shutdown\nplan\n{failure}\nplan");
        let after = |time| with_automatic_failover(&format!("{failed}\nadvance {time}"));

        assert_eq!(after("1m"), "data on b: Standby");
        assert_eq!(after("3m"), "data on b: Failover(Policy) Installing");
    }
}

#[test]
fn a_standby_takes_over_although_it_was_shut_down_together_with_its_primary() {
    let commands = "a shuts-down\nplan\ndb.1 shutdown\nplan\ndown b\nplan
        advance 1s\ndown a\nplan\nup b\nb cut-off\nplan\nadvance 3m";
    assert!(
        with_automatic_failover(commands).starts_with("data on b: Failover(Policy) Installing")
    );
}

#[test]
fn a_primary_that_joins_again_without_its_marker_does_not_overwrite_the_standby() {
    let commands = format!(
        "{WITH_STANDBY}\ndown a\nremove-node a\nplan\nb cut-off
         node a-2 hostname=a\nvolumes a-2 data\nsettle\nb synced"
    );

    assert_eq!(replications_after("", &commands), "data on b: Standby");
    let alarm = output_after("", &format!("{commands}\nold-data"));
    assert!(alarm.contains("syncing has stopped"), "{alarm}");
}

#[test]
fn a_standby_that_has_stopped_syncing_does_not_take_over_by_itself() {
    let diverged = "a old-image\nb synced\nplan\nb cut-off\nplan";
    assert_eq!(
        with_automatic_failover(&format!("{diverged}\ndown a\nplan\nadvance 5m")),
        "data on b: Standby"
    );
}

#[test]
fn a_target_that_has_gone_back_in_time_does_not_become_the_primary() {
    let installing = "b saves-image\nwrite data\nmv data b\nb synced\nplan\ndb.1 shutdown\nplan
         b synced\nplan";
    let copies_after = |accident| {
        let commands = format!("{WITH_STANDBY}\n{installing}\n{accident}\nwork\ncopies");
        output_after("", &commands)
    };

    assert_eq!(copies_after("plan"), "data: primary on b");
    assert_eq!(copies_after("b old-image"), "data: primary on a");
}

#[test]
fn an_automatic_failover_offers_to_cancel_once_its_target_has_lost_the_copy() {
    let remedies_after = |accident| {
        let installing = automatic("down a\nplan\nadvance 5m\nplan\nplan");
        let failing = format!("{installing}\n{accident}\nb full\nplan");
        output_after("", &format!("{failing}\nremedies db"))
    };

    assert!(!remedies_after("plan").contains("--cancel"));
    assert!(remedies_after("b old-image").contains("--cancel"));
}

#[test]
fn no_task_starts_in_an_empty_folder_that_has_replaced_the_one_with_a_standby() {
    let health_after = |accident| {
        last_output(&format!(
            "node a
             files a /srv/db
             service db replicas=1 volume=/srv/db
             settle
             node b
             standby /srv/db manual
             work
             {accident}
             files a /srv/db:empty
             db.1 failed
             advance 10s
             settle
             advance 10s
             settle
             health"
        ))
    };

    let with_new_disk = health_after("a old-image");
    assert!(
        with_new_disk.contains("/srv/db is missing on a; b has a standby"),
        "{with_new_disk}"
    );

    let only_emptied = health_after("plan");
    assert!(!only_emptied.contains("missing"), "{only_emptied}");
}

#[test]
fn forgetting_a_volume_asks_about_its_standby_and_keeps_it() {
    let forgotten = format!("{WITH_STANDBY}\ndown a\nplan\nforget-volume data");

    assert!(output_after("", &forgotten).contains("does not use the standby on b"));
    assert_eq!(
        output_after("", &format!("{forgotten}\nplan\nb synced\nplan\nsnapshots")),
        "b: former standby 1, Unknown"
    );
}

#[test]
fn a_drain_waits_for_the_tasks_that_have_left_the_node_already() {
    let moving = |commands: &str| {
        let commands = format!("pause b\nservice web replicas=1\nsettle\nactive b\n{commands}");
        let world = world::after(&one_volume::scenario("", &commands));
        let node = world.state.node_named("a").expect("a node").id;
        movable_services(&world.state, node).len()
    };

    // These are the steps of `--move-volumes`.
    let moved = MOVED.trim_end_matches("settle");
    assert_eq!(moving(&format!("{moved}drain a\nplan")), 2);
    assert_eq!(moving(&format!("{moved}drain a\nsettle")), 0);
}

#[test]
fn a_task_that_stays_with_the_data_of_its_dependency_says_so() {
    let commands =
        "pause b\nservice web replicas=1 needs=db\nsettle\nactive b\ndown a\nplan\nstatus web";
    let status = output_after("", commands);
    assert!(status.contains("a service in its `depends_on`"), "{status}");
}

#[test]
fn a_confirmation_covers_only_the_failover_that_was_shown() {
    let two_standbys =
        format!("{WITH_STANDBY}\nnode c\nstandby data two\nplan\nc synced\nadvance 5s\nb synced");
    let answer = |before: &str, meanwhile: &str| {
        let question = format!("{two_standbys}\n{before}\nask-failover data");
        output_after(
            "",
            &format!("{question}\n{meanwhile}\nconfirm-failover data"),
        )
    };

    for meanwhile in ["advance 3s\nb synced\nadvance 1s", "advance 3s\nc synced"] {
        let started = answer("plan", meanwhile);
        assert!(
            started.starts_with("the standby on b replaces a"),
            "{started}"
        );
    }
    assert_ne!(answer("down a", "advance 3s"), "refused");

    assert_eq!(answer("plan", "down b"), "refused");
    assert_eq!(answer("plan", "down a"), "refused");
    assert_eq!(answer("down a", "up a"), "refused");
    assert_eq!(answer("down a", "up a\nadvance 40s\ndown a"), "refused");
}
