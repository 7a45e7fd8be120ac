//! Neither a task nor a copy takes a folder on the card for the disk that belongs there.

use tests::cluster::{WAIT_LIMIT, boot, containers, form, skep, wait_for_snapshot, wait_running};
use tests::hosts::Lab;

const MOUNT: &str = "cd /var/lib/data; mkdir -p disk usb; mount --bind disk usb";
const ADD_TO_FSTAB: &str = "echo 'LABEL=data /var/lib/data/usb ext4 nofail' >>/etc/fstab";
/// `docker volume prune` would spare the volumes of skep.
const PRUNE: &str =
    "docker system prune -f; docker volume rm $(docker volume ls -qf dangling=true)";

fn deploy(lab: &Lab, folder: &str) {
    let compose = format!(
        r#"
services:
  db: {{image: "box:1", command: [stamps, /data], volumes: ["{folder}:/data"]}}
"#
    );
    lab.host(1).write_file("/root/app.yml", compose.as_bytes());
    skep(lab, "stack deploy -d -c /root/app.yml app").ok();
}

fn wait_for_text(lab: &Lab, command: &str, text: &str) {
    lab.wait_for(text, 2 * WAIT_LIMIT, || {
        skep(lab, command).stdout.contains(text)
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_waits_for_its_disk() {
    let lab = boot("usb-task", 1);
    form(&lab, 1);
    let host = lab.host(1);

    host.shell(ADD_TO_FSTAB).ok();
    deploy(&lab, "/var/lib/data/usb");
    wait_for_text(&lab, "why app_db", "No disk is mounted");
    host.shell(MOUNT).ok();
    wait_running(&lab, host, "app_db", 1);

    // From now on, the node remembers the disk.
    host.shell("rm /etc/fstab").ok();
    lab.power_off(1);
    lab.power_on(1);
    wait_for_text(&lab, "why app_db", "is its disk mounted?");
    assert_eq!(containers(host, "app_db"), [""; 0]);
    assert_eq!(host.shell("ls /var/lib/data/usb").ok(), "");

    host.shell(MOUNT).ok();
    wait_running(&lab, host, "app_db", 1);

    let status = "status --format json";
    host.shell("umount --lazy /var/lib/data/usb").ok();
    wait_for_text(&lab, status, "has changed under app_db.1");
    host.shell(MOUNT).ok();
    lab.wait_for("the task has the right folder again", WAIT_LIMIT, || {
        !skep(&lab, status).ok().contains("has changed under")
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_needs_its_disk_and_the_folder_that_the_task_writes_to() {
    let lab = boot("usb-standby", 2);
    form(&lab, 2);
    let [primary, standby] = [1, 2].map(|it| lab.host(it));
    let status = "status --format json";

    primary
        .shell("cd /var/lib/data; mkdir -p usb/db; touch usb/db/row")
        .ok();
    standby.shell(ADD_TO_FSTAB).ok();
    deploy(&lab, "/var/lib/data/usb/db");
    skep(
        &lab,
        "volume update --default --standby 1 --standby-every 2s",
    )
    .ok();
    wait_for_text(&lab, status, "has no disk at /var/lib/data/usb");

    standby.shell(MOUNT).ok();
    wait_for_text(&lab, status, r#""Problems":[]"#);

    // The disk of the standby is replaced by an empty one.
    standby
        .shell("cd /var/lib/data; mkdir new; umount --lazy usb; mount --bind new usb")
        .ok();
    lab.wait_for("the new disk has a copy", 2 * WAIT_LIMIT, || {
        standby.shell("ls /var/lib/data/new/.skep-copies/*").is_ok()
    });
    wait_for_text(&lab, status, r#""Problems":[]"#);

    // No copy can replace a mount point, although the syncs would go on beside it.
    standby
        .shell("cd /var/lib/data; mkdir -p other usb/db; mount --bind other usb/db")
        .ok();
    wait_for_text(&lab, status, "is a mount point");
    standby.shell("umount /var/lib/data/usb/db").ok();
    wait_for_text(&lab, status, r#""Problems":[]"#);

    // The owner copies the data to a disk, and forgets to stop the task.
    primary.shell("cd /var/lib/data; cp -a usb disk").ok();
    primary.shell(MOUNT).ok();
    wait_for_text(&lab, status, "writes to a different folder");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_volume_does_not_seem_to_move_with_its_device() {
    let compose = r#"
services:
  db: {image: "box:1", volumes: ["rows:/data"]}
volumes:
  rows: {driver_opts: {type: none, o: bind, device: /var/lib/data/usb}}
"#;
    let lab = boot("usb-device", 1);
    form(&lab, 1);
    let host = lab.host(1);
    host.shell(MOUNT).ok();
    host.docker(&["volume", "create", "app_rows"]).ok();

    host.write_file("/root/app.yml", compose.as_bytes());
    skep(&lab, "stack deploy -d -c /root/app.yml app").ok();
    wait_for_text(&lab, "why app_db", "Docker cannot change");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn no_task_stops_for_a_snapshot_that_is_not_mounted_or_was_deleted() {
    let lab = boot("usb-snapshot", 2);
    form(&lab, 1);
    let [former, primary] = [1, 2].map(|it| lab.host(it));

    former.shell(MOUNT).ok();
    former
        .shell("cd /var/lib/data; mkdir usb/db; touch usb/db/row")
        .ok();
    deploy(&lab, "/var/lib/data/usb/db");
    wait_running(&lab, former, "app_db", 1);
    skep(&lab, "volume mv --yes /var/lib/data/usb/db rasp2").ok();

    let id = wait_for_snapshot(&lab, "rasp1", "former primary", "ancestor");
    let restore = format!("snapshot restore --yes /var/lib/data/usb/db {id}");
    let running = containers(primary, "app_db");
    assert_eq!(running.len(), 1);

    former.shell("umount --lazy /var/lib/data/usb").ok();
    let refusal = skep(&lab, &restore).refused();
    assert!(refusal.contains("mount its disk"), "{refusal}");
    assert_eq!(containers(primary, "app_db"), running);

    former.shell(MOUNT).ok();
    skep(&lab, &restore).ok();
    let running = containers(former, "app_db");
    assert_eq!(running.len(), 1);

    former
        .shell(&format!(
            "rm -r /var/lib/data/usb/.skep-copies/{id}/volumes/0"
        ))
        .ok();
    let refusal = skep(&lab, &restore).refused();
    assert!(refusal.contains("the snapshot lacks"), "{refusal}");
    assert_eq!(containers(former, "app_db"), running);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_empty_volume_does_not_pass_for_a_pruned_one() {
    let lab = boot("pruned", 1);
    form(&lab, 1);
    let host = lab.host(1);

    let compose = r#"
services:
  db: {image: "box:1", command: [stamps, /data], volumes: ["rows:/data"]}
volumes: {rows: {}}
"#;
    host.write_file("/root/app.yml", compose.as_bytes());
    skep(&lab, "stack deploy -c /root/app.yml app").ok();
    skep(&lab, "stack stop app").ok();

    host.shell(PRUNE).ok();
    host.shell("docker run --rm -v app_rows:/data box:1 exists /data")
        .ok();
    skep(&lab, "stack start -d app").ok();
    wait_for_text(&lab, "status", "app_rows is missing on rasp1");
    assert_eq!(containers(host, "app_db"), [""; 0]);

    // The owner restores the files by hand.
    host.shell("docker run --rm -v app_rows:/data box:1 touch /data/row")
        .ok();
    wait_running(&lab, host, "app_db", 1);

    // The network was pruned too.
    let tasks = skep(&lab, "service ps app_db").ok();
    assert!(!tasks.contains("not found"), "{tasks}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_card_that_turns_read_only_is_reported_without_a_standby() {
    let lab = Lab::with_cards("idle-card", 1, 2_000);
    form(&lab, 1);

    let fail = "device=$(findmnt -nvo SOURCE /var/lib/docker | tail -n 1)
        mount -o remount,errors=remount-ro /var/lib/docker
        echo worn >/sys/fs/ext4/${device#/dev/}/trigger_fs_error";
    lab.host(1).shell(fail).ok();
    wait_for_text(&lab, "status", "Docker on node rasp1 is read-only");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_standby_does_not_follow_the_empty_volume_that_replaces_a_pruned_one() {
    let lab = boot("pruned-primary", 2);
    form(&lab, 2);
    let [primary, standby] = [1, 2].map(|it| lab.host(it));

    let compose = r#"
services:
  db: {image: "box:1", command: [stamps, /data], volumes: ["rows:/data"]}
volumes: {rows: {x-standby: {every: 2s}}}
"#;
    primary.write_file("/root/app.yml", compose.as_bytes());
    skep(&lab, "node update --availability pause rasp2").ok();
    skep(&lab, "stack deploy -c /root/app.yml app").ok();
    primary
        .shell("docker run --rm -v app_rows:/data box:1 touch /data/row")
        .ok();
    skep(&lab, "node update --availability active rasp2").ok();
    wait_for_text(&lab, "status", "Nothing needs attention");
    skep(&lab, "stack stop app").ok();

    primary
        .shell(&format!("{PRUNE}; docker volume create app_rows"))
        .ok();
    wait_for_text(&lab, "volume inspect app_rows", "the primary has no volume");

    skep(&lab, "volume failover --yes app_rows").ok();
    standby
        .shell("docker run --rm -v app_rows:/data box:1 cat /data/row")
        .ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_full_disk_under_a_task_is_reported_until_it_has_room_again() {
    let lab = boot("usb-full", 1);
    form(&lab, 1);
    let host = lab.host(1);

    host.shell("mkdir -p /srv/usb; mount -t tmpfs -o size=20m usb /srv/usb")
        .ok();
    deploy(&lab, "/srv/usb");
    wait_running(&lab, host, "app_db", 1);

    host.shell("head -c 19M /dev/zero >/srv/usb/film").ok();
    wait_for_text(&lab, "status", "A task writes to /srv/usb");
    host.shell("rm /srv/usb/film").ok();
    wait_for_text(&lab, "status", "Nothing needs attention");
}
