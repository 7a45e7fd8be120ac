//! Works on the file system as Docker Engine sees it.
//!
//! The sandbox of the systemd unit gives the daemon a mount namespace of its own. There, `/tmp` is
//! another folder, some folders are read-only, and a new mount is invisible to other programs.
//! Mounts propagate in the other direction only: from the host's namespace into the daemon's.

use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::CWD;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, UnmountFlags, move_mount, open_tree, unmount};
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use std::{io, panic, thread};
use tokio::sync::oneshot;

/// The engine shares its mounts with the first process.
const HOST_PROCESS: &str = "1";

/// Runs `work` in the mount namespace of the host, where paths must be absolute. Blocks meanwhile.
pub(crate) fn in_host_namespace<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    if first_mount("self")? == first_mount(HOST_PROCESS)? {
        return Ok(work());
    }

    in_namespace_of(HOST_PROCESS, work)
}

/// Like [`in_host_namespace`], but a daemon that may not enter that namespace uses its own.
pub(crate) fn prefer_host_namespace<T: Send>(work: impl Fn() -> T + Sync) -> T {
    in_host_namespace(&work).unwrap_or_else(|_| work())
}

/// Reads the host's file system. A path on a network file system can hang for good, so this has a
/// time limit, and takes no thread of a pool.
pub(crate) async fn on_own_thread<T: Send + 'static>(
    read: impl Fn() -> io::Result<T> + Send + Sync + 'static,
) -> io::Result<T> {
    /// This is enough for a disk to spin up.
    const LIMIT: Duration = Duration::from_secs(30);

    let (sender, answer) = oneshot::channel();
    thread::Builder::new().spawn(move || drop(sender.send(prefer_host_namespace(read))))?;

    let answered = tokio::time::timeout(LIMIT, answer).await?;
    answered.map_err(io::Error::other)?
}

/// Mounts the file `source` in a running container, in the place of its mount at `target`. It needs
/// Linux 5.2.
///
/// The container may have put a symbolic link there, and no call here follows it.
pub(crate) fn replace_mount(process: i32, source: &Path, target: &str) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let detached = open_tree(CWD, source, flags)?;

    in_namespace_of(&process.to_string(), || {
        // The kernel mounts nothing on top of a file that was deleted.
        unmount(target, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        move_mount(
            &detached,
            "",
            CWD,
            target,
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
        )?;
        Ok(())
    })?
}

fn in_namespace_of<T: Send>(process: &str, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    in_namespace(&File::open(format!("/proc/{process}/ns/mnt"))?, work)
}

/// Returns a copy of the host's namespace, with the mounts that `prepare` adds. No other program
/// sees those, and they end with the file and with the last process that has entered it.
pub(crate) fn private_namespace(
    prepare: impl FnOnce() -> io::Result<()> + Send,
) -> io::Result<File> {
    in_namespace_of(HOST_PROCESS, || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount_change(
            "/",
            MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
        )?;

        prepare()?;
        File::open("/proc/thread-self/ns/mnt")
    })?
}

pub(crate) fn in_namespace<T: Send>(
    namespace: &File,
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let mut result = None;
    run_on_thread(namespace, Box::new(|| result = Some(work())))?;
    Ok(result.expect("the thread has done the work"))
}

/// The work is boxed, or each caller would get its own copy of the code that starts a thread.
fn run_on_thread(namespace: &File, work: Box<dyn FnOnce() + Send + '_>) -> io::Result<()> {
    // The thread ends afterwards, so all other work stays in the sandbox.
    thread::scope(|scope| {
        let worker = thread::Builder::new().spawn_scoped(scope, || {
            enter(namespace)?;
            work();
            Ok(())
        })?;
        worker.join().unwrap_or_else(|it| panic::resume_unwind(it))
    })
}

fn enter(namespace: &File) -> io::Result<()> {
    // The kernel refuses to move a thread that shares its root directory with other threads.
    unshare(CloneFlags::CLONE_FS)?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;
    Ok(())
}

/// The ID of a process's first mount, which differs between mount namespaces. `/proc/PID/ns/mnt`
/// would name the namespace, but needs `CAP_SYS_PTRACE` if the process has more capabilities.
fn first_mount(process: &str) -> io::Result<String> {
    let mounts = std::fs::read_to_string(format!("/proc/{process}/mountinfo"))?;
    Ok(mounts.split(' ').next().unwrap_or_default().to_owned())
}
