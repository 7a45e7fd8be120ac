//! `skep service …`.

use super::confirmation::ConfirmFlag;
use super::login::RegistryAuthFlag;
use super::node::TaskListFlags;
use super::progress::WaitFlags;
use super::service_logs;
use crate::args::filter::ServiceFilter;
use crate::args::format::{Format, ListFormat};
use crate::args::headings;
use crate::args::objects::{Inspect, Ls, Names, describe_names};
use crate::args::pairs::parse_env_file;
use crate::args::scale::Scale;
use crate::args::service::{CreateContext, CreateFlags};
use crate::args::service_update::UpdateFlags;
use crate::error::CliError;
use crate::render::{history, service_json, service_page, services, tasks};
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::{ServiceView, convert_all};
use clap::{Args, Subcommand};
use common::{
    ServiceId, Stamp,
    image::ResolveImage,
    service::{Service, ServiceSpec},
    status::TaskView,
};
use proto::v1;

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
    Logs(service_logs::Logs),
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

pub(super) async fn run(target: &Target, command: ServiceCommand) -> Result<(), CliError> {
    match command {
        ServiceCommand::Create(given) => Box::pin(create(target, *given)).await,
        ServiceCommand::Ls(given) => print(find(target, Default::default()).await?.0, &given),
        ServiceCommand::Ps { style, services } => {
            let request = v1::ListTasksRequest {
                services,
                ..Default::default()
            };
            list_tasks(target, request, &style).await
        }
        ServiceCommand::Inspect(given) => {
            let services = given.json.names;
            let request = v1::ListServicesRequest {
                services,
                with_history: true,
            };
            let (found, _) = find(target, request).await?;
            if !given.pretty {
                return out::write(service_json::inspect(&found).render(&given.json.format)?);
            }
            let pages: Vec<String> = found.iter().map(service_page::pretty).collect();
            out::write(pages.join("\n"))
        }
        ServiceCommand::Update(given) => Box::pin(update(target, *given)).await,
        ServiceCommand::Rollback {
            to,
            confirm,
            waiting,
            service,
        } => rollback(target, service, to, confirm, &waiting).await,
        ServiceCommand::History { format, service } => {
            let (found, now) = find_one(target, service).await?;
            out::write(history::list(&found.service, now).render(&format)?)
        }
        ServiceCommand::Scale {
            confirm,
            waiting,
            scales,
        } => scale(target, &scales, confirm, &waiting).await,
        ServiceCommand::Rm(Names { names }) => {
            let request = v1::RemoveServicesRequest {
                services: names.clone(),
            };
            warn_if_stale(target.control().await?.remove_services(request).await?);
            out::lines(names.iter())
        }
        ServiceCommand::Logs(given) => service_logs::run(target, given).await,
    }
}

async fn create(target: &Target, given: Create) -> Result<(), CliError> {
    let mut env_files = Vec::new();
    for path in &given.flags.env_files {
        let text = std::fs::read_to_string(path).map_err(|it| CliError::unreadable(path, &it))?;
        let parsed = parse_env_file(&text);
        env_files
            .extend(parsed.map_err(|it| CliError::Usage(format!("{}: {it}", path.display())))?);
    }
    let spec = given.flags.spec(&CreateContext {
        env_files: &env_files,
        variable: &|name| std::env::var(name).ok(),
        random: runtime::clock::seed(),
    })?;
    given
        .registry_auth
        .apply(target, [&spec.task.container.image].into_iter())
        .await?;
    let resolve_image = v1::ResolveImage::from(given.flags.resolve_image()).into();
    let send = async |is_confirmed| {
        let spec = Some(v1::ServiceSpec::from(&spec));
        let request = v1::CreateServiceRequest {
            spec,
            resolve_image,
            is_confirmed,
        };
        Ok(warn_if_stale(
            target.control().await?.create_service(request).await?,
        ))
    };
    let answer = given.confirm.send(send).await?;
    answer.warnings.iter().for_each(|it| out::warning(it));
    let id = ServiceId(answer.id);
    out::line(&id.to_string())?;
    let created = v1::ServiceRevision {
        service: id.0,
        number: 1,
        is_under_way: false,
    };
    given.waiting.wait(target, id, Some(created)).await
}

/// Also returns the time of the response.
pub(super) async fn find(
    target: &Target,
    request: v1::ListServicesRequest,
) -> Result<(Vec<ServiceView>, Stamp), CliError> {
    let answer = warn_if_stale(target.control().await?.list_services(request).await?);
    Ok((
        convert_all(answer.services)?,
        answer.now.map(Stamp::from).unwrap_or_default(),
    ))
}

pub(super) async fn find_one(
    target: &Target,
    service: String,
) -> Result<(ServiceView, Stamp), CliError> {
    let request = v1::ListServicesRequest {
        services: vec![service],
        with_history: true,
    };
    let (found, now) = find(target, request).await?;
    let missing = || CliError::Failed("the response contains no service".to_owned());
    Ok((found.into_iter().next().ok_or_else(missing)?, now))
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

pub(super) async fn list_tasks(
    target: &Target,
    request: v1::ListTasksRequest,
    style: &TaskListFlags,
) -> Result<(), CliError> {
    let answer = warn_if_stale(target.control().await?.list_tasks(request).await?);
    let mut found: Vec<TaskView> = tasks::sort_tasks(convert_all(answer.tasks)?);
    found.retain(|it| tasks::matches(it, &style.list.filters));
    if style.list.quiet {
        return out::lines(found.iter().map(|it| it.id));
    }
    let now = answer.now.map(Stamp::from).unwrap_or_default();
    if style.no_resolve {
        found.iter_mut().for_each(tasks::replace_names_by_ids);
    }
    let list = tasks::list(&found, now, style.width());
    out::write(match (&style.list.format, out::columns(), style.width()) {
        (ListFormat::Plain(Format::Table), Some(columns), tasks::Width::Truncated) => {
            tasks::for_terminal(list, &found, columns)
        }
        (format, ..) => list.render(format)?,
    })
}

async fn update(target: &Target, given: Update) -> Result<(), CliError> {
    let Update {
        service: name,
        registry_auth,
        confirm,
        flags,
        waiting,
    } = given;
    if flags.rollback {
        return rollback(target, name, None, confirm, &waiting).await;
    }
    let (found, _) = find_one(target, name.clone()).await?;
    let service = &found.service;
    let spec = flags.spec(&service.spec, &|name| std::env::var(name).ok())?;
    registry_auth
        .apply(target, [&spec.task.container.image].into_iter())
        .await?;
    send_update(
        target,
        (&name, service),
        (spec, flags.resolve_image()),
        confirm,
        &waiting,
    )
    .await
}

pub(super) async fn send_update(
    target: &Target,
    (name, service): (&str, &Service),
    (spec, resolve_image): (ServiceSpec, ResolveImage),
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let send = async |is_confirmed| {
        let request = v1::UpdateServiceRequest {
            id: service.id.0,
            version: service.version.0,
            old: Some(v1::ServiceSpec::from(&service.spec)),
            new: Some(v1::ServiceSpec::from(&spec)),
            resolve_image: v1::ResolveImage::from(resolve_image).into(),
            is_confirmed,
        };
        Ok(warn_if_stale(
            Box::pin(target.control().await?.update_service(request)).await?,
        ))
    };
    let answer = confirm.send(send).await?;
    answer.warnings.iter().for_each(|it| out::warning(it));
    out::line(name)?;
    // If only the replica count changes, the command does not fail with an earlier update.
    let same_mode = ServiceSpec {
        mode: service.spec.mode,
        ..spec.clone()
    };
    let is_scaled_only = spec != service.spec && same_mode == service.spec;
    let reached = answer.reached.filter(|_| !is_scaled_only);
    waiting.wait(target, service.id, reached).await
}

async fn rollback(
    target: &Target,
    service: String,
    to: Option<u32>,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let send = async |is_confirmed| {
        let request = v1::RollBackServiceRequest {
            service: service.clone(),
            to,
            is_confirmed,
        };
        Ok(warn_if_stale(
            target.control().await?.roll_back_service(request).await?,
        ))
    };
    let answer = confirm.send(send).await?;
    out::line(&format!("{service} rolls back to version {}", answer.to))?;
    waiting
        .wait(target, ServiceId(answer.id), answer.reached)
        .await
}

async fn scale(
    target: &Target,
    scales: &[Scale],
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let mut fixed = Vec::new();
    for Scale { service, replicas } in scales.iter().cloned() {
        if let Some(replicas) = replicas {
            fixed.push(v1::scale_services_request::Scale { service, replicas });
        } else {
            let request = v1::ServiceName {
                service: service.clone(),
            };
            warn_if_stale(target.control().await?.resume_autoscaling(request).await?);
            out::line(&format!("{service} is scaled automatically"))?;
        }
    }
    let send = async |is_confirmed| {
        let request = v1::ScaleServicesRequest {
            scales: fixed.clone(),
            is_confirmed,
        };
        Ok(warn_if_stale(
            target.control().await?.scale_services(request).await?,
        ))
    };
    let answer = confirm.send(send).await?;
    out::lines(
        fixed
            .iter()
            .map(|it| format!("{} scaled to {}", it.service, it.replicas)),
    )?;
    for id in answer.ids {
        waiting.wait(target, ServiceId(id), None).await?;
    }
    Ok(())
}

pub(super) async fn outdated(target: &Target, format: &ListFormat) -> Result<(), CliError> {
    let answer = warn_if_stale(
        target
            .control()
            .await?
            .list_newer_images(v1::Empty {})
            .await?,
    );
    out::write(crate::render::image_updates::newer_images(&answer.images).render(format)?)
}
