//! The lists of tasks that the commands `ps` print.

use crate::args::filter::TaskFilter;
use crate::args::format::{Format, ListFormat};
use crate::args::objects::Ls;
use crate::error::CliError;
use crate::render::tasks::{self, Width};
use crate::terminal::out;
use clap::Args;
use client::Answer;
use common::status::TaskView;

/// Output options of `node ps`, `service ps` and `stack ps`.
#[derive(Debug, Args)]
pub(super) struct TaskListFlags {
    #[command(flatten)]
    list: Ls<TaskFilter>,
    /// Print all columns and complete image names, even in a narrow terminal
    #[arg(long)]
    no_trunc: bool,
    /// Print IDs instead of the names of services and nodes
    #[arg(long)]
    no_resolve: bool,
}

impl TaskListFlags {
    pub(super) fn print(&self, answer: Answer<Vec<TaskView>>) -> Result<(), CliError> {
        let mut found = tasks::sort_tasks(answer.value);
        found.retain(|it| tasks::matches(it, &self.list.filters));
        if self.list.quiet {
            return out::lines(found.iter().map(|it| it.id));
        }

        if self.no_resolve {
            for task in &mut found {
                tasks::replace_names_by_ids(task);
            }
        }
        let width = if self.no_trunc {
            Width::Full
        } else {
            Width::Truncated
        };
        let list = tasks::list(&found, answer.now, width);

        let text = match (&self.list.format, out::columns(), width) {
            (ListFormat::Plain(Format::Table), Some(columns), Width::Truncated) => {
                tasks::for_terminal(list, &found, columns)
            }
            (format, ..) => list.render(format)?,
        };
        out::write(text)
    }
}
