//! Output of `skep why`.

use super::status::problem_as_json;
use super::style::Tone;
use super::{json_lines, one_line, problems, wrapped};
use client::LastLines;
use common::Stamp;
use common::formats::units::display_age;
use common::status::{Diagnosis, Finding, Progress, Remedy, TaskView};
use common::task::Failure;
use common::time::calendar::rfc3339;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A finding about more tasks names only the first one.
const TASK_NAMES_MAX: usize = 4;
/// In a shorter error, a number such as the exit code matters.
const LONG_ERROR: usize = 80;

pub(crate) fn text(
    services: &[Diagnosis],
    logs: &LastLines,
    now: Stamp,
    columns: Option<usize>,
) -> String {
    if services.is_empty() {
        return "All services are in their desired state.\n".to_owned();
    }

    let pages: Vec<String> = services
        .iter()
        .map(|it| page(it, logs, now, columns))
        .collect();
    pages.join("\n")
}

fn page(diagnosis: &Diagnosis, logs: &LastLines, now: Stamp, columns: Option<usize>) -> String {
    let mut text = Tone::Strong.paint_lines(&wrapped("", &summary(diagnosis), columns));
    for volume in &diagnosis.volumes {
        text += &wrapped("  ", &volume.to_string(), columns);
    }

    let mut advised = BTreeSet::new();
    for found in &diagnosis.findings {
        let mut found = found.clone();
        found
            .problem
            .remedies
            .retain(|it| advised.insert(it.command.clone()));

        text.push('\n');
        text += &finding(&found, logs, now, columns);
    }
    text
}

fn summary(diagnosis: &Diagnosis) -> String {
    let status = &diagnosis.status;
    let tasks = match status.completed {
        0 if status.running == 0 && status.desired == 0 => "runs no task".to_owned(),
        0 => format!("runs {} of {} tasks", status.running, status.desired),
        completed => format!("has completed {completed} of {} tasks", status.desired),
    };
    let state = match &status.progress {
        // The findings follow, and give the reasons in more detail.
        _ if !diagnosis.findings.is_empty() => "",
        Progress::Converged => ", as desired",
        Progress::Progressing { reason } | Progress::Failed { reason, .. } => {
            &format!(": {reason}")
        }
    };
    format!("{} {tasks}{state}.", diagnosis.service)
}

fn finding(finding: &Finding, logs: &LastLines, now: Stamp, columns: Option<usize>) -> String {
    let Finding {
        problem,
        tasks,
        nodes,
        failures,
        first_failure,
    } = finding;
    let cause = problem.text();
    let headline = match tasks.len() {
        0 => problem.headline(),
        1..=TASK_NAMES_MAX => format!("{}: {}", tasks.join(", "), problem.summary),
        count => format!("{} and {} more: {}", tasks[0], count - 1, problem.summary),
    };
    let mut text = problems::headline(problem.severity, &headline, columns);
    text += &problems::explanation("  ", problem, columns);

    let width = nodes.keys().map(String::len).max().unwrap_or_default();
    for (node, reason) in nodes {
        text += &wrapped(&format!("  {node:width$}   "), reason, columns);
    }

    let mut previous = &cause;
    for task in failures
        .iter()
        .filter(|it| Some(*it) != first_failure.as_ref())
    {
        let error = if is_repeated(&task.remark, previous) {
            "the same"
        } else {
            &task.remark
        };
        previous = &task.remark;

        let failure = format!("{}: {error}", time_and_place(task, now));
        text += &wrapped("  - ", &failure, columns);
        text += &last_lines(task, logs);
    }

    if let Some(task) = first_failure {
        let failure = format!(
            "the first failure, {}: {}",
            time_and_place(task, now),
            task.remark
        );
        text += &wrapped("  - ", &failure, columns);
        text += &last_lines(task, logs);
        text += &format!("    Its whole log: skep logs {}\n", task.id);
    }

    text.extend(problem.remedies.iter().map(problems::remedy));
    text
}

/// Returns when and where a task has failed.
fn time_and_place(task: &TaskView, now: Stamp) -> String {
    let age = display_age(task.since.age(now)).to_lowercase();
    format!("{age} ago, {} on {}", task.name(), task.node_name)
}

fn last_lines(task: &TaskView, logs: &LastLines) -> String {
    let lines = logs.get(&task.id).into_iter().flatten();
    lines
        .map(|it| format!("    | {}\n", one_line(it)))
        .collect()
}

pub(super) fn remedy_as_json(remedy: &Remedy) -> Value {
    json!({ "Purpose": remedy.purpose, "Command": remedy.command })
}

/// A long error may contain a port or a time, which differs with each attempt.
fn is_repeated(error: &str, earlier: &str) -> bool {
    let without_digits = |it: &str| it.replace(|letter: char| letter.is_ascii_digit(), "");

    error == earlier
        || error.len() > LONG_ERROR && without_digits(earlier).contains(&without_digits(error))
}

pub(crate) fn json(services: &[Diagnosis], logs: &LastLines) -> String {
    json_lines(services.iter().map(|it| diagnosis_as_json(it, logs)))
}

fn diagnosis_as_json(diagnosis: &Diagnosis, logs: &LastLines) -> Value {
    let findings: Vec<Value> = diagnosis
        .findings
        .iter()
        .map(|it| finding_as_json(it, logs))
        .collect();
    json!({
        "Service": diagnosis.service,
        "Running": diagnosis.status.running,
        "Desired": diagnosis.status.desired,
        "Findings": findings,
        "Volumes": super::volumes::locations_as_json(&diagnosis.volumes),
    })
}

fn finding_as_json(finding: &Finding, logs: &LastLines) -> Value {
    let failure = |it| failure_as_json(it, logs);

    let mut json = problem_as_json(&finding.problem);
    json["Tasks"] = json!(finding.tasks);
    json["Nodes"] = json!(finding.nodes);
    json["Failures"] = finding.failures.iter().map(failure).collect();
    json["FirstFailure"] = finding.first_failure.as_ref().map(failure).into();
    json
}

fn failure_as_json(task: &TaskView, logs: &LastLines) -> Value {
    let code = if let Some(Failure::Exited { code, .. }) = task.failure {
        Some(code)
    } else {
        None
    };
    json!({
        "ID": task.id.to_string(),
        "Name": task.name(),
        "Node": task.node_name,
        "Time": rfc3339(task.since.wall),
        "Error": task.remark,
        "ExitCode": code,
        "Log": logs.get(&task.id).cloned().unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_error_is_the_same_with_other_numbers() {
        let refused = |port| {
            format!(
                "cannot pull the image web:1: lookup registry.test: read udp 10.0.0.2:{port}: \
                 connection refused"
            )
        };

        assert!(is_repeated(&refused(40_123), &refused(51_007)));
        assert!(!is_repeated("exited with code 1", "exited with code 137"));
    }
}
