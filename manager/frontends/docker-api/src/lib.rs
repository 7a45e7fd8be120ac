//! The part of Docker's API that a manager of Docker Swarm has, as a front end of skep.
//!
//! The crate `docker-socket` is the server, and passes these calls here. Each module converts the
//! calls for one kind of object to those of a [`Client`]. `spec` reads Docker's service specs, and
//! `render` writes services and tasks.

mod configs;
mod containers;
mod error;
mod events;
mod fields;
mod filters;
mod logs;
mod networks;
mod nodes;
mod render;
mod services;
mod spec;
mod swarm;
mod tasks;

use client::{Address, Client, Event};
use common::config::ConfigKind;
use docker_socket::{ApiError, Call, Member};
use error::{Answer, Error};
use http::Method;
use std::process::ExitCode;
use std::sync::mpsc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Further warnings of one call are dropped.
const WARNINGS_MAX: usize = 64;
/// Each stream of logs or events keeps a call to the managers open.
const STREAMS_MAX: usize = 32;
/// The managers limit the streams of a node, and a task must not take them all.
const TASK_STREAMS_MAX: usize = 8;

/// Serves a Docker socket if the program was started for that.
pub fn run_if_requested() -> Option<ExitCode> {
    docker_socket::process::run_if_requested(Some(|call, member| {
        Box::pin(async { Ok(Box::pin(route(call, member)).await?) })
    }))
}

async fn route(mut call: Call, member: Member) -> Answer {
    let client =
        &Client::new(Address::Socket(call.settings.daemon.clone())).on_behalf_of(call.author());

    let method = call.method.clone();
    let segments: Vec<String> = call.path().into_iter().map(str::to_owned).collect();
    let path: Vec<&str> = segments.iter().map(String::as_str).collect();
    let kind = match path.first() {
        Some(&"secrets") => ConfigKind::Secret,
        _ => ConfigKind::Config,
    };

    match (method, &path[..]) {
        (Method::GET, ["info"]) => swarm::info(client, &call, member).await,
        (Method::GET, ["swarm"]) => swarm::inspect(client, &member).await,
        (Method::GET, ["events"]) => events::stream(client, &call, member.node).await,
        (Method::GET, ["distribution", image @ .., "json"]) => {
            swarm::distribution(client, call, &image.join("/")).await
        }

        (Method::GET, ["services"]) => services::list(client, &call).await,
        (Method::GET, ["services", name]) => services::inspect(client, name).await,
        (Method::GET, ["services", name, "logs"]) => logs::of_service(client, &call, name).await,
        (Method::POST, ["services", "create"]) => services::create(client, &mut call).await,
        (Method::POST, ["services", name, "update"]) => {
            services::update(client, &mut call, name).await
        }
        (Method::DELETE, ["services", name]) => services::remove(client, name).await,

        (Method::GET, ["tasks"]) => tasks::list(client, &call).await,
        (Method::GET, ["tasks", id]) => tasks::inspect(client, &call, id).await,
        (Method::GET, ["tasks", id, "logs"]) => logs::of_task(client, &call, id).await,

        (Method::GET, ["nodes"]) => nodes::list(client, &call).await,
        (Method::GET, ["nodes", name]) => nodes::inspect(client, name).await,
        (Method::POST, ["nodes", name, "update"]) => nodes::update(client, &mut call, name).await,
        (Method::DELETE, ["nodes", name]) => nodes::remove(client, &call, name).await,

        (Method::GET, ["secrets" | "configs"]) => configs::list(client, &call, kind).await,
        (Method::GET, ["secrets" | "configs", name]) => configs::inspect(client, kind, name).await,
        (Method::POST, ["secrets" | "configs", "create"]) => {
            configs::create(client, &mut call, kind).await
        }
        (Method::POST, ["secrets" | "configs", name, "update"]) => {
            configs::update(client, &mut call, kind, name).await
        }
        (Method::DELETE, ["secrets" | "configs", name]) => {
            configs::remove(client, kind, name).await
        }

        (Method::GET, ["networks"]) => networks::list(client, &call).await,
        (Method::GET, ["networks", name]) => networks::inspect(client, call, name).await,
        (Method::POST, ["networks", "create"]) => networks::create(client, &mut call).await,
        (Method::POST, ["networks", "prune"]) => networks::prune(client, call).await,
        (Method::DELETE, ["networks", name]) => networks::remove(client, call, name).await,

        (Method::GET, ["containers", "json"]) => containers::list(client, &call, member.node).await,
        (Method::GET, ["containers", name, "json"]) => {
            containers::inspect(client, &call, member.node, name).await
        }

        (_, ["networks" | "containers", ..]) => Ok(call.forward().await?),
        _ => Err(ApiError::NotFound("page not found".to_owned()).into()),
    }
}

/// Returns a client, and the receiver of the warnings that its calls report.
fn with_warnings(client: &Client) -> (Client, mpsc::Receiver<String>) {
    let (sender, warnings) = mpsc::sync_channel(WARNINGS_MAX);

    let client = client.clone().on_event(move |event| {
        let warning = match event {
            Event::Warning(text) => text,
            Event::LoginKept { registry, reason } => {
                format!("the cluster keeps its login to {registry}: {reason}")
            }
            _ => return,
        };
        drop(sender.try_send(warning));
    });
    (client, warnings)
}

/// The stream must keep the permit until it ends.
fn permit_stream(call: &Call) -> Result<SemaphorePermit<'static>, Error> {
    static OF_USERS: Semaphore = Semaphore::const_new(STREAMS_MAX);
    static OF_TASK: Semaphore = Semaphore::const_new(TASK_STREAMS_MAX);

    let streams = match call.settings.task {
        Some(_) => &OF_TASK,
        None => &OF_USERS,
    };
    streams.try_acquire().map_err(|_| Error::TooManyStreams)
}
