//! Moves and standbys: the last good copy is never removed, and no failover leaves two writers.

use crate::world::play;

/// Plays the commands in a cluster whose volume `data` is on `a`. Returns the replications then.
fn replications_after(service: &str, commands: &str) -> String {
    let output = play(&format!(
        "node a
         service db replicas=1 volume=data {service}
         settle
         volumes a data
         node b
         {commands}
         plan
         replications"
    ));
    let last = output.rsplit("--\n").next().unwrap_or_default();
    last.trim_end().to_owned()
}

const WITH_STANDBY: &str = "standby data manual\nplan\nb synced\nplan";
const WITH_AUTOMATIC_FAILOVER: &str = "standby data auto\nplan\nb synced\nplan";

#[test]
fn the_copy_of_a_move_can_take_over_from_a_source_that_dies() {
    let source_dies = "mv data b\nb synced\ndown a\nplan";
    assert_eq!(replications_after("", source_dies), "data on b: Superseded");

    let failover = format!("{source_dies}\nfailover data");
    assert_eq!(
        replications_after("", &failover),
        "data on b: Promoting(User)"
    );
}

#[test]
fn the_last_step_of_a_move_goes_on_without_the_source_until_it_fails() {
    let source_dies = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\ndown a\nplan";
    assert_eq!(replications_after("", source_dies), "data on b: Finishing");

    let fails = format!("{source_dies}\nb refused");
    assert_eq!(replications_after("", &fails), "data on b: Superseded");
}

#[test]
fn a_standby_that_the_home_refuses_to_update_is_removed_only_on_request() {
    let after = |commands| replications_after("", &format!("{WITH_STANDBY}\n{commands}"));

    assert_eq!(after("standby data reset"), "data on b: Removing");
    assert_eq!(after("b refused\nstandby data reset"), "data on b: Standby");
    assert_eq!(after("b refused\nstandby data off"), "data on b: Removing");
}

#[test]
fn a_new_volume_in_the_group_does_not_replace_such_a_standby() {
    let grows = "update db volume=data,logs\nsettle\nvolumes a data logs";
    let after = |report| replications_after("", &format!("{WITH_STANDBY}\n{report}\n{grows}"));

    assert_eq!(
        after("b synced"),
        "data on b: Superseded\ndata,logs on b: Standby"
    );
    assert_eq!(
        after("b refused"),
        "data on b: Standby\ndata,logs on b: Standby"
    );
}

#[test]
fn removing_the_home_starts_no_failover_for_a_writer_without_a_lease() {
    let removed = format!("{WITH_AUTOMATIC_FAILOVER}\ndown a\nremove-node a\nplan\nadvance 3m");

    assert_eq!(replications_after("", &removed), "data on b: Standby");
    assert_eq!(
        replications_after("at-most-one", &removed),
        "data on b: Promoting(Policy)"
    );
}

/// The previous standby can never sync again, and may have newer data than the machine.
#[test]
fn a_home_that_joins_again_gets_a_new_standby_and_the_previous_one_is_kept() {
    let removed = format!("{WITH_STANDBY}\ndown a\nremove-node a\nplan\nb refused");
    let joined = format!("{removed}\nnode a-2 hostname=a\nvolumes a-2 data\nsettle\nb synced");

    assert_eq!(
        replications_after("", &joined),
        "data on b: Standby\ndata on b: Superseded"
    );
}

/// Meanwhile, `c` has got a standby with the data that the home has now.
const B_IS_AHEAD: &str = "b refused\nplan\nnode c\ndown b\nadvance 11m\nplan\nc synced\nplan";

#[test]
fn a_failover_prefers_the_standby_with_the_data_that_the_home_has_lost() {
    let returns = "up b\nb refused\nadvance 1m\nc synced\nplan";
    let commands = format!("{WITH_STANDBY}\n{B_IS_AHEAD}\n{returns}\nfailover data");

    assert_eq!(
        replications_after("", &commands),
        "data on b: Fencing(User)\ndata on c: Standby"
    );
}

#[test]
fn such_a_standby_is_kept_when_the_volume_gets_another_home() {
    let failover = "failover data\nplan\ndb.1 shutdown\nplan\nc installed\nplan";
    let new_standby = "volumes c data\nc installed\nsettle\na synced";
    let after = |report: &str| {
        let commands = format!("{WITH_STANDBY}\n{report}\n{failover}\n{new_standby}");
        replications_after("", &commands)
    };

    assert_eq!(
        after(B_IS_AHEAD),
        "data on a: Standby\ndata on b: Superseded"
    );

    // The disk of the home was only not mounted.
    let recovers = B_IS_AHEAD.replace("node c", "b synced\nplan\nnode c");
    assert_eq!(after(&recovers), "data on a: Standby\ndata on b: Removing");
}
