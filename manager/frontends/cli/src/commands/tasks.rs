//! The lists of tasks that the commands `ps` print.

use super::offline;
use super::short_names::{self, ShortNames};
use super::stack::{ProjectNameFlag, project_name};
use crate::args::filter::TaskFilter;
use crate::args::format::{Format, ListFormat};
use crate::args::objects::Ls;
use crate::error::CliError;
use crate::render::status;
use crate::render::tasks::{self, Width};
use crate::terminal::out;
use clap::Args;
use client::{Answer, Client};
use common::status::TaskView;
use common::task::DesiredState;
use std::collections::BTreeSet;

// Output options of the commands `ps`.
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

#[derive(Debug, Args)]
pub(super) struct Ps {
    #[command(flatten)]
    project: ProjectNameFlag,
    /// Also list previous tasks
    #[arg(long, short)]
    all: bool,
    #[command(flatten)]
    style: TaskListFlags,
    /// Only list the tasks of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn ps(client: &Client, given: Ps) -> Result<(), CliError> {
    let client = &given.project.select(client);
    let list = &given.style.list;
    if let ListFormat::Plain(format) = list.format
        && list.filters.is_empty()
        && let Some(own) = offline::tasks(client, &given.services).await
    {
        if list.quiet {
            return out::lines(own.tasks.iter().map(offline::id));
        }
        return out::write(status::offline_page(&own, format, out::columns()));
    }

    let stack = project_name(client).ok().flatten();
    let services = if given.services.is_empty() {
        ShortNames::load(client).await?.of_project()
    } else {
        short_names::expand_all(client, &given.services).await?
    };

    let mut answer = client.tasks(&services).await?;
    answer.value = tasks::sort_tasks(answer.value);

    // To the managers, no names mean all services. But this stack is down.
    if stack.is_some() && services.is_empty() {
        answer.value.clear();
    }
    if !given.all {
        // The last task of a slot stays even if it has ended, because it shows why none runs.
        let mut slots = BTreeSet::new();
        answer.value.retain(|task| {
            let is_last = slots.insert(task.name());
            !task.state.is_terminal() || is_last && task.desired <= DesiredState::Running
        });
    }
    if !given.style.is_plain_table() {
        return given.style.print(answer);
    }

    let services = client.silent().services().await?.value;
    let text = tasks::overview(
        &answer.value,
        &services,
        stack.as_ref(),
        answer.now,
        out::columns(),
    );
    out::write(text)
}

impl TaskListFlags {
    fn is_plain_table(&self) -> bool {
        let list = &self.list;
        let has_options = list.quiet || self.no_trunc || self.no_resolve;

        matches!(list.format, ListFormat::Plain(Format::Table))
            && list.filters.is_empty()
            && !has_options
    }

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
