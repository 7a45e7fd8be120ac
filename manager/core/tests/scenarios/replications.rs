//! Moves and standbys: the last good copy is never removed, and no failover leaves two writers.

use crate::world::one_volume::{self, MOVED, THREE_MANAGERS, WITH_FEW_MANAGERS, WITH_STANDBY};
use crate::world::{self, last_output, play};
use common::status::volume::HolderState;
use manager_core::requests::risks::movable_services;
use manager_core::status::{kept_copies, volume_views};

fn replications_after(service: &str, commands: &str) -> String {
    output_after(service, &format!("{commands}\nplan\nreplications"))
}

/// Plays the commands in a cluster whose volume `data` is on `a`. Returns the last output.
pub(crate) fn output_after(service: &str, commands: &str) -> String {
    last_output(&one_volume::scenario(service, commands))
}

/// Plays the commands with a standby on `b` that can take over by itself.
fn with_automatic_failover(commands: &str) -> String {
    replications_after(
        "",
        &format!("{WITH_FEW_MANAGERS}\n{THREE_MANAGERS}\na confirms\nplan\n{commands}"),
    )
}

#[test]
fn the_last_step_of_a_move_gets_more_time_for_many_files() {
    let step_after = |report, time| {
        let finishing = format!("mv data b\nb {report}\nplan\ndb.1 shutdown\nplan");
        replications_after("", &format!("{finishing}\nadvance {time}"))
    };

    assert_eq!(step_after("synced", "9m"), "data on b: Finishing");
    assert_eq!(step_after("synced", "11m"), "data on b: Removing");
    assert_eq!(step_after("many-files", "26m"), "data on b: Finishing");
    assert_eq!(step_after("many-files", "27m"), "data on b: Removing");
}

#[test]
fn the_copy_of_a_move_can_take_over_from_a_source_that_dies() {
    let source_dies = "mv data b\nb synced\ndown a\nplan";
    assert_eq!(replications_after("", source_dies), "data on b: Kept");

    let failover = format!("{source_dies}\nfailover data");
    assert_eq!(
        replications_after("", &failover),
        "data on b: Promoting(User)"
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
fn a_volume_is_not_lost_before_its_new_home_could_report_it() {
    let moved = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\nb installed\nplan";

    for (time, expected) in [("1s", HolderState::Present), ("1m", HolderState::Lost)] {
        let scenario = one_volume::scenario("", &format!("{moved}\nadvance {time}"));
        let world = world::after(&scenario);

        let volumes = volume_views(world.view(), &[]).expect("it names no volume");
        let home = volumes[0].home().expect("it has a home");
        assert_eq!(home.node_name, "b");
        assert_eq!(home.state, expected, "after {time}");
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

    assert_eq!(
        replications_after("", &one),
        "data on b: Removing\ndata on c: Standby"
    );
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
fn the_last_step_of_a_move_goes_on_without_the_source_until_it_fails() {
    let source_dies = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\ndown a\nplan";
    assert_eq!(replications_after("", source_dies), "data on b: Finishing");

    let fails = format!("{source_dies}\nb cut-off");
    assert_eq!(replications_after("", &fails), "data on b: Kept");
}

#[test]
fn a_standby_that_may_have_more_than_its_home_outlives_its_policy() {
    let after = |commands| replications_after("", &format!("{WITH_STANDBY}\n{commands}"));

    assert_eq!(after("standby data off\nplan"), "data on b: Standby");
    assert_eq!(
        after("standby data off\nplan\nb synced"),
        "data on b: Removing"
    );
    assert_eq!(after("b cut-off\nstandby data off"), "data on b: Standby");
    assert_eq!(
        after("b refused\nstandby data off\nplan\nb synced"),
        "data on b: Kept\ndata on b: Standby"
    );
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
        "data on b: Removing\ndata,logs on b: Standby"
    );
}

#[test]
fn an_automatic_failover_needs_three_managers_and_a_confirmed_lease() {
    let home_dies = "down a\nplan\nadvance 3m";
    let after =
        |commands| replications_after("", &format!("{WITH_FEW_MANAGERS}\n{commands}\n{home_dies}"));

    assert_eq!(after("a confirms\nplan"), "data on b: Standby");
    assert_eq!(after(THREE_MANAGERS), "data on b: Standby");
    assert_eq!(
        with_automatic_failover(home_dies),
        "data on b: Promoting(Policy)"
    );
}

#[test]
fn the_confirmation_of_an_earlier_lease_does_not_count() {
    let commands = "standby data reset\nstandby data manual\nplan\nstandby data auto\nplan
        down a\nplan\nadvance 3m";
    assert_eq!(with_automatic_failover(commands), "data on b: Standby");
}

#[test]
fn the_lease_of_a_removed_home_is_still_waited_for() {
    let after =
        |time| with_automatic_failover(&format!("down a\nremove-node a\nplan\nadvance {time}"));
    assert_eq!(after("1m"), "data on b: Standby");
    assert_eq!(after("3m"), "data on b: Promoting(Policy)");
}

#[test]
fn only_time_with_a_writer_puts_a_standby_behind() {
    let after =
        |commands| with_automatic_failover(&format!("{commands}\nplan\ndown a\nplan\nadvance 1h"));

    assert_eq!(after("advance 12m"), "data on b: Standby");
    assert_eq!(
        after("advance 12m\nplan\nb synced\nplan\na confirms"),
        "data on b: Promoting(Policy)"
    );
    assert_eq!(
        after("update db replicas=0\nsettle\nadvance 12m"),
        "data on b: Promoting(Policy)"
    );
}

#[test]
fn a_disk_that_stays_read_only_fails_over_after_its_writer_and_a_last_sync() {
    let after = |commands| with_automatic_failover(&format!("a read-only data\nplan\n{commands}"));

    assert_eq!(after("advance 1m"), "data on b: Standby");
    assert_eq!(after("advance 1h"), "data on b: Fencing(Policy)");
    assert_eq!(after("advance 3m\nplan\na confirms"), "data on b: Standby");
    assert_eq!(
        after("advance 3m\nplan\ndb.1 shutdown"),
        "data on b: LastSync(Policy)"
    );
    assert_eq!(
        after("advance 3m\nplan\ndb.1 shutdown\nplan\nb refused"),
        "data on b: Promoting(Policy)"
    );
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
        found.starts_with("data on b: Kept") && found.ends_with("Promoting(Policy)"),
        "{found}"
    );
}

#[test]
fn a_home_that_shuts_down_tries_one_move_to_a_standby_that_stays() {
    let after = |commands| with_automatic_failover(&format!("advance 1s\n{commands}"));

    assert_eq!(after("a shuts-down"), "data on b: Copying");
    assert_eq!(after("b shuts-down\na shuts-down"), "data on b: Standby");
    assert_eq!(
        after("a shuts-down\nplan\ncancel data\nb synced"),
        "data on b: Standby"
    );
}

#[test]
fn a_standby_takes_over_from_a_home_that_loses_power_in_its_last_move() {
    let commands = "advance 1s\na shuts-down\nplan\nb synced\nplan\ndb.1 shutdown\nplan
        down a\nb cut-off\nplan\nadvance 3m";
    assert_eq!(
        with_automatic_failover(commands),
        "data on b: Promoting(Policy)"
    );
}

#[test]
fn a_standby_takes_over_although_it_was_shut_down_together_with_its_home() {
    let commands =
        "advance 1s\na shuts-down\nplan\nb synced\nplan\ndb.1 shutdown\nplan\ndown b\nplan
        advance 1s\ndown a\nplan\nup b\nb cut-off\nplan\nadvance 3m";
    assert!(with_automatic_failover(commands).starts_with("data on b: Promoting(Policy)"));
}

/// The previous standby can never sync again, and may have newer data than the machine.
#[test]
fn a_home_that_joins_again_gets_a_new_standby_and_the_previous_one_is_kept() {
    let removed = format!("{WITH_STANDBY}\ndown a\nremove-node a\nplan\nb cut-off");
    let joined = format!("{removed}\nnode a-2 hostname=a\nvolumes a-2 data\nsettle\nb synced");

    assert_eq!(
        replications_after("", &joined),
        "data on b: Kept\ndata on b: Standby"
    );
}

#[test]
fn the_copy_from_a_move_expires_only_while_its_timeline_goes_on() {
    let kept = |commands: &str| output_after("", &format!("{MOVED}\n{commands}\nplan\nkept"));

    assert_eq!(kept(""), "a: Moved, expires");
    assert_eq!(kept("advance 200h"), "");
    assert_eq!(kept("b old-image\nadvance 200h"), "a: MoveForgotten, stays");
    assert_eq!(kept("down b\nadvance 200h"), "a: Moved, expires");
    assert_eq!(
        kept("a docker-run data\nplan\nadvance 200h"),
        "a: Found, stays"
    );

    let emptied = "standby data manual\nplan\na refused\nplan\na synced\nplan\nadvance 200h";
    assert_eq!(kept(emptied), "a: Emptied, stays\na: Moved, stays");
}

#[test]
fn an_inbox_that_is_emptied_often_piles_nothing_up() {
    let often = "\nb refused\nplan\nb synced\nplan".repeat(12);
    let kept =
        |commands: &str| output_after("", &format!("{WITH_STANDBY}{often}\n{commands}\nkept"));

    assert_eq!(kept("plan").lines().count(), 12);
    assert_eq!(kept("advance 50h\nplan").lines().count(), 9);
    assert_eq!(kept("advance 200h\nplan"), "b: Emptied, stays");
}

#[test]
fn a_standby_takes_over_from_a_node_that_rejoins_without_its_data() {
    let rejoins = format!("{WITH_STANDBY}\ndown a\nplan\nrejoin a\nplan");
    let after = |commands| replications_after("", &format!("{rejoins}\n{commands}"));

    assert_eq!(after(""), "data on b: Fencing(Rejoin)");
    assert_eq!(after("advance 3m"), "data on b: Standby");
    assert_eq!(after("up a\nvolumes a data"), "data on b: Standby");
    assert_eq!(
        after("up a\nvolumes a\nsettle"),
        "data on b: Promoting(Rejoin)"
    );
}

#[test]
fn forgetting_a_volume_asks_about_its_standby_and_keeps_it() {
    let forgotten = format!("{WITH_STANDBY}\ndown a\nplan\nforget-volume data");

    assert!(output_after("", &forgotten).contains("does not use the standby on b"));
    assert_eq!(
        output_after("", &format!("{forgotten}\nplan\nkept")),
        "b: HomeChanged, stays"
    );
}

#[test]
fn a_second_loss_is_an_alarm_only_if_the_owner_has_undone_the_first() {
    let emptied = |standby| format!("{standby} refused\nplan\n{standby} synced\nplan");
    let first = format!("{WITH_STANDBY}\n{}\nadvance 25h", emptied("b"));
    let alarm = |commands: &str| output_after("", &format!("{first}\n{commands}\nplan\nlosses"));

    assert_eq!(alarm(&emptied("b")), "");

    let undone = "use-kept\nsettle\nb installed\nplan\nvolumes b data\nsettle\na synced";
    assert_eq!(alarm(undone), "");
    assert!(alarm(&format!("{undone}\n{}", emptied("a"))).contains("was emptied"));
}

#[test]
fn a_copy_that_is_installed_after_a_cancellation_is_listed_where_it_is() {
    let failover = "standby data manual\nplan\na synced\nfailover data\nsettle";
    let cancelled = format!("{MOVED}\n{failover}\ndown a\ncancel data\nplan\nadvance 200h\nup a");
    let kept = |commands| output_after("", &format!("{cancelled}\n{commands}\nplan\nkept"));

    // The copy from the move is due, but its place may have the standby's data now.
    assert_eq!(kept(""), "a: Interrupted, stays\na: Moved, expires");
    assert_eq!(kept("a installed"), "a: Interrupted, stays");
}

#[test]
fn the_standby_of_a_dead_home_cannot_be_removed() {
    let removal = |commands| {
        output_after(
            "",
            &format!("{WITH_STANDBY}\n{commands}\nremove-volume data b"),
        )
    };

    assert!(removal("plan").contains("asks: this deletes the standby of data on b"));
    assert!(removal("down a\nplan").contains("may be all that is left"));
}

#[test]
fn a_home_that_has_forgotten_its_move_is_an_alarm_until_the_owner_chooses() {
    let alarm = |commands: &str| output_after("", &format!("{MOVED}\n{commands}\nplan\ndoubts"));

    assert_eq!(alarm(""), "");
    assert!(alarm("b old-image").contains("has forgotten a move"));
    assert_eq!(alarm("b old-image\nplan\nuse-kept"), "");

    let with_standby = "standby data manual\nplan\na synced\nplan\nb old-image\nplan\nuse-kept";
    assert!(alarm(with_standby).contains("continues with a standby"));

    // Once that standby is in use, the advice does not lead back to the rejected data.
    let installed =
        format!("{with_standby}\nsettle\nb synced\nplan\nuse-kept\nsettle\na installed");
    assert_eq!(alarm(&installed), "");
}

#[test]
fn going_back_to_before_a_forgotten_move_points_to_the_data_that_was_in_use() {
    let replaced =
        format!("{MOVED}\nb old-image\nplan\nnode d\nadvance 1s\nset-home data d\nsettle");
    let alarm = |commands| output_after("", &format!("{replaced}\n{commands}\nplan\ndoubts"));

    assert!(alarm("use-kept").contains("continues with the files on d"));
    assert_eq!(alarm("use-kept\nsettle\nset-home data d"), "");
}

#[test]
fn the_copy_on_a_former_home_that_has_forgotten_the_move_stays() {
    let kept = output_after(
        "",
        &format!("{MOVED}\na old-image\nvolumes a data\nplan\nkept"),
    );
    assert_eq!(kept, "a: Found, stays");
}

#[test]
fn data_that_was_forgotten_while_its_task_ran_still_becomes_a_kept_copy() {
    let kept = output_after("", "forget-volume data\nset-home data b\nkept");
    assert_eq!(kept, "a: HomeChanged, stays");
}

#[test]
fn a_volume_that_may_have_moved_before_a_recovery_is_a_problem_until_a_user_decides() {
    let after =
        |commands: &str| output_after("", &format!("backup setup\nrestore-cluster\n{commands}"));

    assert_eq!(after("volumes b other\nplan\ndoubts"), "");

    let found = "volumes b data\nplan\nadvance 200h\nplan";
    assert_eq!(after(&format!("{found}\nkept")), "b: Recovered, stays");
    assert!(after(&format!("{found}\ndoubts")).contains("may have old data on a"));

    let confirmed = format!("{found}\nset-home data a");
    assert_eq!(after(&format!("{confirmed}\nkept")), "b: Found, stays");
    assert_eq!(after(&format!("{confirmed}\ndoubts")), "");

    let used = format!("{found}\nuse-kept\nplan");
    assert_eq!(after(&format!("{used}\nkept")), "a: HomeChanged, stays");
    assert_eq!(after(&format!("{used}\ndoubts")), "");
}

#[test]
fn a_copy_that_was_found_is_not_dated_by_the_search() {
    let times = |commands: &str| {
        let world = world::after(&one_volume::scenario("", commands));
        Vec::from_iter(kept_copies(world.view()).iter().map(|it| it.time.is_some()))
    };

    assert_eq!(times(MOVED), [true]);
    assert_eq!(
        times("backup setup\nrestore-cluster\nvolumes b data\nplan"),
        [false]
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
fn trying_one_copy_does_not_end_the_doubt_about_another() {
    let commands = "node c\nbackup setup\nrestore-cluster\nvolumes b data\nvolumes c data\nplan
        use-kept\nplan\ndoubts";
    assert_eq!(output_after("", commands).matches("kept use").count(), 1);
}

#[test]
fn the_kept_copy_in_a_bound_folder_outlives_the_card_of_its_node() {
    let moved = MOVED.replace("data", "bound");
    let output = play(&format!(
        "node a
         service db replicas=1 volume=bound
         settle
         volumes a bound
         node b
         {moved}
         volumes a
         plan
         kept
         use-kept"
    ));

    assert!(output.contains("a: Moved"), "{output}");
    assert!(output.contains("device=/mnt/usb/db bound"), "{output}");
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
