//! The first process of a simulated host. Also removes labs whose tests were killed.
//!
//! `labhost boot HOSTNAME NUMBER FOLDER` runs in new namespaces. It sets up the host's disk, `/run`
//! and name, reports that it is ready, and reaps orphaned processes until its input is closed. When
//! it ends, the kernel kills all other processes of the host, like a power cut. `labhost sweep`
//! removes all labs whose test process has ended.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, bail, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use tests::hosts::CARD_FILE;

/// Each host has a copy-on-write version of these directories. Not of all of `/var`: the copies are
/// in `/var/tmp`, and the kernel does not mount an overlay on a parent of its own files.
const PRIVATE: [&str; 9] = [
    "/etc",
    "/root",
    "/home",
    "/opt",
    "/srv",
    "/usr/local",
    "/var/lib",
    "/var/log",
    "/var/spool",
];
/// A typed `None` for the mount options.
const NO_DATA: Option<&str> = None;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match words[..] {
        ["boot", hostname, number, folder] => boot(hostname, number, Path::new(folder)),
        ["sweep"] => {
            tests::hosts::sweep_orphans();
            Ok(())
        }
        _ => Err(anyhow::anyhow!(
            "usage: labhost boot HOSTNAME NUMBER FOLDER | labhost sweep"
        )),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("labhost: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn boot(hostname: &str, number: &str, folder: &Path) -> anyhow::Result<()> {
    // `/proc` is still the machine's, where this process has another ID.
    let outer_process_id = fs::read_link("/proc/self").context("/proc")?;
    if std::process::id() != 1 {
        bail!("boot must run as the first process of a PID namespace");
    }
    nix::unistd::sethostname(hostname).context("the host's name")?;
    mount_kernel_views(folder)?;
    mount_run()?;
    mount_disk(&mount_card(folder)?)?;
    write_identity(hostname, number, folder)?;
    let mut children_ended = SigSet::empty();
    children_ended.add(Signal::SIGCHLD);
    // Before the thread starts, because all threads must block the signal.
    children_ended.thread_block().context("signals")?;
    std::thread::spawn(move || reap_children(&children_ended));
    let ready = folder.join("ready.new");
    fs::write(&ready, outer_process_id.display().to_string())?;
    fs::rename(&ready, folder.join("ready"))?;
    // The pipe is empty, and closes when the test process ends.
    std::io::stdin()
        .read_to_end(&mut Vec::new())
        .context("input")?;
    Ok(())
}

/// Mounts `/proc` and `/sys` for the new namespaces, with the machine's control groups.
fn mount_kernel_views(folder: &Path) -> anyhow::Result<()> {
    const GROUPS: &str = "/sys/fs/cgroup";
    mount_new("proc", Path::new("/proc"), NO_DATA)?;
    // The new `/sys` hides the old one, so the control groups are mounted elsewhere meanwhile.
    let temporary = create_folder(folder.join("cgroup"))?;
    let bind = MsFlags::MS_BIND | MsFlags::MS_REC;
    mount(Some(GROUPS), &temporary, NO_DATA, bind, NO_DATA).context("control groups")?;
    mount_new("sysfs", Path::new("/sys"), NO_DATA)?;
    mount(Some(&temporary), GROUPS, NO_DATA, bind, NO_DATA).context("control groups")?;
    umount2(&temporary, MntFlags::MNT_DETACH).context("control groups")
}

/// `/run` must be empty after a power cut.
fn mount_run() -> anyhow::Result<()> {
    mount_new("tmpfs", Path::new("/run"), Some("mode=755"))?;
    create_folder(PathBuf::from("/run/lock"))?;
    Ok(())
}

/// Returns the folder with the host's files. The mount of a card ends with the host.
fn mount_card(folder: &Path) -> anyhow::Result<PathBuf> {
    let card = folder.join(CARD_FILE);
    if !card.exists() {
        return Ok(folder.to_owned());
    }

    let target = create_folder(folder.join("card"))?;
    let mut command = Command::new("mount");
    command.args(["-o", "loop"]).arg(card).arg(&target);
    ensure!(command.status()?.success(), "cannot mount the card");
    Ok(target)
}

fn mount_disk(folder: &Path) -> anyhow::Result<()> {
    for path in PRIVATE.iter().filter(|path| Path::new(path).is_dir()) {
        let layer = folder.join("disk").join(path.trim_start_matches('/'));
        let upper = create_folder(layer.join("upper"))?;
        let work = create_folder(layer.join("work"))?;
        let options = format!(
            "lowerdir={path},upperdir={},workdir={}",
            upper.display(),
            work.display()
        );
        mount_new("overlay", Path::new(path), Some(&options))?;
    }

    // The engine cannot use an overlay for its own overlays. And on a card, the files of an overlay
    // seem to be on another file system than their folders, which bind mounts with data must avoid.
    for name in ["docker", "data"] {
        let data = create_folder(folder.join(name))?;
        let target = create_folder(Path::new("/var/lib").join(name))?;
        mount(Some(&data), &target, NO_DATA, MsFlags::MS_BIND, NO_DATA).context("the real disk")?;
    }
    Ok(())
}

fn write_identity(hostname: &str, number: &str, folder: &Path) -> anyhow::Result<()> {
    let number: u32 = number.parse().context("the host's number")?;
    replace("/etc/hostname", &format!("{hostname}\n"))?;
    replace(
        "/etc/machine-id",
        &format!("{:032x}\n", 0x5e4b_0000_u32 | number),
    )?;
    let lab = folder.parent().context("the host's folder has no parent")?;
    replace("/etc/hosts", &fs::read_to_string(lab.join("hosts"))?)?;
    let first_boot = folder.join("booted");
    if !first_boot.exists() {
        // Remove the data of a node on the machine itself, such as from deploy/quickstart.
        let own_node = Path::new("/var/lib/skep");
        if own_node.exists() {
            fs::remove_dir_all(own_node).context("/var/lib/skep")?;
        }
        // Remove the settings of the machine's engine, and its DNS servers, which hosts cannot
        // reach.
        for path in ["/etc/docker/daemon.json", "/etc/docker/key.json"] {
            if Path::new(path).exists() {
                fs::remove_file(path).context(path)?;
            }
        }
        replace("/etc/resolv.conf", "")?;
        fs::write(first_boot, "")?;
    }
    Ok(())
}

/// Reaps ended processes, because orphans become children of the first process.
fn reap_children(children_ended: &SigSet) {
    loop {
        if let Err(error) = children_ended.wait() {
            eprintln!("labhost: cannot wait for signals: {error}");
            return;
        }
        // One signal may stand for several children.
        while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            if status == WaitStatus::StillAlive {
                break;
            }
        }
    }
}

fn mount_new(kind: &str, target: &Path, options: Option<&str>) -> anyhow::Result<()> {
    mount(Some(kind), target, Some(kind), MsFlags::empty(), options).with_context(|| {
        let hint = if kind == "overlay" {
            "; set SKEP_LAB_DIR to a folder on another disk"
        } else {
            ""
        };
        format!("cannot mount {kind} on {}{hint}", target.display())
    })
}

fn create_folder(path: PathBuf) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(&path).with_context(|| path.display().to_string())?;
    Ok(path)
}

/// Replaces a symbolic link instead of its target, which may be shared with other hosts.
fn replace(path: &str, text: &str) -> anyhow::Result<()> {
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_file(path).context(path.to_owned())?;
    }
    fs::write(path, text).context(path.to_owned())
}
