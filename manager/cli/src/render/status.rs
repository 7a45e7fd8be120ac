//! Output of `skep status`.

use super::wrapped;
use crate::args::format::Format;
use common::cluster::alert::ProblemKind;
use proto::v1::{ListProblemsResponse, Problem, list_problems_response::Count};
use serde_json::json;

pub(crate) fn page(
    status: &ListProblemsResponse,
    format: Format,
    columns: Option<usize>,
) -> String {
    match format {
        Format::Table => as_text(status, columns),
        Format::Json => as_json(status),
    }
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

fn as_json(status: &ListProblemsResponse) -> String {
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

    let json = json!({
        "Problems": status.problems.iter().map(problem).collect::<Vec<_>>(),
        "Managers": count(status.managers),
        "Nodes": count(status.nodes),
        "Services": count(status.services),
        "UnprotectedVolumes": status.unprotected_volumes,
    });
    format!("{json}\n")
}
