//! `skep volume mv`, `volume failover` and `snapshot restore`. The cluster does the work, and this
//! only watches.

use crate::args::moment::Moment;
use crate::commands::confirmation::ConfirmFlag;
use crate::commands::short_names;
use crate::commands::waiting::{WaitFlags, WaitTarget};
use crate::error::CliError;
use crate::render::progress::Line;
use crate::render::volumes;
use crate::terminal::out;
use crate::terminal::progress::Screen;
use clap::Args;
use client::{Client, POLL_INTERVAL, UNAVAILABLE_LIMIT, Watched};
use common::command::{Command, Risks, VolumeRestore};
use common::status::volume::VolumeView;
use common::{Name, WallTime};
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(in crate::commands) struct Move {
    /// End the move, failover or restore that is under way; the volume keeps its primary
    #[arg(long, conflicts_with = "node")]
    cancel: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name of the volume, or path of the bind mount, as listed by `skep volume ls`
    volume: String,
    /// Name, ID or ID prefix of the new primary, or `self`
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

#[derive(Debug, Args)]
pub(in crate::commands) struct Restore {
    /// Use the newest backup that is not after this time, such as 48h or 2026-03-01T12:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "snapshot")]
    at: Option<Moment>,
    /// Create a new volume, and leave the existing one as it is
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<Name>,
    /// Node that gets the data of a backup [default: the primary of the volume]
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name of the volume, or path of the bind mount
    volume: String,
    /// ID or ID prefix, as listed by `skep snapshot ls` [default: the newest backup]
    snapshot: Option<String>,
}

pub(super) async fn move_volume(client: &Client, given: Move) -> Result<(), CliError> {
    let volume = &short_names::expand_volume(client, &given.volume).await?;
    let Some(node) = &given.node else {
        let command = Command::CancelVolumeMove {
            volume: volume.clone(),
        };
        client.execute(&command, Risks::Refuse).await?;
        return out::line(volume);
    };

    let before = client.volumes(std::slice::from_ref(volume)).await?;
    let nodes = client.nodes(std::slice::from_ref(node)).await?.value;
    let is_there = |it: &VolumeView| {
        nodes
            .iter()
            .any(|node| volumes::primary(it) == Some(node.id))
    };
    if before.iter().all(is_there) {
        return out::line(&format!("{volume} is already on {node}"));
    }

    let command = Command::MoveVolume {
        volume: volume.clone(),
        node: node.clone(),
    };
    given.confirm.execute(client, &command).await?;
    follow_with_services(client, before, &given.waiting).await
}

pub(super) async fn fail_over(client: &Client, given: Failover) -> Result<(), CliError> {
    let volume = &short_names::expand_volume(client, &given.volume).await?;
    let before = client.volumes(std::slice::from_ref(volume)).await?;

    let command = Command::FailOverVolume {
        volume: volume.clone(),
        node: given.to,
    };
    given.confirm.execute(client, &command).await?;
    follow_with_services(client, before, &given.waiting).await
}

pub(in crate::commands) async fn restore(client: &Client, given: Restore) -> Result<(), CliError> {
    // Lists round a time down to its second.
    let end_of_second = |moment: Moment| {
        let seconds = u64::try_from(moment.seconds(runtime::clock::wall()));
        WallTime(
            seconds
                .unwrap_or_default()
                .saturating_mul(1_000)
                .saturating_add(999),
        )
    };
    let volume = short_names::expand_volume(client, &given.volume).await?;
    let name = given.new_name.as_ref().map(ToString::to_string);
    let name = name.unwrap_or_else(|| volume.clone());
    let restore = VolumeRestore {
        volume,
        snapshot: given.snapshot,
        not_after: given.at.map(end_of_second),
        new_name: given.new_name,
        node: given.node,
    };

    let command = Command::RestoreVolume { restore };
    given.confirm.execute(client, &command).await?;

    follow_restore(client, &[name], &given.waiting).await
}

/// Waits until earlier data is in the place of the volumes, and their services run with it.
async fn follow_restore(
    client: &Client,
    names: &[String],
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let Some(after) = watch(client, names, "restore", waiting).await? else {
        return Ok(());
    };
    for volume in &after {
        if !volume.move_failure.is_empty() {
            let VolumeView {
                name, move_failure, ..
            } = volume;
            return Err(CliError::Failed(format!(
                "{name} is not restored: {move_failure}"
            )));
        }
        out::line(&volumes::restored(volume))?;
    }
    wait_for_services(client, after, waiting).await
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
        let is_there = nodes
            .iter()
            .any(|it| volumes::primary(volume) == Some(it.id));
        is_there && !volume.services.is_empty()
    });

    let command = Command::EmptyNode {
        node: node.to_owned(),
    };
    confirm.execute(client, &command).await?;

    if before.is_empty() {
        return Ok(!waiting.detach);
    }
    Ok(follow(client, &before, waiting).await?.is_some())
}

/// Waits until the volumes have new primaries, and their services run there.
pub(in crate::commands) async fn follow_with_services(
    client: &Client,
    before: Vec<VolumeView>,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    match follow(client, &before, waiting).await? {
        Some(after) => wait_for_services(client, after, waiting).await,
        None => Ok(()),
    }
}

async fn wait_for_services(
    client: &Client,
    after: Vec<VolumeView>,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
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
        stack: None,
        command: format!("skep why {first}"),
        watched: Watched::replicas_of(&services),
    };
    waiting.wait(client, &target).await
}

/// Shows the progress until each of the volumes has left the primary that it had `before`. Returns
/// them as they are then, or `None` if the user does not wait for that.
async fn follow(
    client: &Client,
    before: &[VolumeView],
    waiting: &WaitFlags,
) -> Result<Option<Vec<VolumeView>>, CliError> {
    let names: Vec<String> = before.iter().map(|it| it.name.clone()).collect();
    let Some(after) = watch(client, &names, "move", waiting).await? else {
        return Ok(None);
    };

    let primaries: BTreeMap<&str, _> = before
        .iter()
        .map(|it| (it.name.as_str(), volumes::primary(it)))
        .collect();
    let mut failure = None;
    for volume in &after {
        let former = primaries.get(volume.name.as_str()).copied().flatten();
        if volumes::primary(volume) == former {
            failure = Some(CliError::Failed(volumes::not_moved(volume)));
        } else {
            out::line(&volumes::moved(volume, former))?;
        }
    }
    failure.map_or(Ok(Some(after)), Err)
}

/// Shows the progress of the `work`. Returns the volumes as they are at its end, or `None` if the
/// user does not wait for that.
async fn watch(
    client: &Client,
    names: &[String],
    work: &str,
    waiting: &WaitFlags,
) -> Result<Option<Vec<VolumeView>>, CliError> {
    if waiting.detach {
        return Ok(None);
    }

    let mut screen = Screen::open(waiting.verbosity());
    let ended = tokio::select! {
        ended = wait_for_end(client, names, work, &mut screen) => Some(ended),
        () = tokio::time::sleep(waiting.limit()) => Some(Err(CliError::Failed(format!(
            "timed out; the {work} continues in the background (see `skep volume ls`)"
        )))),
        Ok(()) = tokio::signal::ctrl_c() => None,
    };
    screen.clear();

    if ended.is_none() {
        out::line(&format!(
            "The {work} continues in the background. Use `skep volume ls` to check progress."
        ))?;
    }
    ended.transpose()
}

async fn wait_for_end(
    client: &Client,
    names: &[String],
    work: &str,
    screen: &mut Screen,
) -> Result<Vec<VolumeView>, CliError> {
    let mut answered_at = Instant::now();

    loop {
        // The managers may be electing a leader, which does not end a move.
        let is_overdue = answered_at.elapsed() > UNAVAILABLE_LIMIT;

        match client.current_volumes(names).await {
            Ok(Some(found)) => {
                let lines: Vec<Line> = found.iter().filter_map(volumes::move_line).collect();
                // A volume that was forgotten shows no progress, and gets its primary at the end.
                let awaits_primary =
                    |it: &VolumeView| volumes::primary(it).is_none() && it.move_failure.is_empty();
                if lines.is_empty() && !found.iter().any(awaits_primary) {
                    return Ok(found);
                }
                screen.show(&lines)?;
                answered_at = Instant::now();
            }
            Ok(None) if is_overdue => {
                let text =
                    format!("the cluster has no leader; the {work} continues once it has one");
                return Err(CliError::Failed(text));
            }
            Err(error) if is_overdue || !error.is_lost_connection() => return Err(error.into()),
            Ok(None) | Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
