//! Runs a program from `deploy/dev/copier-workloads` in a cgroup, and checks copies of its data.
//!
//! Each of those programs takes a verb, a folder and the size of the data in megabytes:
//!
//! - `create` fills the folder.
//! - `run` commits until it is killed. It prints the number of each acknowledged commit.
//! - `check` fails if the data is inconsistent, and otherwise prints the number of its last commit.

use super::cgroup::Cgroup;
use anyhow::{Context, Result, bail, ensure};
use copier::{CgroupFreezer, Pause, PauseError};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) struct Workload {
    /// The number of the last commit that was acknowledged before the last pause.
    pub(crate) acknowledged_in_pause: u64,
    program: PathBuf,
    megabytes: String,
    output: PathBuf,
    freezer: CgroupFreezer,
    cgroup: Cgroup,
    process: Child,
}

impl Workload {
    pub(crate) fn start(name: &str, megabytes: u32, volume: &Path, cgroup: Cgroup) -> Result<Self> {
        let programs = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../deploy/dev/copier-workloads"
        );
        let program = Path::new(programs).join(name);
        let megabytes = megabytes.to_string();
        run(cgroup
            .command(&program)
            .arg("create")
            .arg(volume)
            .arg(&megabytes))?;

        let output = volume.with_extension("acknowledged");
        let process = cgroup
            .command(&program)
            .arg("run")
            .arg(volume)
            .arg(&megabytes)
            .stdout(File::create(&output)?)
            .spawn()?;

        Ok(Self {
            acknowledged_in_pause: 0,
            program,
            megabytes,
            output,
            freezer: CgroupFreezer::new([cgroup.path.clone()], volume.with_extension("frozen")),
            cgroup,
            process,
        })
    }

    /// Waits for a commit after the last pause, which also shows that the workload was thawed.
    pub(crate) fn wait_for_commit(&mut self) -> Result<u64> {
        for _ in 0..12_000 {
            ensure!(self.process.try_wait()?.is_none(), "the workload has ended");

            let acknowledged = self.acknowledged();
            if acknowledged > self.acknowledged_in_pause + 1 {
                return Ok(acknowledged);
            }
            thread::sleep(Duration::from_millis(10));
        }
        bail!("the workload does not commit")
    }

    /// Fails unless the copy is consistent and has the acknowledged commit. It changes the copy.
    pub(crate) fn check(&self, copy: &Path, acknowledged: u64) -> Result<()> {
        let mut command = Command::new(&self.program);
        let printed = run(command.arg("check").arg(copy).arg(&self.megabytes))?;

        let found: u64 = printed.trim().parse().context(printed)?;
        ensure!(
            found >= acknowledged,
            "the copy has {found} of {acknowledged} commits"
        );
        Ok(())
    }

    fn acknowledged(&self) -> u64 {
        let text = fs::read_to_string(&self.output).expect("the file was created at the start");
        let numbers = text.lines().filter_map(|it| it.parse().ok());
        numbers.max().unwrap_or(0)
    }
}

impl Pause for Workload {
    fn freeze(&mut self, deadline: Instant) -> Result<(), PauseError> {
        self.freezer.freeze(deadline)?;
        self.acknowledged_in_pause = self.acknowledged();
        Ok(())
    }

    fn thaw(&mut self) -> Result<(), PauseError> {
        self.freezer.thaw()
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        // The process may not have entered the cgroup yet. The cgroup reports what remains.
        drop(self.process.kill());
        drop(self.cgroup.kill_processes());
        drop(self.process.wait());
    }
}

/// Returns the output of a command that must succeed.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{} ({})",
        errors.trim(),
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}
