//! The files that the agent and its watchdog share: the time of the last grant, and the state and
//! the lease of each registered container. They are on a tmpfs, so a reboot removes them.

use agent_core::{container::ContainerId, lease::BootTime, leased_state::LeasedState};
use runtime::files;
use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

const GRANT_FILE: &str = "granted";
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

fn length_file(container: &ContainerId) -> String {
    format!("{container}.length")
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

    pub(super) fn granted_at(&self) -> Option<BootTime> {
        let nanos = u64::from_le_bytes(self.read(GRANT_FILE)?);
        (nanos > 0).then_some(BootTime(nanos))
    }

    pub(super) fn set_granted_at(&self, time: Option<BootTime>) -> io::Result<()> {
        self.write(GRANT_FILE, &time.unwrap_or_default().0.to_le_bytes())
    }

    /// Returns the length of the lease of each registered container.
    pub(super) fn lengths(&self) -> BTreeMap<ContainerId, Duration> {
        let with_length = |container| {
            let millis = u64::from_le_bytes(self.read(&length_file(&container))?);
            Some((container, Duration::from_millis(millis)))
        };
        self.entries().into_keys().filter_map(with_length).collect()
    }

    /// This must precede [`Register::insert`].
    pub(super) fn set_length(&self, container: &ContainerId, length: Duration) -> io::Result<()> {
        self.write(
            &length_file(container),
            &common::time::millis(length).to_le_bytes(),
        )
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

    pub(super) fn insert(&self, container: &ContainerId, state: LeasedState) -> io::Result<()> {
        self.make_folder()?;
        File::create(self.file(container, state)).map(drop)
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
        let states = STATES.map(|it| self.file(container, it));
        let length = self.folder.join(length_file(container));

        for file in states.iter().chain([&length]) {
            let removed = std::fs::remove_file(file);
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
    fn containers_and_leases_round_trip() {
        let folder = tempfile::tempdir().unwrap();
        let register = Register::at(folder.path().join("fence/1"));
        assert_eq!(
            (register.granted_at(), register.entries()),
            (None, BTreeMap::new())
        );
        register.set_granted_at(Some(BootTime(1 << 40))).unwrap();
        register.set_granted_at(Some(BootTime(7))).unwrap();
        assert_eq!(register.granted_at(), Some(BootTime(7)));
        let id = ContainerId("c1".to_owned());
        register.set_length(&id, Duration::from_secs(118)).unwrap();
        register.insert(&id, LeasedState::Starting).unwrap();
        assert_eq!(register.lengths()[&id].as_secs(), 118);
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
