//! A card is a file system of its own for a host. It can be full, and a power cut drops what is not
//! synced. The disks of other hosts are folders of this machine, which lose nothing.

use super::command::{Output, run};
use super::names::HostNames;
use super::{Host, poll};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// In the folder of a host, this file has the file system.
pub const CARD_FILE: &str = "card.img";
/// Unless the host's folder has this file, the next boot removes what the host inherits from this
/// machine, including `/var/lib/skep`.
const BOOTED_FILE: &str = "booted";
const RELEASE_LIMIT: Duration = Duration::from_secs(30);

/// `EXT4_IOC_SHUTDOWN` with `NOLOGFLUSH` stops all writes at once, also those of the journal.
const SHUT_DOWN: &str = "import fcntl, os, struct
fcntl.ioctl(os.open('/var/lib/docker', os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";

impl Host {
    /// Replaces all files of a host that is off with an empty card.
    pub fn insert_new_card(&self, mebibytes: u32) {
        wait_until_released(&self.names);

        let booted = self.names.folder.join(BOOTED_FILE).display().to_string();
        run(&[
            "rm",
            "-f",
            &file(&self.names).display().to_string(),
            &booted,
        ])
        .ok();
        create(&self.names, mebibytes);
    }

    /// Replaces the card of a host that is off with an image of a card that has booted.
    pub fn insert_card_image(&self, image: &Path) {
        wait_until_released(&self.names);

        let [from, to] = [image, &file(&self.names)].map(|it| it.display().to_string());
        run(&["cp", "--sparse=always", &from, &to]).ok();
        std::fs::write(self.names.folder.join(BOOTED_FILE), "").expect("the folder is writable");
    }

    /// Runs a script at the top of the host's card, even while the host is off.
    pub fn on_card(&self, script: &str) -> Output {
        let folder = self.names.folder.display();
        if self.is_on() {
            return self.run(&["sh", "-ec", &format!("cd {folder}/card; {script}")]);
        }

        wait_until_released(&self.names);
        let script = format!("cd {folder}; mount -o loop {CARD_FILE} card; cd card; {script}");
        let output = run(&["unshare", "--mount", "sh", "-ec", &script]);
        wait_until_released(&self.names);
        output
    }
}

pub(super) fn create(names: &HostNames, mebibytes: u32) {
    std::fs::create_dir_all(&names.folder).expect("the test can write to the lab's folder");

    // Root would otherwise have a reserve, and all programs of a host are root.
    let file = file(names).display().to_string();
    let size = format!("{mebibytes}M");
    run(&["mke2fs", "-q", "-t", "ext4", "-m", "0", &file, &size]).ok();
}

pub(super) fn drop_unsynced_data(host: &Host) {
    if file(&host.names).exists() {
        host.run(&["python3", "-c", SHUT_DOWN]).ok();
    }
}

/// Until the kernel has released the card, a new mount would get the stopped file system again.
pub(super) fn wait_until_released(names: &HostNames) {
    let file = file(names);
    if !file.exists() {
        return;
    }

    let list = ["losetup", "--associated", &file.display().to_string()];
    let is_released = poll(RELEASE_LIMIT, || run(&list).ok().is_empty());
    assert!(is_released, "the card of {} is in use", names.hostname);
}

fn file(names: &HostNames) -> PathBuf {
    names.folder.join(CARD_FILE)
}
