//! `skep why`: the managers' diagnosis, with the last lines of failed tasks.

use crate::args::format::Format;
use crate::error::CliError;
use crate::render::why::{self, LastLines};
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::convert_all;
use clap::Args;
use common::Stamp;
use common::status::{Diagnosis, TaskView};
use common::task::TaskState;
use proto::v1::{self, log_chunk::Stream};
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

pub(super) async fn run(target: &Target, given: Why) -> Result<(), CliError> {
    let request = v1::DiagnoseRequest {
        target: given.target.clone().unwrap_or_default(),
    };
    let answer = warn_if_stale(target.control().await?.diagnose(request).await?);
    let mut services: Vec<Diagnosis> = convert_all(answer.services)?;
    services.retain(|it| given.target.is_some() || !it.findings.is_empty());
    let findings = services.iter().flat_map(|it| &it.findings);
    let failed = findings.filter_map(|it| it.failures.first());
    let failed = failed.filter(|it| it.state == TaskState::Failed).collect();
    let mut logs = LastLines::new();
    drop(tokio::time::timeout(LOG_LIMIT, read_logs(target, failed, &mut logs)).await);
    let now = answer.now.map(Stamp::from).unwrap_or_default();
    out::write(match given.format {
        Format::Table => why::text(&services, &logs, now, out::columns()),
        Format::Json => why::json(&services, &logs),
    })
}

async fn read_logs(
    target: &Target,
    tasks: Vec<&TaskView>,
    logs: &mut LastLines,
) -> Result<(), CliError> {
    if tasks.is_empty() {
        return Ok(());
    }
    let targets = tasks.iter().map(|it| it.id.to_string()).collect();
    let request = v1::ServiceLogsRequest {
        targets,
        tail: Some(LOG_LINES),
        ..Default::default()
    };
    let mut chunks = target
        .control()
        .await?
        .service_logs(request)
        .await?
        .into_inner();
    while let Some(chunk) = chunks.message().await? {
        if chunk.stream() != Stream::Notice {
            let line = String::from_utf8_lossy(&chunk.line).into_owned();
            logs.entry(common::TaskId(chunk.task))
                .or_default()
                .push(line);
        }
    }
    Ok(())
}
