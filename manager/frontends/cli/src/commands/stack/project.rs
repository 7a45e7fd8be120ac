//! The commands of Docker Compose, for the stack in the current directory. Their arguments are
//! services. `skep stack` and `skep service` have Swarm's spellings of the same functions.

use super::compose_files::{ProjectFlags, default_stack};
use super::deploy::{self, Deploy, Plan, Target};
use super::{images, removal, roll_back_target};
use crate::args::format::ListFormat;
use crate::args::scale::Scale;
use crate::commands::confirmation::ConfirmFlag;
use crate::commands::waiting::WaitFlags;
use crate::commands::{service, short_names};
use crate::error::CliError;
use crate::render::short_name;
use clap::{Arg, Args, Subcommand};
use client::Client;
use client::stack::StackPlan;
use common::Name;
use common::stack::PlannedAction;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ProjectCommand {
    /// Create or update the stack, and wait until it runs
    #[command(after_help = "\
Examples:
  skep up
  skep up web                  # only web and what it depends on
  skep up --pull               # also upgrade to the newest images
  skep up -f compose.yml -f production.yml -p shop")]
    Up(Box<Up>),
    /// Remove the stack, but keep its data
    #[command(after_help = "\
Examples:
  skep down
  skep down -v    # also delete its volumes and their snapshots, after you confirm")]
    Down(Down),
    /// Show what `skep up` would change
    Plan(Box<PlanUp>),
    /// Start stopped services, and those they depend on
    Start(Start),
    /// Stop services without removing them
    Stop(Change),
    /// Restart services, one replica at a time
    Restart(Change),
    /// Change the number of replicas
    #[command(after_help = "Example:\n  skep scale web=3 worker=0")]
    Scale(ScaleServices),
    /// Pull the newest images, which the next `skep up` rolls out
    Pull(images::Pull),
    /// Build the images of services, which the next `skep up` rolls out
    Build(images::Build),
    /// Go back to the previous version of the stack, or of some services
    #[command(after_help = "\
Examples:
  skep rollback
  skep rollback web
  skep rollback --with-data    # also undo what an upgrade did to the data")]
    Rollback(Rollback),
    /// List the stacks in the cluster
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
}

#[derive(Debug, Args)]
#[command(mut_args(in_compose_spelling))]
pub(crate) struct Up {
    #[command(flatten)]
    deploy: Deploy,
    /// Restart the services even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Has no effect: the stack always runs in the background, and skep waits until it's up
    #[arg(
        long = "detach",
        short = 'd',
        visible_alias = "wait",
        overrides_with = "as_in_compose"
    )]
    as_in_compose: bool,
    /// Only deploy these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
#[command(mut_args(deploy::describe_plan))]
pub(crate) struct PlanUp {
    #[command(flatten)]
    plan: Plan,
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
#[command(mut_args(in_compose_spelling))]
pub(crate) struct Down {
    #[command(flatten)]
    project: ProjectFlags,
    /// Also delete the volumes of the Compose file, with their standbys and snapshots
    #[arg(long, short, conflicts_with_all = ["services", "detach"])]
    volumes: bool,
    /// Do not ask before deleting volumes
    #[arg(long, short)]
    yes: bool,
    /// Accepted for Docker Compose's scripts. All services of the stack are removed anyway
    #[arg(long, hide = true)]
    remove_orphans: bool,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Only remove these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
#[command(mut_args(in_compose_spelling))]
pub(crate) struct Start {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name of a service [default: all services of the stack]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
#[command(mut_args(in_compose_spelling))]
pub(crate) struct Change {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name of a service [default: all services of the stack]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
#[command(mut_args(in_compose_spelling))]
pub(crate) struct ScaleServices {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Service and its new number of replicas. This pauses autoscaling; SERVICE=auto resumes it
    #[arg(value_name = "SERVICE=REPLICAS", required = true)]
    scales: Vec<Scale>,
}

#[derive(Debug, Args)]
#[command(mut_args(in_compose_spelling))]
pub(crate) struct Rollback {
    #[command(flatten)]
    project: ProjectFlags,
    /// Version to restore, as listed by `skep stack history` [default: the previous one]
    #[arg(long, value_name = "VERSION", conflicts_with = "services")]
    to: Option<u32>,
    /// Also restore the data from before the upgrade. The current data is kept as a snapshot
    #[arg(long, conflicts_with = "services")]
    with_data: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Only roll back these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Under Compose, `--detach` and `--timeout` mean something else than under Swarm.
fn in_compose_spelling(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "detach" => flag.long("no-wait").short(None),
        "timeout" => flag.long("wait-timeout"),
        _ => flag,
    }
}

pub(crate) async fn run(client: &Client, command: ProjectCommand) -> Result<(), CliError> {
    match command {
        ProjectCommand::Up(given) => Box::pin(up(client, *given)).await,
        ProjectCommand::Down(given) => down(&given.project.select(client), &given).await,
        ProjectCommand::Plan(given) => {
            deploy::plan(client, &given.plan, &target(given.services)).await
        }
        ProjectCommand::Start(given) => {
            let client = &given.project.select(client);
            let (stack, services) = stack_with(client, &given.services).await?;
            super::start(client, &stack, &services, &given.waiting).await
        }
        ProjectCommand::Stop(given) => {
            let client = &given.project.select(client);
            let (stack, services) = stack_with(client, &given.services).await?;
            super::stop(client, &stack, &services, given.confirm, &given.waiting).await
        }
        ProjectCommand::Restart(given) => restart(&given.project.select(client), &given).await,
        ProjectCommand::Scale(given) => {
            let client = &given.project.select(client);
            service::scale(client, given.scales, given.confirm, &given.waiting).await
        }
        ProjectCommand::Pull(given) => images::pull(client, &given).await,
        ProjectCommand::Build(given) => images::build(client, &given).await,
        ProjectCommand::Rollback(given) => roll_back(&given.project.select(client), &given).await,
        ProjectCommand::Ls { format } => super::list(client, &format).await,
    }
}

fn target(services: Vec<String>) -> Target {
    Target {
        stack: None,
        services,
    }
}

async fn up(client: &Client, given: Up) -> Result<(), CliError> {
    let target = target(given.services);
    let deployed = deploy::deploy(client, &given.deploy, &target).await?;
    if !given.force_recreate {
        return Ok(());
    }

    let mut names = with_same_tasks(&deployed.plan);
    if !target.services.is_empty() {
        // As under Compose, their dependencies keep running.
        let stack = Some(&deployed.stack);
        names.retain(|name| {
            target
                .services
                .iter()
                .any(|it| it == short_name(name, stack))
        });
    }
    let names = without_jobs(client, names).await?;
    service::restart(client, &names, given.deploy.confirm, &given.deploy.waiting).await
}

/// Returns the deployed services whose tasks the plan doesn't replace.
fn with_same_tasks(plan: &StackPlan) -> Vec<String> {
    let unchanged = plan.services.iter().filter(|it| match &it.action {
        PlannedAction::Keep => true,
        PlannedAction::Update { replaced, .. } => replaced.is_empty(),
        PlannedAction::Create { .. } | PlannedAction::Remove { .. } | PlannedAction::Orphan => {
            false
        }
    });
    unchanged.map(|it| it.name.to_string()).collect()
}

/// A restart of a job would run it again, so that needs its name.
async fn without_jobs(client: &Client, mut names: Vec<String>) -> Result<Vec<String>, CliError> {
    for view in client.services().await?.value {
        let spec = &view.service.spec;
        names.retain(|it| !spec.mode.is_job() || it != spec.name.as_str());
    }
    Ok(names)
}

async fn down(client: &Client, given: &Down) -> Result<(), CliError> {
    if given.volumes {
        return removal::remove_with_volumes(client, given.yes, &given.waiting).await;
    }
    if given.services.is_empty() {
        let stack = default_stack(client)?;
        return removal::remove_if_deployed(client, &stack, &given.waiting).await;
    }

    let (stack, services) = stack_with(client, &given.services).await?;
    removal::remove_services(client, &stack, &services, &given.waiting).await
}

async fn restart(client: &Client, given: &Change) -> Result<(), CliError> {
    let mut names = short_names::expand_all(client, &given.services).await?;

    if names.is_empty() {
        let services = client.stack_services(&default_stack(client)?).await?;
        let all = services.iter().map(|it| it.service.spec.name.to_string());
        names = without_jobs(client, all.collect()).await?;
    }
    service::restart(client, &names, given.confirm, &given.waiting).await
}

async fn roll_back(client: &Client, given: &Rollback) -> Result<(), CliError> {
    let Rollback {
        confirm, waiting, ..
    } = given;

    if given.services.is_empty() {
        let target = roll_back_target(given.to, given.with_data);
        return deploy::roll_back(client, &default_stack(client)?, target, *confirm, waiting).await;
    }

    let (_, services) = stack_with(client, &given.services).await?;
    for name in services {
        service::roll_back(client, name.as_str(), None, *confirm, waiting).await?;
    }
    Ok(())
}

/// Returns the stack that the user works on, and the full names of these services of it.
async fn stack_with(client: &Client, given: &[String]) -> Result<(Name, Vec<Name>), CliError> {
    let stack = default_stack(client)?;
    let services = client.stack_services(&stack).await?;
    let names = Vec::from_iter(services.into_iter().map(|it| it.service.spec.name));

    let mut found = Vec::new();
    for wanted in given {
        let full = format!("{stack}_{wanted}");
        let with_name = |text: &str| names.iter().find(|it| it.as_str() == text);

        let Some(name) = with_name(&full).or_else(|| with_name(wanted)) else {
            let short = names.iter().map(|it| short_name(it.as_str(), Some(&stack)));
            return Err(CliError::Failed(format!(
                "{stack} has no service {wanted}. It has {}",
                Vec::from_iter(short).join(", ")
            )));
        };
        found.push(name.clone());
    }
    Ok((stack, found))
}
