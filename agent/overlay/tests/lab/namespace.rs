//! Network namespaces. `ip netns` lists them too.

use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::process::Command;

pub(crate) struct Netns(File);

impl Netns {
    pub(crate) fn create(name: &str) -> Netns {
        ip_netns(&["add", name]);
        Netns(File::open(format!("/run/netns/{name}")).expect("it was just created"))
    }

    /// Moves the thread into the namespace and back.
    pub(crate) fn run<T>(&self, action: impl FnOnce() -> T) -> T {
        let enter = |it: &File| setns(it, CloneFlags::CLONE_NEWNET).expect("this runs as root");
        let own = File::open("/proc/thread-self/ns/net").expect("each thread has a namespace");
        enter(&self.0);
        let result = action();
        enter(&own);
        result
    }
}

/// Deletes namespaces, also those of a killed test run.
pub(crate) fn delete_all(prefix: &str) {
    for name in std::fs::read_dir("/run/netns")
        .into_iter()
        .flatten()
        .flatten()
    {
        let name = name.file_name().into_string().expect("names are UTF-8");
        if name.starts_with(prefix) {
            ip_netns(&["delete", &name]);
        }
    }
}

fn ip_netns(arguments: &[&str]) {
    let ended = Command::new("ip")
        .arg("netns")
        .args(arguments)
        .status()
        .expect("`ip` runs");
    assert!(ended.success(), "ip netns {arguments:?}");
}
