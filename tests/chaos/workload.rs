//! The services, the commands that change them, and what their answers have promised.

use crate::{HOSTS, MANAGERS, PORT, below};
use common::IdGen;
use std::collections::{BTreeMap, BTreeSet};
use tests::cluster::{WAIT_LIMIT, skep};
use tests::hosts::{Lab, binary};

/// Replicated, global, and at-most-one. The job is called `job`.
pub(crate) const SERVICES: [&str; 3] = ["web", "global", "once"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setting {
    Replicas,
    /// A label of the service's containers.
    Version(&'static str),
    /// Of the last host.
    Availability,
}

#[derive(Debug, Default)]
pub(crate) struct Workload {
    /// The value of the last acknowledged command.
    acknowledged: BTreeMap<Setting, String>,
    /// A command without an answer may take effect or not, even after a later one.
    uncertain: BTreeSet<(Setting, String)>,
}

impl Workload {
    pub(crate) fn deploy(lab: &Lab) -> Workload {
        lab.wait_for("the cluster has a leader", WAIT_LIMIT, || {
            skep(lab, "network create back").is_ok()
        });
        skep(lab, "secret create page /etc/hostname").ok();
        let stamps = lab.folder().join("once");
        std::fs::create_dir(&stamps).expect("the lab's folder is writable");
        let mount = format!("--mount type=bind,src={},dst=/stamps", stamps.display());
        let create = "service create -d --container-label version=0 --restart-delay 1s \
            --stop-grace-period 1s --update-monitor 1s --update-failure-action continue --name";
        for service in [
            &format!("web --replicas 3 --network back -p {PORT}:80 box:1 late-http 80 300"),
            "global --mode global --network back --secret page --mount dst=/cache box:1",
            &format!("once --at-most-one {mount} box:1 stamps /stamps 500"),
            "job --mode replicated-job --replicas 2 box:1 exit 0 500",
        ] {
            skep(lab, &format!("{create} {service}")).ok();
        }
        Workload::default()
    }

    /// Runs a random command on a random manager.
    pub(crate) fn change(&mut self, lab: &Lab, random: &mut IdGen) {
        let (host, number) = (lab.host(1 + below(random, MANAGERS)), below(random, 1_000));
        let (setting, value) = match below(random, 7) {
            service @ 0..3 => (Setting::Version(SERVICES[service]), number.to_string()),
            3 => (Setting::Version("job"), number.to_string()),
            4 => (Setting::Availability, ["active", "drain"][number % 2].to_owned()),
            _ => (Setting::Replicas, (2 + number % 4).to_string()),
        };
        let line = match setting {
            Setting::Replicas => format!("service scale -d web={value}"),
            Setting::Version(it) => {
                format!("service update -d --container-label-add version={value} {it}")
            }
            Setting::Availability => format!("node update --availability {value} rasp{HOSTS}"),
        };
        let program = binary("skep").display().to_string();
        let words: Vec<&str> =
            ["timeout", "4", &program].into_iter().chain(line.split(' ')).collect();
        let is_acknowledged = host.is_on() && host.run(&words).is_ok();
        eprintln!("  {}: {line}{}", host.name(), if is_acknowledged { "" } else { " (failed)" });
        if is_acknowledged {
            self.acknowledged.insert(setting, value);
        } else {
            self.uncertain.insert((setting, value));
        }
    }

    /// Checks the settings of a converged cluster. They must not change by themselves later.
    pub(crate) fn confirm(&mut self, found: BTreeMap<Setting, String>) {
        for (setting, promised) in &self.acknowledged {
            let value = &found[setting];
            let is_possible =
                value == promised || self.uncertain.contains(&(*setting, value.clone()));
            assert!(is_possible, "{setting:?} is {value}, but {promised} was acknowledged");
        }
        *self = Workload { acknowledged: found, uncertain: BTreeSet::new() };
    }
}
