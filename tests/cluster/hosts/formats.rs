//! A cluster continues from the backup and the standby of each release ([`crate::fixtures`]).

mod recording;

use crate::fixtures::{GREETING, all_releases, read, saved_state, this_release};
use common::ClusterId;
use rmpv::Value;
use runtime::{backup_file, codec};
use std::path::Path;
use tests::cluster::{WAIT_LIMIT, boot, skep};
use tests::hosts::{Daemon, Lab};

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_backup_and_the_standby_of_each_release_bring_a_service_back() {
    let current = this_release();
    if !current.exists() {
        recording::record(&current);
        panic!("recorded {}: commit it with the release", current.display());
    }

    for release in all_releases() {
        let lab = &boot("formats-restored", 1);
        let host = lab.host(1);

        host.write_file("/root/standby.tar.gz", &read(&release, "standby.tar.gz"));
        host.shell("tar -xf /root/standby.tar.gz -C /").ok();
        host.write_file("/root/backup", &restorable_backup(&release));
        host.start_daemon(Daemon::Full);

        // The primary of the volume, rasp2, is lost.
        skep(lab, "restore --yes /root/backup").ok();
        skep(lab, "recover --yes --detach").ok();

        lab.wait_for("the service has its file", 2 * WAIT_LIMIT, || {
            let output = skep(lab, "exec shop_db /testbox cat /data/greeting");
            output.stdout.trim() == GREETING
        });

        // A restic repository has keys, so the fixture only lists one. Other tests show that this
        // version restores what it saves.
        host.shell(&backup_script(lab)).ok();
        let recorded = String::from_utf8(read(&release, "restic.txt")).unwrap();
        assert_eq!(layout_of_backups(lab), recorded);
    }
}

/// Returns the commands that save a backup to a new repository.
fn backup_script(lab: &Lab) -> String {
    let repository = lab.folder().join("backups").display().to_string();
    format!(
        "head -c 24 /dev/urandom | base64 >/root/passphrase
        skep backup setup --passphrase-file /root/passphrase {repository}
        skep backup run"
    )
}

/// Lists the files in the newest snapshots of the cluster state and of the volume.
fn layout_of_backups(lab: &Lab) -> String {
    let repository = lab.folder().join("backups").display().to_string();
    let restic = format!("restic --no-cache --repo {repository} --password-file /root/passphrase");

    let list = |tag| {
        let files = lab
            .host(1)
            .shell(&format!("{restic} ls --quiet --tag {tag} latest"));
        format!("tag {tag}:\n{}\n", files.ok().trim())
    };
    ["skep:state", "shop_data"].map(list).concat()
}

/// Returns the release's backup, without what ties it to the machine that has recorded it.
fn restorable_backup(release: &Path) -> Vec<u8> {
    let mut state = saved_state(release);
    replace_ca(field(&mut state, "cluster"));
    remove_image_digests(&mut state);

    let state = codec::encode(&state).expect("it can be encoded");
    backup_file::pack(&state, None).expect("it is not encrypted")
}

/// The fixture has no key with which the restored cluster could sign certificates.
fn replace_ca(cluster: &mut Value) {
    let id = codec::encode(&cluster["id"]).expect("it can be encoded");
    let id: ClusterId = codec::decode(&id).expect("it is an ID");

    let authority = manager::features::ca::make_authority(id, runtime::clock::wall());
    let authority =
        codec::encode(&authority.expect("a CA can be made")).expect("it can be encoded");
    *field(cluster, "authority") = codec::decode(&authority).expect("it was just encoded");
}

/// A deployment pins its image by digest, and the test image has another digest in each build.
fn remove_image_digests(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_image_digests),
        Value::Map(fields) => fields
            .iter_mut()
            .for_each(|(_, it)| remove_image_digests(it)),
        _ => {
            if let Some((image, _)) = value.as_str().and_then(|it| it.split_once("@sha256:")) {
                *value = Value::from(image);
            }
        }
    }
}

fn field<'a>(value: &'a mut Value, name: &str) -> &'a mut Value {
    let Value::Map(fields) = value else {
        panic!("{name} is not in a map");
    };

    let found = fields
        .iter_mut()
        .find(|(key, _)| key.as_str() == Some(name));
    let (_, value) = found.expect(name);
    value
}
