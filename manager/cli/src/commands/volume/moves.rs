//! `skep volume mv` and `skep volume failover`. The cluster does the work, and this only watches.

use crate::commands::confirmation::ConfirmFlag;
use crate::commands::waiting::{WaitFlags, WaitTarget};
use crate::error::CliError;
use crate::render::progress::Line;
use crate::render::volumes;
use crate::terminal::out;
use crate::terminal::progress::Screen;
use clap::Args;
use client::{Client, POLL_INTERVAL, UNAVAILABLE_LIMIT, Watched};
use proto::v1::VolumeView;
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(in crate::commands) struct Move {
    /// End the move or failover that is under way; the volume keeps its home
    #[arg(long, conflicts_with = "node")]
    cancel: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name of the volume, or path of the bind mount, as listed by `skep volume ls`
    volume: String,
    /// Name, ID or ID prefix of the new home, or `self`
    #[arg(required_unless_present = "cancel")]
    node: Option<String>,
}

#[derive(Debug, Args)]
pub(in crate::commands) struct Failover {
    /// Use the standby on this node, instead of the newest one
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name of the volume, or path of the bind mount, as listed by `skep volume ls`
    volume: String,
}

pub(super) async fn move_volume(client: &Client, given: Move) -> Result<(), CliError> {
    let volume = &given.volume;
    let Some(node) = &given.node else {
        client.cancel_volume_move(volume).await?;
        return out::line(volume);
    };

    let before = client.volumes(std::slice::from_ref(volume)).await?;
    let nodes = client.nodes(std::slice::from_ref(node)).await?.value;
    let is_there = |it: &VolumeView| nodes.iter().any(|node| volumes::home(it) == Some(node.id));
    if before.iter().all(is_there) {
        return out::line(&format!("{volume} is on {node} already"));
    }

    let send = async |risks| client.move_volume(volume, node, risks).await;
    given.confirm.send(send).await?;
    follow_with_services(client, before, &given.waiting).await
}

pub(super) async fn fail_over(client: &Client, given: Failover) -> Result<(), CliError> {
    let volume = &given.volume;
    let before = client.volumes(std::slice::from_ref(volume)).await?;

    let send = async |risks| {
        client
            .fail_over_volume(volume, given.to.as_deref(), risks)
            .await
    };
    given.confirm.send(send).await?;
    follow_with_services(client, before, &given.waiting).await
}

/// Carries out `--move-volumes`. Returns whether all volumes have moved while the user has waited.
pub(in crate::commands) async fn empty_node(
    client: &Client,
    node: &str,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<bool, CliError> {
    let nodes = client.nodes(&[node.to_owned()]).await?.value;
    let mut before = client.volumes(&[]).await?;
    before.retain(|volume| {
        let is_there = nodes.iter().any(|it| volumes::home(volume) == Some(it.id));
        is_there && !volume.services.is_empty()
    });

    confirm
        .send(async |risks| client.empty_node(node, risks).await)
        .await?;

    if before.is_empty() {
        return Ok(!waiting.detach);
    }
    Ok(follow(client, &before, waiting).await?.is_some())
}

/// Waits until the volumes have new homes, and their services run there.
async fn follow_with_services(
    client: &Client,
    before: Vec<VolumeView>,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let Some(after) = follow(client, &before, waiting).await? else {
        return Ok(());
    };

    // The other volumes of the group may have further services.
    let group: Vec<String> = after.iter().flat_map(|it| it.group.clone()).collect();
    let mut all = after;
    if !group.is_empty() {
        all.extend(client.volumes(&group).await?);
    }

    let mut services: Vec<String> = all.into_iter().flat_map(|it| it.services).collect();
    services.sort();
    services.dedup();

    // A job with a schedule has nothing to converge to, so only the other services count.
    let mut existing = client.services().await?.value;
    existing.retain(|it| !it.service.spec.mode.is_job());
    services.retain(|name| {
        existing
            .iter()
            .any(|it| it.service.spec.name.as_str() == name)
    });

    let Some(first) = services.first() else {
        return Ok(());
    };
    let target = WaitTarget {
        what: format!("Service {}", services.join(", ")),
        command: format!("skep why {first}"),
        watched: Watched::replicas_of(&services),
    };
    waiting.wait(client, &target).await
}

/// Shows the progress until each of the volumes has left the home that it had `before`. Returns
/// them as they are then, or `None` if the user does not wait for that.
async fn follow(
    client: &Client,
    before: &[VolumeView],
    waiting: &WaitFlags,
) -> Result<Option<Vec<VolumeView>>, CliError> {
    if waiting.detach {
        return Ok(None);
    }

    let mut screen = Screen::open(waiting.verbosity());
    let ended = tokio::select! {
        ended = wait_for_end(client, before, &mut screen) => Some(ended),
        () = tokio::time::sleep(waiting.limit()) => Some(Err(CliError::Failed(
            "timed out; the move continues in the background (see `skep volume ls`)".to_owned(),
        ))),
        Ok(()) = tokio::signal::ctrl_c() => None,
    };
    screen.close();

    let Some(ended) = ended else {
        out::line("The move continues in the background. Use `skep volume ls` to check progress.")?;
        return Ok(None);
    };
    let after = ended?;

    let homes: BTreeMap<&str, _> = before
        .iter()
        .map(|it| (it.name.as_str(), volumes::home(it)))
        .collect();
    let mut failure = None;
    for volume in &after {
        let former = homes.get(volume.name.as_str()).copied().flatten();
        if volumes::home(volume) == former {
            failure = Some(CliError::Failed(volumes::not_moved(volume)));
        } else {
            out::line(&volumes::moved(volume, former))?;
        }
    }
    failure.map_or(Ok(Some(after)), Err)
}

async fn wait_for_end(
    client: &Client,
    volumes: &[VolumeView],
    screen: &mut Screen,
) -> Result<Vec<VolumeView>, CliError> {
    let names: Vec<String> = volumes.iter().map(|it| it.name.clone()).collect();
    let mut answered_at = Instant::now();

    loop {
        // The managers may be electing a leader, which does not end a move.
        let is_overdue = answered_at.elapsed() > UNAVAILABLE_LIMIT;

        match client.current_volumes(&names).await {
            Ok(Some(found)) => {
                let lines: Vec<Line> = found.iter().filter_map(volumes::move_line).collect();
                if lines.is_empty() {
                    return Ok(found);
                }
                screen.show(&lines)?;
                answered_at = Instant::now();
            }
            Ok(None) if is_overdue => {
                let text = "the cluster has no leader; the move continues once it has one";
                return Err(CliError::Failed(text.to_owned()));
            }
            Err(error) if is_overdue || !error.is_lost_connection() => return Err(error.into()),
            Ok(None) | Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
