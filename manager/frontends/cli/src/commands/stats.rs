//! `skep stats`.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::usage::{self, Level};
use crate::terminal::out;
use clap::Args;
use client::{Client, Measure};
use common::node::UnsupportedLimit;
use common::status::usage::{NodeUsage, TaskUsage};

#[derive(Debug, Args)]
pub(super) struct Stats {
    /// What each row shows
    #[arg(long, default_value = "task")]
    by: Level,
    #[arg(long, default_value = "table", help = ListFormat::HELP)]
    format: ListFormat,
    /// Accepted for compatibility with Docker; `skep top` shows live figures
    #[arg(long, hide = true)]
    no_stream: bool,
    /// Only list rows whose name begins with this
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

pub(super) async fn run(client: &Client, given: Stats) -> Result<(), CliError> {
    let nodes = client.usage(Measure::Everything).await?;
    warn_about_missing_figures(&nodes);

    let mut rows = usage::rows(&nodes, given.by);
    if !given.names.is_empty() {
        let names = super::short_names::expand_all(client, &given.names).await?;
        rows.retain(|row| names.iter().any(|it| row.name.starts_with(it)));
    }
    out::write(usage::list(&rows, given.by).render(&given.format)?)
}

fn warn_about_missing_figures(nodes: &[NodeUsage]) {
    for node in nodes {
        if let Some(failure) = &node.failure {
            out::warning(&format!("no figures of {}: {failure}", node.name));
        }
    }

    let lacks_memory = |task: &TaskUsage| task.usage.is_memory_unknown;
    for node in nodes.iter().filter(|it| it.tasks.iter().any(lacks_memory)) {
        let remedy = UnsupportedLimit::MemoryLimit;
        out::warning(&format!(
            "{} does not count the memory of tasks, and {remedy}",
            node.name
        ));
    }
}
