//! A process that is killed during a write loses no acknowledged data and leaves a valid database.
//!
//! The killed process is this test itself, started again with an environment variable.

#![expect(clippy::unwrap_used, reason = "an error in any step fails the test")]

use common::IdGen;
use manager::store::{KeyRange, Store, Tree, VALUE_BYTES_MAX, Write};
use runtime::autolock::KeyFiles;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const FOLDER_VARIABLE: &str = "SKEP_TEST_KILLED_WRITER";
const ROUNDS: u64 = 12;
const ACKNOWLEDGED_MAX: u64 = 120;

/// Two values that must both be stored, or neither.
fn pair(number: u64) -> Vec<Write> {
    let bytes = usize::try_from(number * 37).unwrap() % VALUE_BYTES_MAX;
    let value = vec![number.to_le_bytes()[0]; bytes];
    [0, 1]
        .map(|half| Write::Put {
            tree: Tree::RaftSnapshot,
            key: [number.to_be_bytes().as_slice(), &[half]].concat(),
            value: value.clone(),
        })
        .into()
}

async fn write_until_killed(folder: &Path) {
    let (store, _thread) = Store::open(folder, &KeyFiles::default()).unwrap();
    let mut out = std::io::stdout().lock();
    for number in count(&store)..u64::MAX {
        store.write(pair(number)).await.unwrap();
        writeln!(out, "acknowledged {number}").unwrap();
    }
}

/// Counts the stored pairs. Panics if one is incomplete.
fn count(store: &Store) -> u64 {
    let records = store
        .disk()
        .scan(Tree::RaftSnapshot, &KeyRange::all(), usize::MAX)
        .unwrap();
    let written = (0..).flat_map(pair).zip(&records);
    for (expected, found) in written {
        let Write::Put { key, value, .. } = expected else {
            unreachable!("pairs are puts")
        };
        assert!(
            key == found.key && value == found.value,
            "wrong value for {key:02x?}"
        );
    }
    assert_eq!(records.len() % 2, 0, "an incomplete pair");
    records.len() as u64 / 2
}

#[tokio::test]
async fn a_killed_process_loses_no_acknowledged_data() {
    if let Some(folder) = std::env::var_os(FOLDER_VARIABLE) {
        return write_until_killed(&PathBuf::from(folder)).await;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut random = IdGen::from_seed(9);
    let mut acknowledged = 0;
    for round in 0..ROUNDS {
        let mut writer = Command::new(std::env::current_exe().unwrap())
            .arg("--nocapture")
            .env(FOLDER_VARIABLE, folder.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(writer.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let numbers = lines.filter_map(|it| it.split_once("acknowledged ")?.1.parse::<u64>().ok());
        let count_before_kill = 1 + random.below(ACKNOWLEDGED_MAX);
        let last = numbers
            .take(usize::try_from(count_before_kill).unwrap())
            .last();
        writer.kill().unwrap();
        writer.wait().unwrap();
        acknowledged = acknowledged.max(last.expect("the process writes until it is killed") + 1);
        let (store, thread) = Store::open(folder.path(), &KeyFiles::default()).unwrap();
        let found = count(&store);
        assert!(
            found >= acknowledged,
            "round {round}: {found} of {acknowledged}"
        );
        thread.stop().await.unwrap();
    }
}
