//! `skep why`: the managers' diagnosis, with the last lines of failed tasks.

use super::{forecast, short_names};
use crate::args::format::Format;
use crate::error::CliError;
use crate::render::why;
use crate::terminal::out;
use clap::Args;
use client::{Client, ErrorKind};
use common::Name;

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

    let logs = client.last_lines(&services).await;
    let text = why::text(&services, &logs, answer.now, out::columns());
    out::to_stderr(format!("\n{text}\n").as_bytes());
    Ok(())
}
