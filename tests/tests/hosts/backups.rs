//! Backups with restic: single volumes come back, and so does a cluster whose disks are all lost.

use crate::recovery::wipe;
use tests::cluster::{
    WAIT_LIMIT, boot, form, ready, rows, skep, text, token, wait_for_snapshot, wait_running,
};
use tests::hosts::{Host, Lab};

const COMPOSE: &str = r#"
services:
  db:
    image: box:1
    command: [graceful]
    x-before-backup: [/testbox, touch, /data/dump]
    deploy: {placement: {constraints: [node.hostname == PRIMARY]}}
    volumes:
      - rows:/data
      - cache:/cache
      - /var/lib/app/files [1]:/files
      - /var/lib/app/settings:/settings
volumes:
  rows:
  cache: {x-backup: false}
"#;

const CREATE_FILES: &str = "mkdir -p '/var/lib/app/files [1]/shared' && cd /var/lib/app &&
    echo setting >settings && cd files* && head -c 3000000 /dev/urandom >large &&
    ln large hard && ln -s /etc/passwd link && truncate -s 9M sparse && touch 'odd name' &&
    mkfifo fifo && chown 70:71 . shared large && chmod 2750 shared &&
    python3 -c \"import os; os.setxattr('large', 'user.note', b'kept')\"";

const LIST_FILES: &str = "cd /var/lib/app &&
    find 'files [1]' settings -printf '%p %y %m %U %G %n %l %T@\\n' | sort && cat settings &&
    cd 'files [1]' && cksum large sparse &&
    python3 -c \"import os; print(os.getxattr('large', 'user.note'))\"";

const PASSPHRASE: &str = "--passphrase-file /root/passphrase";

fn deploy(lab: &Lab, primary: &Host) {
    let manager = lab.host(1);
    let passphrase = runtime::clock::seed().to_string();
    manager.write_file("/root/passphrase", passphrase.as_bytes());

    let compose = COMPOSE.replace("PRIMARY", primary.name());
    manager.write_file("/root/app.yml", compose.as_bytes());
    primary.shell(CREATE_FILES).ok();
    skep(lab, "stack deploy -q -c /root/app.yml app").ok();
}

pub(crate) fn in_volume(host: &Host, volume: &str, script: &str) -> String {
    let folder = format!("$(docker volume inspect -f '{{{{.Mountpoint}}}}' {volume})");
    host.shell(&format!("cd \"{folder}\" && {script}")).ok()
}

fn snapshots_of_rows(lab: &Lab) -> Vec<String> {
    let listed = rows(lab.host(1), &["backup", "ls", "app_rows"]);
    listed.iter().map(|it| text(it, "ID").to_owned()).collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_volume_comes_back_from_a_snapshot_and_the_replaced_data_stays() {
    let lab = boot("backups", 1);
    form(&lab, 1);
    let host = lab.host(1);
    deploy(&lab, host);
    let files = host.shell(LIST_FILES).ok();
    let refusal = skep(&lab, "backup run").refused();
    assert!(refusal.contains("skep backup setup"), "{refusal}");

    in_volume(host, "app_rows", "echo first >row");
    let keep_two = "--keep-last 2 --keep-daily 0 --keep-weekly 0 --keep-monthly 0";
    let setup = format!("backup setup {PASSPHRASE} {keep_two} /srv/backups");
    let saved = skep(&lab, &setup).ok();
    assert!(saved.contains("app_rows"), "{saved}");
    assert!(!saved.contains("app_cache"), "{saved}");

    // The document describes this way without skep.
    let restic = "restic --no-cache -q -r /srv/backups -p /root/passphrase";
    let plain = format!(
        "{restic} restore latest --tag app_rows --target /root/plain >/dev/null &&
        cd /root/plain/volumes && cat app_rows/row && ls . app_rows"
    );
    assert_eq!(
        host.shell(&plain).ok(),
        "first\n.:\napp_rows\n\napp_rows:\ndump\nrow"
    );

    in_volume(host, "app_rows", "echo second >row");
    skep(&lab, "backup run").ok();
    let first = snapshots_of_rows(&lab).remove(0);
    let copy = format!("snapshot restore --as copy app_rows {first}");
    skep(&lab, &copy).ok();
    assert_eq!(in_volume(host, "copy", "cat row"), "first");
    skep(&lab, "volume rm copy").ok();

    in_volume(host, "app_rows", "echo third >row");
    host.shell("rm /var/lib/app/files*/large").ok();
    let question = skep(&lab, "snapshot restore app_rows").refused();
    assert!(question.contains("goes back to"), "{question}");

    skep(&lab, "snapshot restore --yes app_rows").ok();
    let in_task = skep(&lab, "exec app_db /testbox cat /data/row").ok();
    assert_eq!(in_task, "second");
    assert_eq!(host.shell(LIST_FILES).ok(), files);

    let replaced = wait_for_snapshot(&lab, "rasp1", "former primary", "diverged");
    skep(
        &lab,
        &format!("snapshot restore --as replaced app_rows {replaced}"),
    )
    .ok();
    assert_eq!(in_volume(host, "replaced", "cat row"), "third");
    skep(&lab, "volume rm replaced").ok();
    skep(&lab, &format!("snapshot rm --yes {replaced}")).ok();

    // A target that is gone is a problem until a backup succeeds. That one replaces the first.
    host.shell("mv /srv/backups /srv/unmounted").ok();
    let failure = skep(&lab, "backup run").refused();
    assert!(failure.contains("there is no repository"), "{failure}");
    let status = || skep(&lab, "status").stdout;
    assert!(status().contains("Cannot back up app_rows"), "{}", status());

    skep(&lab, "backup check").refused();
    assert!(status().contains("Cannot check"), "{}", status());
    assert!(snapshots_of_rows(&lab).contains(&first));

    host.shell("mv /srv/unmounted /srv/backups").ok();
    skep(&lab, "backup run").ok();
    assert!(!status().contains("Cannot back up"), "{}", status());
    assert!(!snapshots_of_rows(&lab).contains(&first));
    let in_repository = host.shell(&format!("{restic} list snapshots")).ok();
    assert!(!in_repository.contains(&first), "{in_repository}");
    skep(&lab, "backup check --read-data").ok();

    // The repository decides which snapshots exist.
    let all = snapshots_of_rows(&lab);
    let lost = all[0].clone();
    host.shell(&format!("mv /srv/backups/snapshots/{lost}* /srv"))
        .ok();
    assert!(!snapshots_of_rows(&lab).contains(&lost));
    let failure = skep(&lab, "backup check").refused();
    assert!(failure.contains("has lost 1 of its snapshots"), "{failure}");
    skep(&lab, "backup check").ok();

    host.shell(&format!("mv /srv/{lost}* /srv/backups/snapshots"))
        .ok();
    skep(&lab, "backup check").ok();
    assert_eq!(snapshots_of_rows(&lab), all);

    // An empty volume is suspicious once, and a restore does not use it unnoticed.
    host.shell("rm -r /var/lib/app/files*/*").ok();
    let failure = skep(&lab, "backup run").refused();
    assert!(failure.contains("files [1] is empty, unlike"), "{failure}");
    let question = skep(&lab, "snapshot restore app_rows").refused();
    assert!(question.contains("is empty in the snapshot"), "{question}");

    // Damage is a problem until a later check, such as that of a backup, no longer finds it.
    host.shell("mv /srv/backups/data /srv/data && mkdir /srv/backups/data")
        .ok();
    let failure = skep(&lab, "backup check").refused();
    assert!(failure.contains("is damaged"), "{failure}");
    assert!(status().contains("is damaged"), "{}", status());

    host.shell("cp -a /srv/data /srv/backups").ok();
    skep(&lab, "backup run").ok();
    assert!(!status().contains("is damaged"), "{}", status());

    let leftovers = "find /var/lib/docker/.skep-copies -mindepth 1 ! -name '*.marker'
        find /run/skep -name 'restic-*'";
    lab.wait_for("the temporary files are gone", WAIT_LIMIT, || {
        host.shell(leftovers).ok().is_empty()
    });
}

/// Returns the arguments for an SFTP target on the `server`, for a user on the `client`.
pub(crate) fn start_sftp_server(lab: &Lab, server: &Host, client: &Host) -> String {
    let create_key = "ssh-keygen -q -t ed25519 -N '' -f /root/nas && cat /root/nas.pub";
    let key = client.shell(create_key).ok();
    let create_user = format!(
        "mkdir -p /etc/dropbear; useradd -m -d /srv/nas -p x -s /bin/sh nas
        mkdir /srv/nas/.ssh; echo '{key}' >/srv/nas/.ssh/authorized_keys"
    );
    server.shell(&create_user).ok();
    let dropbear = ["dropbear", "-FER", "-p", "2222"];
    server.start_program("sshd", &dropbear.map(str::to_owned));

    let address = server.address();
    let log_in = format!(
        "ssh -i /root/nas -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=/root/hosts \
         -p 2222 nas@{address} true"
    );
    lab.wait_for("SSH", WAIT_LIMIT, || client.shell(&log_in).is_ok());

    format!("sftp://nas@{address}:2222//srv/nas/skep --ssh-key /root/nas --known-hosts /root/hosts")
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_cluster_comes_back_with_its_data_and_replaces_none_that_has_survived() {
    let lab = boot("restore-from", 3);
    form(&lab, 1);
    let [manager, primary, survivor] = [1, 2, 3].map(|it| lab.host(it));
    deploy(&lab, primary);
    let notes = "service create -q --name notes --constraint node.hostname==rasp3 \
        --mount src=notes,dst=/data box:1 graceful";
    skep(&lab, notes).ok();
    in_volume(primary, "app_rows", "echo saved >row");
    in_volume(survivor, "notes", "echo saved >note");
    let files = primary.shell(LIST_FILES).ok();

    let target = start_sftp_server(&lab, survivor, manager);
    skep(&lab, &format!("backup setup {PASSPHRASE} {target}")).ok();
    in_volume(survivor, "notes", "echo newer >note");

    for host in [manager, primary] {
        wipe(&lab, host);
    }
    // The repository has another address, and the new machine has a new file system for its files.
    survivor.shell("mv /srv/nas/skep /srv/nas/moved").ok();
    let target = target.replace("/nas/skep", "/nas/moved");
    primary
        .shell("mkdir -p '/var/lib/app/files [1]/lost+found'")
        .ok();

    let restore = format!("restore {PASSPHRASE} --from {target}");
    let question = skep(&lab, &restore);
    assert!(!question.is_ok());
    for line in [
        "rasp2 gets /var/lib/app/files [1]",
        "Not restored: app_cache on rasp2",
    ] {
        assert!(question.stdout.contains(line), "{}", question.stdout);
    }

    skep(&lab, &format!("{restore} --yes")).ok();
    let token = token(manager, "manager");
    primary
        .skep(&["rejoin", "--manager-token", &token, manager.address()])
        .ok();
    lab.wait_for("all nodes are back", WAIT_LIMIT, || ready(manager) == 3);

    lab.wait_for("the restores have ended", 2 * WAIT_LIMIT, || {
        !skep(&lab, "volume ls").ok().contains("restoring")
    });
    assert_eq!(primary.shell(LIST_FILES).ok(), files);
    assert_eq!(in_volume(survivor, "notes", "cat note"), "newer");

    // A task does not start without a volume, even if that was in no backup.
    skep(&lab, "volume rm --forget app_cache").ok();
    wait_running(&lab, manager, "app_db", 1);
    wait_running(&lab, manager, "notes", 1);
    let in_task = skep(&lab, "exec app_db /testbox cat /data/row").ok();
    assert_eq!(in_task, "saved");
    skep(&lab, "backup run").ok();
}

const PHOTOS: &str = r#"
services:
  photos:
    image: box:1
    command: [graceful]
    volumes: [rows:/data, /srv/usb/photos:/photos]
volumes:
  rows:
"#;

/// The photos have the same content, which saves restic most of its work.
const FILL_DISK: &str = "mkdir -p /srv/usb/photos/2020 && cd /srv/usb/photos &&
    head -c 2M /dev/urandom >first && for n in $(seq 195); do cp first 2020/$n; done &&
    ln first hard && chown 70:71 first && touch -d 2020-01-01 first 2020/* &&
    head -c 1M /dev/urandom >today && sync -f .";
const LIST_PHOTOS: &str = "find . -printf '%p %y %m %U %n %T@\\n' | sort &&
    find . -type f | sort | xargs cksum";

/// Takes the place of restic, and runs `/root/meddle` once: after the pause, before restic reads.
/// That may write `/root/undo`, which runs when restic has ended.
const MEDDLING_RESTIC: &str = r#"#!/bin/sh
case "$*" in *--force*) if [ -e /root/meddle ]; then sh /root/meddle; rm /root/meddle; fi; esac
/usr/bin/restic "$@"; code=$?
if [ -e /root/undo ]; then sh /root/undo; rm /root/undo; fi
exit $code
"#;

fn boot_with_cards(name: &str, hosts: usize) -> Lab {
    let lab = Lab::with_cards(name, hosts, 256);
    form(&lab, 1);
    lab
}

/// Mounts a new disk at `/srv/usb`. It goes with the host.
fn plug_in_disk(lab: &Lab, host: &Host) {
    let image = lab.folder().join(format!("{}-usb.img", host.name()));
    let image = image.display();
    host.shell(&format!(
        "mke2fs -q -t ext4 -m 0 -E lazy_itable_init=0,lazy_journal_init=0 {image} 512M &&
        mkdir -p /srv/usb && mount -o loop,errors=remount-ro {image} /srv/usb"
    ))
    .ok();
}

fn written_kibibytes(host: &Host, path: &str) -> u64 {
    let device = format!("$(findmnt -nfro MAJ:MIN -T {path})");
    let script = format!("sync -f {path} && awk '{{print $7}}' /sys/dev/block/{device}/stat");
    let sectors: u64 = host.shell(&script).ok().parse().expect("it is a number");
    sectors / 2
}

/// With `--nocapture`, this prints how much a backup writes to each disk.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_full_disk_beside_a_small_card_is_saved_in_place() {
    let lab = boot_with_cards("full-disk", 1);
    let host = lab.host(1);
    plug_in_disk(&lab, host);
    host.shell(FILL_DISK).ok();
    host.write_file(
        "/root/passphrase",
        runtime::clock::seed().to_string().as_bytes(),
    );
    host.write_file("/root/app.yml", PHOTOS.as_bytes());
    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();
    in_volume(host, "app_rows", "head -c 1M /dev/urandom >row");

    let nas = lab.folder().join("nas").display().to_string();
    let restic = format!("restic --no-cache -q -r {nas} -p /root/passphrase");
    let list = |folder: &str| host.shell(&format!("cd {folder} && {LIST_PHOTOS}")).ok();
    let saved_photos = || {
        let restore = format!("{restic} restore latest --tag app_rows --target {nas}.out");
        host.shell(&format!("rm -rf {nas}.out && {restore}")).ok();
        list(&format!("{nas}.out/paths/srv/usb/photos"))
    };

    let written = || ["/var/lib/docker", "/srv/usb"].map(|it| written_kibibytes(host, it));
    let before = written();
    skep(&lab, &format!("backup setup {PASSPHRASE} {nas}")).ok();
    let after = written();
    let [card, disk] = [0, 1].map(|it| after[it] - before[it]);
    println!("{}", host.shell("df -h /var/lib/docker /srv/usb").ok());
    println!("written: {card} KiB to the card, {disk} KiB to the disk");
    assert!(card < 40_000 && disk < 40_000);

    // A file from after the point is not in the snapshot.
    host.shell("rm /srv/usb/photos/2020/1??").ok();
    host.write_file("/usr/local/bin/restic", MEDDLING_RESTIC.as_bytes());
    host.shell("chmod +x /usr/local/bin/restic").ok();
    let back_up_during = |script: &str| {
        host.write_file(
            "/root/meddle",
            format!("cd /srv/usb/photos && {script}").as_bytes(),
        );
        skep(&lab, "backup run").ok();
        host.shell("test ! -e /root/meddle").ok();
    };
    let at_point = list("/srv/usb/photos");
    back_up_during("echo new >2020/new && echo edit >>today");
    assert_eq!(saved_photos(), at_point);

    // A change of a file in place leads to a later point, and never to a mix of both.
    host.shell("rm /srv/usb/photos/2020/??").ok();
    let swap_folder = "mv 2020 away && cp -a away 2020 && echo other 1<>2020/3 &&
        echo 'cd /srv/usb/photos && rm -r 2020 && mv away 2020' >/root/undo";
    for change in ["echo edit 1<>2020/1", "rm 2020/2", swap_folder] {
        back_up_during(&format!("echo edit >>today && {change}"));
        assert_eq!(saved_photos(), list("/srv/usb/photos"), "{change}");
    }
    let snapshots = host.shell(&format!("{restic} snapshots --json")).ok();
    assert!(!snapshots.contains("unverified"), "{snapshots}");

    // The second attempt copies the small volume whole, so a second change cannot spoil it.
    back_up_during("rm 2020/4 && echo 'echo rm /srv/usb/photos/2020/5 >/root/meddle' >/root/undo");
    assert!(saved_photos().contains("2020/5"));

    let fail_disk = "echo last >/srv/usb/photos/last && sync -f /srv/usb &&
        echo test >/sys/fs/ext4/$(basename $(findmnt -no SOURCE /srv/usb))/trigger_fs_error &&
        ! touch /srv/usb/file";
    host.shell(fail_disk).ok();
    skep(&lab, "backup run").ok();
    assert_eq!(saved_photos(), list("/srv/usb/photos"));
}

const BOUND: &str = r#"
services:
  db:
    image: box:1
    command: [graceful]
    volumes: [rows:/data, notes:/notes]
volumes:
  notes:
  rows: {driver_opts: {type: none, o: bind, device: /srv/usb/rows}}
"#;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_volume_that_binds_a_folder_is_saved_moved_and_restored() {
    let lab = boot_with_cards("bound", 2);
    let [first, second] = [1, 2].map(|it| lab.host(it));
    for host in [first, second] {
        plug_in_disk(&lab, host);
    }
    first
        .shell("mkdir /srv/usb/rows && echo saved >/srv/usb/rows/row")
        .ok();
    first.write_file(
        "/root/passphrase",
        runtime::clock::seed().to_string().as_bytes(),
    );
    first.write_file("/root/app.yml", BOUND.as_bytes());
    skep(&lab, "node update --availability pause rasp2").ok();
    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();
    skep(&lab, "node update --availability active rasp2").ok();

    let nas = lab.folder().join("nas");
    skep(
        &lab,
        &format!("backup setup {PASSPHRASE} {}", nas.display()),
    )
    .ok();
    first.shell("echo newer >/srv/usb/rows/row").ok();

    // The writers are found, although the engine lists another path for them.
    first
        .shell("docker run -d --name other -v app_rows:/data box:1 graceful")
        .ok();
    let refusal = skep(&lab, "volume mv app_rows rasp2").refused();
    assert!(refusal.contains("other still writes"), "{refusal}");
    first.shell("docker rm -f other").ok();

    let in_task = || skep(&lab, "exec app_db /testbox cat /data/row").ok();
    skep(&lab, "volume mv app_rows rasp2").ok();
    assert_eq!(second.shell("cat /srv/usb/rows/row").ok(), "newer");
    assert_eq!(in_task(), "newer");
    let on_card = "find /var/lib/docker/.skep-copies -mindepth 1 -type d";
    assert_eq!(second.shell(on_card).ok(), "");

    second.shell("echo newest >/srv/usb/rows/row").ok();
    skep(&lab, "snapshot restore --yes app_rows").ok();
    assert_eq!(in_task(), "saved");

    let replaced = wait_for_snapshot(&lab, "rasp2", "former primary", "diverged");
    let folder = format!("/srv/usb/.skep-copies/{replaced}");
    assert_eq!(
        second.read_file(&format!("{folder}/volumes/1/row")),
        "newest"
    );

    skep(&lab, &format!("snapshot rm --yes {replaced}")).ok();
    lab.wait_for("the snapshot is gone from both disks", WAIT_LIMIT, || {
        let is_on_disk = second.run(&["test", "-e", &folder]).is_ok();
        !is_on_disk && second.shell(on_card).ok().is_empty()
    });
}

const AWKWARD: &str = r#"
services:
  db:
    image: box:1
    command: [graceful]
    deploy: {placement: {constraints: [node.hostname == rasp2]}}
    volumes: [rows:/data, /srv/usb/photos:/photos, linked:/linked, outer:/outer, inner:/inner]
volumes:
  rows:
  linked: {driver_opts: {type: none, o: bind, device: /srv/usb/link}}
  outer: {driver_opts: {type: none, o: bind, device: /srv/usb/outer}}
  inner: {driver_opts: {type: none, o: bind, device: /srv/usb/outer/inner}}
"#;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_database_is_saved_despite_awkward_folders_disks_and_locks() {
    let lab = boot_with_cards("awkward", 2);
    let [manager, primary] = [1, 2].map(|it| lab.host(it));
    plug_in_disk(&lab, primary);
    let on_disk = |script: &str| primary.shell(&format!("cd /srv/usb && {script}")).ok();
    on_disk("mkdir -p photos real outer/inner && ln -s real link");
    on_disk("seq 9999 >photos/old && touch -d 2020-01-01 photos/old");

    let passphrase = runtime::clock::seed().to_string();
    manager.write_file("/root/passphrase", passphrase.as_bytes());
    manager.write_file("/root/app.yml", AWKWARD.as_bytes());
    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();
    in_volume(primary, "app_rows", "echo saved >row");

    let back_up = |command: &str| {
        let before = skep(&lab, "backup ls app_rows").stdout;
        let failure = skep(&lab, command).refused();
        assert!(failure.contains("app_linked is not saved"), "{failure}");

        let newest = snapshots_of_rows(&lab).pop().expect("there is a snapshot");
        assert!(!before.contains(&newest), "{before}");
        newest
    };

    // Nothing is staged within the reach of a container.
    on_disk("docker create --name browser -v /srv/usb:/disk box:1 graceful");
    let nas = lab.folder().join("nas").display().to_string();
    back_up(&format!("backup setup {PASSPHRASE} {nas}"));
    on_disk("test ! -e .skep-copies && docker rm browser");

    let warnings = skep(&lab, "backup ls").stderr;
    assert!(
        warnings.contains("back up app_inner, app_outer"),
        "{warnings}"
    );

    // A symlink is not followed, and the lock of another client fails nothing.
    on_disk("mkdir -p victim/backup-1 && ln -s victim .skep-copies");
    let restic = format!("restic --no-cache -q -r {nas} -p /root/passphrase");
    let hold_lock = format!(
        "timeout 300 sh -c 'until test -e /root/end; do sleep 1; done; echo' |
        {restic} backup --stdin"
    );
    manager.start_program("client", &["sh", "-c", &hold_lock].map(str::to_owned));
    let is_locked = || !manager.shell(&format!("ls {nas}/locks")).ok().is_empty();
    lab.wait_for("the lock", WAIT_LIMIT, is_locked);
    let under_lock = back_up("backup run");
    manager.write_file("/root/end", &[]);
    lab.wait_for("the end of the lock", WAIT_LIMIT, || !is_locked());
    on_disk("test -d victim/backup-1 && rm .skep-copies");

    // The disk has no room for a copy.
    on_disk("fallocate -l $(($(df --output=avail . | tail -1) - 9000))K filler");
    back_up("backup run");
    on_disk("rm filler");

    in_volume(primary, "app_rows", "echo newer >row");
    skep(
        &lab,
        &format!("snapshot restore --yes app_rows {under_lock}"),
    )
    .ok();
    assert_eq!(in_volume(primary, "app_rows", "cat row"), "saved");

    let fail_card = "echo last >row && sync -f . &&
        card=$(basename $(findmnt -nfvo SOURCE -T .)) && test -d /sys/block/$card/loop &&
        mount -o remount,errors=remount-ro $(findmnt -nfo TARGET -T .) &&
        echo test >/sys/fs/ext4/$card/trigger_fs_error && ! touch file";
    in_volume(primary, "app_rows", fail_card);
    let last = back_up("backup run");
    let row = manager.shell(&format!("{restic} dump {last} /volumes/app_rows/row"));
    assert_eq!(row.ok(), "last");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_restore_that_reads_corrupt_data_makes_that_a_problem() {
    let lab = boot("corrupt", 1);
    form(&lab, 1);
    let host = lab.host(1);
    deploy(&lab, host);
    skep(&lab, &format!("backup setup {PASSPHRASE} /srv/backups")).ok();

    let largest = "$(ls -S /srv/backups/data/*/* | head -n 1)";
    host.shell(&format!(
        "dd if=/dev/zero of={largest} bs=1k seek=100 count=1 conv=notrunc"
    ))
    .ok();
    skep(&lab, "snapshot restore --yes app_rows").refused();

    let status = skep(&lab, "status").stdout;
    assert!(status.contains("is damaged"), "{status}");
    let failure = skep(&lab, "backup run").refused();
    assert!(failure.contains("is damaged"), "{failure}");
}
