//! Damaged database files must open or be rejected with an error, but never cause a panic.
//!
//! This test has its own process, because a panic in sled can stop threads that all its databases
//! share.

use common::IdGen;
use manager::store::{Disk, SledDisk, StoreError, Tree, Write};
use std::fs;
use std::path::Path;

const VALUES: u32 = 2_000;

fn write_database(folder: &Path) {
    let disk = SledDisk::open(folder).expect("the directory is empty");
    for first in (0..VALUES).step_by(100) {
        let writes: Vec<Write> = (first..first + 100)
            .map(|key| Write::Put {
                tree: Tree::RaftSnapshot,
                key: key.to_be_bytes().to_vec(),
                value: vec![7; 1_000],
            })
            .collect();
        disk.write(&writes).expect("the disk has space");
        disk.sync().expect("the disk works");
    }
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to.join("blobs")).expect("temporary directory");
    for name in ["db", "conf"] {
        fs::copy(from.join(name), to.join(name)).expect("sled keeps its data in these files");
    }
}

enum Damage {
    Byte,
    Block,
    Cut,
    Config,
}

fn damage(folder: &Path, damage: &Damage, random: &mut IdGen) {
    let name = if matches!(damage, Damage::Config) {
        "conf"
    } else {
        "db"
    };
    let path = folder.join(name);
    let mut bytes = fs::read(&path).expect("the file was copied");
    let at = usize::try_from(random.below(bytes.len() as u64)).expect("a file that fits memory");
    match damage {
        Damage::Byte | Damage::Config => bytes[at] ^= 0x55,
        Damage::Block => bytes
            .iter_mut()
            .skip(at)
            .take(4_096)
            .for_each(|byte| *byte = 0),
        Damage::Cut => bytes.truncate(at),
    }
    fs::write(&path, bytes).expect("temporary file");
}

#[test]
fn damage_never_causes_a_panic() {
    let whole = tempfile::tempdir().expect("temporary directory");
    write_database(whole.path());
    let mut random = IdGen::from_seed(20);
    let mut rejected = 0;
    for round in 0..40 {
        let kinds = [Damage::Byte, Damage::Block, Damage::Cut, Damage::Config];
        let copy = tempfile::tempdir().expect("temporary directory");
        copy_folder(whole.path(), copy.path());
        damage(copy.path(), &kinds[round % kinds.len()], &mut random);
        match SledDisk::open(copy.path()) {
            Ok(_) => {}
            Err(error @ (StoreError::Damaged { .. } | StoreError::Io { .. })) => {
                let text = error.to_string();
                let path = copy.path().display().to_string();
                assert!(text.contains(&path) && text.contains("skep"), "{text}");
                rejected += 1;
            }
            Err(error) => panic!("round {round}: {error}"),
        }
    }
    assert!(rejected > 0, "no damage was detected");
}
