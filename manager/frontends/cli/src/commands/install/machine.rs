//! What is known about a machine before skep is installed there, and what follows from that.

use common::WallTime;
use std::collections::BTreeMap;

const CLOCK_OFFSET_SECONDS_MAX: u64 = 300;

/// The output of `probe.sh`.
#[derive(Debug)]
pub(super) struct Machine {
    facts: BTreeMap<String, String>,
    clock_offset_seconds: u64,
}

impl Machine {
    /// Parses the lines `fact NAME VALUE`, and ignores what login scripts print.
    pub(super) fn read(output: &str, now: WallTime) -> Machine {
        let facts: BTreeMap<String, String> = output
            .lines()
            .filter_map(|it| it.strip_prefix("fact ")?.split_once(' '))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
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

    /// Returns the version of the package `skep` or `skep-agent`, with its revision.
    pub(super) fn package_version(&self) -> Option<&str> {
        let mut packages = self.fact("packages").split(' ');
        packages.find_map(|it| it.strip_prefix("installed:"))
    }

    /// Returns what makes any installation impossible.
    pub(super) fn obstacles(&self) -> Vec<&'static str> {
        let mut obstacles = Vec::new();
        if !self.has("systemd") {
            obstacles.push("it does not run systemd");
        }
        if self.fact("machine") == "armv6l" {
            obstacles.push("skep needs ARMv7: Pi 1 and the first Pi Zero are too old");
        }
        obstacles
    }

    pub(super) fn obstacles_to_joining(&self) -> Vec<&'static str> {
        let has_skep = self.has("skep") || self.has("skep-agent");

        let mut obstacles = self.obstacles();
        if self.has("member") {
            obstacles.push("it is already in a cluster: `sudo skep leave` there ends that");
        }
        if self.has("ports-in-use") && !has_skep {
            obstacles.push(
                "another program uses one of the ports 7373 to 7376 (see `sudo ss -lntup` there)",
            );
        }
        if !self.has("engine") && !self.has("dpkg") {
            obstacles.push("install Docker Engine there first");
        }
        obstacles
    }

    /// A wrong clock can make the join fail. `skep doctor` checks all else afterwards.
    pub(super) fn clock_warning(&self) -> Option<String> {
        let offset = self.clock_offset_seconds;
        (offset > CLOCK_OFFSET_SECONDS_MAX).then(|| {
            format!("its clock differs by {offset} s: run `sudo timedatectl set-ntp on` there")
        })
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    const GOOD: &str = "Welcome\nfact architecture aarch64\nfact kernel 6.6.31+rpt\n\
        fact systemd yes\nfact dpkg yes\nfact seconds 1000\n";

    #[test]
    fn each_fault_is_reported_alone() {
        for (removed, added, expected) in [
            ("fact systemd yes", "", "systemd"),
            ("fact dpkg yes", "", "install Docker Engine"),
            ("Welcome", "fact machine armv6l", "ARMv7"),
            ("Welcome", "fact member yes", "skep leave"),
            ("Welcome", "fact ports-in-use yes", "7373"),
            ("fact seconds 1000", "fact seconds 5", "995 s"),
        ] {
            let machine = Machine::read(&GOOD.replace(removed, added), WallTime(1_000_000));
            let mut found = Vec::from_iter(machine.clock_warning());
            found.extend(
                machine
                    .obstacles_to_joining()
                    .into_iter()
                    .map(str::to_owned),
            );
            assert_matches!(&found[..], [only] if only.contains(expected));
            assert_eq!(machine.architecture(), "arm64");
        }
    }
}
