//! Output of `skep why`.

use super::{json_lines, one_line, wrapped};
use common::formats::units::display_age;
use common::status::{Diagnosis, Finding, Progress, Remedy, TaskView};
use common::task::Failure;
use common::time::calendar::rfc3339;
use common::{Stamp, TaskId};
use serde_json::json;
use std::collections::BTreeMap;

const TASK_NAMES_MAX: usize = 4;

pub(crate) type LastLines = BTreeMap<TaskId, Vec<String>>;

pub(crate) fn text(
    services: &[Diagnosis],
    logs: &LastLines,
    now: Stamp,
    columns: Option<usize>,
) -> String {
    if services.is_empty() {
        return "All services are in their desired state.\n".to_owned();
    }
    let page = |Diagnosis {
                    service,
                    status,
                    findings,
                    volumes,
                }: &Diagnosis| {
        let state = match &status.progress {
            _ if !findings.is_empty() => "",
            Progress::Converged => ", as desired",
            Progress::Progressing { reason } | Progress::Failed { reason, .. } => {
                &format!(": {reason}")
            }
        };
        let tasks = match status.completed {
            0 => format!("runs {} of {} tasks", status.running, status.desired),
            completed => format!("has completed {completed} of {} tasks", status.desired),
        };
        let findings = findings
            .iter()
            .map(|it| format!("\n{}", finding(it, logs, now, columns)));
        let volumes = volumes
            .iter()
            .map(|it| wrapped("  ", &it.to_string(), columns));

        let summary = wrapped("", &format!("{service} {tasks}{state}."), columns);
        std::iter::once(summary)
            .chain(volumes)
            .chain(findings)
            .collect::<String>()
    };
    services.iter().map(page).collect::<Vec<_>>().join("\n")
}

fn finding(finding: &Finding, logs: &LastLines, now: Stamp, columns: Option<usize>) -> String {
    let Finding {
        tasks,
        cause,
        nodes,
        failures,
        remedies,
    } = finding;
    let tasks = match tasks.len() {
        0 => String::new(),
        1..=TASK_NAMES_MAX => tasks.join(", ") + ": ",
        count => format!("{} and {} more: ", tasks[0], count - 1),
    };
    let mut text = wrapped("", &format!("{tasks}{cause}"), columns);
    let width = nodes.keys().map(String::len).max().unwrap_or_default();
    for (node, reason) in nodes {
        text += &wrapped(&format!("  {node:width$}   "), reason, columns);
    }
    for task in failures {
        let age = display_age(task.since.age(now)).to_lowercase();
        let failure = format!(
            "{age} ago, {} on {}: {}",
            task.name(),
            task.node_name,
            task.remark
        );
        text += &wrapped("  - ", &failure, columns);
        let lines = logs.get(&task.id).into_iter().flatten();
        text.extend(lines.map(|it| format!("    | {}\n", one_line(it))));
    }
    // A command stays on one line, so that it can be copied.
    let remedy = |it: &Remedy| format!("  To {}:\n    {}\n", it.purpose, one_line(&it.command));
    text + &remedies.iter().map(remedy).collect::<String>()
}

pub(crate) fn json(services: &[Diagnosis], logs: &LastLines) -> String {
    let failure = |it: &TaskView| {
        let code = if let Some(Failure::Exited { code, .. }) = it.failure {
            Some(code)
        } else {
            None
        };
        json!({
            "ID": it.id.to_string(), "Name": it.name(), "Node": it.node_name,
            "Time": rfc3339(it.since.wall), "Error": it.remark, "ExitCode": code,
            "Log": logs.get(&it.id).cloned().unwrap_or_default(),
        })
    };
    let remedy = |it: &Remedy| json!({"Purpose": it.purpose, "Command": it.command});
    let finding = |it: &Finding| {
        json!({
            "Tasks": it.tasks, "Cause": it.cause, "Nodes": it.nodes,
            "Failures": it.failures.iter().map(failure).collect::<Vec<_>>(),
            "Remedies": it.remedies.iter().map(remedy).collect::<Vec<_>>(),
        })
    };
    json_lines(services.iter().map(|it| {
        json!({
            "Service": it.service, "Running": it.status.running, "Desired": it.status.desired,
            "Findings": it.findings.iter().map(finding).collect::<Vec<_>>(),
            "Volumes": super::volumes::locations_as_json(&it.volumes),
        })
    }))
}
