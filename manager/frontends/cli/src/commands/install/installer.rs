//! Installs skep on another machine with `deploy/install.sh`.

use super::package::{Origin, Source};
use super::remote::{Echo, File, Remote};
use crate::error::CliError;
use std::path::Path;

const INSTALLER: File<'_> = File {
    name: "install.sh",
    content: include_bytes!("../../../../../../deploy/install.sh"),
};
const UNIT: File<'_> = File {
    name: "systemd/skep.service",
    content: include_bytes!("../../../../../../deploy/systemd/skep.service"),
};
const SETTINGS: File<'_> = File {
    name: "systemd/skep.env",
    content: include_bytes!("../../../../../../deploy/systemd/skep.env"),
};

/// Prints the progress after the machine's `name`. The shell command `then` runs afterwards.
pub(super) async fn install(
    remote: &mut Remote,
    name: &str,
    source: &Source,
    then: &str,
) -> Result<(), CliError> {
    let content;
    let (arguments, files) = match &source.origin {
        Origin::Release(release) => {
            // The release may have changed since the user has agreed to its version.
            let option = source.program.installer_option();
            let arguments = format!("{option} --version {}", source.version);
            (arguments, vec![release.installer()])
        }
        Origin::Package(path) => {
            content = read(path)?;
            let package = File {
                name: "skep.deb",
                content: &content,
            };
            ("./skep.deb".to_owned(), vec![INSTALLER, package])
        }
        Origin::OwnProgram(path) => {
            content = read(path)?;
            let program = File {
                name: "skep",
                content: &content,
            };
            (".".to_owned(), vec![INSTALLER, UNIT, SETTINGS, program])
        }
    };

    let script = format!(
        "set -e; PATH=/usr/local/bin:/usr/bin:$PATH\nsh ./install.sh --no-advice {arguments}\n{then}\n"
    );
    let output = remote.run(&script, &files, Echo::As(name)).await?;
    if !output.is_success {
        return Err(CliError::Failed(format!(
            "the installation on {name} has failed: see the output above"
        )));
    }
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    std::fs::read(path).map_err(|it| CliError::unreadable(path, it))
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
