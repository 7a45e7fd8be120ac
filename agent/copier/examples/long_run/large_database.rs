//! Shows the pauses for a busy SQLite file of 4 GB, and checks the last point.

use crate::cgroup::Cgroup;
use crate::workload::Workload;
use crate::{VOLUME, mebibytes};
use anyhow::Result;
use copier::{Outcome, Replica, Sender};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const MEGABYTES: u32 = 4000;
const MAX_PAUSE: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn run(syncs: usize, folder: &Path, cgroup: Cgroup) -> Result<()> {
    let mut workload = Workload::start("sqlite", MEGABYTES, &folder.join(VOLUME), cgroup)?;

    // A standby does not share the disk of its primary.
    let standby = tempfile::tempdir()?;
    let replica = Replica::open(standby.path())?;
    let (near, far) = UnixStream::pair()?;
    let receiver = thread::spawn(move || replica.receive(far, |_| {}));
    let mut sender = Sender::connect(near, crate::options(folder, MAX_PAUSE))?;

    let mut acknowledged = None;
    for number in 1..=syncs {
        thread::sleep(INTERVAL);
        workload.wait_for_commit()?;

        let started_at = Instant::now();
        let report = sender.sync(&mut workload, 0, |_| {})?;
        println!(
            "  sync {number}: {:?} after {:.0?}; pauses {:.0?}; read {:.0} MiB, sent {:.0} MiB",
            report.outcome,
            started_at.elapsed(),
            report.pauses,
            mebibytes(report.read_bytes),
            mebibytes(report.sent_bytes),
        );

        if let Outcome::Committed(_) = report.outcome {
            acknowledged = Some(workload.acknowledged_in_pause);
        }

        // The last sync shows whether the advice is right.
        if let Some(needed_pause) = report.needed_pause
            && number + 1 == syncs
        {
            println!("  allowing the advised pause of {needed_pause:.0?}");
            sender.set_max_pause(needed_pause);
        }
    }
    drop(sender);
    receiver.join().expect("the replica does not panic")?;

    if let Some(acknowledged) = acknowledged {
        workload.check(
            &Replica::promote(standby.path())?.join(VOLUME),
            acknowledged,
        )?;
        println!("  the last point is consistent, up to commit {acknowledged}");
    }
    Ok(())
}
