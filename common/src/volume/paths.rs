//! Paths on a node: which of them can hold data, and what a node finds there.

/// Paths that every node has for itself. A container that mounts one wants that of the node it runs
/// on. Users keep data below some of them, such as in `/tmp/db`.
const SYSTEM_PATHS: &str = "\
    / /dev /etc /tmp /var/log /var/log/journal /var/lib/docker /var/lib/docker/containers \
    /var/lib/docker/volumes /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id \
    /etc/os-release /etc/passwd /etc/resolv.conf /etc/timezone /etc/TZ /dev/full /dev/fuse \
    /dev/kmsg /dev/log /dev/net /dev/net/tun /dev/null /dev/random /dev/urandom /dev/zero";

/// System paths that include everything below them.
const SYSTEM_TREES: &str = "\
    /bin /boot /dev/shm /etc/ssl/certs /lib /proc /run /sbin /sys /tmp/.X11-unix /usr/bin /usr/lib \
    /usr/sbin /usr/share/ca-certificates /usr/share/zoneinfo /var/run";

/// Desktops mount USB disks here.
const REMOVABLE_DISKS: &str = "/run/media";

string_enum! {
    /// What a node has at the path of a bind mount or device.
    #[derive(PartialOrd, Ord)]
    pub enum PathState {
        Missing = "missing",
        /// An empty directory, such as Docker creates for a missing path.
        Empty = "empty",
        /// A file, a device, or a directory with entries.
        Content = "content",
    }
}

/// Whether the path is a socket or a part of the operating system, and so holds no user's data.
pub fn is_system_path(path: &str) -> bool {
    let is_inside = |tree: &str| path == tree || parent_paths(path).any(|it| it == tree);
    if is_inside(REMOVABLE_DISKS) {
        return false;
    }

    path.ends_with(".sock")
        || path.ends_with(".socket")
        || SYSTEM_PATHS.split(' ').any(|it| it == path)
        || SYSTEM_TREES.split(' ').any(is_inside)
}

/// Returns `/srv` and `/srv/media` for `/srv/media/tv`.
pub fn parent_paths(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').skip(1).map(|(end, _)| &path[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_of_the_operating_system_are_system_paths() {
        for path in [
            "/",
            "/etc/localtime",
            "/var/run/docker.sock",
            "/lib/modules",
            "/dev/net/tun",
        ] {
            assert!(is_system_path(path), "{path}");
        }
        for path in [
            "/srv/pg",
            "/etc/letsencrypt",
            "/tmp/db",
            "/library",
            "/usr/local/bin/notify",
            "/run/media/pi/disk",
            "/var/lib/docker/volumes/db/_data",
            "/dev/ttyUSB0",
        ] {
            assert!(!is_system_path(path), "{path}");
        }
    }
}
