//! A source that has lost its data does not erase the replica.

use crate::support::mount::Mount;
use crate::support::{Event, FakePause, GENERATION_FILE, Group, wait_for_tick};
use copier::{Replica, SendError};
use std::assert_matches;
use std::fs;

fn protected_group() -> Group {
    let mut group = Group::new();
    group.options.generation_files = vec![group.outside(GENERATION_FILE)];
    group
}

#[test]
fn a_lost_volume_is_refused() {
    type Case = (fn(&mut Group), fn(&SendError) -> bool);
    let cases: [Case; 3] = [
        (
            |group| fs::remove_file(group.path("b/folder/file")).unwrap(),
            |error| matches!(error, SendError::Emptied(it) if it == "b"),
        ),
        (
            |group| {
                fs::rename(group.path("b"), group.outside("away")).unwrap();
                group.write("b/folder/file", "a new database");
            },
            |error| matches!(error, SendError::Replaced(it) if it == "b"),
        ),
        (
            |group| {
                group.options.volumes.pop();
                fs::remove_dir_all(group.path("b")).unwrap();
            },
            |error| matches!(error, SendError::Omitted(it) if it == "b"),
        ),
    ];

    for (lose, is_expected) in cases {
        let mut group = protected_group();
        group.write("a/file", "content");
        group.write("b/folder/file", "content");
        let mut link = group.connect();
        link.sync(&group);
        link.close().unwrap();
        let previous = group.snapshot();

        lose(&mut group);
        let mut link = group.connect();
        assert!(is_expected(&link.try_sync().unwrap_err()));
        assert!(is_expected(
            &link.sender.sync_stopped(0, |_| {}).unwrap_err()
        ));
        link.close().unwrap();
        group.stored().assert_equals(&previous);
    }
}

#[test]
fn a_new_database_of_the_same_size_is_refused_but_a_new_dump_is_not() {
    const FILE: &str = "a/folder/state";

    for (case, is_edited, is_folder_deleted, is_refused) in [
        ("a dump of Redis", false, false, false),
        ("a database that was in use", true, false, true),
        ("a database with its folder", false, true, true),
    ] {
        let group = protected_group();
        group.write(FILE, "old rows");
        if is_edited {
            let file = fs::File::open(group.path(FILE)).unwrap();
            let created = file.metadata().unwrap().modified().unwrap();
            file.set_modified(created + std::time::Duration::from_secs(60))
                .unwrap();
        }
        let mut link = group.connect();
        link.sync(&group);

        wait_for_tick();
        fs::remove_file(group.path(FILE)).unwrap();
        if is_folder_deleted {
            fs::remove_dir(group.path("a/folder")).unwrap();
        }
        group.write(FILE, "new rows");

        let synced = link.try_sync();
        assert_eq!(
            matches!(synced, Err(SendError::Emptied(_))),
            is_refused,
            "{case}"
        );
        link.close().unwrap();
    }
}

#[test]
fn a_small_mariadb_that_stops_has_lost_nothing() {
    let group = protected_group();
    group.write("a/ibdata1", "rows");
    group.write("a/ibtmp1", "scratch".repeat(1_000));
    let mut link = group.connect();
    link.sync(&group);

    fs::remove_file(group.path("a/ibtmp1")).unwrap();
    link.sync(&group);
    link.close().unwrap();
}

#[test]
fn a_deletion_in_batches_does_not_wear_the_replica_down() {
    let group = protected_group();
    for number in 0..100 {
        group.write(format!("a/{}/{number}", number % 4), "content");
    }
    let mut link = group.connect();
    link.sync(&group);
    let previous = group.snapshot();

    let [first, rest @ ..] = ["a/0", "a/1", "a/2", "a/3"].map(|it| group.path(it));
    let deletion = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_secs(2));
        for folder in rest {
            fs::remove_dir_all(folder).unwrap();
        }
    });

    // The first batch goes after the sync has checked the volume.
    group.write("b/file", "a change");
    let mut pause = FakePause(|_| {
        if first.exists() {
            fs::remove_dir_all(&first).unwrap();
            // New files in another volume must not hide that.
            (0..50).for_each(|it| group.write(format!("b/upload{it}"), "new"));
        }
        Ok(())
    });
    let synced = link.sender.sync(&mut pause, 0, |_| {});

    assert_matches!(synced, Err(SendError::Emptied(_)));
    deletion.join().unwrap();
    link.close().unwrap();
    group.stored().assert_equals(&previous);
}

/// Changes a file, and copies it with a connection of its own.
fn copy(group: &Group, content: &str) {
    group.write("a/file", content);
    let mut link = group.connect();
    link.sync(group);
    link.close().unwrap();
}

#[test]
fn a_source_from_an_old_image_is_refused() {
    let mut group = protected_group();
    let file = group.outside(GENERATION_FILE);
    let on_other_disk = group.outside("other-disk");
    group.options.generation_files.insert(0, on_other_disk);

    copy(&group, "old");
    let in_image = fs::read(&file).unwrap();

    copy(&group, "new");
    let newest = group.snapshot();

    group.write("a/file", "old");
    fs::write(&file, in_image).unwrap();
    assert_matches!(group.refusal(), SendError::OlderThanReplica(_));

    // The image may be older than the first copy.
    fs::remove_file(&file).unwrap();
    assert_matches!(group.refusal(), SendError::OlderThanReplica(_));

    // Without its disk, a volume is another folder.
    fs::rename(group.path("a"), group.outside("away")).unwrap();
    group.write("a/file", "a new database");
    assert_matches!(group.refusal(), SendError::Replaced(_));

    group.stored().assert_equals(&newest);
}

#[test]
fn a_card_that_comes_back_after_an_old_image_is_refused() {
    let group = protected_group();
    let file = group.outside(GENERATION_FILE);

    copy(&group, "first");
    let in_image = fs::read(&file).unwrap();
    for content in ["second", "third", "fourth"] {
        copy(&group, content);
    }
    let on_card = fs::read(&file).unwrap();

    // The replica becomes a kept copy, and a new one follows the image.
    fs::write(&file, in_image).unwrap();
    fs::rename(&group.replica, group.outside("kept")).unwrap();
    copy(&group, "only on the image");

    // It is a clone that was made file by file, so the volume is another folder.
    fs::rename(group.path("a"), group.outside("away")).unwrap();
    group.write("a/file", "fourth");
    fs::write(&file, on_card).unwrap();
    assert_matches!(group.refusal(), SendError::OlderThanReplica(_));
}

#[test]
fn a_replica_that_is_behind_is_brought_up_to_date() {
    let group = protected_group();
    copy(&group, "first");

    // The source has recorded commits that the replica has lost, or never got.
    let file = group.outside(GENERATION_FILE);
    let recorded = u64::from_le_bytes(fs::read(&file).unwrap().try_into().unwrap());
    fs::write(&file, (recorded + 8).to_le_bytes()).unwrap();

    copy(&group, "second");
    copy(&group, "third");
}

#[test]
fn a_deleted_count_does_not_start_again() {
    let group = protected_group();
    let file = group.outside(GENERATION_FILE);
    copy(&group, "old");
    let in_image = fs::read(&file).unwrap();

    let mut link = group.connect();
    fs::remove_file(&file).unwrap();
    group.write("a/file", "new");
    link.sync(&group);
    link.close().unwrap();

    fs::write(&file, in_image).unwrap();
    assert_matches!(group.refusal(), SendError::OlderThanReplica(_));
}

#[test]
fn the_count_is_not_written_through_a_symlink() {
    let group = protected_group();
    let victim = group.outside("victim");
    fs::create_dir(&victim).unwrap();
    fs::write(victim.join("generation"), "untouched").unwrap();
    std::os::unix::fs::symlink(&victim, group.outside("copies")).unwrap();

    copy(&group, "content");
    assert_eq!(fs::read(victim.join("generation")).unwrap(), b"untouched");
}

#[test]
fn a_source_that_cannot_record_its_commits_is_still_copied() {
    let mut group = protected_group();
    // Not even root can create a folder there.
    group.options.generation_files = vec!["/proc/copies/generation".into()];

    copy(&group, "first");
    copy(&group, "second");
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn an_unmount_and_a_nested_mount_are_refused() {
    let group = protected_group();
    group.write("a/file", "under the mount");
    let mount = Mount::in_memory("tmpfs", &group.path("a"));
    group.write("a/file", "content");
    let mut link = group.connect();
    link.sync(&group);
    let previous = group.snapshot();

    let nested = Mount::in_memory("tmpfs", &group.path("b/nested"));
    assert_matches!(link.try_sync(), Err(SendError::NestedMount(it)) if it == nested.path);
    drop(nested);

    drop(mount);
    assert_matches!(link.try_sync(), Err(SendError::Replaced(_)));
    link.close().unwrap();
    group.stored().assert_equals(&previous);
}

#[test]
fn what_was_replaced_between_two_syncs_is_split_off_and_the_rest_goes_on() {
    let group = protected_group();
    let fill = |content| (0..20).for_each(|it| group.write(format!("b/table{it}"), content));
    fill("rows");
    copy(&group, "first");

    wait_for_tick();
    (0..20).for_each(|it| fs::remove_file(group.path(format!("b/table{it}"))).unwrap());
    fill("none");

    let mut link = group.connect();
    assert_matches!(link.try_sync(), Err(SendError::Emptied(it)) if it == "b");
    link.close().unwrap();

    // The second time is as after a crash.
    let kept = group.outside("kept");
    for _ in 0..2 {
        let names = [("b".to_owned(), "lost".to_owned())].into();
        Replica::open(&group.replica)
            .unwrap()
            .split_off(&names, &kept)
            .unwrap();
    }

    copy(&group, "second");

    let files = Replica::promote(&kept).unwrap();
    for number in 0..20 {
        assert_eq!(
            fs::read(files.join(format!("lost/table{number}"))).unwrap(),
            b"rows"
        );
    }
}

#[test]
fn an_emptied_volume_inside_another_one_is_split_off_alone() {
    let mut group = protected_group();
    group.options.inner_volumes = vec![copier::Volume {
        name: "db".to_owned(),
        path: group.path("b/db"),
    }];
    group.write("b/photo", [1; 10_000]);
    group.write("b/db/table", "many rows");
    group.write("b/db/log", "old");
    copy(&group, "first");

    fs::remove_file(group.path("b/db/table")).unwrap();
    group.write("b/db/log", "new");
    let mut link = group.connect();
    assert_matches!(link.try_sync(), Err(SendError::Emptied(it)) if it == "db");
    link.close().unwrap();

    // The second time is as after a crash.
    let kept = group.outside("kept");
    for _ in 0..2 {
        let names = [("db".to_owned(), "lost".to_owned())].into();
        Replica::open(&group.replica)
            .unwrap()
            .split_off(&names, &kept)
            .unwrap();
    }
    copy(&group, "second");

    let files = Replica::promote(&kept).unwrap().join("lost");
    assert_eq!(fs::read_dir(&files).unwrap().count(), 2);
    assert_eq!(fs::read(files.join("table")).unwrap(), b"many rows");
    assert_eq!(fs::read(files.join("log")).unwrap(), b"old");
}

#[test]
fn a_deletion_that_begins_in_the_long_pause_does_not_reach_the_replica() {
    let group = protected_group();
    (0..30).for_each(|it| group.write(format!("b/{it}"), "content"));
    let mut link = group.connect();
    link.sync(&group);
    let previous = group.snapshot();

    // A busy file uses up the four short pauses. One file goes during the next, the rest after it.
    group.write("a/file", "a change");
    let mut pauses = 0;
    let mut pause = FakePause(|event| {
        if event == Event::Freeze {
            pauses += 1;
            group.touch_large_file();
        }

        let deleted = match (pauses, event) {
            (5, Event::Freeze) => 0..1,
            (5, Event::Thaw) => 1..30,
            _ => 0..0,
        };
        deleted.for_each(|it| fs::remove_file(group.path(format!("b/{it}"))).unwrap());
        Ok(())
    });
    let synced = link.sender.sync(&mut pause, 0, |_| {});

    assert_matches!(synced, Err(SendError::Emptied(_)));
    link.close().unwrap();
    group.stored().assert_equals(&previous);
}

#[test]
fn a_volume_that_was_split_off_is_not_lost_a_second_time() {
    let group = protected_group();
    group.write("b/table", "rows");
    copy(&group, "first");

    let names = [("b".to_owned(), "lost".to_owned())].into();
    Replica::open(&group.replica)
        .unwrap()
        .split_off(&names, &group.outside("kept"))
        .unwrap();

    fs::remove_file(group.outside(GENERATION_FILE)).unwrap();
    assert_matches!(group.refusal(), SendError::OlderThanReplica(names) if names == ["a"]);
}
