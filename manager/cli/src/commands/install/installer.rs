//! Examines machines over SSH, and installs skep there with `deploy/install.sh`.

use super::machine::Machine;
use crate::error::CliError;
use client::{Destination, ssh};
use std::path::Path;

const PROBE: &str = include_str!("probe.sh");
const INSTALLER: [(&str, &[u8]); 3] = [
    (
        "install",
        include_bytes!("../../../../../deploy/install.sh"),
    ),
    (
        "systemd/skep.service",
        include_bytes!("../../../../../deploy/systemd/skep.service"),
    ),
    (
        "systemd/skep.env",
        include_bytes!("../../../../../deploy/systemd/skep.env"),
    ),
];
/// `/tmp` may be in memory, or not allow programs.
const UNPACK_AND_RUN: &str = r#"set -e; folder=$(mktemp -d -p /var/tmp); trap 'rm -rf "$folder"' EXIT
tar -xmf - -C "$folder"; cd "$folder"; if [ "$(id -u)" = 0 ]; then sh -e steps; else sudo -n sh -e steps; fi"#;

pub(super) async fn probe(destination: &Destination) -> Result<Machine, CliError> {
    let output = ssh::run(destination, PROBE, &[]).await?;
    Ok(Machine::read(&output, runtime::clock::wall()))
}

/// Installs a package or a program. The shell command `then` runs as root afterwards. It appears in
/// no command line, so it can contain a token.
pub(super) async fn install(
    destination: &Destination,
    source: &Path,
    then: &str,
) -> Result<(), CliError> {
    let content = std::fs::read(source).map_err(|it| CliError::unreadable(source, it))?;
    let is_package = source.extension().is_some_and(|it| it == "deb");
    let name = if is_package { "skep.deb" } else { "skep" };

    // The installer takes a package, or the directory with the program.
    let argument = if is_package { name } else { "." };
    let steps = format!("PATH=/usr/local/bin:/usr/bin:$PATH; sh ./install ./{argument}\n{then}\n");

    let mut files = INSTALLER.to_vec();
    files.push((name, &content));
    files.push(("steps", steps.as_bytes()));

    ssh::run(destination, UNPACK_AND_RUN, &pack(&files)).await?;
    Ok(())
}

/// Returns a tar archive of executable files, each given by its name and its content.
fn pack(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for &(name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o700);
        header.set_uid(0);
        header.set_gid(0);
        archive
            .append_data(&mut header, name, content)
            .expect("it is written to memory");
    }
    archive.into_inner().expect("it is written to memory")
}

/// Refuses to begin if any machine has an obstacle.
pub(super) fn check(obstacles: &[String]) -> Result<(), CliError> {
    if obstacles.is_empty() {
        return Ok(());
    }

    let obstacles = obstacles.join("; ");
    Err(CliError::Failed(format!(
        "nothing was changed: {obstacles}"
    )))
}
