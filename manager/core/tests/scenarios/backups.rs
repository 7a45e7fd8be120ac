//! Backups continue after failures, and no restore destroys the only newer copy.

use crate::world::{after, play};

/// Plays the commands after a backup of the volume `data` on `a`. Returns the last output.
fn after_backup(commands: &str) -> String {
    let output = play(&format!(
        "node a
         service db replicas=1 volume=data
         settle
         volumes a data
         node b
         backup setup
         backup
         {commands}"
    ));
    let last = output.rsplit("--\n").next().unwrap_or_default();
    last.trim_end().to_owned()
}

#[test]
fn only_what_has_failed_is_repeated_an_hour_later() {
    let failed = "down a\nbackup start\nbackup";
    assert_eq!(
        after_backup(failed),
        "saving data: a is down\nsaving the cluster state\nchecking the repository"
    );

    let back = format!("{failed}\nup a");
    assert_eq!(
        after_backup(&format!("{back}\nadvance 59m\nbackup")),
        "idle"
    );
    assert_eq!(
        after_backup(&format!("{back}\nadvance 61m\nbackup")),
        "saving data\nsaving the cluster state\nchecking the repository"
    );
}

#[test]
fn damage_is_a_problem_until_a_check_that_could_find_it_does_not() {
    let missing = "repository lacks-file; RUN";
    let corrupt = "repository corrupt-file; backup check --read-data";

    for (commands, is_reported) in [
        (missing.to_owned(), true),
        (format!("{missing}; RUN"), true),
        (format!("{missing}; repository sound; RUN"), false),
        (format!("{missing}; repository sound; backup check"), false),
        (format!("{corrupt}; RUN; backup check"), true),
        (format!("{corrupt}; repository sound; RUN"), true),
        (format!("{corrupt}; backup setup /new"), false),
        (format!("{corrupt}; backup setup /new; backup setup"), true),
        (
            format!("{corrupt}; repository sound; backup check --read-data"),
            false,
        ),
    ] {
        let lines = commands.replace("RUN", "backup start; backup");
        let health = after_backup(&format!("{lines}; health").replace("; ", "\n"));
        assert_eq!(health.contains("is damaged"), is_reported, "{commands}");
    }
}

#[test]
fn no_snapshot_expires_in_a_damaged_repository() {
    let runs = "advance 1m\nbackup start\nbackup\n".repeat(4);
    let deletes = |commands| after_backup(&format!("{commands}{runs}")).contains("deleting");

    assert!(deletes(""));
    assert!(!deletes("repository lacks-file\n"));
}

#[test]
fn an_excluded_volume_stays_excluded_without_its_service() {
    let saved = after_backup(
        "service films replicas=1 volume=films no-backup=films constraint=node.hostname==a
         volumes b
         settle
         remove films
         settle
         backup start
         backup",
    );
    assert_eq!(
        saved,
        "saving data\nsaving the cluster state\nchecking the repository"
    );
}

#[test]
fn a_snapshot_that_has_expired_since_the_state_was_saved_is_not_lost() {
    let runs = "advance 1m\nbackup start\nbackup\n".repeat(4);

    // No snapshot is deleted in these runs, as in a state that was saved before the cleanup.
    let world = after(&format!(
        "node a
         service db replicas=1 volume=data
         settle
         node b
         backup setup
         repository lacks-file
         {runs}"
    ));

    let missing = world.state.backups().lost_snapshots(&[]);
    let lost = world.state.unexpectedly_lost_snapshots(&[]);
    assert!(lost.len() < missing.len(), "{lost:?}");
    assert_eq!(lost.last(), missing.last());
}

#[test]
fn a_restore_stops_the_task_only_after_the_download() {
    let downloading = "restore data a\nplan";
    let step = |commands: &str| after_backup(&format!("{commands}\nplan\nreplications"));
    assert_eq!(step(downloading), "data on a: Restore Preparing");

    let downloaded = format!("{downloading}\na installed\nplan");
    assert_eq!(step(&downloaded), "data on a: Restore Stopping");
    assert_eq!(
        step(&format!("{downloaded}\nplan\ndb.1 shutdown")),
        "data on a: Restore Installing"
    );
}

#[test]
fn a_restored_cluster_does_not_prefer_a_snapshot_to_a_standby() {
    let restored = "standby data manual\nplan\nb synced\nplan\nrestore-cluster\nplan";
    assert_eq!(
        after_backup(&format!("{restored}\nreplications")),
        "data on b: Standby"
    );
}

#[test]
fn the_remedy_for_lost_data_is_its_backup() {
    let why = after_backup("db.1 failed\nvolumes a\nplan\nadvance 10s\nplan\nremedies db");

    assert!(why.contains("skep snapshot restore data"), "{why}");
    assert!(!why.contains("--forget"), "{why}");
}

#[test]
fn data_in_an_earlier_repository_is_not_given_up() {
    let lost = "db.1 failed\nvolumes a\nplan\nadvance 10s\nplan";
    let why = after_backup(&format!("backup setup /new\n{lost}\nremedies db"));

    assert!(why.contains("skep backup setup /backups"), "{why}");
    assert!(!why.contains("--forget"), "{why}");
}

#[test]
fn after_a_theft_nothing_is_saved_and_the_stolen_volume_can_be_restored() {
    let stolen = "node c role=manager\nbackup start\ndown a\nstolen a";
    let confirmed = after_backup(stolen);
    assert!(confirmed.contains("data is on a."), "{confirmed}");

    assert_eq!(
        after_backup(&format!("{stolen}\nadvance 9000h\nbackup")),
        "idle"
    );
    assert_eq!(
        after_backup(&format!("{stolen}\nrestore data b\nplan\nreplications")),
        "data on b: Restore Preparing"
    );
}
