//! The files that the agent and its watchdog share: the state of each registered container, and
//! the deadline of the lease. They are on a tmpfs, so a reboot removes them.

use agent_core::{container::ContainerId, lease::BootTime, leased_state::LeasedState};
use runtime::files;
use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

const DEADLINE_FILE: &str = "lease";
const WATCHDOG_FILE: &str = "watchdog";

/// All states, in the order of their transitions.
const STATES: [LeasedState; 4] = [
    LeasedState::Starting,
    LeasedState::Running,
    LeasedState::KilledByWatchdog,
    LeasedState::StartPrevented,
];

/// Returns the suffix of a container's file. It is part of the file format: during an upgrade, the
/// agent and its watchdog have different versions.
fn suffix(state: LeasedState) -> &'static str {
    match state {
        LeasedState::Starting => "starting",
        LeasedState::Running => "running",
        LeasedState::KilledByWatchdog => "halted",
        LeasedState::StartPrevented => "barred",
    }
}

#[derive(Debug, Clone)]
pub(super) struct Register {
    folder: PathBuf,
}

impl Register {
    pub(super) fn at(folder: PathBuf) -> Register {
        Register { folder }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    fn file(&self, container: &ContainerId, state: LeasedState) -> PathBuf {
        self.folder.join(format!("{container}.{}", suffix(state)))
    }

    fn make_folder(&self) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)
    }

    /// Returns zero if no deadline was ever written.
    pub(super) fn deadline(&self) -> BootTime {
        BootTime(self.read(DEADLINE_FILE).map_or(0, u64::from_le_bytes))
    }

    pub(super) fn set_deadline(&self, deadline: BootTime) -> io::Result<()> {
        self.write(DEADLINE_FILE, &deadline.0.to_le_bytes())
    }

    /// Stores the process ID of the newest watchdog.
    pub(super) fn claim(&self, process: u32) -> io::Result<()> {
        self.write(WATCHDOG_FILE, &process.to_le_bytes())
    }

    pub(super) fn claimed_by(&self) -> Option<u32> {
        self.read(WATCHDOG_FILE).map(u32::from_le_bytes)
    }

    fn read<const BYTES: usize>(&self, name: &str) -> Option<[u8; BYTES]> {
        let mut file = File::open(self.folder.join(name)).ok()?;
        let mut number = [0; BYTES];
        file.read_exact(&mut number).ok()?;
        Some(number)
    }

    /// The write is atomic, because the value has at most eight bytes and lies within a page.
    fn write(&self, name: &str, number: &[u8]) -> io::Result<()> {
        self.make_folder()?;
        let path = self.folder.join(name);
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path)?;
        file.write_all_at(number, 0)
    }

    pub(super) fn entries(&self) -> BTreeMap<ContainerId, LeasedState> {
        let Ok(entries) = std::fs::read_dir(&self.folder) else {
            return BTreeMap::new();
        };

        let names = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let read = |name: String| {
            let (id, suffix_found) = name.rsplit_once('.')?;
            let state = STATES.into_iter().find(|it| suffix(*it) == suffix_found)?;
            Some((ContainerId(id.to_owned()), state))
        };
        names.filter_map(read).collect()
    }

    pub(super) fn insert(&self, container: &ContainerId) -> io::Result<()> {
        self.make_folder()?;
        File::create(self.file(container, LeasedState::Starting)).map(drop)
    }

    /// Returns false if the container was not in the state `from`.
    pub(super) fn transition(
        &self,
        container: &ContainerId,
        from: LeasedState,
        to: LeasedState,
    ) -> bool {
        std::fs::rename(self.file(container, from), self.file(container, to)).is_ok()
    }

    /// States never go back, so this order finds the state even during a transition.
    pub(super) fn state_of(&self, container: &ContainerId) -> Option<LeasedState> {
        STATES
            .into_iter()
            .find(|it| self.file(container, *it).exists())
    }

    pub(super) fn remove(&self, container: &ContainerId) {
        for state in STATES {
            let removed = std::fs::remove_file(self.file(container, state));
            if let Err(error) = files::if_exists(removed) {
                tracing::warn!(%error, %container, "cannot unregister a stopped container");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_and_deadline_round_trip() {
        let folder = tempfile::tempdir().unwrap();
        let register = Register::at(folder.path().join("fence/1"));
        assert_eq!(
            (register.deadline(), register.entries()),
            (BootTime(0), BTreeMap::new())
        );
        register.set_deadline(BootTime(1 << 40)).unwrap();
        register.set_deadline(BootTime(7)).unwrap();
        assert_eq!(register.deadline(), BootTime(7));
        let id = ContainerId("c1".to_owned());
        register.insert(&id).unwrap();
        assert!(register.transition(&id, LeasedState::Starting, LeasedState::Running));
        assert_eq!(
            register.entries(),
            BTreeMap::from([(id.clone(), LeasedState::Running)])
        );
        // The first transition wins.
        assert!(register.transition(&id, LeasedState::Running, LeasedState::KilledByWatchdog));
        assert!(!register.transition(&id, LeasedState::Starting, LeasedState::Running));
        assert_eq!(register.state_of(&id), Some(LeasedState::KilledByWatchdog));
        register.claim(7).unwrap();
        register.claim(8).unwrap();
        assert_eq!(register.claimed_by(), Some(8));
        register.remove(&id);
        assert_eq!(
            (register.state_of(&id), register.entries()),
            (None, BTreeMap::new())
        );
    }
}
