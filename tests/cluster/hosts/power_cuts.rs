//! Cuts the power at random times while the database writes. No acknowledged write may be lost, and
//! the database must repair itself.

use std::path::PathBuf;
use tests::disk::{PowerCuts, Summary};

const CUTS: u64 = 30;
/// The number of power cuts, for longer test runs.
const CUTS_VARIABLE: &str = "SKEP_CUTS";
const SEED_VARIABLE: &str = "SKEP_CUTS_SEED";
/// The folder for copies of damaged disks.
const KEEP_VARIABLE: &str = "SKEP_CUTS_KEEP";

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |it| it.parse().expect("the value is a number"))
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn acknowledged_writes_survive_power_cuts() {
    let home = tempfile::tempdir().unwrap();
    let keep = std::env::var_os(KEEP_VARIABLE).map(PathBuf::from);
    let seed = number(SEED_VARIABLE, 1);
    let count = number(CUTS_VARIABLE, CUTS);
    let cuts = PowerCuts {
        home: home.path().to_owned(),
        seed,
        count,
        keep,
    };
    let Summary {
        intact,
        with_lost_data,
        not_opened,
        lost_writes,
    } = cuts.run().unwrap();
    let damaged = not_opened.len();
    let lossy = lost_writes.len();
    println!("{intact} disks intact, {damaged} damaged, {lossy} without an acknowledged write");
    println!("{with_lost_data} disks lost unsynced data");
    assert!(lost_writes.is_empty(), "seed {seed}: {lost_writes:#?}");
    assert!(not_opened.is_empty(), "seed {seed}: {not_opened:#?}");
    assert_eq!(intact, count);
    assert!(
        with_lost_data >= count / 3,
        "only {with_lost_data} of {count} cuts lost data"
    );
}
