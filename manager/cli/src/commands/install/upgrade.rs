//! `skep upgrade`: first the workers, then the managers, the leader last.

use super::health::{current_nodes, fault, wait_until_healthy};
use super::installer::{check, install, probe};
use super::package::{Package, choose_package, parse_package};
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::views::NodeView;
use client::{Address, Client, Destination};
use common::node::Role;
use proto::v1::node_view::ManagerStatus;
use std::net::SocketAddr;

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

pub(super) async fn run(client: &Client, given: Upgrade) -> Result<(), CliError> {
    let steps = plan(client, &given).await?;
    out::confirm(given.yes)?;

    for (position, step) in steps.iter().enumerate() {
        let name = &step.node.name;
        out::line(&format!("{name}: installing"))?;

        if let Err(error) = upgrade(client, step).await {
            out::note(&format!(
                "The upgrade has stopped at {name}.\n\
                 To go back: skep upgrade{} PREVIOUS-PACKAGE...\n\
                 To continue: skep upgrade{} PACKAGE...",
                node_flags(&steps[..=position]),
                node_flags(&steps[position..])
            ));
            return Err(error);
        }

        out::line(&format!("{name}: ready"))?;
    }
    Ok(())
}

fn node_flags(steps: &[Step<'_>]) -> String {
    steps
        .iter()
        .map(|it| format!(" --node {}", it.node.name))
        .collect()
}

/// Looks at all nodes, and prints what would change on each.
async fn plan<'a>(client: &Client, given: &'a Upgrade) -> Result<Vec<Step<'a>>, CliError> {
    let mut nodes = client.nodes(&given.nodes).await?.value;
    if given.nodes.is_empty() {
        let faults: Vec<String> = nodes.iter().filter_map(fault).collect();
        check(&faults)?;
    }

    // A broken manager comes first: the quorum may depend on the others.
    nodes.sort_by_key(|node| {
        let is_healthy = fault(node).is_none();
        let is_manager = node.spec.role == Role::Manager;
        let is_leader = node.manager == ManagerStatus::Leader;
        (is_healthy, is_manager, is_leader)
    });

    let mut steps = Vec::new();
    let mut obstacles = Vec::new();
    for node in nodes {
        let name = &node.name;
        let destination = destination(client, given.ssh_user.as_deref(), &node)?;
        let machine = probe(&destination).await?;
        obstacles.extend(machine.obstacles().iter().map(|it| format!("{name}: {it}")));

        let program = if machine.has("skep-agent") {
            "skep-agent"
        } else {
            "skep"
        };
        let package = match choose_package(&given.packages, &[program], &machine) {
            Ok(package) => package,
            Err(obstacle) => {
                obstacles.push(format!("{name}: {obstacle}"));
                continue;
            }
        };

        let role = node.spec.role;
        let old = &node.description.program_version;
        let new = &package.version;
        out::line(&format!(
            "{name} ({role}, {destination}): {program} {old} -> {new}"
        ))?;
        steps.push(Step {
            node,
            destination,
            package,
        });
    }

    check(&obstacles)?;
    Ok(steps)
}

/// Without `user`, the node gets the user and the port of the connection to the cluster.
fn destination(
    client: &Client,
    user: Option<&str>,
    node: &NodeView,
) -> Result<Destination, CliError> {
    let name = &node.name;
    let invalid = || CliError::Usage(format!("no SSH address for {name}: check --ssh-user"));
    let address: SocketAddr = node.address.parse().map_err(|_| invalid())?;

    let template = match (user, client.address()) {
        (Some(user), _) => format!("{user}@host").parse(),
        (None, Address::Ssh(destination)) => Ok(destination.clone()),
        (None, Address::Socket(_) | Address::Operator(_)) => "host".parse(),
    };
    Ok(template.map_err(|_| invalid())?.with_host(address.ip()))
}

async fn upgrade(client: &Client, step: &Step<'_>) -> Result<(), CliError> {
    let node = &step.node;
    if node.spec.role == Role::Manager && fault(node).is_none() {
        // The quorum depends on the others while this one restarts.
        let mut others = current_nodes(client).await?;
        others.retain(|it| it.spec.role == Role::Manager && it.id != node.id);
        if let Some(fault) = others.iter().find_map(fault) {
            return Err(CliError::Failed(format!(
                "{fault}: repair or demote it first"
            )));
        }
    }

    install(&step.destination, &step.package.path, "").await?;
    wait_until_healthy(client, node, Some(step.package.program_version())).await
}
