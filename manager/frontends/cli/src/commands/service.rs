//! `skep service …`.

use super::confirmation::ConfirmFlag;
use super::login::RegistryAuthFlag;
use super::service_logs;
use super::short_names::{self, ShortNames};
use super::tasks::TaskListFlags;
use super::waiting::WaitFlags;
use crate::args::filter::ServiceFilter;
use crate::args::format::ListFormat;
use crate::args::headings;
use crate::args::objects::{Inspect, Ls, Names, describe_names};
use crate::args::pairs::parse_env_file;
use crate::args::scale::Scale;
use crate::args::service::{CreateContext, CreateFlags};
use crate::args::service_update::UpdateFlags;
use crate::error::CliError;
use crate::render::{history, outdated, service_json, service_page, services};
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::views::ServiceView;
use client::{Client, Watched};
use common::command::{Command, Replicas, Risks};

// clap can defer a struct, but not a nested enum. These subcommands have the most options.
#[derive(Debug, Args)]
#[command(mut_subcommands(|it| describe_names(it, "SERVICE", "Name, ID or ID prefix of a service")))]
pub(super) struct Subcommands {
    #[command(subcommand)]
    pub(super) command: ServiceCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ServiceCommand {
    /// Create a service
    #[command(
        override_usage = "skep service create [OPTIONS] IMAGE [COMMAND] [ARG...]",
        after_help = "\
Examples:
  skep service create --name web --replicas 3 -p 80:80 -p 443:443 nginx
  skep service create --name db --mount source=data,target=/data --secret db-password redis
  skep service create --mode global --constraint node.labels.zone==west alpine sleep 1d"
    )]
    Create(Box<Create>),
    /// List services
    #[command(
        alias = "list",
        after_help = "\
Examples:
  skep service ls
  skep service ls --filter name=web --format json"
    )]
    Ls(Ls<ServiceFilter>),
    /// List the tasks of services, including previous tasks
    Ps {
        #[command(flatten)]
        style: TaskListFlags,
        /// Name, ID or ID prefix of a service
        #[arg(value_name = "SERVICE", required = true)]
        services: Vec<String>,
    },
    /// Show detailed information about services
    Inspect(Inspect),
    /// Update a service; its tasks are only replaced if necessary
    #[command(after_help = "\
Examples:
  skep service update --image nginx:1.29 web
  skep service update --env-add LOG=debug --publish-add 8443:443 web
  skep service update --rollback web")]
    Update(Box<Update>),
    /// Roll back a service to a previous version
    Rollback {
        /// Version to restore, as listed by `skep service history` [default: the previous one]
        #[arg(long, value_name = "VERSION")]
        to: Option<u32>,
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        /// Name, ID or ID prefix of the service
        #[arg(value_name = "SERVICE")]
        service: String,
    },
    /// List the versions of a service
    History {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
        /// Name, ID or ID prefix of the service
        #[arg(value_name = "SERVICE")]
        service: String,
    },
    /// Change the number of replicas of services
    #[command(after_help = "\
Examples:
  skep service scale web=5
  skep service scale web=3 worker=0")]
    Scale {
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        /// Service and its new number of replicas. This pauses autoscaling; SERVICE=auto resumes it
        #[arg(value_name = "SERVICE=REPLICAS", required = true)]
        scales: Vec<Scale>,
    },
    /// Remove services
    #[command(alias = "remove")]
    Rm(Names),
    /// Print the logs of services or tasks, merged by time
    #[command(after_help = "\
Examples:
  skep service logs -f web
  skep service logs --tail 100 --since 10m web db")]
    Logs(service_logs::ServiceLogs),
}

#[derive(Debug, Args)]
#[command(next_display_order = None)]
pub(super) struct Create {
    #[command(flatten)]
    registry_auth: RegistryAuthFlag,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    flags: CreateFlags,
    #[command(flatten, next_help_heading = headings::OUTPUT)]
    waiting: WaitFlags,
}

#[derive(Debug, Args)]
#[command(next_display_order = None)]
pub(super) struct Update {
    // First, because arguments after a group of flags would be listed under its heading.
    /// Name, ID or ID prefix of the service
    #[arg(value_name = "SERVICE")]
    service: String,
    #[command(flatten)]
    registry_auth: RegistryAuthFlag,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    flags: UpdateFlags,
    #[command(flatten, next_help_heading = headings::OUTPUT)]
    waiting: WaitFlags,
}

pub(super) async fn run(client: &Client, command: ServiceCommand) -> Result<(), CliError> {
    match command {
        ServiceCommand::Create(given) => Box::pin(create(client, *given)).await,
        ServiceCommand::Ls(given) => print(client.services().await?.value, &given),
        ServiceCommand::Ps { style, services } => {
            let services = short_names::expand_all(client, &services).await?;
            style.print(client.tasks(&services).await?)
        }
        ServiceCommand::Inspect(given) => inspect(client, &given).await,
        ServiceCommand::Update(given) => Box::pin(update(client, *given)).await,
        ServiceCommand::Rollback {
            to,
            confirm,
            waiting,
            service,
        } => {
            let service = short_names::expand(client, &service).await?;
            roll_back(client, &service, to, confirm, &waiting).await
        }
        ServiceCommand::History { format, service } => {
            let service = short_names::expand(client, &service).await?;
            let found = client.service(&service).await?;
            out::write(history::list(&found.value.service, found.now).render(&format)?)
        }
        ServiceCommand::Scale {
            confirm,
            waiting,
            scales,
        } => scale(client, scales, confirm, &waiting).await,
        ServiceCommand::Rm(Names { names }) => {
            let short_names = ShortNames::load(client).await?;
            let names = names.iter().map(|it| short_names.expand_for_removal(it));
            let names = names.collect::<Result<Vec<_>, _>>()?;

            let command = Command::RemoveServices {
                services: names.clone(),
            };
            client.execute(&command, Risks::Refuse).await?;
            out::lines(&names)
        }
        ServiceCommand::Logs(given) => service_logs::run_for_services(client, given).await,
    }
}

async fn create(client: &Client, given: Create) -> Result<(), CliError> {
    let mut env_files = Vec::new();
    for path in &given.flags.env_files {
        let text = std::fs::read_to_string(path).map_err(|it| CliError::unreadable(path, it))?;
        let variables = parse_env_file(&text)
            .map_err(|it| CliError::Usage(format!("{}: {it}", path.display())))?;
        env_files.extend(variables);
    }

    let context = CreateContext {
        env_files: &env_files,
        variable: &|name| std::env::var(name).ok(),
        random: runtime::clock::seed(),
    };
    let spec = given.flags.spec(&context)?;
    let image = &spec.task.container.image;
    given.registry_auth.apply(client, [image]).await?;

    let resolve_image = given.flags.resolve_image();
    let send = async |risks| client.create_service(&spec, resolve_image, risks).await;
    let id = given.confirm.send(send).await?;
    out::line(&id.to_string())?;

    given
        .waiting
        .wait_for_service(client, spec.name.as_str(), Watched::created(id))
        .await
}

pub(super) fn print(
    mut found: Vec<ServiceView>,
    flags: &Ls<ServiceFilter>,
) -> Result<(), CliError> {
    found.retain(|it| services::matches(it, &flags.filters));

    if flags.quiet {
        return out::lines(found.iter().map(|it| it.service.id));
    }
    out::write(services::list(&found).render(&flags.format)?)
}

async fn inspect(client: &Client, given: &Inspect) -> Result<(), CliError> {
    let names = short_names::expand_all(client, &given.json.names).await?;
    let found = client.inspect_services(&names).await?.value;
    if !given.pretty {
        return out::write(service_json::inspect(&found).render(&given.json.format)?);
    }

    let pages: Vec<String> = found.iter().map(service_page::pretty).collect();
    out::write(pages.join("\n"))
}

async fn update(client: &Client, given: Update) -> Result<(), CliError> {
    let Update {
        service: name,
        registry_auth,
        confirm,
        flags,
        waiting,
    } = given;
    let name = short_names::expand(client, &name).await?;
    if flags.rollback {
        return roll_back(client, &name, None, confirm, &waiting).await;
    }

    let service = client.service(&name).await?.value.service;
    let spec = flags.spec(&service.spec, &|name| std::env::var(name).ok())?;
    let image = &spec.task.container.image;
    registry_auth.apply(client, [image]).await?;

    let resolve_image = flags.resolve_image();
    let send = async |risks| {
        client
            .update_service(&service, &spec, resolve_image, risks)
            .await
    };
    let watched = confirm.send(send).await?;
    out::line(&name)?;

    waiting
        .wait_for_service(client, service.spec.name.as_str(), watched)
        .await
}

/// Restarts one service after the other. The names must be full ones.
pub(super) async fn restart(
    client: &Client,
    names: &[String],
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    if names.is_empty() {
        return Ok(());
    }

    // A mistyped name must fail before the first restart.
    for view in client.inspect_services(names).await?.value {
        let name = view.service.spec.name;
        let service = client.service(name.as_str()).await?.value.service;

        let watched = match &service.spec.stack {
            Some(stack) if service.stop.is_stopped => {
                client
                    .start_stack(stack, std::slice::from_ref(&name))
                    .await?
            }
            Some(_) | None => {
                let send = async |risks| client.restart_service(&service, risks).await;
                confirm.send(send).await?
            }
        };
        waiting
            .wait_for_service(client, name.as_str(), watched)
            .await?;
    }
    Ok(())
}

pub(super) async fn roll_back(
    client: &Client,
    name: &str,
    to: Option<u32>,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let send = async |risks| client.roll_back_service(name, to, risks).await;
    let rollback = confirm.send(send).await?;
    out::line(&format!(
        "{name} rolls back to version {}",
        rollback.version
    ))?;

    waiting
        .wait_for_service(client, name, rollback.watched)
        .await
}

pub(super) async fn scale(
    client: &Client,
    scales: Vec<Scale>,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let short_names = ShortNames::load(client).await?;

    let mut fixed = Vec::new();
    for Scale { service, replicas } in scales {
        let service = short_names.expand(&service)?;
        if let Some(count) = replicas {
            fixed.push(Replicas { service, count });
        } else {
            let command = Command::ResumeAutoscaling {
                service: service.clone(),
            };
            client.execute(&command, Risks::Refuse).await?;
            out::line(&format!("{service} is scaled automatically"))?;
        }
    }

    let send = async |risks| client.scale_services(&fixed, risks).await;
    let ids = confirm.send(send).await?;
    for Replicas { service, count } in &fixed {
        out::line(&format!("{service} scaled to {count}"))?;
    }

    for (id, replicas) in ids.into_iter().zip(&fixed) {
        waiting
            .wait_for_service(client, &replicas.service, Watched::replicas(id))
            .await?;
    }
    Ok(())
}

pub(super) async fn outdated(client: &Client, format: &ListFormat) -> Result<(), CliError> {
    let images = client.newer_images().await?;
    out::write(outdated::newer_images(&images).render(format)?)
}
