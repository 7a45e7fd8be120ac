//! `skep add`.

use super::health::wait_until_healthy;
use super::installer::{check, install, probe};
use super::machine::Machine;
use super::package::{NoPackage, Package, choose_package, own_program, parse_package};
use crate::args::choices::{ROLES, choice};
use crate::error::CliError;
use crate::render::one_line;
use crate::terminal::out;
use clap::Args;
use client::{Client, Destination, Invitation};
use common::node::Role;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Role of the new nodes: worker or manager
    #[arg(long, default_value = "worker", value_parser = choice(ROLES))]
    role: Role,
    /// Package to install; repeat it for several architectures [default: a copy of this program]
    #[arg(long = "package", value_name = "FILE", value_parser = parse_package)]
    packages: Vec<Package>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Machine to add; the user must be root, or have sudo without a password
    #[arg(value_name = "[USER@]HOST[:PORT]", required = true, value_parser = parse_destination)]
    machines: Vec<Destination>,
}

fn parse_destination(text: &str) -> Result<Destination, &'static str> {
    text.trim_start_matches("ssh://")
        .parse()
        .map_err(|_| "expected USER@HOST, such as pi@rasp2")
}

struct Step<'a> {
    destination: &'a Destination,
    /// The host name of the machine.
    name: String,
    source: Source,
}

/// A package or a copy of this program, and the program that it installs.
struct Source {
    path: PathBuf,
    program: &'static str,
}

pub(super) async fn run(client: &Client, given: Add) -> Result<(), CliError> {
    let invitation = client.join_token(given.role).await?;

    let steps = plan(&given).await?;
    out::confirm(given.yes)?;

    for step in &steps {
        add(client, step, &invitation).await?;
    }
    Ok(())
}

/// Looks at all machines, and prints what would change on each.
async fn plan(given: &Add) -> Result<Vec<Step<'_>>, CliError> {
    let mut steps = Vec::new();
    let mut obstacles = Vec::new();

    for destination in &given.machines {
        let machine = probe(destination).await?;
        let name = one_line(machine.fact("name"));
        for obstacle in machine.obstacles_to_joining() {
            obstacles.push(format!("{name}: {obstacle}"));
        }
        for warning in machine.warnings() {
            out::warning(&format!("{name}: {warning}"));
        }

        let source = match choose_source(given, &machine) {
            Ok(source) => source,
            Err(obstacle) => {
                obstacles.push(format!("{name}: {obstacle}"));
                continue;
            }
        };

        let engine = if machine.has("engine") {
            ""
        } else {
            "Docker Engine (apt) and "
        };
        out::line(&format!(
            "{name} ({}, Linux {}): install {engine}{}, start {}.service, join as a {}",
            machine.architecture(),
            machine.fact("kernel"),
            source.path.display(),
            source.program,
            given.role
        ))?;
        steps.push(Step {
            destination,
            name,
            source,
        });
    }

    check(&obstacles)?;
    Ok(steps)
}

fn choose_source(given: &Add, machine: &Machine) -> Result<Source, NoPackage> {
    if given.packages.is_empty() {
        return Ok(Source {
            path: own_program(machine)?,
            program: "skep",
        });
    }

    let programs: &[&str] = match given.role {
        Role::Manager => &["skep"],
        Role::Worker => &["skep", "skep-agent"],
    };
    let package = choose_package(&given.packages, programs, machine)?;
    Ok(Source {
        path: package.path.clone(),
        program: package.program,
    })
}

async fn add(client: &Client, step: &Step<'_>, invitation: &Invitation) -> Result<(), CliError> {
    out::line(&format!("{}: installing and joining", step.name))?;
    let before = client.nodes(&[]).await?.value;

    let command = format!(
        "SKEP_TOKEN='{}' {} join '{}'",
        invitation.token, step.source.program, invitation.manager
    );
    install(step.destination, &step.source.path, &command).await?;

    let mut joined = client.nodes(&[]).await?.value;
    joined.retain(|node| before.iter().all(|old| old.id != node.id));
    for node in &joined {
        wait_until_healthy(client, node, None).await?;
        out::line(&format!("{}: ready", node.name))?;
    }
    Ok(())
}
