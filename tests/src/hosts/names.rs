//! The names of a lab's namespaces, interfaces and folders, and its addresses.
//!
//! All are derived from the lab's name, so that a later run finds the remains of a crashed one.

use std::path::PathBuf;

use super::command::binary;

/// The prefix of the network namespaces and control groups of all labs.
pub(super) const PREFIX: &str = "sklab";
/// The folder for the hosts' disks. It must support overlayfs, unlike some tmpfs and container file
/// systems, and must be outside the directories that each host copies.
const FOLDER_DEFAULT: &str = "/var/tmp";
const FOLDER_PREFIX: &str = "skep-lab.";
/// For the switch's own address, which `Lab::run_outside` uses.
const SWITCH_ADDRESS_LAST_BYTE: usize = 254;
const HOSTS_MAX: usize = 200;

#[derive(Clone, Debug)]
pub(super) struct LabNames {
    name: String,
    /// Labs that run at the same time must have different prefixes.
    prefix: String,
    subnet: String,
}

impl LabNames {
    pub(super) fn new(name: &str) -> LabNames {
        assert!(
            name.bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-'),
            "invalid lab name {name:?}: use only lower-case letters, digits and -"
        );
        let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
        let [first, second, third, ..] = digest.as_ref() else {
            unreachable!("SHA-256 has 32 bytes")
        };
        LabNames {
            name: name.to_owned(),
            prefix: format!("{PREFIX}{first:02x}{second:02x}{third:02x}"),
            // Only used in the lab's namespaces. Must not overlap with Docker's 172.*.
            subnet: format!("10.{}.{second}", first | 0x80),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn folder(&self) -> PathBuf {
        base_folder().join(format!("{FOLDER_PREFIX}{}", self.name))
    }

    /// The network namespace of the bridge.
    pub(super) fn switch_namespace(&self) -> String {
        format!("{}sw", self.prefix)
    }

    pub(super) fn switch_address(&self) -> String {
        format!("{}.{SWITCH_ADDRESS_LAST_BYTE}/24", self.subnet)
    }

    /// The prefix of this lab's namespaces and control groups.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn host(&self, index: usize) -> HostNames {
        assert!(
            (1..=HOSTS_MAX).contains(&index),
            "a lab has 1 to {HOSTS_MAX} hosts"
        );
        HostNames {
            index,
            hostname: format!("rasp{index}"),
            namespace: format!("{}{index}", self.prefix),
            port: format!("port{index}"),
            mac: format!("02:73:6b:00:00:{index:02x}"),
            address: format!("{}.{index}", self.subnet),
            folder: self.folder().join(format!("rasp{index}")),
        }
    }

    /// The content of `/etc/hosts` on every host.
    pub(super) fn hosts_file(&self, hosts: usize) -> String {
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for host in (1..=hosts).map(|index| self.host(index)) {
            text.push_str(&format!("{} {}\n", host.address, host.hostname));
        }
        text
    }
}

#[derive(Clone, Debug)]
pub(super) struct HostNames {
    pub(super) index: usize,
    pub(super) hostname: String,
    /// Also the name of its control group.
    pub(super) namespace: String,
    /// The switch's interface for this host. The host's interface is `eth0`.
    pub(super) port: String,
    pub(super) mac: String,
    pub(super) address: String,
    pub(super) folder: PathBuf,
}

impl HostNames {
    pub(super) fn engine_socket(&self) -> PathBuf {
        self.folder.join("docker.sock")
    }

    /// The host's `/var/lib/docker`.
    pub(super) fn engine_folder(&self) -> PathBuf {
        self.folder.join("docker")
    }

    /// The host's first process writes its process ID outside the host to this file when it is
    /// ready.
    pub(super) fn ready_file(&self) -> PathBuf {
        self.folder.join("ready")
    }

    pub(super) fn log(&self, program: &str) -> PathBuf {
        self.folder.join(format!("{program}.log"))
    }

    pub(super) fn namespace_file(&self) -> PathBuf {
        PathBuf::from("/run/netns").join(&self.namespace)
    }

    /// The command that creates the namespaces of a host and then becomes its first process.
    pub(super) fn boot_command(&self) -> Vec<String> {
        let mut words: Vec<String> = vec!["nsenter".to_owned()];
        words.push(format!("--net={}", self.namespace_file().display()));
        words.extend(
            [
                "unshare",
                "--mount",
                "--uts",
                "--ipc",
                "--pid",
                "--fork",
                "--kill-child",
            ]
            .map(str::to_owned),
        );
        words.push(binary("labhost").display().to_string());
        words.extend([
            "boot".to_owned(),
            self.hostname.clone(),
            self.index.to_string(),
        ]);
        words.push(self.folder.display().to_string());
        words
    }
}

/// The names and folders of all existing labs.
pub(super) fn existing_labs() -> Vec<(String, PathBuf)> {
    let Ok(entries) = std::fs::read_dir(base_folder()) else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let name = entry
                .file_name()
                .to_str()?
                .strip_prefix(FOLDER_PREFIX)?
                .to_owned();
            Some((name, entry.path()))
        })
        .collect()
}

fn base_folder() -> PathBuf {
    std::env::var_os("SKEP_LAB_DIR").map_or_else(|| PathBuf::from(FOLDER_DEFAULT), PathBuf::from)
}
