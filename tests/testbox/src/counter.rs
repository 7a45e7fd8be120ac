//! A stand-in for a database that notices an empty start and a second writer.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

pub(crate) const USAGE: &str = "
  counter FOLDER REPORT  count up in a file in FOLDER, and ignore SIGTERM; append `start COUNT` to
                         the file REPORT, or `second writer` if another process counts there";
const PERIOD: Duration = Duration::from_millis(500);

pub(crate) fn run(folder: &str, report: &str) -> io::Result<()> {
    let mut report = OpenOptions::new().create(true).append(true).open(report)?;
    let path = Path::new(folder).join("count");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(path)?;

    // All simulated hosts have one kernel, so the lock also works on storage that they share.
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return report.write_all(b"second writer\n"),
        Err(TryLockError::Error(error)) => return Err(error),
    }

    report.write_all(format!("start {}\n", increment(&file)?).as_bytes())?;
    loop {
        sleep(PERIOD);
        increment(&file)?;
    }
}

fn increment(file: &File) -> io::Result<u64> {
    // A new file has no bytes, which leaves zero.
    let mut bytes = [0; 8];
    file.read_at(&mut bytes, 0)?;

    let count = u64::from_le_bytes(bytes) + 1;
    file.write_all_at(&count.to_le_bytes(), 0)?;
    Ok(count)
}
