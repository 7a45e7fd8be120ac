//! `skep add`.

use super::health::wait_until_healthy;
use super::installer::{check, install};
use super::machine::Machine;
use super::package::{
    NoPackage, Package, Program, Source, choose_package, own_program, parse_package,
};
use super::release::Release;
use super::remote::{Echo, Remote};
use crate::args::choices::{ROLES, choice};
use crate::commands::local_node::LocalNode;
use crate::commands::{doctor, forecast};
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::views::NodeView;
use client::{Client, Destination, Invitation};
use command_line::doctor::{Offer, WITHOUT_SUDO, offer_to_open_firewall};
use common::doctor::MachineReport;
use common::node::Role;
use common::status::node::Liveness;

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Role of the new nodes: worker or manager [default: worker]
    #[arg(long, value_parser = choice(ROLES))]
    role: Option<Role>,
    /// Install skep-agent, a smaller program that can only be a worker
    #[arg(long, conflicts_with = "role")]
    agent: bool,
    /// Package to install instead of a download; repeat it for several architectures
    #[arg(long = "package", value_name = "FILE", value_parser = parse_package)]
    packages: Vec<Package>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Machine to add; the user must be root, or be allowed to use sudo
    #[arg(value_name = "[USER@]HOST[:PORT]", required = true, value_parser = parse_destination)]
    machines: Vec<Destination>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected USER@HOST, such as pi@rasp2")]
struct BadDestination;

fn parse_destination(text: &str) -> Result<Destination, BadDestination> {
    let address = text.trim_start_matches("ssh://");
    address.parse().map_err(|_| BadDestination)
}

/// What happens on one machine.
struct Step {
    remote: Remote,
    /// The host name of the machine.
    name: String,
    machine: Machine,
    source: Source,
    /// The name that the machine has in the cluster, once it has joined.
    node_name: Option<String>,
    /// The node that is down, and that the machine continues as.
    replaces: Option<NodeView>,
}

pub(super) async fn run(
    client: &Client,
    given: Add,
    local: Option<LocalNode>,
) -> Result<(), CliError> {
    let role = given.role.unwrap_or(Role::Worker);
    let invitation = client.join_token(role).await?;
    let nodes = client.nodes(&[]).await?.value;

    let mut steps = plan(client, &given, &nodes, local).await?;
    out::lines(steps.iter().map(|it| describe(it, role)))?;
    out::confirm(given.yes)?;

    let mut added = Ok(());
    for step in &mut steps {
        added = add(client, step, &invitation).await;
        if added.is_err() {
            break;
        }
    }

    // `--yes` stands for no questions, and does not cover a change of a firewall.
    let offer = if given.yes {
        Offer::Never
    } else {
        Offer::OnTerminal
    };

    // This also explains a join that a manager's firewall has blocked.
    let reports = doctor::warn_about_cluster(client, offer).await;
    for step in &mut steps {
        if let Err(error) = open_firewall(step, &reports, offer).await {
            out::warning(&error.to_string());
        }
    }

    added?;
    forecast::print(client).await
}

/// Offers to run on a new node the commands that this node itself has reported.
async fn open_firewall(
    step: &mut Step,
    reports: &[MachineReport],
    offer: Offer,
) -> Result<(), CliError> {
    let is_own = |it: &&MachineReport| Some(&it.name) == step.node_name.as_ref();
    let Some(report) = reports.iter().find(is_own) else {
        return Ok(());
    };
    let Some(commands) = offer_to_open_firewall(report, &report.name, offer) else {
        return Ok(());
    };

    for command in commands {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin; {WITHOUT_SUDO}{command}");
        let output = step.remote.run(&script, &[], Echo::As(&step.name)).await?;
        if !output.is_success {
            return Err(CliError::Failed(format!(
                "cannot open the firewall of {}: see the output above",
                step.name
            )));
        }
    }
    Ok(())
}

/// Looks at all machines, and returns what would change on each.
async fn plan(
    client: &Client,
    given: &Add,
    nodes: &[NodeView],
    local: Option<LocalNode>,
) -> Result<Vec<Step>, CliError> {
    let mut steps = Vec::new();
    let mut obstacles = Vec::new();

    for destination in &given.machines {
        out::note(&format!("Checking {}", destination.login()));
        let mut remote = Remote::log_in(client, destination).await?;
        let machine = remote.probe().await?;
        let name = machine.fact("name").to_owned();
        if let Some(warning) = machine.clock_warning() {
            out::warning(&format!("{name}: {warning}"));
        }

        let own_obstacles = machine.obstacles_to_joining();
        if !own_obstacles.is_empty() {
            obstacles.extend(own_obstacles.iter().map(|it| format!("{name}: {it}")));
            continue;
        }

        let source = match choose_source(given, &machine, &mut remote, local).await {
            Ok(source) => source,
            Err(obstacle) => {
                obstacles.push(format!("{name}: {obstacle}"));
                continue;
            }
        };
        if source.program_version() != env!("CARGO_PKG_VERSION") {
            out::warning(&format!(
                "{name} gets a different version than this one: `skep upgrade` brings all nodes \
                 to the same one"
            ));
        }

        let may_have = |role: Role| match given.role {
            Some(wanted) => role == wanted,
            None => role == Role::Worker || source.program == Program::Skep,
        };

        // Many boards have the same host name, so a script must not replace one that is only off.
        let mut replaces = None;
        if !given.yes {
            replaces = nodes
                .iter()
                .find(|it| it.name == name && it.state == Liveness::Down && may_have(it.spec.role))
                .cloned();
        }

        steps.push(Step {
            remote,
            name,
            machine,
            source,
            node_name: None,
            replaces,
        });
    }

    check(&obstacles)?;
    Ok(steps)
}

/// Returns the line of the plan for a machine.
fn describe(step: &Step, role: Role) -> String {
    let Step {
        name,
        machine,
        source,
        ..
    } = step;

    let action = match &step.replaces {
        Some(node) => format!(
            "replace the {} {name}, which is down, with its labels and volumes (the machine sees \
             the token for managers)",
            node.spec.role
        ),
        None => format!("join as a {role}"),
    };
    let engine = if machine.has("engine") {
        ""
    } else {
        "Docker Engine (apt) and "
    };

    format!(
        "{name} ({}, Linux {}): install {engine}{source}, start {}.service, {action}",
        machine.architecture(),
        machine.fact("kernel"),
        source.program
    )
}

async fn choose_source(
    given: &Add,
    machine: &Machine,
    remote: &mut Remote,
    local: Option<LocalNode>,
) -> Result<Source, NoPackage> {
    let programs: &[Program] = match given.role {
        Some(Role::Manager) => &[Program::Skep],
        None if given.agent => &[Program::Agent],
        Some(Role::Worker) | None => &[Program::Skep, Program::Agent],
    };
    if !given.packages.is_empty() {
        return choose_package(&given.packages, programs, machine);
    }

    match Release::of_this_program() {
        Some(release) => release.find(programs[0], remote).await,
        None => own_program(programs[0], machine, local),
    }
}

async fn add(client: &Client, step: &mut Step, invitation: &Invitation) -> Result<(), CliError> {
    if let Some(node) = step.replaces.take() {
        return replace(client, step, &node).await;
    }

    out::line(&format!("{}: installing and joining", step.name))?;
    let before = client.nodes(&[]).await?.value;

    let command = format!(
        "SKEP_TOKEN='{}' {} join --no-doctor '{}'",
        invitation.token, step.source.program, invitation.manager
    );
    install(&mut step.remote, &step.name, &step.source, &command).await?;

    let mut joined = client.nodes(&[]).await?.value;
    joined.retain(|node| before.iter().all(|old| old.id != node.id));

    // If another machine has joined at the same time, it is not certain which node is this one.
    if let [node] = &joined[..] {
        step.node_name = Some(node.name.to_string());
    }

    for node in &joined {
        wait_until_healthy(client, node, None).await?;
        out::line(&format!("{}: ready", node.name))?;
    }
    Ok(())
}

async fn replace(client: &Client, step: &mut Step, node: &NodeView) -> Result<(), CliError> {
    out::line(&format!("{}: installing and rejoining", step.name))?;
    let Invitation { token, manager } = client.join_token(Role::Manager).await?;

    let program = step.source.program;
    let command = format!(
        "SKEP_MANAGER_TOKEN='{token}' {program} rejoin --name '{}' '{manager}'",
        node.name
    );
    install(&mut step.remote, &step.name, &step.source, &command).await?;

    step.node_name = Some(node.name.clone());
    wait_until_healthy(client, node, None).await?;
    out::line(&format!("{}: ready", node.name))
}
