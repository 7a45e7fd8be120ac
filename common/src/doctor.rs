//! The results of `skep doctor`.
//!
//! Each node judges its own machine (`agent_core::doctor`) and tests its links to other nodes. Only
//! the links are judged here, because the cause of a blocked one is often in another node's report.

mod links;

pub use links::{Link, NodePort, judge_links};

use crate::node::{Node, NodeKind};
use std::net::IpAddr;

/// How much is checked on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Machine,
    /// The node also sends packets to the other ones, which can take some seconds.
    WithLinks,
}

/// All that was found on one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineReport {
    /// The name of the node, or else the host name.
    pub name: String,
    pub address: Option<IpAddr>,
    pub kind: NodeKind,
    pub checks: Vec<Check>,
    pub links: Vec<Link>,
    pub has_encrypted_tunnel: bool,
    /// What skep has added to the machine's network configuration, for display.
    pub added: Vec<String>,
}

/// A line of `skep doctor`. A topic has one check that passes, or one for each fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    pub topic: Topic,
    pub outcome: Outcome,
    /// What was found. For a fault, this is its cause and what it breaks.
    pub text: String,
    pub fix: Fix,
}

string_enum! {
    /// The topics, in the order in which they are shown.
    #[derive(PartialOrd, Ord)]
    pub enum Topic {
        Daemon = "daemon",
        Engine = "engine",
        Kernel = "kernel",
        Cgroups = "cgroups",
        Clock = "clock",
        Firewall = "firewall",
        Connections = "connections",
        Mtu = "mtu",
        Subnets = "subnets",
        WiFi = "wi-fi",
        Power = "power",
        Disk = "disk",
        Lego = "lego",
    }
}

string_enum! {
    /// The result of one check of `skep doctor`.
    pub enum Outcome {
        Passed = "ok",
        /// The check does not apply to this machine, or was not possible.
        Skipped = "skipped",
        /// The cluster works, but a feature does not, or it may fail later.
        Warning = "warning",
        Problem = "problem",
    }
}

impl Outcome {
    pub fn is_fault(self) -> bool {
        match self {
            Outcome::Passed | Outcome::Skipped => false,
            Outcome::Warning | Outcome::Problem => true,
        }
    }
}

/// How to mend a fault.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fix {
    /// Shell commands for the machine that has the fault.
    pub commands: Vec<String>,
    /// Whether `--fix` may run the commands. It never deletes a user's objects, stops containers,
    /// or risks the machine's connection.
    pub is_automatic: bool,
    /// What no command can do, or what remains to be done afterwards. It may be empty.
    pub advice: String,
}

impl Fix {
    pub fn automatic(commands: impl IntoIterator<Item = impl Into<String>>) -> Fix {
        Fix {
            is_automatic: true,
            ..Fix::manual(commands)
        }
    }

    pub fn manual(commands: impl IntoIterator<Item = impl Into<String>>) -> Fix {
        Fix {
            commands: commands.into_iter().map(Into::into).collect(),
            ..Fix::default()
        }
    }

    pub fn advice(advice: impl Into<String>) -> Fix {
        Fix::default().and_then(advice)
    }

    #[must_use]
    pub fn and_then(self, advice: impl Into<String>) -> Fix {
        Fix {
            advice: advice.into(),
            ..self
        }
    }
}

impl Check {
    pub fn passed(topic: Topic, text: impl Into<String>) -> Check {
        Check {
            topic,
            outcome: Outcome::Passed,
            text: text.into(),
            fix: Fix::default(),
        }
    }

    pub fn skipped(topic: Topic, reason: impl Into<String>) -> Check {
        Check {
            outcome: Outcome::Skipped,
            ..Check::passed(topic, reason)
        }
    }
}

impl MachineReport {
    /// Returns a report without any results.
    pub fn new(name: String, address: Option<IpAddr>, kind: NodeKind) -> MachineReport {
        MachineReport {
            name,
            address,
            kind,
            checks: Vec::new(),
            links: Vec::new(),
            has_encrypted_tunnel: false,
            added: Vec::new(),
        }
    }

    /// Returns the report about a node that has not sent one.
    pub fn without_answer(node: &Node, reason: &str) -> MachineReport {
        let program = node.kind.program();
        let check = Check {
            topic: Topic::Daemon,
            outcome: Outcome::Problem,
            text: format!("no report: {reason}"),
            fix: Fix::advice(format!(
                "check that the machine is on, and run `sudo {program} doctor` there"
            )),
        };

        MachineReport {
            checks: vec![check],
            ..MachineReport::new(node.name.to_string(), Some(node.address.ip()), node.kind)
        }
    }

    /// Returns the warnings and the problems.
    pub fn faults(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(|it| it.outcome.is_fault())
    }

    pub fn has_problem(&self, topic: Topic) -> bool {
        self.checks
            .iter()
            .any(|it| it.topic == topic && it.outcome == Outcome::Problem)
    }
}
