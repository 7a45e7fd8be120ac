//! Output of `skep status`.

use super::{table, wrapped};
use crate::args::format::Format;
use common::cluster::alert::ProblemKind;
use common::formats::units::display_duration;
use proto::v1::{
    ListProblemsResponse, OfflineStatus, OfflineTask, Problem, list_problems_response::Count,
};
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) fn page(
    status: &ListProblemsResponse,
    offline: Option<&OfflineStatus>,
    format: Format,
    columns: Option<usize>,
) -> String {
    match (format, offline) {
        (Format::Table, None) => as_text(status, columns),
        (Format::Table, Some(offline)) => {
            // The counts of nodes and services are those from when there last was a leader.
            let problems: Vec<&Problem> = status.problems.iter().collect();
            section("Needs attention:", &problems, columns)
                + "\n"
                + &offline_as_text(offline, columns)
        }
        (Format::Json, _) => as_json(status, offline),
    }
}

/// The status of a node that knows nothing about the rest of its cluster.
pub(crate) fn offline_page(
    offline: &OfflineStatus,
    format: Format,
    columns: Option<usize>,
) -> String {
    match format {
        Format::Table => offline_as_text(offline, columns),
        Format::Json => format!("{}\n", json!({ "Offline": offline_as_json(offline) })),
    }
}

pub(crate) fn offline_summary(offline: &OfflineStatus) -> String {
    let time = display_duration(Duration::from_secs(offline.duration_millis / 1_000));
    format!(
        "This node has had no leader for at least {time}. It restarts its own tasks, but nothing \
         can be deployed or moved until a majority of the managers is back."
    )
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
        "Seconds": offline.duration_millis / 1_000,
        "Tasks": offline.tasks.iter().map(task).collect::<Vec<_>>(),
    })
}

fn as_text(status: &ListProblemsResponse, columns: Option<usize>) -> String {
    let is_progress = |it: &&Problem| it.kind == ProblemKind::Progressing.as_str();
    let (progress, problems): (Vec<_>, Vec<_>) = status.problems.iter().partition(is_progress);

    let mut text = section("Needs attention:", &problems, columns);
    text += &section("In progress:", &progress, columns);
    if text.is_empty() {
        text += "Nothing needs attention.\n";
    }

    text.push('\n');
    text += &count_line("Managers:", status.managers, "reachable");
    text += &count_line("Nodes:", status.nodes, "ready");
    text += &count_line("Services:", status.services, "in their desired state");

    // With one node, there is no place for a standby.
    if status.nodes.is_some_and(|it| it.total > 1) {
        text += &unprotected_line(&status.unprotected_volumes, columns);
    }
    text
}

fn section(heading: &str, problems: &[&Problem], columns: Option<usize>) -> String {
    if problems.is_empty() {
        return String::new();
    }

    let mut text = format!("{heading}\n");
    for problem in problems {
        text += &wrapped("- ", &problem.text, columns);
        text += &format!("    {}\n", problem.command);
    }
    text
}

fn unprotected_line(volumes: &[String], columns: Option<usize>) -> String {
    let what = match volumes {
        [] => return String::new(),
        [only] => format!("{only} exists"),
        [first, others @ ..] => format!("{first} and {} more exist", others.len()),
    };
    let text = format!("{what} on one disk only (see `skep backup setup --help`)");
    wrapped("Data:     ", &text, columns)
}

fn count_line(name: &str, count: Option<Count>, state: &str) -> String {
    let count = count.unwrap_or_default();
    format!("{name:10}{} of {} {state}\n", count.healthy, count.total)
}

fn as_json(status: &ListProblemsResponse, offline: Option<&OfflineStatus>) -> String {
    let problem = |problem: &Problem| {
        json!({
            "Kind": problem.kind,
            "Subject": problem.subject,
            "Text": problem.text,
            "Command": problem.command,
        })
    };
    let count = |count: Option<Count>| {
        let count = count.unwrap_or_default();
        json!({ "Healthy": count.healthy, "Total": count.total })
    };

    let mut json = json!({
        "Problems": status.problems.iter().map(problem).collect::<Vec<_>>(),
        "Managers": count(status.managers),
        "Nodes": count(status.nodes),
        "Services": count(status.services),
        "UnprotectedVolumes": status.unprotected_volumes,
    });
    if let Some(offline) = offline {
        json["Offline"] = offline_as_json(offline);
    }
    format!("{json}\n")
}
