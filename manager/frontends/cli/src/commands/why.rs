//! `skep why`: the managers' diagnosis, with the last lines of failed tasks.

use super::{forecast, short_names};
use crate::args::format::Format;
use crate::error::CliError;
use crate::render::why;
use crate::terminal::out;
use clap::Args;
use client::{Client, ErrorKind};
use std::time::Duration;

const EXPLANATION_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(super) struct Why {
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
    /// A service, SERVICE.NUMBER (such as web.2), a task ID or a node [default: all services]
    #[arg(value_name = "SERVICE|TASK|NODE")]
    target: Option<String>,
}

pub(super) async fn run(client: &Client, given: Why) -> Result<(), CliError> {
    let targets = short_names::expand_all(client, given.target.as_slice()).await?;
    let answer = client.diagnose(targets.first().map(String::as_str)).await;

    if let Err(error) = &answer
        && error.kind() == ErrorKind::NotFound
        && let Some(target) = &given.target
        && let Some(page) = forecast::node_page(client, target, given.format).await?
    {
        return out::write(page);
    }

    let answer = answer?;
    let now = answer.now;

    let mut services = answer.value;
    if given.target.is_none() {
        services.retain(|it| !it.findings.is_empty());
    }

    let logs = client.last_lines(&services).await;
    match given.format {
        Format::Table => out::write(why::text(&services, &logs, now, out::columns())),
        Format::Json => out::write(why::json(&services, &logs)),
    }
}

/// Explains on standard error what is wrong with these services. The command that has waited for
/// them reports its own error, so this gives up silently.
pub(super) async fn explain(client: &Client, names: &[String]) {
    let client = client.silent();
    let explaining = Box::pin(print_findings(&client, names));
    drop(tokio::time::timeout(EXPLANATION_LIMIT, explaining).await);
}

async fn print_findings(client: &Client, names: &[String]) -> Result<(), CliError> {
    let answer = client.diagnose(None).await?;
    let mut services = answer.value;
    services.retain(|it| names.contains(&it.service) && !it.findings.is_empty());
    if services.is_empty() {
        return Ok(());
    }

    // One failure is enough here, and the first one only if it has printed something else.
    let logs = client.last_lines(&services).await;
    for finding in services.iter_mut().flat_map(|it| &mut it.findings) {
        finding.failures.truncate(1);

        let latest = finding.failures.first().and_then(|it| logs.get(&it.id));
        finding
            .first_failure
            .take_if(|it| logs.get(&it.id) == latest);
    }

    let text = why::text(&services, &logs, answer.now, out::columns());
    out::to_stderr(format!("\n{text}\n").as_bytes());
    Ok(())
}
