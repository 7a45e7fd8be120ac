//! Mounts that expose a socket with which a container could control its node.
//!
//! The kernel ignores `:ro` on a socket. So a mount of Docker's socket is replaced with one that
//! skep serves, which does honor it. Any other read-only mount that exposes such a socket gets a
//! warning.

use super::{Access, ContainerSpec, DockerApi, Mount, MountSource, Recursion};
use std::path::{Component, Path, PathBuf};

/// The sockets that speak Docker's API.
const DOCKER_SOCKETS: [&str; 2] = ["/run/docker.sock", "/run/skep/docker.sock"];
const OTHER_SOCKETS: [&str; 5] = [
    "/run/skep/skep.sock",
    "/run/skep/proxy.sock",
    "/run/skep/docker-sockets",
    "/run/containerd/containerd.sock",
    "/run/docker/containerd/containerd.sock",
];

impl Mount {
    /// Whether this is a bind mount of a socket with Docker's API, however its path is spelled.
    pub fn is_docker_socket(&self) -> bool {
        let MountSource::Bind(bind) = &self.source else {
            return false;
        };

        let path = resolve(&bind.path);
        DOCKER_SOCKETS.iter().any(|it| path == Path::new(it))
    }

    /// Returns the socket that the mount is or contains, as far as its path tells.
    pub fn exposed_socket(&self) -> Option<&'static str> {
        let path = resolve(self.host_path()?);

        // `/run` is a file system of its own.
        if path.parent().is_none() && !self.is_recursive() {
            return None;
        }
        control_sockets().find(|it| Path::new(it).starts_with(&path))
    }

    fn is_recursive(&self) -> bool {
        !matches!(&self.source, MountSource::Bind(it) if it.recursion == Recursion::Disabled)
    }
}

impl ContainerSpec {
    /// Returns a warning for each read-only mount that gives full control anyway.
    pub fn socket_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();

        for mount in self
            .mounts
            .iter()
            .filter(|it| it.access == Access::ReadOnly)
        {
            let (Some(path), Some(socket)) = (mount.host_path(), mount.exposed_socket()) else {
                continue;
            };
            let fix = match (mount.is_docker_socket(), self.docker_api) {
                (true, DockerApi::Swarm | DockerApi::AllNodes) => continue,
                (true, DockerApi::Engine) => "remove `x-docker-api: engine`",
                (false, _) => "mount only what it needs, such as /var/run/docker.sock:ro",
            };

            warnings.push(format!(
                "the mount of {path} is not really read-only, because root in the container can \
                 control the node through {socket}. To prevent that, {fix}"
            ));
        }
        warnings
    }
}

/// Returns the usual paths of the sockets that control Docker or skep.
pub fn control_sockets() -> impl Iterator<Item = &'static str> {
    DOCKER_SOCKETS.into_iter().chain(OTHER_SOCKETS)
}

/// Resolves `..`, repeated slashes and `/var/run`, which is a symlink to `/run`.
fn resolve(path: &str) -> PathBuf {
    let mut cleaned = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir => drop(cleaned.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }

    match cleaned.strip_prefix("/var/run") {
        Ok(rest) => Path::new("/run").join(rest),
        Err(_) => cleaned,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::{BindMount, VolumeMount};

    fn container(source: MountSource) -> ContainerSpec {
        let mount = Mount {
            target: "/mounted".to_owned(),
            access: Access::ReadOnly,
            source,
        };

        ContainerSpec {
            mounts: vec![mount],
            ..ContainerSpec::of_image("app".parse().unwrap())
        }
    }

    fn with_bind(path: &str) -> ContainerSpec {
        container(MountSource::Bind(BindMount::of_path(path)))
    }

    #[test]
    fn a_read_only_mount_of_a_socket_is_replaced_or_gets_a_warning() {
        let replaced = "/var/run/docker.sock //run/./docker.sock /run/skep/docker.sock \
                        /var/run/skep/../skep/docker.sock";
        let warned = "/ /run /var/run/ /run/skep /var/run/skep/skep.sock /run/containerd /etc/..";
        let harmless = "/var /run/dbus /run/docker/netns /run/skeptic /srv/run/docker.sock";

        for (paths, is_replaced, warnings) in [
            (replaced, true, 0),
            (warned, false, 1),
            (harmless, false, 0),
        ] {
            for path in paths.split(' ') {
                let spec = with_bind(path);
                assert_eq!(spec.mounts[0].is_docker_socket(), is_replaced, "{path}");
                assert_eq!(spec.socket_warnings().len(), warnings, "{path}");
            }
        }
    }

    #[test]
    fn the_engine_s_own_socket_and_a_volume_that_is_a_bind_mount_get_a_warning() {
        let mut of_engine = with_bind("/var/run/docker.sock");
        of_engine.docker_api = DockerApi::Engine;
        let of_volume = container(MountSource::Volume(VolumeMount {
            options: [("device".to_owned(), "/run".to_owned())].into(),
            ..VolumeMount::default()
        }));

        assert_eq!(of_engine.socket_warnings().len(), 1);
        assert_eq!(of_volume.socket_warnings().len(), 1);
    }
}
