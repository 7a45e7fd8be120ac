//! A stand-in for a database with two volumes, which syncs each commit before it confirms it.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

pub(crate) const USAGE: &str = "
  ledger FIRST SECOND REPORT MS
                         write a count to both folders 20 times a second, until MS after SIGTERM;
                         append `start COUNT` and each `commit COUNT UNIX_MS` to the file REPORT";
const PERIOD: Duration = Duration::from_millis(50);

pub(crate) fn run(first: &str, second: &str, report: &str) -> io::Result<()> {
    let mut report = OpenOptions::new().append(true).open(report)?;

    // All simulated hosts share the report and the kernel, so this notices a writer on another one.
    match report.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return report.write_all(b"second writer\n"),
        Err(TryLockError::Error(error)) => return Err(error),
    }

    let first = open(first)?;
    let second = open(second)?;
    let ahead = read(&first)?;
    let mut count = read(&second)?;

    // The first folder is written first. Any other difference means two points in time.
    if ahead != count && ahead != count + 1 {
        return report.write_all(format!("the volumes have {ahead} and {count}\n").as_bytes());
    }
    report.write_all(format!("start {count}\n").as_bytes())?;

    loop {
        count += 1;
        for file in [&first, &second] {
            file.write_all_at(&count.to_le_bytes(), 0)?;
            file.sync_data()?;
        }

        let now = SystemTime::UNIX_EPOCH.elapsed().map_err(io::Error::other)?;
        report.write_all(format!("commit {count} {}\n", now.as_millis()).as_bytes())?;
        sleep(PERIOD);
    }
}

fn open(folder: &str) -> io::Result<File> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(Path::new(folder).join("count"))?;

    File::open(folder)?.sync_all()?;
    Ok(file)
}

fn read(file: &File) -> io::Result<u64> {
    // A new file has no bytes, which leaves zero.
    let mut bytes = [0; 8];
    file.read_at(&mut bytes, 0)?;
    Ok(u64::from_le_bytes(bytes))
}
