//! Measures the speed of a first copy, and the memory of both sides.
//!
//! Each side is a process of its own, whose standard input is the socket to the other one. rsync
//! copies between two local processes too, so neither side of the comparison encrypts.

use crate::workload;
use crate::{REPLICA, VOLUME, mebibytes};
use anyhow::{Context, Result, ensure};
use copier::{CgroupFreezer, Outcome, Replica, Sender};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const MEMORY_BYTES_MAX: u64 = 32 << 20;
/// A change of this size is read in a pause, and fills the memory that the sender has for that.
const BUSY_FILE_BYTES: u64 = 8 << 20;
const BUSY_FILE: &str = "busy";

pub(crate) fn run(folder: &Path, files: u32, file_bytes: u64) -> Result<()> {
    let volume = folder.join(VOLUME);
    for number in 0..files {
        let name = format!("a-file-with-a-name-of-usual-length-{number}");
        write_random_file(&volume.join(name), file_bytes)?;
    }
    println!("  {files} files of {file_bytes} bytes in one folder");

    // A first copy counts once it is on the disk, because only then the copier commits.
    let plain_copy = folder.join("rsync");
    rustix::fs::syncfs(File::open(folder)?)?;
    let started_at = Instant::now();
    workload::run(
        Command::new("rsync")
            .arg("--archive")
            .args([&volume, &plain_copy]),
    )?;
    rustix::fs::syncfs(File::open(folder)?)?;
    println!("  rsync and a sync: {:.1?}", started_at.elapsed());

    for connection in ["first", "second"] {
        println!("  {connection} connection:");
        let (near, far) = UnixStream::pair()?;
        let mut sender = start("send", folder, near)?;
        let mut receiver = start("receive", folder, far)?;

        let statuses = [sender.wait()?, receiver.wait()?];
        ensure!(statuses.iter().all(|it| it.success()), "a side has failed");
    }

    let started_at = Instant::now();
    let promoted = Replica::promote(&folder.join(REPLICA))?;
    println!("  promotion: {:.1?}", started_at.elapsed());

    let mut compare = Command::new("rsync");
    compare.args([
        "--archive",
        "--checksum",
        "--delete",
        "--dry-run",
        "--itemize-changes",
    ]);
    let differences = workload::run(compare.args([&volume, &promoted]))?;
    ensure!(differences.is_empty(), "the copy differs: {differences}");
    Ok(())
}

pub(crate) fn send(folder: &Path) -> Result<()> {
    let mut pause = CgroupFreezer::new([], folder.join("frozen"));
    let options = crate::options(folder, Duration::from_secs(60));

    let started_at = Instant::now();
    let mut sender = Sender::connect(socket()?, options)?;
    sender.sync(&mut pause, 0, |_| {})?;
    println!("    connecting and copying: {:.1?}", started_at.elapsed());

    write_random_file(&folder.join(VOLUME).join(BUSY_FILE), BUSY_FILE_BYTES)?;
    let report = sender.sync(&mut pause, 0, |_| {})?;
    ensure!(
        matches!(report.outcome, Outcome::Committed(_)),
        "{report:?}"
    );
    println!("    pauses after a change of 8 MiB: {:.0?}", report.pauses);

    check_memory("sender")
}

pub(crate) fn receive(folder: &Path) -> Result<()> {
    Replica::open(&folder.join(REPLICA))?.receive(socket()?, |_| {})?;
    check_memory("replica")
}

fn write_random_file(path: &Path, bytes: u64) -> Result<()> {
    let mut random = File::open("/dev/urandom")?.take(bytes);
    io::copy(&mut random, &mut File::create(path)?)?;
    Ok(())
}

fn start(side: &str, folder: &Path, socket: UnixStream) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(side).arg(folder).stdin(OwnedFd::from(socket));
    Ok(command.spawn()?)
}

fn socket() -> Result<UnixStream> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

fn check_memory(side: &str) -> Result<()> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    let text = line.context("the kernel reports no peak")?;
    let peak_bytes = text.trim_end_matches("kB").trim().parse::<u64>()? << 10;

    println!(
        "    peak memory of the {side}: {:.1} MiB",
        mebibytes(peak_bytes)
    );
    ensure!(peak_bytes <= MEMORY_BYTES_MAX, "that is too much");
    Ok(())
}
