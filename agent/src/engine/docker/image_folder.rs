//! Where the engine stores images. With the containerd store, that need not be its data root.

use super::images::has_containerd_store;
use bollard::models::SystemInfo;
use std::path::PathBuf;

/// The containerd of the system listens here. One that the engine starts has another socket, and
/// its files are in the engine's data root.
const SYSTEM_SOCKET: &str = "/run/containerd/containerd.sock";
const SYSTEM_CONFIG: &str = "/etc/containerd/config.toml";
const DEFAULT_ROOT: &str = "/var/lib/containerd";

pub(super) fn image_folder(info: &SystemInfo) -> PathBuf {
    let socket = info
        .containerd
        .as_ref()
        .and_then(|it| it.address.as_deref());
    if !has_containerd_store(info) || socket != Some(SYSTEM_SOCKET) {
        return info.docker_root_dir.clone().unwrap_or_default().into();
    }

    let config = std::fs::read_to_string(SYSTEM_CONFIG).unwrap_or_default();
    configured_root(&config).unwrap_or(DEFAULT_ROOT).into()
}

/// Returns the value of `root` at the top level of containerd's configuration.
fn configured_root(config: &str) -> Option<&str> {
    let lines = config.lines().map(str::trim);
    let top_level = lines.take_while(|it| !it.starts_with('['));

    let mut settings = top_level.filter_map(|it| it.split_once('='));
    let (_, value) = settings.find(|(key, _)| key.trim() == "root")?;
    value.split(['"', '\'']).nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_top_level_root_counts() {
        let moved = "version = 3\nroot = \"/srv/containerd\" # on the SSD\n";
        assert_eq!(configured_root(moved), Some("/srv/containerd"));

        let default = "#root = \"/a\"\n[plugins.x]\n  root = \"/b\"\n";
        assert_eq!(configured_root(default), None);
    }
}
