//! Backups continue after failures, and no restore destroys the only newer copy.

use crate::world::one_volume::{THREE_MANAGERS, WITH_STANDBY};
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
    assert_eq!(step(downloading), "data on a: Downloading");

    let downloaded = format!("{downloading}\na installed\nplan");
    assert_eq!(step(&downloaded), "data on a: Fencing(User)");
    assert_eq!(
        step(&format!("{downloaded}\nplan\ndb.1 shutdown")),
        "data on a: Promoting(User)"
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
fn no_old_copy_expires_after_the_cluster_is_restored() {
    let moved = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\nb installed\nplan";
    let old_copy = |commands| after_backup(&format!("{moved}\n{commands}kept"));

    assert_eq!(old_copy(""), "a: Moved, expires");
    assert_eq!(old_copy("restore-cluster\n"), "a: Moved, stays");
}

#[test]
fn the_remedy_for_lost_data_is_its_backup() {
    let why = after_backup("db.1 failed\nvolumes a\nplan\nadvance 10s\nplan\nremedies db");

    assert!(why.contains("skep volume restore data"), "{why}");
    assert!(!why.contains("--forget"), "{why}");
}

#[test]
fn a_snapshot_whose_changes_were_undone_is_neither_advised_nor_restored_without_a_warning() {
    let backup = "advance 1m\nbackup start\nbackup\nadvance 1m";
    let undone = format!(
        "{backup}\nrestore data a oldest\nplan\na installed\nplan\nplan\ndb.1 shutdown\nplan
        a installed\nplan\na installed\nsettle"
    );
    let advice = |commands: &str| after_backup(&format!("{commands}\ndown a\nplan\nremedies db"));
    let warnings = |commands: &str| after_backup(&format!("{commands}\nrestore data a"));

    assert!(
        advice(&undone).contains("--snapshot"),
        "{}",
        advice(&undone)
    );
    assert!(warnings(&undone).contains("that you have undone"));

    for commands in [backup.to_owned(), format!("{undone}\n{backup}")] {
        assert!(advice(&commands).contains("restore --node NODE data"));
        assert!(!warnings(&commands).contains("undone"));
    }
}

#[test]
fn trying_the_undone_data_once_more_does_not_end_the_warning() {
    let step = "a installed-over-data\nplan";
    let installed = format!(
        "plan\n{step}\nplan\ndb.1 shutdown\nplan\n{step}\n{step}\nsettle\n{step}\nadvance 1m"
    );
    let undone =
        format!("advance 1m\nbackup start\nbackup\nadvance 1m\nrestore data a oldest\n{installed}");
    let warns =
        |commands: &str| after_backup(&format!("{commands}\nrestore data a")).contains("undone");

    let tried = format!("{undone}\nuse-kept\n{installed}");
    assert!(warns(&undone));
    assert!(!warns(&tried));
    assert!(warns(&format!("{tried}\nuse-kept\n{installed}")));
}

#[test]
fn a_backup_that_is_newer_than_the_standby_is_named() {
    let backup = "advance 1m\nbackup start\nbackup";
    let advice = |commands: &str| after_backup(&format!("{commands}\ndown a\nplan\nremedies db"));

    let older = advice(&format!("{WITH_STANDBY}\n{backup}"));
    assert!(older.contains("skep volume failover data"), "{older}");
    assert!(older.contains("skep volume restore"), "{older}");

    let newer = advice(&format!("{backup}\nadvance 1m\n{WITH_STANDBY}"));
    assert!(newer.contains("skep volume failover data"), "{newer}");
    assert!(!newer.contains("skep volume restore"), "{newer}");
}

#[test]
fn a_backup_with_writes_that_a_failover_has_lost_is_named_and_does_not_expire() {
    let backup = "advance 10s\nbackup start\nbackup\n";
    let failed_over = format!(
        "{THREE_MANAGERS}\nstandby data auto\nplan\nb synced\nplan\na confirms\nplan
         {backup}down a\nplan\nadvance 3m\nplan\nb installed\nplan\nb installed\nplan
         volumes b data\nsettle
         {}",
        backup.repeat(5)
    );

    let health = after_backup(&format!("{failed_over}health"));
    assert!(health.contains("has some of that"), "{health}");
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
        "data on b: Downloading"
    );
}
