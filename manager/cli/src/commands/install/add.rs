//! `skep add`.

use super::{Package, check, choose_package, install, own_program, parse_package, probe, upgrade};
use crate::args::choices::{ROLES, choice};
use crate::error::CliError;
use crate::target::ssh::Destination;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::Args;
use common::node::Role;
use proto::v1;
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
    name: String,
    source: PathBuf,
    program: &'static str,
}

pub(super) async fn run(target: &Target, given: Add) -> Result<(), CliError> {
    let request = v1::GetJoinTokenRequest {
        role: v1::Role::from(given.role).into(),
        rotate: false,
    };
    let join = warn_if_stale(target.control().await?.get_join_token(request).await?);
    let steps = plan(&given).await?;
    out::confirm(given.yes)?;
    for Step {
        destination,
        name,
        source,
        program,
    } in steps
    {
        out::line(&format!("{name}: installing and joining"))?;
        let before = crate::commands::node::find(target, Vec::new()).await?.0;
        let then = format!(
            "SKEP_TOKEN='{}' {program} join '{}'",
            join.token, join.address
        );
        install(destination, &source, &then).await?;
        let after = crate::commands::node::find(target, Vec::new()).await?.0;
        for node in after
            .iter()
            .filter(|it| before.iter().all(|old| old.id != it.id))
        {
            upgrade::wait_until_healthy(target, node, None).await?;
            out::line(&format!("{}: ready", node.name))?;
        }
    }
    Ok(())
}

/// Looks at all machines, and prints what would change on each.
async fn plan(given: &Add) -> Result<Vec<Step<'_>>, CliError> {
    let (mut steps, mut obstacles) = (Vec::new(), Vec::new());
    let programs: &[&str] = if given.role == Role::Manager {
        &["skep"]
    } else {
        &["skep", "skep-agent"]
    };
    for destination in &given.machines {
        let machine = probe(destination).await?;
        let name = crate::render::one_line(machine.fact("name"));
        obstacles.extend(
            machine
                .obstacles_to_joining()
                .iter()
                .map(|it| format!("{name}: {it}")),
        );
        machine
            .warnings()
            .iter()
            .for_each(|it| out::warning(&format!("{name}: {it}")));
        let source = match &given.packages[..] {
            [] => own_program(&machine).map(|it| (it, "skep")),
            all => choose_package(all, programs, &machine).map(|it| (it.path.clone(), it.program)),
        };
        let Ok((source, program)) = source.map_err(|it| obstacles.push(format!("{name}: {it}")))
        else {
            continue;
        };
        let engine = if machine.has("engine") {
            ""
        } else {
            "Docker Engine (apt) and "
        };
        out::line(&format!(
            "{name} ({}, Linux {}): install {engine}{}, start {program}.service, join as a {}",
            machine.architecture(),
            machine.fact("kernel"),
            source.display(),
            given.role
        ))?;
        steps.push(Step {
            destination,
            name,
            source,
            program,
        });
    }
    check(&obstacles).map(|()| steps)
}
