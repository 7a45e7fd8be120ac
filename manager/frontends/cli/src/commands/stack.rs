//! `skep stack …`, with the spellings of Docker Swarm. `project` has those of Docker Compose.

mod builds;
mod compose_files;
mod compose_projects;
mod deploy;
mod follow;
mod images;
mod outcome;
mod project;
mod removal;
mod watch;

use super::confirmation::ConfirmFlag;
use super::service;
use super::tasks::TaskListFlags;
use super::waiting::{WaitFlags, WaitTarget};
use crate::args::filter::ServiceFilter;
use crate::args::format::ListFormat;
use crate::args::objects::Ls;
use crate::error::CliError;
use crate::render::{history, stacks};
use crate::terminal::out;
use clap::{Args, Subcommand, ValueEnum};
use client::stack::{ComposeFiles, RollbackTarget};
use client::{Client, Watched};
use common::Name;
use common::stack::ComposeFile;
use common::stack::git::GitSource;
pub(super) use compose_files::{
    ProjectFlags, ProjectNameFlag, default_project, default_stack, project_name,
};
use compose_files::{StackName, has_file_flags, in_swarm_spelling};
pub(super) use compose_projects::suggest_takeovers;
pub(super) use project::{ProjectCommand, run as run_in_project};

const VALUES_ARE_HIDDEN: &str = "variables may be passwords, so only --show-values fills in all";

#[derive(Debug, Subcommand)]
pub(super) enum StackCommand {
    /// Create or update a stack from Compose files
    #[command(
        alias = "up",
        mut_args(in_swarm_spelling),
        after_help = "\
Examples:
  skep stack deploy                              # compose.yml in this directory
  skep stack deploy -c compose.yml shop
  skep stack deploy git@example.com:ann/home.git#main:shop
  skep stack deploy -c compose.yml -c production.yml --prune shop
  skep stack deploy -c compose.yml shop web      # only `web` and what it depends on"
    )]
    Deploy {
        #[command(flatten)]
        given: Box<deploy::Deploy>,
        #[command(flatten)]
        target: deploy::Target,
    },
    /// Show what `stack deploy` would change, without changing anything
    #[command(mut_args(deploy::describe_plan), mut_args(in_swarm_spelling))]
    Plan {
        #[command(flatten)]
        given: Box<deploy::Plan>,
        #[command(flatten)]
        target: deploy::Target,
    },
    /// Deploy each new commit of a git repository, with one stack for each folder
    #[command(after_help = "\
A user that can push to the branch is root on all nodes. Run the command again to deploy at once.

Examples:
  skep stack follow git@example.com:ann/home.git#main:stacks
  skep stack follow                        # lists the repositories")]
    Follow(follow::Follow),
    /// Stop following a git repository, and leave its stacks as they are
    Unfollow {
        /// The repository
        #[arg(value_name = "URL")]
        source: GitSource,
    },
    /// The leader runs this for each followed repository
    #[command(hide = true)]
    LookAtRepository,
    /// Show the progress of the latest deployment, and wait until it is complete
    #[command(mut_arg("detach", |flag| flag.hide(true)))]
    Watch {
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        stack: StackName,
    },
    /// Let an upgrade go on without the snapshot that it is waiting for
    Continue {
        #[command(flatten)]
        stack: StackName,
    },
    /// Cancel a deployment that has replaced no task yet, or that takes over from Docker Compose
    Cancel {
        #[command(flatten)]
        stack: StackName,
    },
    /// Print the merged Compose files, or the deployed ones
    #[command(after_help = "\
Examples:
  skep stack config                        # compose.yml in this directory
  skep stack config -c compose.yml shop
  skep stack config shop                   # what is deployed as `shop`")]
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
        #[command(flatten)]
        stack: StackName,
    },
    /// List the services of a stack
    Services {
        #[command(flatten)]
        list: Ls<ServiceFilter>,
        #[command(flatten)]
        stack: StackName,
    },
    /// List the versions of a stack
    History {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        #[command(flatten)]
        stack: StackName,
    },
    /// Roll back all services of a stack, with their configs and secrets
    Rollback {
        /// Version to restore, as listed by `skep stack history` [default: the previous one]
        #[arg(long, value_name = "VERSION")]
        to: Option<u32>,
        /// Also bring back the data that the version had before it was upgraded. The current data
        /// is kept as a snapshot
        #[arg(long)]
        with_data: bool,
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        stack: StackName,
    },
    /// Stop all tasks of a stack, but keep its services and their data
    #[command(mut_arg("yes", |it| it.help("Do not ask if a task is out of reach, or could not start again")))]
    Stop {
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        stack: StackName,
    },
    /// Start a stopped stack, in the order of `depends_on`
    Start {
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        stack: StackName,
    },
    /// Remove stacks, but keep their volumes
    #[command(aliases = ["remove", "down"])]
    Rm {
        #[command(flatten)]
        waiting: WaitFlags,
        /// Do not ask before removing the stack of this directory
        #[arg(long, short)]
        yes: bool,
        /// Name of a stack [default: that of the Compose file in this directory]
        #[arg(value_name = "STACK")]
        stacks: Vec<Name>,
    },
}

#[derive(Debug, Args)]
#[command(mut_args(in_swarm_spelling))]
pub(super) struct Config {
    #[command(flatten)]
    project: ProjectFlags,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
    /// Output format
    #[arg(long, default_value = "yaml")]
    format: FileFormat,
    /// Only merge the files, and leave variables as they are
    #[arg(long, conflicts_with = "services")]
    skip_interpolation: bool,
    /// Also fill in the variables that may be passwords, such as those in `environment`
    #[arg(long, conflicts_with = "skip_interpolation")]
    show_values: bool,
    /// Name of the stack. A name without any option means the deployed stack
    stack: Option<Name>,
    /// Only print these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FileFormat {
    Yaml,
    Json,
}

pub(super) async fn run(client: &Client, command: StackCommand) -> Result<(), CliError> {
    match command {
        StackCommand::Deploy { given, target } => {
            deploy::deploy(client, &given, &target).await.map(drop)
        }
        StackCommand::Plan { given, target } => deploy::plan(client, &given, &target).await,
        StackCommand::Follow(given) => follow::follow(client, given).await,
        StackCommand::Unfollow { source } => follow::unfollow(client, source).await,
        StackCommand::LookAtRepository => Box::pin(follow::look_for_leader(client)).await,
        StackCommand::Watch { waiting, stack } => {
            watch::watch(client, &stack.get(client)?, &waiting).await
        }
        StackCommand::Continue { stack } => {
            watch::skip_restore_point(client, &stack.get(client)?).await
        }
        StackCommand::Cancel { stack } => watch::cancel(client, &stack.get(client)?).await,
        StackCommand::Config(given) => config(&given.project.select(client), &given).await,
        StackCommand::Ls { format } => list(client, &format).await,
        StackCommand::Ps { style, stack } => {
            let services = service_ids(client, &stack.get(client)?).await?;
            style.print(client.tasks(&services).await?)
        }
        StackCommand::Services { list, stack } => {
            service::print(client.stack_services(&stack.get(client)?).await?, &list)
        }
        StackCommand::History { format, stack } => {
            let versions = client.stack_versions(&stack.get(client)?).await?;
            out::write(history::of_stack(&versions.value, versions.now).render(&format)?)
        }
        StackCommand::Rollback {
            to,
            with_data,
            confirm,
            waiting,
            stack,
        } => {
            let target = roll_back_target(to, with_data);
            deploy::roll_back(client, &stack.get(client)?, target, confirm, &waiting).await
        }
        StackCommand::Stop {
            confirm,
            waiting,
            stack,
        } => stop(client, &stack.get(client)?, &[], confirm, &waiting).await,
        StackCommand::Start { waiting, stack } => {
            start(client, &stack.get(client)?, &[], &waiting).await
        }
        StackCommand::Rm {
            waiting,
            yes,
            mut stacks,
        } => {
            if stacks.is_empty() {
                // An empty variable in a script looks the same.
                let stack = default_stack(client)?;
                out::warning(&format!("this removes the stack {stack}"));
                out::confirm(yes)?;
                stacks.push(stack);
            }
            removal::remove(client, &stacks, &waiting).await
        }
    }
}

async fn list(client: &Client, format: &ListFormat) -> Result<(), CliError> {
    let found = client.stacks().await?;
    let services = client.silent().services().await?.value;
    out::write(stacks::list(&found, &services).render(format)?)
}

fn roll_back_target(version: Option<u32>, with_data: bool) -> RollbackTarget {
    if with_data {
        RollbackTarget::WithData(version)
    } else {
        RollbackTarget::Version(version)
    }
}

fn wait_target(stack: &Name, watched: Watched) -> WaitTarget {
    WaitTarget {
        what: format!("Stack {stack}"),
        stack: Some(stack.clone()),
        command: format!("skep stack ps {stack}"),
        watched,
    }
}

impl Config {
    /// Any option that concerns local files selects those.
    fn deployed_stack(&self, project: &ComposeFiles) -> Option<&Name> {
        let name = self.stack.as_ref()?;

        let has_options = has_file_flags(project)
            || self.strict
            || self.format != FileFormat::Yaml
            || self.skip_interpolation
            || !self.services.is_empty();
        (!has_options).then_some(name)
    }
}

/// No services mean all.
async fn stop(
    client: &Client,
    stack: &Name,
    services: &[Name],
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let send = async |risks| client.stop_stack(stack, services, risks).await;
    let watched = confirm.send(send).await?;

    waiting.wait(client, &wait_target(stack, watched)).await
}

/// No services mean all.
async fn start(
    client: &Client,
    stack: &Name,
    services: &[Name],
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let watched = client.start_stack(stack, services).await?;
    waiting.wait(client, &wait_target(stack, watched)).await
}

async fn config(client: &Client, given: &Config) -> Result<(), CliError> {
    if let Some(stack) = given.deployed_stack(client.project()) {
        return deployed_config(client, stack, given.show_values).await;
    }

    let project = client.project().clone();
    let files = ComposeFiles {
        stack: given.stack.clone().or(project.stack.clone()),
        services: given.services.clone(),
        is_strict: given.strict,
        ..project
    };

    if given.skip_interpolation {
        let merged = client.merge_compose_files(&files)?;
        return out::write(match given.format {
            FileFormat::Yaml => merged.render(),
            FileFormat::Json => merged.render_json(),
        });
    }

    let mut loaded = client.load_compose_files(&files)?;
    if !given.show_values && loaded.hide_values() {
        out::note(VALUES_ARE_HIDDEN);
    }
    out::write(match given.format {
        FileFormat::Yaml => loaded.render(),
        FileFormat::Json => loaded.render_json(),
    })
}

/// Prints the deployed file. With the values of its variables, it can be deployed as it is.
async fn deployed_config(
    client: &Client,
    stack: &Name,
    shows_values: bool,
) -> Result<(), CliError> {
    let deployed = client.stack_file(stack).await?;
    if deployed.is_outdated {
        out::warning("a service was changed or rolled back since this file was deployed");
    }
    if deployed.variables.is_empty() {
        return out::write(deployed.text);
    }

    let file = ComposeFile {
        text: deployed.text,
        variables: deployed.variables,
        commit: None,
    };
    let mut loaded = compose::load_stored(stack.as_str(), &file).map_err(client::Error::Compose)?;
    if !shows_values && loaded.hide_values() {
        out::note(VALUES_ARE_HIDDEN);
    }

    // The first comment may say that the file has only some services.
    out::lines(file.text.lines().take_while(|it| it.starts_with('#')))?;
    out::write(loaded.render_portable())
}

async fn service_ids(client: &Client, stack: &Name) -> Result<Vec<String>, CliError> {
    let services = client.stack_services(stack).await?;
    Ok(services
        .iter()
        .map(|it| it.service.id.to_string())
        .collect())
}
