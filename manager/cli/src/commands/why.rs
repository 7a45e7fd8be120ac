//! `skep why`: the managers' diagnosis, with the last lines of failed tasks.

use super::short_names;
use crate::args::format::Format;
use crate::error::CliError;
use crate::render::why::{self, LastLines};
use crate::terminal::out;
use clap::Args;
use client::{Client, LogOptions, LogSource};
use common::Name;
use common::status::{Diagnosis, TaskView};
use common::task::TaskState;
use std::time::Duration;

const LOG_LINES: u32 = 5;
/// The diagnosis is useful without the log.
const LOG_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct Why {
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
    /// Name of a service, SERVICE.NUMBER (such as web.2), or a task ID [default: all services]
    #[arg(value_name = "SERVICE|TASK")]
    target: Option<String>,
}

pub(super) async fn run(client: &Client, given: Why) -> Result<(), CliError> {
    let targets = short_names::expand_all(client, given.target.as_slice()).await?;
    let answer = client.diagnose(targets.first().map(String::as_str)).await?;
    let now = answer.now;

    let mut services = answer.value;
    if given.target.is_none() {
        services.retain(|it| !it.findings.is_empty());
    }

    let logs = last_lines(client, &services).await;
    match given.format {
        Format::Table => out::write(why::text(&services, &logs, now, out::columns())),
        Format::Json => out::write(why::json(&services, &logs)),
    }
}

/// Explains on standard error what is wrong with the services of a stack.
pub(super) async fn explain_stack(client: &Client, stack: &Name) -> Result<(), CliError> {
    let client = &client.silent();
    let of_stack = client.stack_services(stack).await?;
    let is_of_stack = |name: &str| {
        of_stack
            .iter()
            .any(|it| it.service.spec.name.as_str() == name)
    };

    let answer = client.diagnose(None).await?;
    let mut services = answer.value;
    services.retain(|it| is_of_stack(&it.service) && !it.findings.is_empty());
    if services.is_empty() {
        return Ok(());
    }

    let logs = last_lines(client, &services).await;
    let text = why::text(&services, &logs, answer.now, out::columns());
    out::to_stderr(format!("\n{text}\n").as_bytes());
    Ok(())
}

async fn last_lines(client: &Client, services: &[Diagnosis]) -> LastLines {
    let failed: Vec<&TaskView> = services
        .iter()
        .flat_map(|service| &service.findings)
        .filter_map(|finding| finding.failures.first())
        .filter(|task| task.state == TaskState::Failed)
        .collect();

    let mut logs = LastLines::new();
    drop(tokio::time::timeout(LOG_LIMIT, read_logs(client, &failed, &mut logs)).await);
    logs
}

/// Adds each line to `logs` as it arrives, so that a timeout keeps the earlier ones.
async fn read_logs(
    client: &Client,
    tasks: &[&TaskView],
    logs: &mut LastLines,
) -> Result<(), CliError> {
    if tasks.is_empty() {
        return Ok(());
    }

    let targets: Vec<String> = tasks.iter().map(|it| it.id.to_string()).collect();
    let options = LogOptions {
        tail: Some(LOG_LINES),
        ..Default::default()
    };
    let mut lines = client.silent().logs(&targets, &options).await?;

    while let Some(line) = lines.next().await? {
        if line.source != LogSource::Notice {
            let text = without_colors(&String::from_utf8_lossy(&line.text));
            logs.entry(line.task).or_default().push(text);
        }
    }
    Ok(())
}

/// Removes sequences such as `ESC [ 33 m`, each of which ends with its first letter.
fn without_colors(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let mut text = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let after_sequence = part.split_once(|it: char| it.is_ascii_alphabetic());
        text += after_sequence.map_or("", |(_, rest)| rest);
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn colors_are_removed() {
        let line = "at \x1b[1;33mWARN\x1b[0m [main] slow";
        assert_eq!(super::without_colors(line), "at WARN [main] slow");
    }
}
