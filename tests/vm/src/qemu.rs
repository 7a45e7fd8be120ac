//! Starts and kills QEMU. All that identifies a machine is in its folder, so that a later run can
//! take it over.
//!
//! A machine has two network cards. The first one is on an Ethernet of all machines, whose frames
//! travel as multicast on the loopback device. The second one only passes SSH in, and requests to
//! the test's web server out.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::command::run;
use crate::lab::wait_for;
use crate::options::{Lifetime, Settings};
use crate::platform::Architecture;
use crate::web;

/// Kernel options that omit work which is slow in an emulator, and a check of the timer that fails
/// if the emulator gets little CPU time.
const FOR_EMULATION: &str = "mitigations=off norandmaps init_on_alloc=0 cryptomgr.notests \
    lsm=apparmor systemd.ssh_auto=no no_timer_check";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acceleration {
    IfAvailable,
    Never,
}

#[derive(Debug)]
pub(crate) struct Qemu {
    pub(crate) folder: PathBuf,
    /// A folder of the cache.
    pub(crate) disk: PathBuf,
    pub(crate) architecture: Architecture,
    pub(crate) memory_mebibytes: u32,
    pub(crate) host_name: String,
    /// The disk derives the address from it.
    pub(crate) number: usize,
    pub(crate) ethernet_port: u16,
    pub(crate) ssh_port: u16,
}

impl Qemu {
    /// The machine writes to a file of its own, on top of the cached disk. With hard links, it keeps
    /// that version of the disk if the cache gets a new one.
    pub(crate) fn create_disk(&self) {
        for file in ["disk.img", "vmlinuz", "initrd.img"] {
            let linked = fs::hard_link(self.disk.join(file), self.folder.join(file));
            linked.expect("the folder is writable");
        }

        let mut create = Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b", "disk.img"]);
        run(create.arg("disk.qcow2").current_dir(&self.folder)).ok();
    }

    /// Only the main thread may call this, because the kernel kills QEMU when the caller ends.
    pub(crate) fn start(&self, settings: &Settings) {
        let mut qemu = Command::new("setpriv");
        match settings.lifetime {
            Lifetime::Run => qemu.args(["--pdeathsig", "KILL"]),
            // Ctrl-C must not reach it.
            Lifetime::Keep => qemu.process_group(0),
        };

        self.add_processor(&mut qemu, settings.acceleration);
        self.add_system(&mut qemu);
        self.add_network(&mut qemu, &settings.web_root());

        let log = File::create(self.folder.join("qemu.log")).expect("the folder is writable");
        let mut child = qemu
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("setpriv from util-linux starts");
        fs::write(self.folder.join("pid"), child.id().to_string()).expect("the folder is writable");
        std::thread::spawn(move || child.wait());
    }

    fn add_processor(&self, qemu: &mut Command, acceleration: Acceleration) {
        // The ARM processors are those of the oldest boards that skep supports: Pi 3 and Pi 2.
        let [program, board, emulated] = match self.architecture {
            Architecture::Amd64 => ["qemu-system-x86_64", "q35", "qemu64"],
            Architecture::Arm64 => ["qemu-system-aarch64", "virt,gic-version=max", "cortex-a53"],
            Architecture::Armhf => ["qemu-system-arm", "virt", "cortex-a7"],
        };
        qemu.args([program, "-nodefaults", "-display", "none"]);
        qemu.args(["-machine", board, "-smp", "1"]);
        qemu.args(["-m", &self.memory_mebibytes.to_string()]);

        if acceleration == Acceleration::IfAvailable && has_kvm(self.architecture) {
            qemu.args(["-accel", "kvm", "-cpu", "host"]);
        } else {
            qemu.args(["-accel", "tcg,tb-size=512", "-cpu", emulated]);
        }
    }

    fn add_system(&self, qemu: &mut Command) {
        let console = match self.architecture {
            Architecture::Amd64 => "ttyS0",
            Architecture::Arm64 | Architecture::Armhf => "ttyAMA0",
        };
        let options = format!(
            "root=/dev/vda rw quiet net.ifnames=0 console={console} systemd.hostname={} {FOR_EMULATION}",
            self.host_name
        );
        qemu.args(["-kernel", "vmlinuz", "-initrd", "initrd.img"]);
        qemu.args(["-append", &options]);

        // Killing QEMU loses the machine's page cache, and the mapping of newly written blocks,
        // which QEMU has in memory until the machine flushes its disk. `unsafe` only omits the sync
        // on this computer, which keeps its power. The scenario `power-cut` checks both sides.
        qemu.args(["-drive", "file=disk.qcow2,if=virtio,cache=unsafe"]);
        qemu.args(["-device", "virtio-rng-pci"]);
        qemu.args(["-chardev", "file,id=console,path=console.log,append=on"]);
        qemu.args(["-serial", "chardev:console"]);
    }

    fn add_network(&self, qemu: &mut Command, web_root: &Path) {
        let ethernet = format!(
            "socket,id=lan,mcast=239.255.73.73:{},localaddr=127.0.0.1",
            self.ethernet_port
        );
        let card = "virtio-net-pci,romfile=";
        let first_card = format!("{card},netdev=lan,mac=52:54:00:00:01:0{}", self.number);
        qemu.args(["-netdev", &ethernet, "-device", &first_card]);

        let to_test = format!(
            "user,id=test,restrict=on,ipv6=off,net=198.51.100.0/24,\
             hostfwd=tcp:127.0.0.1:{}-198.51.100.15:22,guestfwd=tcp:{}:80-cmd:{}",
            self.ssh_port,
            web::ADDRESS,
            web::command(web_root).replace(',', ",,"),
        );
        let second_card = format!("{card},netdev=test,mac=52:54:00:00:02:01");
        qemu.args(["-netdev", &to_test, "-device", &second_card]);
    }
}

fn has_kvm(architecture: Architecture) -> bool {
    let is_native = match architecture {
        Architecture::Amd64 => cfg!(target_arch = "x86_64"),
        Architecture::Arm64 => cfg!(target_arch = "aarch64"),
        Architecture::Armhf => false,
    };
    // Some clouds offer KVM through PVM, which runs only guests with a special kernel.
    let is_paravirtual = Path::new("/sys/module/kvm_pvm").exists();

    is_native && !is_paravirtual && File::options().write(true).open("/dev/kvm").is_ok()
}

pub(crate) fn is_running(folder: &Path) -> bool {
    process_id(folder).is_some()
}

/// For the machine, this is a power cut.
pub(crate) fn kill(folder: &Path) {
    if let Some(id) = process_id(folder) {
        run(Command::new("sh").args(["-c", &format!("kill -KILL {id}")]));
        // The files are closed, and the ports are free, only when the last thread has ended.
        let process = Path::new("/proc").join(&id);
        let threads = || fs::read_dir(process.join("task")).map_or(0, Iterator::count);
        wait_for("QEMU has ended", || !is_running(folder) && threads() <= 1);
    }
}

/// Checks the working directory, because another process may have the stored ID by now.
fn process_id(folder: &Path) -> Option<String> {
    let id = fs::read_to_string(folder.join("pid")).ok()?;
    let directory = fs::read_link(format!("/proc/{id}/cwd")).ok()?;
    (directory == folder).then_some(id)
}
