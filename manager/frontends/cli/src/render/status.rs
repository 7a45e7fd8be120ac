//! Output of `skep status`.

use super::style::Tone;
use super::why::remedy_as_json;
use super::{problems, table, wrapped};
use crate::args::format::Format;
use common::forecast::Forecast;
use common::formats::units::display_duration;
use common::status::node::{OfflineStatus, OfflineTask};
use common::status::problem::{ClusterStatus, Entry, HealthCount, Problem, ProblemId, entries};
use common::volume::VolumeName;
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) fn page(
    status: &ClusterStatus,
    offline: Option<&OfflineStatus>,
    forecast: Option<&Forecast>,
    format: Format,
    columns: Option<usize>,
) -> String {
    match (format, offline) {
        (Format::Table, None) => {
            // While a node is down, the next failure would only distract from this one.
            let forecast = forecast.filter(|_| status.nodes.healthy == status.nodes.total);
            let table = forecast.map(|it| super::forecast::table(it, columns));
            as_text(status, columns) + &table.unwrap_or_default()
        }
        // The usual advice is `skep recover`, which would begin a second cluster.
        (Format::Table, Some(offline)) if offline.is_disowned => {
            offline_page(offline, format, columns)
        }
        (Format::Table, Some(offline)) => {
            // The counts of nodes and services are those from when there last was a leader.
            let problems = entries(&status.problems);
            refusal_as_text(offline, columns)
                + &section("Needs attention:", &problems, columns)
                + "\n"
                + &offline_as_text(offline, columns)
        }
        (Format::Json, _) => as_json(status, offline, forecast),
    }
}

/// The status of a node that knows nothing about the rest of its cluster.
pub(crate) fn offline_page(
    offline: &OfflineStatus,
    format: Format,
    columns: Option<usize>,
) -> String {
    match format {
        Format::Table => refusal_as_text(offline, columns) + &offline_as_text(offline, columns),
        Format::Json => format!("{}\n", json!({ "Offline": offline_as_json(offline) })),
    }
}

pub(crate) fn offline_summary(offline: &OfflineStatus) -> String {
    if offline.is_disowned {
        return "The cluster runs without this machine, because its disk is an old image or a \
                clone. It starts no tasks."
            .to_owned();
    }

    let time = display_duration(Duration::from_secs(offline.duration.as_secs()));
    format!(
        "This node has had no leader for at least {time}. It restarts its own tasks, but nothing \
         can be deployed or moved until a majority of the managers is back. Standbys may not sync."
    )
}

/// This comes first, because the other advice assumes that the managers are down.
fn refusal_as_text(offline: &OfflineStatus, columns: Option<usize>) -> String {
    let Some(refusal) = &offline.refusal else {
        return String::new();
    };

    let text = "A manager answered, but refused this node. Fix that first:";
    wrapped("", text, columns) + &wrapped("  ", refusal, columns) + "\n"
}

fn offline_as_text(offline: &OfflineStatus, columns: Option<usize>) -> String {
    let text = wrapped("", &offline_summary(offline), columns);
    if offline.tasks.is_empty() {
        return text;
    }

    let heading = vec!["CONTAINER".to_owned(), "STATE".to_owned()];
    let rows = offline
        .tasks
        .iter()
        .map(|it| vec![it.container.clone(), it.state.clone()]);
    let tasks = table(std::iter::once(heading).chain(rows));
    format!("{text}\n{tasks}")
}

fn offline_as_json(offline: &OfflineStatus) -> Value {
    let task = |it: &OfflineTask| json!({ "Container": it.container, "State": it.state });
    json!({
        "Seconds": offline.duration.as_secs(),
        "Refusal": offline.refusal,
        "Disowned": offline.is_disowned,
        "Tasks": offline.tasks.iter().map(task).collect::<Vec<_>>(),
    })
}

/// Returns the problems and the counts, as `skep status` prints them in so many columns.
pub fn as_text(status: &ClusterStatus, columns: Option<usize>) -> String {
    let (problems, progress): (Vec<_>, Vec<_>) = entries(&status.problems)
        .into_iter()
        .partition(Entry::needs_attention);

    let mut text = section("Needs attention:", &problems, columns);
    text += &section("In progress:", &progress, columns);
    if text.is_empty() {
        text += &Tone::Good.paint_lines("Nothing needs attention.");
    }

    text.push('\n');
    text += &count_line("Managers:", status.managers, "reachable");
    text += &count_line("Nodes:", status.nodes, "ready");
    text += &count_line("Services:", status.services, "in their desired state");

    // With one node, there is no place for a standby.
    if status.nodes.total > 1 {
        text += &unprotected_line(&status.unprotected_volumes, columns);
    }
    text
}

fn section(heading: &str, entries: &[Entry<'_>], columns: Option<usize>) -> String {
    if entries.is_empty() {
        return String::new();
    }

    let mut text = Tone::Strong.paint_lines(heading);
    for entry in entries {
        text += &problems::entry(entry, columns);
    }
    text
}

fn unprotected_line(volumes: &[VolumeName], columns: Option<usize>) -> String {
    let what = match volumes {
        [] => return String::new(),
        [only] => format!("{only} exists"),
        [first, others @ ..] => format!("{first} and {} more exist", others.len()),
    };
    let text = format!("{what} on one disk only (see `skep backup setup --help`)");
    wrapped("Data:     ", &text, columns)
}

fn count_line(name: &str, count: HealthCount, state: &str) -> String {
    format!("{name:10}{} of {} {state}\n", count.healthy, count.total)
}

pub(super) fn problem_as_json(problem: &Problem) -> Value {
    let id =
        |it: &ProblemId| json!({ "Kind": it.kind.as_str(), "Subject": it.subject.to_string() });

    json!({
        "Kind": problem.kind.as_str(),
        "Subject": problem.subject.to_string(),
        "Severity": problem.severity.as_str(),
        "Text": problem.text(),
        "CausedBy": problem.caused_by.as_ref().map(id),
        "Command": problem.command,
        "Remedies": problem.remedies.iter().map(remedy_as_json).collect::<Vec<_>>(),
    })
}

fn as_json(
    status: &ClusterStatus,
    offline: Option<&OfflineStatus>,
    forecast: Option<&Forecast>,
) -> String {
    let count = |count: HealthCount| json!({ "Healthy": count.healthy, "Total": count.total });

    let mut json = json!({
        "Problems": status.problems.iter().map(problem_as_json).collect::<Vec<_>>(),
        "Managers": count(status.managers),
        "Nodes": count(status.nodes),
        "Services": count(status.services),
        "UnprotectedVolumes": status.unprotected_volumes,
    });
    json["Forecast"] = forecast.map(super::forecast::as_json).into();
    if let Some(offline) = offline {
        json["Offline"] = offline_as_json(offline);
    }
    format!("{json}\n")
}
