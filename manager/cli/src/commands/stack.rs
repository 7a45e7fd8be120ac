//! `skep stack …`.

mod builds;
mod compose_files;
mod deploy;
mod hooks;
mod removal;

use super::confirmation::ConfirmFlag;
use super::node::TaskListFlags;
use super::progress::WaitFlags;
use super::service::{self, list_tasks};
use super::service_logs;
use crate::args::filter::ServiceFilter;
use crate::args::format::ListFormat;
use crate::args::objects::Ls;
use crate::error::CliError;
use crate::render::{history, stacks};
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::ServiceView;
use clap::{Args, Subcommand, ValueEnum};
use common::Name;
use compose_files::{ProjectFlags, StackArgument};
use proto::v1;

#[derive(Debug, Subcommand)]
pub(super) enum StackCommand {
    /// Create or update a stack from Compose files
    #[command(
        alias = "up",
        after_help = "\
Examples:
  skep stack deploy                              # compose.yml in this directory
  skep stack deploy -c compose.yml shop
  skep stack deploy https://example.com/shop/compose.yml
  skep stack deploy -c compose.yml -c production.yml --prune shop
  skep stack deploy -c compose.yml shop web      # only `web` and what it depends on"
    )]
    Deploy(Box<deploy::Deploy>),
    /// Show what `stack deploy` would change, without changing anything
    #[command(mut_args(deploy::describe_plan))]
    Plan(Box<deploy::Plan>),
    /// Print the merged Compose files with all variables filled in
    Config(Box<Config>),
    /// List stacks
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// List the tasks of a stack
    Ps {
        #[command(flatten)]
        style: TaskListFlags,
        /// Name of the stack
        stack: Name,
    },
    /// List the services of a stack
    Services {
        #[command(flatten)]
        list: Ls<ServiceFilter>,
        /// Name of the stack
        stack: Name,
    },
    /// List the versions of a stack
    History {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// Name of the stack
        stack: Name,
    },
    /// Roll back all services of a stack, with their configs and secrets
    Rollback {
        /// Version to restore, as listed by `skep stack history` [default: the previous one]
        #[arg(long, value_name = "VERSION")]
        to: Option<u32>,
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        /// Name of the stack
        stack: Name,
    },
    /// Print the logs of all services of a stack, merged by time
    Logs {
        #[command(flatten)]
        flags: service_logs::LogFlags,
        /// Name of the stack
        stack: Name,
    },
    /// Remove stacks, but keep their volumes
    #[command(aliases = ["remove", "down"])]
    Rm {
        #[command(flatten)]
        waiting: WaitFlags,
        /// Name of a stack
        #[arg(value_name = "STACK", required = true)]
        stacks: Vec<Name>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Config {
    #[command(flatten)]
    project: ProjectFlags,
    /// Output format
    #[arg(long, default_value = "yaml")]
    format: FileFormat,
    /// Only merge the files, and leave variables as they are
    #[arg(long, conflicts_with = "services")]
    skip_interpolation: bool,
    /// Name of the stack, or the URL of a Compose file [default: `name` in the Compose file, or the
    /// name of its directory]
    #[arg(value_name = "STACK|URL")]
    stack: Option<StackArgument>,
    /// Only print these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FileFormat {
    Yaml,
    Json,
}

pub(super) async fn run(target: &Target, command: StackCommand) -> Result<(), CliError> {
    match command {
        StackCommand::Deploy(given) => deploy::deploy(target, *given).await,
        StackCommand::Plan(given) => deploy::plan(target, *given).await,
        StackCommand::Config(given) => out::write(config(*given)?),
        StackCommand::Ls { format } => {
            let answer = warn_if_stale(target.control().await?.list_stacks(v1::Empty {}).await?);
            out::write(stacks::list(&answer.stacks).render(&format)?)
        }
        StackCommand::Ps { style, stack } => {
            let found = services_of(target, &stack).await?;
            let services = found.iter().map(|it| it.service.id.to_string()).collect();
            let request = v1::ListTasksRequest {
                services,
                ..Default::default()
            };
            list_tasks(target, request, &style).await
        }
        StackCommand::Services { list, stack } => {
            service::print(services_of(target, &stack).await?, &list)
        }
        StackCommand::History { format, stack } => {
            let request = v1::ListStackVersionsRequest {
                stack: stack.to_string(),
            };
            let answer = warn_if_stale(target.control().await?.list_stack_versions(request).await?);
            out::write(history::of_stack(&answer).render(&format)?)
        }
        StackCommand::Rollback {
            to,
            confirm,
            waiting,
            stack,
        } => deploy::roll_back(target, &stack, to, confirm, &waiting).await,
        StackCommand::Logs { flags, stack } => {
            let found = services_of(target, &stack).await?;
            let services = found.iter().map(|it| it.service.id.to_string()).collect();
            service_logs::print(target, services, &flags).await
        }
        StackCommand::Rm { waiting, stacks } => {
            let removed = rm(target, stacks).await?;
            if waiting.detach {
                return Ok(());
            }
            removal::wait(target, &removed, waiting.verbosity(), waiting.limit()).await
        }
    }
}

fn config(given: Config) -> Result<String, CliError> {
    let Config {
        project,
        format,
        skip_interpolation,
        stack,
        services,
    } = given;
    let load = || compose_files::load(&project, stack.as_ref(), &services);
    let merge = || compose_files::merge(&project, stack.as_ref());
    Ok(match (format, skip_interpolation) {
        (FileFormat::Yaml, false) => load()?.render(),
        (FileFormat::Json, false) => load()?.render_json(),
        (FileFormat::Yaml, true) => merge()?.render(),
        (FileFormat::Json, true) => merge()?.render_json(),
    })
}

/// The services of a stack, sorted by name. Without services, the stack does not exist.
async fn services_of(target: &Target, stack: &Name) -> Result<Vec<ServiceView>, CliError> {
    let (mut found, _) = service::find(target, v1::ListServicesRequest::default()).await?;
    found.retain(|it| it.service.spec.stack.as_ref() == Some(stack));
    if found.is_empty() {
        return Err(CliError::Failed(format!(
            "no such stack: {stack} (`skep stack ls` lists them)"
        )));
    }
    Ok(found)
}

/// Returns the removed services, whose tasks may still be stopping.
async fn rm(target: &Target, stacks: Vec<Name>) -> Result<Vec<ServiceView>, CliError> {
    let (mut removed, mut descriptions) = (Vec::new(), Vec::new());
    for stack in &stacks {
        let services = services_of(target, stack).await?;
        descriptions.extend(
            services
                .iter()
                .map(|it| format!("service {}", it.service.spec.name)),
        );
        descriptions.extend(deploy::config_names(target, stack).await?);
        removed.extend(services);
    }
    let stacks = stacks.iter().map(ToString::to_string).collect();
    let request = v1::RemoveStacksRequest { stacks };
    warn_if_stale(target.control().await?.remove_stacks(request).await?);
    out::lines(descriptions.iter().map(|it| format!("Removing {it}")))?;
    Ok(removed)
}
