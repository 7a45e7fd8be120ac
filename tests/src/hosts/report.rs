//! Prints logs and the cluster's state after a failed test.

use super::Lab;
use super::host::{DAEMON, ENGINE, Host};
use super::power::tail;

const DAEMON_LINES: usize = 60;
const ENGINE_LINES: usize = 8;
const EVENT_LINES: usize = 40;
/// Short, because daemons without a leader answer slowly.
const ANSWER_SECONDS: &str = "5";

/// Prints to standard error, which test runners only show for failed tests.
pub(super) fn print(lab: &Lab) {
    for host in lab.hosts() {
        let power = if host.is_on() { "on" } else { "off" };
        section(
            &format!("{} ({power}): dockerd", host.name()),
            &tail(&host.names, ENGINE, ENGINE_LINES),
        );
        section(
            &format!("{}: skep", host.name()),
            &tail(&host.names, DAEMON, DAEMON_LINES),
        );
    }
    for host in lab.hosts().filter(|host| host.is_on()) {
        section(
            &format!("{}: containers", host.name()),
            &host.docker(&["ps", "--all"]).stdout,
        );
        if host.daemon_runs() {
            view(host);
        }
    }
}

/// The cause of a failed assertion is often an earlier event, such as a node that was down.
pub(super) fn print_events(lab: &Lab) {
    let Some(host) = lab.hosts().find(|it| it.is_on() && it.daemon_runs()) else {
        return;
    };

    let events = output(host, &["events"]);
    let events: Vec<&str> = events.lines().collect();
    let last = &events[events.len().saturating_sub(EVENT_LINES)..];
    section(&format!("{}: skep events", host.name()), &last.join("\n"));
}

/// Prints the cluster's state according to this host. Hosts may disagree, which is often the bug.
fn view(host: &Host) {
    for words in [
        &["status"][..],
        &["node", "ls"],
        &["service", "ls"],
        &["snapshot", "ls"],
    ] {
        section(
            &format!("{}: skep {}", host.name(), words.join(" ")),
            &output(host, words),
        );
    }
    for service in output(host, &["service", "ls", "--quiet"]).split_whitespace() {
        let words = ["service", "ps", "--no-trunc", service];
        section(
            &format!("{}: skep service ps {service}", host.name()),
            &output(host, &words),
        );
    }
}

fn output(host: &Host, words: &[&str]) -> String {
    let program = super::command::binary("skep").display().to_string();
    let output = host.run(&[&["timeout", ANSWER_SECONDS, &program][..], words].concat());
    if output.is_ok() {
        output.stdout
    } else {
        String::new()
    }
}

fn section(title: &str, text: &str) {
    if !text.trim().is_empty() {
        eprintln!("--- {title}\n{}", text.trim_end());
    }
}
