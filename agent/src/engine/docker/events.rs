//! Reads Docker's event stream.

use super::convert::{self, EXIT_CODE_UNKNOWN, has_labels, task_of};
use super::describe::NODE_NETWORK_DRIVERS;
use super::{health_checks, oom};
use crate::engine::{EngineError, EngineEvent, Owner};
use agent_core::container::{ContainerEvent, ContainerEventKind, ContainerId, Exit};
use agent_core::health::Health;
use bollard::models::{EventActor, EventMessage, EventMessageTypeEnum as Type};
use bollard::{Docker, errors::Error, query_parameters::EventsOptionsBuilder};
use futures_util::StreamExt;
use std::{collections::HashMap, time::Duration};
use tokio::sync::mpsc;

pub(super) const EXIT_CODE_KILLED: i64 = 137;
/// The engine repeats the events of this time before the request, so that none is lost while the
/// stream opens. An event that arrives twice does no harm.
const OVERLAP_SECONDS: u64 = 1;
/// The engine may report only some time after the exit that the container was out of memory.
const OOM_CHECK_PERIOD: Duration = Duration::from_millis(50);
const OOM_CHECKS_MAX: usize = 10;
const CONCURRENT_INSPECTIONS_MAX: usize = 16;
const CONTAINER_EVENTS: [&str; 4] = ["start", "die", "destroy", "health_status"];
const ATTACHMENT_EVENTS: [&str; 3] = ["connect", "disconnect", "rename"];
const PAUSE_EVENTS: [&str; 2] = ["pause", "unpause"];
/// `docker volume prune` causes only one event, and no `destroy` for the volumes that it removes.
const VOLUME_EVENTS: [&str; 3] = ["create", "destroy", "prune"];
const IMAGE_EVENTS: [&str; 6] = ["pull", "tag", "untag", "delete", "load", "import"];

pub(super) async fn watch(
    engine: &super::Docker,
    client: &Docker,
    owner: Owner,
    events: mpsc::Sender<EngineEvent>,
) -> EngineError {
    let now_seconds = runtime::clock::wall().0 / 1_000;
    let since = now_seconds.saturating_sub(OVERLAP_SECONDS).to_string();

    // Subscribe only to what is handled below: each run of a health check causes three more events,
    // which would wake up an idle board. The engine matches these names as prefixes.
    let actions = [
        &CONTAINER_EVENTS[..],
        &ATTACHMENT_EVENTS,
        &PAUSE_EVENTS,
        &IMAGE_EVENTS,
        &VOLUME_EVENTS,
    ]
    .concat();
    let filters = HashMap::from([
        ("type", vec!["container", "image", "volume", "network"]),
        ("event", actions),
    ]);
    let options = EventsOptionsBuilder::new()
        .since(&since)
        .filters(&filters)
        .build();

    let ours = convert::owner_labels(owner);
    // Some events need a request to inspect the container. These requests run concurrently, and the
    // events stay in order.
    let converted = client.events(Some(options)).map(|message| async {
        let message = message?;
        // A build from the cache changes nothing but the time of the tag.
        if message.action.as_deref() == Some("tag")
            && let Some(image) = message.actor.as_ref().and_then(|it| it.id.as_ref())
        {
            engine.inspected_images.lock().await.remove(image);
        }
        convert_event(client, &ours, message).await
    });
    let converted = converted.buffered(CONCURRENT_INSPECTIONS_MAX);
    tokio::pin!(converted);

    while let Some(converted) = converted.next().await {
        match converted {
            Ok(None) => {}
            Ok(Some(event)) => {
                if events.send(event).await.is_err() {
                    break;
                }
            }
            Err(error) => return engine.error(error),
        }
    }

    EngineError::Unresponsive {
        detail: "its event stream has ended".to_owned(),
    }
}

async fn convert_event(
    client: &Docker,
    ours: &[(&'static str, String)],
    message: EventMessage,
) -> Result<Option<EngineEvent>, Error> {
    let action = message.action.unwrap_or_default();
    let action = action.as_str();

    match (message.typ, message.actor) {
        _ if ATTACHMENT_EVENTS.contains(&action) => Ok(Some(EngineEvent::Attachments)),
        (Some(Type::IMAGE), _) if IMAGE_EVENTS.contains(&action) => Ok(Some(EngineEvent::Images)),
        (Some(Type::VOLUME), _) if VOLUME_EVENTS.contains(&action) => {
            Ok(Some(EngineEvent::Volumes))
        }
        (Some(Type::NETWORK), Some(actor)) => {
            let driver = actor.attributes.unwrap_or_default().remove("type");
            if action == "destroy" && driver.as_deref() == Some("bridge") {
                return Ok(Some(EngineEvent::BridgeRemoved));
            }

            let is_for_tasks = driver.is_some_and(|it| NODE_NETWORK_DRIVERS.contains(&it.as_str()));
            Ok(is_for_tasks.then_some(EngineEvent::Networks))
        }
        (Some(Type::CONTAINER), Some(actor)) => {
            if !actor
                .attributes
                .as_ref()
                .is_some_and(|it| has_labels(it, ours))
            {
                return Ok(matches!(action, "create" | "start" | "die" | "destroy")
                    .then_some(EngineEvent::OtherContainers));
            }

            if PAUSE_EVENTS.contains(&action) {
                return Ok(Some(EngineEvent::PausedTasks));
            }

            let event = container_event(client, action, actor).await?;
            Ok(event.map(EngineEvent::Container))
        }
        // The subscription has no other types, but its actions apply to all of these.
        _ => Ok(None),
    }
}

async fn container_event(
    client: &Docker,
    action: &str,
    actor: EventActor,
) -> Result<Option<ContainerEvent>, Error> {
    let attributes = actor.attributes.unwrap_or_default();
    let name = attributes.get("name").map(String::as_str);
    let Some(task) = task_of(&attributes, name.into_iter()) else {
        return Ok(None);
    };
    let Some(id) = actor.id else {
        return Ok(None);
    };

    let kind = match action {
        "start" => {
            let health = confirmed_health(client, &id, health_checks::unknown()).await?;
            ContainerEventKind::Started(health)
        }
        "health_status: healthy" => ContainerEventKind::Checked(Health::Healthy),
        // Not every engine includes the output of the check, so inspect the container.
        "health_status: unhealthy" => {
            let reported = Health::Unhealthy {
                detail: String::new(),
            };
            ContainerEventKind::Checked(confirmed_health(client, &id, reported).await?)
        }
        "destroy" => ContainerEventKind::Removed,
        "die" => {
            let code = attributes.get("exitCode").and_then(|it| it.parse().ok());
            let code = code.unwrap_or(EXIT_CODE_UNKNOWN);
            ContainerEventKind::Died(confirmed_exit(client, &id, code).await?)
        }
        _ => return Ok(None),
    };

    Ok(Some(ContainerEvent {
        task,
        id: ContainerId(id),
        kind,
    }))
}

/// Inspects the container to find out whether it was out of memory. An engine that shuts down stops
/// its containers and reports their exits, but no longer responds to requests. These exits must not
/// count as exits of the tasks, so this function then fails.
async fn confirmed_exit(client: &Docker, id: &str, code: i64) -> Result<Exit, Error> {
    for _ in 0..OOM_CHECKS_MAX {
        let inspected = health_checks::inspect(client, id).await;
        let Some(inspected) = health_checks::if_possible(inspected)? else {
            break;
        };

        let has_memory_limit = inspected.host_config.and_then(|it| it.memory) > Some(0);
        let is_killed = code == EXIT_CODE_KILLED;
        let out_of_memory = is_killed && oom::was_killed(id, inspected.state).await;
        if !is_killed || out_of_memory || !has_memory_limit {
            return Ok(Exit {
                code,
                out_of_memory,
            });
        }
        tokio::time::sleep(OOM_CHECK_PERIOD).await;
    }

    Ok(Exit {
        code,
        out_of_memory: false,
    })
}

/// Returns the current health, or the reported one if the container cannot be inspected. If the
/// health has changed since the event, another event follows and repeats it.
async fn confirmed_health(client: &Docker, id: &str, reported: Health) -> Result<Health, Error> {
    let found = health_checks::inspect_health(client, id).await;
    Ok(health_checks::if_possible(found)?.unwrap_or(reported))
}
