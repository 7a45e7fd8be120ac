//! What is known about a machine before skep is installed there, and what follows from that.

use common::WallTime;
use std::collections::BTreeMap;

/// The kernel of Debian 11, the oldest release with Docker Engine 20.10.
const KERNEL_MIN: (u32, u32) = (5, 10);
const CLOCK_OFFSET_SECONDS_MAX: u64 = 300;

/// The output of `probe.sh`.
#[derive(Debug)]
pub(super) struct Machine {
    facts: BTreeMap<String, String>,
    clock_offset_seconds: u64,
}

impl Machine {
    /// Ignores what login scripts print.
    pub(super) fn read(output: &str, now: WallTime) -> Machine {
        let facts = output
            .lines()
            .filter_map(|it| it.strip_prefix("fact ")?.split_once(' '));
        let facts: BTreeMap<_, _> = facts
            .map(|(name, it)| (name.to_owned(), it.to_owned()))
            .collect();
        let seconds = facts.get("seconds").and_then(|it| it.parse::<u64>().ok());
        Machine {
            clock_offset_seconds: seconds.map_or(0, |it| it.abs_diff(now.0 / 1000)),
            facts,
        }
    }

    pub(super) fn fact(&self, name: &str) -> &str {
        self.facts.get(name).map_or("", String::as_str)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.facts.contains_key(name)
    }

    pub(super) fn architecture(&self) -> &str {
        debian_architecture(self.fact("architecture"))
    }

    /// What makes any installation impossible.
    pub(super) fn obstacles(&self) -> Vec<&'static str> {
        select([
            (
                !self.has("root"),
                "log in as root, or as a user with sudo without a password",
            ),
            (!self.has("systemd"), "it does not run systemd"),
            (
                self.fact("machine") == "armv6l",
                "skep needs ARMv7: Pi 1 and the first Pi Zero are too old",
            ),
        ])
    }

    pub(super) fn obstacles_to_joining(&self) -> Vec<&'static str> {
        let is_member = self.has("member");
        let has_skep = self.has("skep") || self.has("skep-agent");
        let more = select([
            (
                is_member,
                "it is a member of a cluster already: `sudo skep leave` there ends that",
            ),
            (
                self.has("ports-in-use") && !has_skep,
                "another program uses one of the ports 7373 to 7376 (see `sudo ss -lntup` there)",
            ),
            (
                !self.has("engine") && !self.has("dpkg"),
                "install Docker Engine there first",
            ),
        ]);
        [self.obstacles(), more].concat()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut numbers = self
            .fact("kernel")
            .split(['.', '-', '+'])
            .map(|it| it.parse().unwrap_or(0));
        let kernel = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        let offset = self.clock_offset_seconds;
        select([
            (
                kernel < KERNEL_MIN,
                format!(
                    "networks may not work with Linux {}: upgrade it",
                    self.fact("kernel")
                ),
            ),
            (
                !self.has("memory-cgroup"),
                common::node::UnsupportedLimit::MemoryLimit.to_string(),
            ),
            (
                offset > CLOCK_OFFSET_SECONDS_MAX,
                format!("its clock differs by {offset} s: run `sudo timedatectl set-ntp on` there"),
            ),
        ])
    }
}

/// Converts the names of `uname -m` and of Rust.
pub(super) fn debian_architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "arm" | "armv7l" | "armv8l" => "armhf",
        other => other,
    }
}

fn select<T, const N: usize>(all: [(bool, T); N]) -> Vec<T> {
    all.into_iter()
        .filter_map(|(applies, it)| applies.then_some(it))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "Welcome\nfact architecture aarch64\nfact kernel 6.6.31+rpt\nfact root yes\n\
        fact systemd yes\nfact dpkg yes\nfact memory-cgroup yes\nfact seconds 1000\n";

    #[test]
    fn each_fault_is_reported_alone() {
        for (removed, added, expected) in [
            ("fact root yes", "", "sudo without a password"),
            ("fact systemd yes", "", "systemd"),
            ("fact dpkg yes", "", "install Docker Engine"),
            ("fact memory-cgroup yes", "", "cmdline.txt"),
            ("Welcome", "fact machine armv6l", "ARMv7"),
            ("Welcome", "fact member yes", "skep leave"),
            ("Welcome", "fact ports-in-use yes", "7373"),
            (
                "fact kernel 6.6.31+rpt",
                "fact kernel 4.19.0",
                "Linux 4.19.0",
            ),
            ("fact seconds 1000", "fact seconds 5", "995 s"),
        ] {
            let machine = Machine::read(&GOOD.replace(removed, added), WallTime(1_000_000));
            let mut found = machine.warnings();
            found.extend(
                machine
                    .obstacles_to_joining()
                    .into_iter()
                    .map(str::to_owned),
            );
            assert!(
                matches!(&found[..], [only] if only.contains(expected)),
                "{found:?}"
            );
            assert_eq!(machine.architecture(), "arm64");
        }
    }
}
