//! The output of `doctor --format json`: one object for each machine, on a line of its own.

use common::doctor::{Check, Link, MachineReport};
use serde_json::{Value, json};

pub(super) fn lines(reports: &[MachineReport]) -> String {
    reports
        .iter()
        .map(|it| format!("{}\n", report(it)))
        .collect()
}

fn report(report: &MachineReport) -> Value {
    json!({
        "Node": report.name,
        "Address": report.address,
        "Checks": Value::from_iter(report.checks.iter().map(check)),
        "Links": Value::from_iter(report.links.iter().map(link)),
        "Added": report.added,
    })
}

fn check(check: &Check) -> Value {
    json!({
        "Topic": check.topic.as_str(),
        "Outcome": check.outcome.as_str(),
        "Text": check.text,
        "Commands": check.fix.commands,
        "Automatic": check.fix.is_automatic,
        "Advice": check.fix.advice,
    })
}

fn link(link: &Link) -> Value {
    json!({
        "Address": link.address,
        "Blocked": Value::from_iter(link.blocked.iter().map(ToString::to_string)),
        "TunnelMicros": link.tunnel_micros,
        "EncryptedTunnelMicros": link.encrypted_micros,
        "PathMtu": link.path_mtu,
    })
}
