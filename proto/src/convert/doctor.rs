//! The reports of `skep doctor`.

use super::field::{enums, same_messages};
use crate::v1;
use common::doctor::{Check, Depth, Fix, Link, MachineReport, NodePort, Outcome, Topic};

same_messages! {
    "report": MachineReport;
    "check": Check;
    "fix": Fix;
    "link": Link;
    "port": NodePort;
}

enums! {
    "check.topic": v1::check::Topic = Topic {
        Daemon Engine Kernel Cgroups Clock Firewall Connections Mtu Subnets WiFi Power Disk Lego
    }
    "check.outcome": v1::check::Outcome = Outcome { Passed Skipped Warning Problem }
}

impl From<Depth> for v1::ExamineRequest {
    fn from(depth: Depth) -> v1::ExamineRequest {
        v1::ExamineRequest {
            with_links: depth == Depth::WithLinks,
            clock_offset_millis: None,
            lego: None,
        }
    }
}

impl From<&v1::ExamineRequest> for Depth {
    fn from(request: &v1::ExamineRequest) -> Depth {
        if request.with_links {
            Depth::WithLinks
        } else {
            Depth::Machine
        }
    }
}
