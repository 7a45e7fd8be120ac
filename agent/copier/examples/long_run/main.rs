//! The program of `deploy/dev/copier`, which explains its options.
//!
//! [`consistency`] copies databases under load, and [`cost`] measures memory and speed.

#![expect(clippy::print_stdout, reason = "the figures are the result")]

#[path = "../../tests/copier/support/cgroup.rs"]
mod cgroup;
mod consistency;
mod cost;
mod large_database;
#[path = "../../tests/copier/support/workload.rs"]
mod workload;

use anyhow::{Result, bail};
use cgroup::Cgroup;
use copier::{Markers, Options, Volume};
use std::fs;
use std::path::Path;
use std::time::Duration;

const PARTS: [&str; 6] = [
    "postgres",
    "sqlite",
    "redis",
    "mmap",
    "large-files",
    "many-files",
];
const VOLUME: &str = "volume";
const REPLICA: &str = "replica";

fn main() -> Result<()> {
    let owned: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = owned.iter().map(String::as_str).collect();

    match arguments[..] {
        ["run", folder, "--points", points, ref parts @ ..] => {
            run(Path::new(folder), points.parse()?, parts)
        }
        ["run", folder, ref parts @ ..] => run(Path::new(folder), 50, parts),
        ["sweep", folder] => cgroup_for(Path::new(folder)).map(drop),
        ["send", folder] => cost::send(Path::new(folder)),
        ["receive", folder] => cost::receive(Path::new(folder)),
        _ => bail!("start this program with deploy/dev/copier"),
    }
}

fn run(work: &Path, points: usize, chosen: &[&str]) -> Result<()> {
    let parts = if chosen.is_empty() { &PARTS } else { chosen };

    for &part in parts {
        let folder = work.canonicalize()?.join("part");
        fs::create_dir_all(folder.join(VOLUME))?;
        let load = fs::read_to_string("/proc/loadavg")?;
        println!(
            "{part} (load average {})",
            load.split(' ').next().unwrap_or_default()
        );

        let check =
            |megabytes| consistency::run(part, megabytes, points, &folder, cgroup_for(work)?);
        match part {
            "postgres" | "sqlite" => check(300)?,
            "redis" | "mmap" => check(16)?,
            "large-sqlite" => large_database::run(points, &folder, cgroup_for(work)?)?,
            "large-files" => cost::run(&folder, 64, 16 << 20)?,
            "many-files" => cost::run(&folder, 100_000, 1000)?,
            _ => bail!("there is no part {part} (choose from {})", PARTS.join(", ")),
        }
        fs::remove_dir_all(&folder)?;
    }
    Ok(())
}

/// Prefers version 2, which is mounted last on a machine with both.
fn cgroup_for(work: &Path) -> Result<Cgroup> {
    let hierarchies = cgroup::hierarchies()?;
    Cgroup::new(&hierarchies[hierarchies.len() - 1], work)
}

fn options(folder: &Path, max_pause: Duration) -> Options {
    let volume = Volume {
        name: VOLUME.into(),
        path: folder.join(VOLUME),
    };
    Options {
        volumes: vec![volume],
        max_pause,
        scratch_folder: folder.to_owned(),
        markers: Markers::default(),
    }
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
