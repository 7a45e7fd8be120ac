//! `skep recover`: this manager continues the cluster and its data without the lost nodes.
//!
//! It becomes the only manager, and then runs `volume failover` for each volume that needs it. Both
//! steps are skipped if they are done, so the command can be repeated.
//!
//! Each step has its own question. Only a leader knows what a standby lacks, and no user should
//! accept a loss before they have seen it.

use super::backup::with_progress;
use super::confirmation::{ConfirmFlag, after_confirmation};
use super::membership::MembershipFlags;
use super::recovery;
use super::volume::moves;
use super::waiting::WaitFlags;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::{Address, Client, POLL_INTERVAL, Recovery, RecoverySource, Risks};
use common::command::Command;
use common::node::Role;
use common::status::node::{Liveness, OfflineStatus};
use common::status::problem::ProblemKind;
use common::status::volume::VolumeView;
use std::time::Duration;
use tokio::time::Instant;

/// A new leader gives the nodes time to connect, before it counts them as down.
const NODES_LIMIT: Duration = Duration::from_secs(120);
/// A standby that reports no point in this time is incomplete.
const STANDBYS_LIMIT: Duration = Duration::from_secs(20);

const HAS_LEADER: &str = "The cluster has a leader, so its nodes stay as they are. `skep node update` \
    changes their settings.";

#[derive(Debug, Args)]
pub(super) struct Recover {
    /// Discard this entry of the Raft log and all later ones, if the managers fail to apply it
    #[arg(long, value_name = "INDEX")]
    before_entry: Option<u64>,
    #[command(flatten)]
    membership: MembershipFlags,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
}

/// What keeps the cluster from working, as far as this node can tell.
enum Situation {
    /// There is a leader. At most the data of lost nodes is missing.
    Working,
    /// This manager runs, but too few of these other managers do.
    NoQuorum { others: Vec<String> },
    /// This manager has stopped, or has an old state.
    ManagerNeedsRepair,
}

pub(super) async fn run(client: &Client, given: Recover) -> Result<(), CliError> {
    if let Address::Ssh(destination) = client.address() {
        out::note(&format!("This command acts on {destination}."));
    }

    let quiet = &client.silent();
    let recovery = Recovery {
        source: RecoverySource::OwnState {
            before_entry: given.before_entry,
        },
        membership: given.membership.into(),
    };

    match find_situation(quiet, &recovery).await? {
        Situation::Working => out::line(HAS_LEADER)?,
        Situation::NoQuorum { others } => {
            become_only_manager(quiet, recovery, &others, given.confirm).await?;
        }
        Situation::ManagerNeedsRepair => {
            return repair_manager(quiet, recovery, given.confirm).await;
        }
    }

    let mut stranded =
        with_progress("looking for the data of lost nodes", find_stranded(quiet)).await?;
    if stranded.is_empty() {
        return out::line("No service waits for data on a node that is down.");
    }

    // A group that has just changed has a standby for each of its former parts.
    while !stranded.is_empty() {
        fail_over(client, stranded, given.confirm, &given.waiting).await?;
        if given.waiting.detach {
            break;
        }
        stranded = find_stranded(quiet).await?;
    }
    Ok(())
}

async fn find_situation(client: &Client, recovery: &Recovery) -> Result<Situation, CliError> {
    let daemon = client.daemon_status().await?;
    if daemon.offline.as_ref().is_some_and(|it| it.is_disowned) {
        return Ok(Situation::ManagerNeedsRepair);
    }

    if let RecoverySource::OwnState {
        before_entry: Some(_),
    } = recovery.source
    {
        return Ok(Situation::ManagerNeedsRepair);
    }

    let is_worker = daemon.role == Some(Role::Worker);
    let has_leader = match client.current_volumes(&[]).await {
        Ok(volumes) => volumes.is_some(),
        Err(error) if is_worker => return Err(error.into()),
        // The daemon answers, but its manager does not.
        Err(_) => return Ok(Situation::ManagerNeedsRepair),
    };

    if has_leader {
        let problems = client.problems().await?.problems;
        let has_old_state = problems.iter().any(|it| it.kind == ProblemKind::OldState);
        if has_old_state {
            return Ok(Situation::ManagerNeedsRepair);
        }
        return Ok(Situation::Working);
    }

    let mut managers = client.nodes(&[]).await?.value;
    managers.retain(|it| it.spec.role == Role::Manager && !it.is_self);
    if managers.is_empty() {
        return Ok(Situation::ManagerNeedsRepair);
    }

    let others = managers.iter().map(|it| it.name.to_string()).collect();
    Ok(Situation::NoQuorum { others })
}

/// Starts the manager again from its own state. No failover follows: nodes that count as down may
/// only have been unable to connect, and then they have the newest data.
async fn repair_manager(
    client: &Client,
    recovery: Recovery,
    confirm: ConfirmFlag,
) -> Result<(), CliError> {
    // On a disowned card, the daemon refuses the recovery, and says why.
    let offline = client.daemon_status().await?.offline;
    if let Some(offline) = offline.filter(|it| !it.is_disowned) {
        out::warnings(signs_of_running_cluster(offline));
    }

    recovery::recover(client, recovery, confirm.yes).await?;
    out::line("If a node with data is lost, run `skep recover` again to use its standbys.")
}

async fn become_only_manager(
    client: &Client,
    recovery: Recovery,
    others: &[String],
    confirm: ConfirmFlag,
) -> Result<(), CliError> {
    let offline = check_alone(client).await?;

    let mut risks = risks(others);
    risks.extend(signs_of_running_cluster(offline));
    confirm.confirm(&risks)?;

    // The question may have been open for a long time.
    check_alone(client).await?;

    with_progress("becoming the only manager", client.recover(recovery)).await?;
    out::line("This node is now the only manager.")
}

async fn check_alone(client: &Client) -> Result<OfflineStatus, CliError> {
    client.daemon_status().await?.offline.ok_or_else(|| {
        CliError::failed(
            "this node has had a leader in the last seconds: see `skep status`, and try again",
        )
    })
}

fn signs_of_running_cluster(offline: OfflineStatus) -> Vec<String> {
    let sign = |refusal| format!("a manager has answered, so the cluster may still run: {refusal}");
    offline.refusal.into_iter().map(sign).collect()
}

fn risks(other_managers: &[String]) -> Vec<String> {
    let names = other_managers.join(", ");
    let are = if other_managers.len() > 1 {
        "are"
    } else {
        "is"
    };
    let mut risks = vec![format!(
        "this node becomes the only manager. Continue only if you have seen that {names} {are} off \
         or broken. A node that has only lost its network keeps running its tasks, and what they \
         write is not merged"
    )];

    // One of two managers can neither commit nor lead by itself.
    if other_managers.len() > 1 {
        risks.push(format!(
            "changes that only {names} have are lost. Start them one at a time, until each is \
             listed as a ready worker. Together, they could form a second cluster"
        ));
    }
    risks
}

/// Returns one volume of each group that services need, and whose primary is down.
async fn find_stranded(client: &Client) -> Result<Vec<VolumeView>, CliError> {
    wait_for_nodes(client).await?;

    let deadline = Instant::now() + STANDBYS_LIMIT;
    loop {
        let mut volumes = client.volumes(&[]).await?;
        volumes.sort_by_key(|volume| volume.copies.iter().all(|it| it.point.is_none()));

        let mut stranded: Vec<VolumeView> = Vec::new();
        for volume in volumes {
            let is_lost = volume.is_primary_down();
            let is_listed = stranded.iter().any(|it| it.group.contains(&volume.name));
            if is_lost && !is_listed && !volume.services.is_empty() {
                stranded.push(volume);
            }
        }

        let mut copies = stranded.iter().flat_map(|it| &it.copies);
        if copies.all(|it| it.node_down || it.point.is_some()) || Instant::now() >= deadline {
            return Ok(stranded);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until each node has connected to the leader, or is down.
async fn wait_for_nodes(client: &Client) -> Result<(), CliError> {
    let deadline = Instant::now() + NODES_LIMIT;

    while Instant::now() < deadline {
        if let Ok(nodes) = client.nodes(&[]).await
            && nodes.value.iter().all(|it| {
                let is_down = it.state == Liveness::Down;
                if it.is_self {
                    !is_down && it.is_connected == Some(true)
                } else {
                    is_down || it.is_connected == Some(true)
                }
            })
        {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(CliError::failed(
        "some nodes are neither ready nor down: see `skep node ls`, and try again",
    ))
}

/// Asks once for all volumes. Only a leader knows what each standby lacks.
async fn fail_over(
    client: &Client,
    stranded: Vec<VolumeView>,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let command = |volume: &VolumeView| Command::FailOverVolume {
        volume: volume.name.clone(),
        node: None,
    };

    let mut possible = Vec::new();
    let mut losses = Vec::new();
    let mut failures = Vec::new();

    for volume in stranded {
        match client.execute(&command(&volume), Risks::Refuse).await {
            Err(client::Error::Unconfirmed { risks }) => {
                losses.extend(risks);
                possible.push(volume);
            }
            Err(error) => failures.push(error.to_string()),
            Ok(_) => {}
        }
    }
    if possible.is_empty() {
        return Err(CliError::Failed(failures.join("\n")));
    }
    out::warnings(&failures);

    confirm.confirm(&losses)?;
    for volume in &possible {
        let confirmed = Risks::Accept(losses.clone());
        let answer = client.execute(&command(volume), confirmed).await;
        answer.map_err(after_confirmation)?;
    }
    moves::follow_with_services(client, possible, waiting).await
}
