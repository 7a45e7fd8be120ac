//! A set of virtual machines on one Ethernet. All functions panic if something fails.

use std::fs::{self, File};
use std::io::Read;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::disk::{self, Engine};
use crate::machine::Machine;
use crate::options::{Lifetime, Settings};
use crate::platform::Platform;
use crate::qemu::{self, Qemu};

/// For each command and each wait. Longer than an emulator on a busy computer needs.
pub(crate) const LIMIT: Duration = Duration::from_secs(600);
/// A check costs an emulated machine much of its only processor.
const POLL_PERIOD: Duration = Duration::from_secs(2);

/// Which machines a lab has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) name: &'static str,
    /// They are called `rasp1`, `rasp2` and so on. The disks have addresses for three.
    pub(crate) machines: usize,
    pub(crate) engine: Engine,
    /// Whether a scenario can use the machines after another one.
    pub(crate) is_shared: bool,
    /// Whether `rasp2` must have the same kind of processor as `rasp1`, as for a standby. On a mixed
    /// platform, it then gets the system of `rasp1`.
    pub(crate) needs_same_processor: bool,
}

#[derive(Debug)]
pub(crate) struct Lab<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) platform: &'static Platform,
    pub(crate) layout: Layout,
    pub(crate) machines: Vec<Machine>,
    folder: PathBuf,
}

impl<'a> Lab<'a> {
    /// Takes over the machines that an earlier run has kept, or else creates them. They are not
    /// started yet.
    pub(crate) fn open(
        settings: &'a Settings,
        platform: &'static Platform,
        layout: Layout,
    ) -> Lab<'a> {
        let name = format!("{}-{}", platform.name, layout.name);
        let folder = settings.labs().join(name);
        let was_kept = folder.join("keep").exists();
        if !(was_kept && layout.is_shared) {
            remove(&folder);
        }
        fs::create_dir_all(&folder).expect("the cache is writable");
        if settings.lifetime == Lifetime::Keep {
            fs::write(folder.join("keep"), "").expect("the folder is writable");
        }

        let mut lab = Lab {
            settings,
            platform,
            layout,
            machines: Vec::new(),
            folder,
        };
        for number in 1..=layout.machines {
            let machine = lab.create_machine(number);
            lab.machines.push(machine);
        }
        lab.write_ssh_config();
        lab
    }

    fn create_machine(&self, number: usize) -> Machine {
        let host_name = format!("rasp{number}");
        let system = match number {
            2 if self.layout.needs_same_processor && self.platform.is_mixed() => {
                self.platform.first
            }
            2 => self.platform.second,
            _ => self.platform.first,
        };
        let ethernet_port = self.remember("ethernet-port", free_udp_port);
        let ssh_port = self.remember(&format!("{host_name}-ssh-port"), free_tcp_port);

        let qemu = Qemu {
            folder: self.folder.join(&host_name),
            disk: disk::ensure(&self.settings.cache, system, self.layout.engine),
            architecture: system.architecture,
            memory_mebibytes: self.platform.memory_mebibytes(),
            host_name,
            number,
            ethernet_port: ethernet_port.parse().expect("it is a port"),
            ssh_port: ssh_port.parse().expect("it is a port"),
        };
        if !qemu.folder.exists() {
            fs::create_dir(&qemu.folder).expect("the folder is writable");
            qemu.create_disk();
        }

        Machine {
            qemu,
            lab: self.folder.clone(),
            password: self.remember("password", random_text),
        }
    }

    fn write_ssh_config(&self) {
        let mut config = String::new();
        for machine in &self.machines {
            config += &format!("Host {}\nPort {}\n", machine.name(), machine.qemu.ssh_port);
        }

        let key = disk::key(&self.settings.cache);
        config += &format!(
            "Host *\nHostName 127.0.0.1\nUser root\nIdentityFile \"{}\"\nIdentitiesOnly yes\n\
             BatchMode yes\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n\
             LogLevel ERROR\nConnectTimeout 30\nServerAliveInterval 20\n",
            key.display()
        );
        fs::write(self.ssh_config(), config).expect("the folder is writable");
    }

    pub(crate) fn ssh_config(&self) -> PathBuf {
        self.folder.join("ssh_config")
    }

    /// Computes a value once in the life of the machines, which may be longer than this run.
    pub(crate) fn remember(&self, name: &str, compute: impl FnOnce() -> String) -> String {
        let path = self.folder.join(name);
        fs::read_to_string(&path).unwrap_or_else(|_| {
            let value = compute();
            fs::write(&path, &value).expect("the folder is writable");
            value
        })
    }

    /// Starts the machines that are off, and waits until all have booted.
    pub(crate) fn power_on(&self) {
        for machine in &self.machines {
            if !qemu::is_running(&machine.qemu.folder) {
                machine.qemu.start(self.settings);
            }
        }

        for machine in &self.machines {
            machine.wait_booted();
            self.remember(&format!("{}-has-password", machine.name()), || {
                machine.set_password();
                String::new()
            });
        }
    }

    pub(crate) fn save_logs(&self, destination: &Path) {
        fs::create_dir_all(destination).expect("the cache is writable");
        for machine in &self.machines {
            machine.save_logs(destination);
        }

        let commands = fs::read(self.folder.join("commands.log")).unwrap_or_default();
        fs::write(destination.join("commands.log"), commands).expect("the folder is writable");
    }
}

impl Drop for Lab<'_> {
    fn drop(&mut self) {
        match self.settings.lifetime {
            Lifetime::Run => remove(&self.folder),
            Lifetime::Keep => println!("kept: ssh -F {} rasp1", self.ssh_config().display()),
        }
    }
}

/// Stops the machines of the lab in a folder, and deletes their disks.
pub(crate) fn remove(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else {
        return;
    };
    for entry in entries.flatten() {
        qemu::kill(&entry.path());
    }
    fs::remove_dir_all(folder).expect("the cache is writable");
}

#[track_caller]
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(POLL_PERIOD);
    }
}

pub(crate) fn random_text() -> String {
    let mut bytes = [0; 8];
    let read = File::open("/dev/urandom").and_then(|mut it| it.read_exact(&mut bytes));
    read.expect("Linux has this device");
    format!("{:016x}", u64::from_le_bytes(bytes))
}

fn free_tcp_port() -> String {
    let address = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    address.expect("a port is free").port().to_string()
}

fn free_udp_port() -> String {
    let address = UdpSocket::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    address.expect("a port is free").port().to_string()
}
