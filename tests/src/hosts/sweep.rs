//! Removes labs: this one at its end, and old ones whose test was killed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::command::run;
use super::names::{LabNames, existing_labs};
use super::{poll, power};

/// Processes, control groups and mounts disappear shortly after the kill.
const REMOVAL_LIMIT: Duration = Duration::from_secs(20);
const GROUPS_ROOT: &str = "/sys/fs/cgroup";
const NAMESPACES: &str = "/run/netns";

/// Creates the lab's folder, after removing an old lab with the same name.
pub(super) fn claim(names: &LabNames, hosts: usize) {
    assert!(
        nix::unistd::geteuid().is_root(),
        "a lab of hosts needs root: run the tests as root"
    );
    let folder = names.folder();
    assert!(
        !is_in_use(&folder),
        "another test process uses the lab {:?} ({}): wait for it, or choose another name",
        names.name(),
        folder.display()
    );
    remove(names);
    let created = fs::create_dir_all(&folder)
        .and_then(|()| fs::write(folder.join("owner"), owner(std::process::id())))
        .and_then(|()| fs::write(folder.join("hosts"), names.hosts_file(hosts)));
    if let Err(error) = created {
        panic!(
            "{}: {error}; set SKEP_LAB_DIR to another folder",
            folder.display()
        );
    }
}

/// Removes a lab. Prints errors, but never panics.
pub(super) fn remove(names: &LabNames) {
    let is_own = |name: &str| {
        name.strip_prefix(names.prefix()).is_some_and(|rest| {
            rest == "sw" || (!rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit()))
        })
    };
    for namespace in entries(Path::new(NAMESPACES))
        .into_iter()
        .filter(|it| is_own(&file_name(it)))
    {
        remove_namespace(&file_name(&namespace));
    }
    // Version 1 has one tree per controller, version 2 only one tree.
    let root = Path::new(GROUPS_ROOT);
    let trees = entries(root).into_iter().chain([root.to_path_buf()]);
    for group in trees
        .flat_map(|tree| entries(&tree))
        .filter(|it| is_own(&file_name(it)))
    {
        if !poll(REMOVAL_LIMIT, || remove_group(&group).is_ok()) {
            eprintln!("cannot remove the control group {}", group.display());
        }
    }
    remove_folder(&names.folder());
}

/// Removes all labs whose test process has ended.
pub fn sweep_orphans() {
    for (name, folder) in existing_labs() {
        if !is_in_use(&folder) {
            remove(&LabNames::new(&name));
        }
    }
}

fn remove_namespace(namespace: &str) {
    for process in run(&["ip", "netns", "pids", namespace])
        .stdout
        .split_whitespace()
    {
        // Fails if the process has ended in the meantime.
        run(&["kill", "-KILL", process]);
    }
    power::thaw_containers(namespace);
    poll(REMOVAL_LIMIT, || power::is_empty(namespace));
    let deleted = run(&["ip", "netns", "del", namespace]);
    if !deleted.is_ok() {
        eprintln!(
            "cannot remove the namespace {namespace}: {}",
            deleted.stderr
        );
    }
}

/// Removes the children first, because the kernel only removes empty groups.
fn remove_group(group: &Path) -> io::Result<()> {
    for child in entries(group).into_iter().filter(|child| child.is_dir()) {
        remove_group(&child)?;
    }
    fs::remove_dir(group)
}

fn remove_folder(folder: &Path) {
    if !folder.exists() {
        return;
    }
    // Normally all mounts are private to the hosts. Do not delete files through another mount.
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    if mounts.contains(&format!("{}/", folder.display())) {
        eprintln!("cannot remove {}: there are mounts in it", folder.display());
        return;
    }
    if !poll(REMOVAL_LIMIT, || fs::remove_dir_all(folder).is_ok()) {
        eprintln!("cannot remove the folder {}", folder.display());
    }
}

/// The process ID and start time, because process IDs are reused.
fn owner(process: u32) -> String {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The second field is the program's name in parentheses. It may contain spaces and parentheses.
    let (_, after_name) = stat.rsplit_once(')').unwrap_or_default();
    let started = after_name.split_whitespace().nth(19).unwrap_or_default();
    format!("{process} {started}")
}

fn is_in_use(folder: &Path) -> bool {
    let Ok(claimed) = fs::read_to_string(folder.join("owner")) else {
        return false;
    };
    let process = claimed.split(' ').next().and_then(|word| word.parse().ok());
    // The same process may create several labs with the same name, one after another.
    process.is_some_and(|process| process != std::process::id() && owner(process) == claimed)
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect()
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .map(|name| name.to_string_lossy().into_owned())
        .unwrap_or_default()
}
