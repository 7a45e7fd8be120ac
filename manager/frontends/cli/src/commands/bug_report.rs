//! `skep doctor --report`: writes all that it can find out into one file.
//!
//! A report is needed most if something is broken, so each part may fail by itself.
//! `render::bug_report` decides what the file contains.

use crate::error::CliError;
use crate::render::bug_report::{self, Facts};
use crate::terminal::out;
use client::Client;
use common::doctor::MachineReport;
use futures_util::future::join_all;
use std::fs::File;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::timeout;

/// A daemon that hangs must not prevent the report about it.
const ANSWER_LIMIT: Duration = Duration::from_secs(45);

pub(super) async fn write(
    client: &Client,
    machines: impl Future<Output = Result<Vec<MachineReport>, CliError>>,
) -> Result<(), CliError> {
    out::note("Collecting the report");
    let facts = Box::pin(collect(&client.silent(), machines)).await;

    let now = runtime::clock::wall();
    let text = bug_report::text(&facts, now);
    let path = format!("skep-report-{}.txt", now.0);

    let failed = |error| CliError::Failed(format!("cannot write {path}: {error}"));
    let mut file = File::create_new(&path).map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)?;

    out::note("This file has names, paths and IP addresses, so read it before you publish it:");
    out::line(&path)
}

async fn collect(
    client: &Client,
    machines: impl Future<Output = Result<Vec<MachineReport>, CliError>>,
) -> Facts {
    // The first call is alone, because it may ask for a password.
    let daemon = part("the daemon", client.daemon_status()).await;
    let (machines, nodes) = tokio::join!(
        part("the machines", machines),
        part("the cluster", client.nodes(&[]))
    );

    let mut facts = Facts {
        daemon,
        machines,
        ..Facts::default()
    };
    let Some(nodes) = nodes else {
        return facts;
    };

    let of_nodes = nodes
        .value
        .iter()
        .map(|it| part("measurements", client.last_measurements(it.id)));
    let (status, services, tasks, volumes, events, measurements) = tokio::join!(
        part("the problems", client.problems()),
        part("the services", client.services()),
        part("the tasks", client.tasks(&[])),
        part("the volumes", client.volumes(&[])),
        part("the events", client.events()),
        join_all(of_nodes)
    );

    for (node, last) in nodes.value.iter().zip(measurements) {
        facts.measurements.insert(node.id, last.unwrap_or_default());
    }
    Facts {
        is_stale: nodes.is_stale,
        nodes: Some(nodes.value),
        problems: status.map(|it| it.problems),
        services: services.map(|it| it.value),
        tasks: tasks.map(|it| it.value),
        volumes,
        events: events.map(|it| it.events),
        ..facts
    }
}

/// Returns the answer, or warns that there is none. The error is only for the terminal.
async fn part<T, E: ToString>(name: &str, call: impl Future<Output = Result<T, E>>) -> Option<T> {
    let reason = match timeout(ANSWER_LIMIT, Box::pin(call)).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "there was no answer in time".to_owned(),
    };

    out::warning(&format!("the report lacks {name}: {reason}"));
    None
}
