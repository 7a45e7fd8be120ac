//! Makes points of a workload under load, and checks each one with the workload's own program.
//! Then it shows that the check can fail, with plain copies of the running workload.

use crate::cgroup::Cgroup;
use crate::workload::{self, Workload};
use crate::{REPLICA, VOLUME, mebibytes};
use anyhow::{Context, Result, bail, ensure};
use copier::{DiskOperation, Outcome, Replica, Report, Sender};
use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The checks add their own time to this.
const INTERVAL: Duration = Duration::from_millis(500);
const LIVE_COPIES_MAX: u32 = 10;
/// A plain copy takes about this long, as 300 MB do on an SD card.
const LIVE_COPY_SECONDS: u32 = 7;

pub(crate) fn run(
    name: &str,
    megabytes: u32,
    points: usize,
    folder: &Path,
    cgroup: Cgroup,
) -> Result<()> {
    let mut workload = Workload::start(name, megabytes, &folder.join(VOLUME), cgroup)?;
    check_points(&mut workload, points, folder)?;
    check_live_copies(&mut workload, megabytes, folder)
}

fn check_points(workload: &mut Workload, points: usize, folder: &Path) -> Result<()> {
    let written_bytes = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&written_bytes);
    let replica = Replica::open_observed(&folder.join(REPLICA), move |operation| {
        if let DiskOperation::Write { bytes } = operation {
            counter.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    })?;

    let copy = folder.join("copy");
    let (near, far) = UnixStream::pair()?;
    let (copied, wait_for_copy) = mpsc::sync_channel(1);
    let target = copy.clone();
    let receiver = thread::spawn(move || {
        // If the other thread has ended, it has an error of its own.
        replica.receive(far, |it| drop(copied.send(copy_point(it, &target))))
    });

    let mut sender = Sender::connect(near, crate::options(folder, MAX_PAUSE))?;
    let mut reports = Vec::new();
    let mut checked = 0;
    while checked < points {
        ensure!(
            reports.len() < 3 * points,
            "most pauses exceed {MAX_PAUSE:?}"
        );
        thread::sleep(INTERVAL);
        workload.wait_for_commit()?;

        let report = sender.sync(workload, 0, |_| {})?;
        if let Outcome::Committed(point) = report.outcome {
            wait_for_copy.recv()??;
            let result = workload.check(&copy, workload.acknowledged_in_pause);
            result.with_context(|| format!("point {} is inconsistent", point.number))?;
            fs::remove_dir_all(&copy)?;
            checked += 1;
        }
        reports.push(report);
    }
    drop(sender);
    receiver.join().expect("the replica does not panic")?;

    println!(
        "  {checked} points are consistent, up to commit {}; {} attempts made no point",
        workload.acknowledged_in_pause,
        reports.len() - checked,
    );
    print_figures(&reports, written_bytes.load(Ordering::Relaxed));
    Ok(())
}

/// A database changes its files when it recovers, so it must not run in the checkout.
fn copy_point(replica: &Replica, copy: &Path) -> Result<()> {
    let volume = replica.checkout()?.join(VOLUME);
    workload::run(Command::new("cp").arg("--archive").arg(volume).arg(copy))?;
    Ok(())
}

fn check_live_copies(workload: &mut Workload, megabytes: u32, folder: &Path) -> Result<()> {
    let copy = folder.join("copy");

    for attempt in 1..=LIVE_COPIES_MAX {
        let acknowledged = workload.wait_for_commit()?;
        let output = Command::new("rsync")
            .arg("--archive")
            .arg(format!(
                "--bwlimit={}K",
                megabytes * 1000 / LIVE_COPY_SECONDS
            ))
            .arg(folder.join(VOLUME).join(""))
            .arg(&copy)
            .output()?;
        // With 24, files have disappeared during the copy.
        ensure!(matches!(output.status.code(), Some(0 | 24)), "{output:?}");

        if let Err(error) = workload.check(&copy, acknowledged) {
            let reason: String = error.to_string().chars().take(160).collect();
            println!("  plain live copy {attempt} fails the same check: {reason:?}");
            return Ok(());
        }
        fs::remove_dir_all(&copy)?;
    }
    bail!("{LIVE_COPIES_MAX} plain live copies have passed, so the check proves nothing")
}

fn print_figures(reports: &[Report], written_bytes: u64) {
    let pauses = reports.iter().flat_map(|it| it.pauses.iter().copied());
    print_percentiles("each pause", pauses.collect());
    let totals = reports.iter().map(|it| it.pauses.iter().sum());
    print_percentiles("all pauses of an attempt", totals.collect());

    let sent_bytes: u64 = reports.iter().map(|it| it.sent_bytes).sum();
    let first_bytes = reports.first().map_or(0, |it| it.sent_bytes);
    println!(
        "  sent {:.1} MiB at first and {:.1} MiB later; the replica wrote {:.1} MiB",
        mebibytes(first_bytes),
        mebibytes(sent_bytes - first_bytes),
        mebibytes(written_bytes),
    );
}

fn print_percentiles(title: &str, mut times: Vec<Duration>) {
    times.sort();
    let milliseconds = |percent: usize| {
        let rank = (times.len() * percent).div_ceil(100);
        times
            .get(rank.saturating_sub(1))
            .map_or(0, Duration::as_millis)
    };
    println!(
        "  {title} ({}): median {} ms, 95 % {} ms, longest {} ms",
        times.len(),
        milliseconds(50),
        milliseconds(95),
        milliseconds(100),
    );
}
