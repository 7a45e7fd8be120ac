//! `skep add` and `skep upgrade`: copy skep to machines over SSH, and run `deploy/install` there.

mod add;
mod machine;
mod upgrade;

use crate::error::CliError;
use crate::target::Target;
use crate::target::ssh::Destination;
use clap::Subcommand;
use machine::{Machine, debian_architecture};
use std::path::{Path, PathBuf};

const PROBE: &str = include_str!("install/probe.sh");
const INSTALLER: [(&str, &[u8]); 3] = [
    ("install", include_bytes!("../../../../deploy/install")),
    (
        "systemd/skep.service",
        include_bytes!("../../../../deploy/systemd/skep.service"),
    ),
    (
        "systemd/skep.env",
        include_bytes!("../../../../deploy/systemd/skep.env"),
    ),
];
/// `/tmp` may be in memory, or not allow programs.
const UNPACK_AND_RUN: &str = r#"set -e; folder=$(mktemp -d -p /var/tmp); trap 'rm -rf "$folder"' EXIT
tar -xmf - -C "$folder"; cd "$folder"; if [ "$(id -u)" = 0 ]; then sh -e steps; else sudo -n sh -e steps; fi"#;

#[derive(Debug, Subcommand)]
pub(super) enum InstallCommand {
    /// Install skep on other machines over SSH, and let them join the cluster
    #[command(after_help = "\
Examples:
  skep add pi@rasp2 pi@rasp3
  skep add --role manager --package skep_0.1.0-1_arm64.deb pi@rasp2 pi@rasp3")]
    Add(add::Add),
    /// Upgrade skep on one node after another, over SSH; tasks keep running
    #[command(after_help = "\
Examples:
  skep upgrade target/packages/*.deb
  skep upgrade --ssh-user pi --node rasp2 skep_0.1.0-1_arm64.deb")]
    Upgrade(upgrade::Upgrade),
}

pub(super) async fn run(target: &Target, command: InstallCommand) -> Result<(), CliError> {
    match command {
        InstallCommand::Add(given) => add::run(target, given).await,
        InstallCommand::Upgrade(given) => upgrade::run(target, given).await,
    }
}

/// A file of `deploy/package`, named `PROGRAM_VERSION_ARCHITECTURE.deb`.
#[derive(Debug, Clone)]
struct Package {
    path: PathBuf,
    program: &'static str,
    version: String,
    architecture: String,
}

fn parse_package(path: &str) -> Result<Package, &'static str> {
    let name = path
        .rsplit('/')
        .next()
        .and_then(|it| it.strip_suffix(".deb"))
        .unwrap_or_default();
    let (program, version, architecture) = match name.split('_').collect::<Vec<_>>()[..] {
        ["skep", version, architecture] => ("skep", version, architecture),
        ["skep-agent", version, architecture] => ("skep-agent", version, architecture),
        _ => return Err("expected a file of deploy/package, such as skep_0.1.0-1_arm64.deb"),
    };
    if !Path::new(path).is_file() {
        return Err("the file does not exist");
    }
    Ok(Package {
        path: path.into(),
        program,
        version: version.to_owned(),
        architecture: architecture.to_owned(),
    })
}

/// The package of the first of `programs` that there is one for.
fn choose_package<'a>(
    packages: &'a [Package],
    programs: &[&str],
    machine: &Machine,
) -> Result<&'a Package, String> {
    let architecture = machine.architecture();
    if !machine.has("dpkg") {
        return Err("it cannot install Debian packages: use deploy/install there".to_owned());
    }
    for program in programs {
        let fits = |it: &&Package| it.program == *program && it.architecture == architecture;
        match packages.iter().filter(fits).collect::<Vec<_>>()[..] {
            [] => {}
            [only] => return Ok(only),
            _ => {
                return Err(format!(
                    "several packages are {program} for {architecture}: name one"
                ));
            }
        }
    }
    Err(format!(
        "it needs the package {}_VERSION_{architecture}.deb",
        programs[0]
    ))
}

/// This program, if the machine can run it.
fn own_program(machine: &Machine) -> Result<PathBuf, String> {
    let architecture = machine.architecture();
    if debian_architecture(std::env::consts::ARCH) != architecture {
        return Err(format!(
            "it is an {architecture} machine: add --package skep_VERSION_{architecture}.deb"
        ));
    }
    std::env::current_exe().map_err(|it| format!("cannot find this program: {it}"))
}

async fn probe(destination: &Destination) -> Result<Machine, CliError> {
    Ok(Machine::read(
        &destination.run(PROBE, &[]).await?,
        runtime::clock::wall(),
    ))
}

/// `source` is a package or a program. `then` runs as root, and appears in no command line.
async fn install(destination: &Destination, source: &Path, then: &str) -> Result<(), CliError> {
    let content = std::fs::read(source).map_err(|it| CliError::unreadable(source, &it))?;
    let is_package = source.extension().is_some_and(|it| it == "deb");
    let (name, argument) = if is_package {
        ("skep.deb", "skep.deb")
    } else {
        ("skep", ".")
    };
    let steps = format!("PATH=/usr/local/bin:/usr/bin:$PATH; sh ./install ./{argument}\n{then}\n");
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in INSTALLER
        .into_iter()
        .chain([(name, &content[..]), ("steps", steps.as_bytes())])
    {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o700);
        header.set_uid(0);
        header.set_gid(0);
        archive
            .append_data(&mut header, name, content)
            .expect("it is written to memory");
    }
    let archive = archive.into_inner().expect("it is written to memory");
    destination.run(UNPACK_AND_RUN, &archive).await.map(drop)
}

/// Refuses to begin if any machine has an obstacle.
fn check(obstacles: &[String]) -> Result<(), CliError> {
    match obstacles {
        [] => Ok(()),
        _ => Err(CliError::Failed(format!(
            "nothing was changed: {}",
            obstacles.join("; ")
        ))),
    }
}
