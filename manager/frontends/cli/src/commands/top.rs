//! `skep top`: the load of nodes, services and tasks, live or as one table.

mod live;

use crate::args::format::{Format, ListFormat};
use crate::error::CliError;
use crate::render::usage::{self, Level};
use crate::terminal::out;
use clap::Args;
use client::{Client, Measure};
use common::node::UnsupportedLimit;
use common::status::usage::{NodeUsage, TaskUsage};
use std::io::{self, IsTerminal as _};

#[derive(Debug, Args)]
pub(super) struct Top {
    /// What each row of the table shows [default: task]
    #[arg(long)]
    by: Option<Level>,
    #[arg(long, help = ListFormat::HELP)]
    format: Option<ListFormat>,
    /// Print one table, even on a terminal
    #[arg(long)]
    no_stream: bool,
    /// Only list rows whose name begins with this
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

pub(super) async fn run(client: &Client, given: Top) -> Result<(), CliError> {
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    let wants_table =
        given.no_stream || given.by.is_some() || given.format.is_some() || !given.names.is_empty();

    if has_terminal && !wants_table {
        live::run(client).await
    } else {
        print_table(client, given).await
    }
}

async fn print_table(client: &Client, given: Top) -> Result<(), CliError> {
    let level = given.by.unwrap_or(Level::Task);
    let format = given.format.unwrap_or(ListFormat::Plain(Format::Table));

    let nodes = client.usage(Measure::Everything).await?;
    warn_about_missing_figures(&nodes);

    let mut rows = usage::rows(&nodes, level);
    if !given.names.is_empty() {
        let names = super::short_names::expand_all(client, &given.names).await?;
        for name in &names {
            if !rows.iter().any(|it| it.name.starts_with(name)) {
                return Err(CliError::Failed(format!(
                    "no row begins with {name}: leave out the name to see all that is running"
                )));
            }
        }

        rows.retain(|row| names.iter().any(|it| row.name.starts_with(it)));
    }
    out::write(usage::list(&rows, level).render(&format)?)
}

fn warn_about_missing_figures(nodes: &[NodeUsage]) {
    for node in nodes {
        if let Some(failure) = &node.failure {
            out::warning(&format!("no metrics from {}: {failure}", node.name));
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
