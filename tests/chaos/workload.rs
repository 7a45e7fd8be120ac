//! The services, the commands that change them, and what their answers have promised.

use crate::{HOSTS, MANAGERS, PORT, below};
use common::IdGen;
use std::collections::{BTreeMap, BTreeSet};
use tests::cluster::{WAIT_LIMIT, skep};
use tests::hosts::{Host, Lab, binary};

/// Replicated, global, and at-most-one.
pub(crate) const SERVICES: [&str; 3] = ["web", "global", "once"];
/// Replicated and global.
pub(crate) const JOBS: [&str; 2] = ["job", "sweep"];
pub(crate) const CREATE: &str = "service create -d --container-label version=0 --restart-delay 1s \
    --stop-grace-period 1s --update-monitor 1s --update-failure-action continue \
    --rollback-failure-action continue --name";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setting {
    Replicas,
    /// A label of the service's containers.
    Version(&'static str),
    /// Of the last host.
    Availability,
    /// Whether the service `extra` exists.
    Extra,
}

#[derive(Debug, Default)]
pub(crate) struct Workload {
    /// The value of the last acknowledged command.
    acknowledged: BTreeMap<Setting, String>,
    /// A command without an answer may take effect or not, even after a later one.
    uncertain: BTreeSet<(Setting, String)>,
    /// `web` may have any of its earlier versions.
    is_rolled_back: bool,
    /// An unacknowledged rollback may take effect even after a later update.
    may_roll_back: bool,
}

impl Workload {
    pub(crate) fn deploy(lab: &Lab) -> Workload {
        lab.wait_for("the cluster has a leader", WAIT_LIMIT, || {
            skep(lab, "network create back").is_ok()
        });
        skep(lab, "secret create page /etc/hostname").ok();
        let stamps = lab.folder().join("once");
        std::fs::create_dir(&stamps).expect("the lab's folder is writable");
        let stamps = stamps.display();
        let mount =
            format!("--mount type=bind,src={stamps},dst=/stamps --volume-policy {stamps}=shared");
        for service in [
            &format!("web --replicas 3 --network back -p {PORT}:80 box:1 late-http 80 3000"),
            "global --mode global --network back --secret page --mount dst=/cache box:1",
            &format!("once --at-most-one {mount} box:1 stamps /stamps 500"),
            "job --mode replicated-job --replicas 2 box:1 exit 0 500",
            "sweep --mode global-job box:1 exit 0",
        ] {
            skep(lab, &format!("{CREATE} {service}")).ok();
        }
        Workload::default()
    }

    /// Runs a random command on a random manager.
    pub(crate) fn change(&mut self, lab: &Lab, random: &mut IdGen) {
        let host = lab.host(1 + below(random, MANAGERS));
        let number = below(random, 1_000);
        let (setting, value) = match below(random, 10) {
            service @ 0..3 => (Setting::Version(SERVICES[service]), number.to_string()),
            3 => (Setting::Version(JOBS[number % 2]), number.to_string()),
            4 => (
                Setting::Availability,
                ["active", "drain"][number % 2].to_owned(),
            ),
            5 => (Setting::Extra, number.is_multiple_of(2).to_string()),
            6 => {
                match try_command(host, "service rollback -d web") {
                    true => self.is_rolled_back = true,
                    false => self.may_roll_back = true,
                }
                return;
            }
            _ => (Setting::Replicas, (2 + number % 4).to_string()),
        };
        let line = match setting {
            Setting::Replicas => format!("service scale -d web={value}"),
            Setting::Version(it) => {
                format!("service update -d --container-label-add version={value} {it}")
            }
            Setting::Availability => {
                format!("node update -d --yes --availability {value} rasp{HOSTS}")
            }
            Setting::Extra if value == "true" => format!("{CREATE} extra --network back box:1"),
            Setting::Extra => "service rm extra".to_owned(),
        };
        if try_command(host, &line) {
            self.is_rolled_back &= setting != Setting::Version("web");
            self.acknowledged.insert(setting, value);
        } else {
            self.uncertain.insert((setting, value));
        }
    }

    /// Checks the settings of a converged cluster. They must not change by themselves later.
    pub(crate) fn confirm(&mut self, found: BTreeMap<Setting, String>) {
        for (setting, promised) in &self.acknowledged {
            let value = &found[setting];
            let is_possible = value == promised
                || self.uncertain.contains(&(*setting, value.clone()))
                || (self.is_rolled_back || self.may_roll_back)
                    && *setting == Setting::Version("web");
            assert!(
                is_possible,
                "{setting:?} is {value}, but {promised} was acknowledged"
            );
        }
        *self = Workload {
            acknowledged: found,
            ..Workload::default()
        };
    }
}

/// Starts two replicas with an anonymous volume. The managers know only that of the first replica,
/// so the agent must remove the other one with its container.
///
/// This comes after the faults, because a node that is removed would keep the volume.
pub(crate) fn create_anonymous_volumes(lab: &Lab) {
    let service = "service create --name caches --replicas 2 --mount dst=/cache box:1";
    skep(lab, service).ok();
}

/// Whether the command was acknowledged. It may take effect even if not.
pub(crate) fn try_command(host: &Host, line: &str) -> bool {
    let program = binary("skep").display().to_string();
    let words: Vec<&str> = ["timeout", "4", &program]
        .into_iter()
        .chain(line.split(' '))
        .collect();
    let is_acknowledged = host.is_on() && host.run(&words).is_ok();
    let line = line.replace(CREATE, "service create");
    eprintln!(
        "  {}: {line}{}",
        host.name(),
        if is_acknowledged { "" } else { " (failed)" }
    );
    is_acknowledged
}
