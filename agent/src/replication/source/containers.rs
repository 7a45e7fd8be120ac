//! Finds the containers that write to a volume without asking the engine, which may be hung.

use agent_core::container::ContainerId;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

const CONTAINER_ID_CHARS: usize = 64;

/// A line of `mountinfo`.
struct Mount {
    device: String,
    /// The mounted folder, as a path from the top of its file system.
    root: PathBuf,
    mount_point: PathBuf,
    is_writable: bool,
}

/// Returns the running containers with a writable mount at or below one of the paths.
pub(super) fn find_writers(paths: &[PathBuf]) -> io::Result<BTreeSet<ContainerId>> {
    let mut writers = BTreeSet::new();
    let own_mounts = parse(&fs::read_to_string("/proc/thread-self/mountinfo")?);

    for process in fs::read_dir("/proc")? {
        // Most entries are no containers, and a process may end at any time.
        let process = process?.path();
        let groups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        let Some(id) = container_id(&groups) else {
            continue;
        };

        let mounts = parse(&fs::read_to_string(process.join("mountinfo")).unwrap_or_default());
        if paths.iter().any(|it| writes_to(&mounts, it, &own_mounts)) {
            writers.insert(ContainerId(id.to_owned()));
        }
    }
    Ok(writers)
}

/// The control group of a container has its ID in its name.
fn container_id(groups: &str) -> Option<&str> {
    let mut words = groups.split(|it: char| !it.is_ascii_hexdigit());
    words.find(|it| it.len() == CONTAINER_ID_CHARS)
}

fn writes_to(mounts: &[Mount], path: &Path, own_mounts: &[Mount]) -> bool {
    let above = own_mounts
        .iter()
        .filter(|it| path.starts_with(&it.mount_point));
    let Some(disk) = above.max_by_key(|it| it.mount_point.as_os_str().len()) else {
        return false;
    };

    let folder = disk
        .root
        .join(path.strip_prefix(&disk.mount_point).unwrap_or(path));
    let is_inside = |it: &Mount| it.device == disk.device && it.root.starts_with(&folder);
    mounts.iter().any(|it| it.is_writable && is_inside(it))
}

fn parse(table: &str) -> Vec<Mount> {
    let path = |it: &str| PathBuf::from(it.replace("\\040", " "));
    let mount = |line: &str| match Vec::from_iter(line.split(' '))[..] {
        [_, _, device, root, mount_point, options, ..] => Some(Mount {
            device: device.to_owned(),
            root: path(root),
            mount_point: path(mount_point),
            is_writable: options.starts_with("rw"),
        }),
        _ => None,
    };
    table.lines().filter_map(mount).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_has_the_volume_or_a_folder_in_it() {
        let host = parse("1 0 8:1 / / rw - ext4\n2 1 8:2 /@data /mnt/my\\040disk rw - btrfs");
        let volume = Path::new("/mnt/my disk/db");

        for (container, is_writer) in [
            ("9 8 8:2 /@data/db /data rw,relatime - btrfs", true),
            ("9 8 8:2 /@data/db/wal /wal rw - btrfs", true),
            ("9 8 8:2 /@data/db /data ro,relatime - btrfs", false),
            ("9 8 8:2 /@data/db2 /data rw - btrfs", false),
            ("9 8 8:1 /@data/db /data rw - ext4", false),
        ] {
            assert_eq!(
                writes_to(&parse(container), volume, &host),
                is_writer,
                "{container}"
            );
        }
    }
}
