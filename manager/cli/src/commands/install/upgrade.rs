//! `skep upgrade`: first the workers, then the managers, the leader last.

use super::{Package, check, choose_package, install, parse_package, probe};
use crate::commands::node;
use crate::commands::progress::POLL_INTERVAL;
use crate::error::CliError;
use crate::target::ssh::Destination;
use crate::target::{Address, Target};
use crate::terminal::out;
use crate::views::{NodeView, convert_all};
use clap::Args;
use common::node::Role;
use proto::metadata::STALE;
use proto::v1::{self, node_status::State, node_view::ManagerStatus};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

const HEALTHY_LIMIT: Duration = Duration::from_secs(120);
/// A daemon that crashes soon after its start must not count as healthy.
const STABLE_AFTER: Duration = Duration::from_secs(3);
const NOTE_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// Only upgrade this node, and skip the check that all nodes are healthy
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    /// SSH user on the nodes, who must be root or have sudo without a password [default: the SSH
    /// user that you connect to the cluster with, or else the one in ~/.ssh/config]
    #[arg(long, value_name = "USER")]
    ssh_user: Option<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Packages of skep (.deb); each node gets the one for its architecture
    #[arg(value_name = "FILE", required = true, value_parser = parse_package)]
    packages: Vec<Package>,
}

struct Step<'a> {
    node: NodeView,
    destination: Destination,
    package: &'a Package,
}

pub(super) async fn run(target: &Target, given: Upgrade) -> Result<(), CliError> {
    let steps = plan(target, &given).await?;
    out::confirm(given.yes)?;
    for (position, step) in steps.iter().enumerate() {
        out::line(&format!("{}: installing", step.node.name))?;
        if let Err(error) = upgrade(target, step).await {
            let nodes = |steps: &[Step<'_>]| {
                steps
                    .iter()
                    .map(|it| format!(" --node {}", it.node.name))
                    .collect::<String>()
            };
            out::note(&format!(
                "The upgrade has stopped at {}.\nTo go back: skep upgrade{} PREVIOUS-PACKAGE...\n\
                 To continue: skep upgrade{} PACKAGE...",
                step.node.name,
                nodes(&steps[..=position]),
                nodes(&steps[position..])
            ));
            return Err(error);
        }
        out::line(&format!("{}: ready", step.node.name))?;
    }
    Ok(())
}

async fn plan<'a>(target: &Target, given: &'a Upgrade) -> Result<Vec<Step<'a>>, CliError> {
    let (mut nodes, _) = node::find(target, given.nodes.clone()).await?;
    let mut obstacles = Vec::new();
    if given.nodes.is_empty() {
        obstacles.extend(
            nodes
                .iter()
                .filter_map(|it| Some(format!("{} {}", it.name, fault(it)?))),
        );
        check(&obstacles)?;
    }
    // A broken manager comes first: the quorum may depend on the others.
    nodes.sort_by_key(|it| {
        (
            fault(it).is_none(),
            it.spec.role,
            it.manager == ManagerStatus::Leader,
        )
    });
    let mut steps = Vec::new();
    for node in nodes {
        let destination = destination(target, given.ssh_user.as_deref(), &node)?;
        let (machine, name) = (probe(&destination).await?, &node.name);
        obstacles.extend(machine.obstacles().iter().map(|it| format!("{name}: {it}")));
        let program = if machine.has("skep-agent") {
            "skep-agent"
        } else {
            "skep"
        };
        match choose_package(&given.packages, &[program], &machine) {
            Ok(package) => {
                let (old, new) = (&node.description.program_version, &package.version);
                out::line(&format!(
                    "{name} ({}, {destination}): {program} {old} -> {new}",
                    node.spec.role
                ))?;
                steps.push(Step {
                    node,
                    destination,
                    package,
                });
            }
            Err(obstacle) => obstacles.push(format!("{name}: {obstacle}")),
        }
    }
    check(&obstacles).map(|()| steps)
}

fn destination(
    target: &Target,
    user: Option<&str>,
    node: &NodeView,
) -> Result<Destination, CliError> {
    let invalid = || {
        CliError::Usage(format!(
            "no SSH address for {}: check --ssh-user",
            node.name
        ))
    };
    let address: SocketAddr = node.address.parse().map_err(|_| invalid())?;
    let like = match (user, target.address()) {
        (Some(user), _) => format!("{user}@host").parse().map_err(|_| invalid())?,
        (None, Address::Ssh(destination)) => destination.clone(),
        (None, Address::Socket(_) | Address::Operator(_)) => {
            "host".parse().map_err(|_| invalid())?
        }
    };
    Ok(like.with_host(address.ip()))
}

async fn upgrade(target: &Target, step: &Step<'_>) -> Result<(), CliError> {
    let Step {
        node,
        destination,
        package,
    } = step;
    if node.spec.role == Role::Manager && fault(node).is_none() {
        // The quorum depends on the others while this one restarts.
        let others = current_nodes(target).await?.into_iter();
        let mut others = others.filter(|it| it.spec.role == Role::Manager && it.id != node.id);
        if let Some(problem) = others.find_map(|it| Some(format!("{} {}", it.name, fault(&it)?))) {
            return Err(CliError::Failed(format!(
                "{problem}: repair or demote it first"
            )));
        }
    }
    install(destination, &package.path, "").await?;
    let version = package
        .version
        .rsplit_once('-')
        .map_or(&*package.version, |(it, _)| it);
    wait_until_healthy(target, node, Some(version)).await
}

/// A manager without a quorum would report itself as healthy.
async fn current_nodes(target: &Target) -> Result<Vec<NodeView>, CliError> {
    let response = target
        .control()
        .await?
        .list_nodes(v1::ListNodesRequest::default())
        .await?;
    if response.metadata().contains_key(STALE) {
        return Err(CliError::Failed("the managers have no leader".to_owned()));
    }
    Ok(convert_all(response.into_inner().nodes)?)
}

fn fault(node: &NodeView) -> Option<&'static str> {
    let votes = matches!(
        node.manager,
        ManagerStatus::Leader | ManagerStatus::Reachable
    );
    if node.spec.role == Role::Manager && !votes {
        Some("is not reachable as a manager (with autolock, run `skep unlock` there)")
    } else if node.state != State::Ready || node.is_connected == Some(false) {
        Some("is not ready")
    } else {
        None
    }
}

/// Errors do not end the wait: the node may be the manager that this command is connected to.
pub(super) async fn wait_until_healthy(
    target: &Target,
    node: &NodeView,
    version: Option<&str>,
) -> Result<(), CliError> {
    let (started, name) = (Instant::now(), &node.name);
    let (mut healthy_since, mut is_noted) = (None, false);
    loop {
        let has_version =
            |it: &NodeView| version.is_none_or(|new| it.description.program_version == new);
        let problem = match current_nodes(target).await {
            Ok(found) => found.iter().filter(|it| it.id == node.id).find_map(|it| {
                let fault = fault(it).or((!has_version(it)).then_some("reports another version"));
                fault.map(|fault| format!("{name} {fault}"))
            }),
            Err(error) => Some(error.to_string()),
        };
        match problem {
            None if healthy_since.get_or_insert_with(Instant::now).elapsed() >= STABLE_AFTER => {
                return Ok(());
            }
            None => {}
            Some(problem) if started.elapsed() >= HEALTHY_LIMIT => {
                return Err(CliError::Failed(format!(
                    "{problem}: see `journalctl -u 'skep*'` on {name}"
                )));
            }
            Some(problem) => {
                healthy_since = None;
                if started.elapsed() >= NOTE_AFTER && !std::mem::replace(&mut is_noted, true) {
                    out::note(&format!("waiting: {problem}"));
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
