//! A cgroup with a freezer. At the end, its processes are thawed and killed, and it is removed.

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

pub(crate) struct Cgroup {
    pub(crate) path: PathBuf,
}

/// Returns the hierarchies with a freezer. A machine may have both versions.
pub(crate) fn hierarchies() -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for line in fs::read_to_string("/proc/mounts")?.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        if let [_, path, kind, options, ..] = fields[..]
            && path.starts_with("/sys/fs/cgroup")
            && (kind == "cgroup2" || kind == "cgroup" && options.contains("freezer"))
        {
            found.push(PathBuf::from(path));
        }
    }

    if found.is_empty() {
        bail!("no cgroup hierarchy has a freezer");
    }
    Ok(found)
}

impl Cgroup {
    /// Creates the cgroup, unless it exists. It is named after a temporary folder, which is unique.
    pub(crate) fn new(hierarchy: &Path, folder: &Path) -> Result<Self> {
        let name = folder.file_name().context("the folder has no name")?;
        let path = hierarchy.join(format!("skep-test-{}", name.display()));
        fs::create_dir_all(&path)?;
        Ok(Self { path })
    }

    /// Returns a command that enters the cgroup before it runs the program.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]);
        command.arg(&self.path).arg(program);
        command
    }

    pub(crate) fn kill_processes(&self) -> Result<()> {
        for _ in 0..6000 {
            let listed = fs::read_to_string(self.path.join("cgroup.procs"))?;
            if listed.is_empty() {
                return Ok(());
            }

            for line in listed.lines() {
                let pid = Pid::from_raw(line.parse()?).context("a process has no ID")?;
                match rustix::process::kill_process(pid, Signal::KILL) {
                    Err(rustix::io::Errno::SRCH) => {}
                    result => result?,
                }
            }

            // In version 1, a frozen process does not die.
            let state = self.path.join("freezer.state");
            if state.exists() {
                fs::write(state, "THAWED")?;
            }
            thread::sleep(Duration::from_millis(10));
        }
        bail!("the processes of {} do not end", self.path.display())
    }

    fn remove(&self) -> Result<()> {
        self.kill_processes()?;

        // The last thread of a process can still be in the cgroup.
        for _ in 0..1000 {
            if fs::remove_dir(&self.path).is_ok() {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(10));
        }
        bail!("it is still in use")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            eprintln!("cannot remove {}: {error}", self.path.display());
        }
    }
}
