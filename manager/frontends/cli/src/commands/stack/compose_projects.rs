//! Tells the user how to take over the projects that `docker compose` runs on this machine.

use crate::error::CliError;
use crate::terminal::out;
use client::Client;
use common::formats::text::quoted;
use common::stack::compose_project::ComposeProject;
use compose::Loaded;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Right after `skep init`, the agent needs a moment to connect to its manager.
const ATTEMPTS_MAX: usize = 20;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Lists the projects after `skep init`, which has succeeded whether or not this does.
pub(crate) async fn suggest_takeovers(client: &Client) -> Result<(), CliError> {
    for _ in 0..ATTEMPTS_MAX {
        let Ok(mut projects) = client.silent().compose_projects().await else {
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        };

        projects.retain(ComposeProject::is_running);
        if !projects.is_empty() {
            out::line("\nThese projects of Docker Compose keep running. To take one over:\n")?;
        }
        return out::lines(projects.iter().map(|it| format!("    {}", command(it))));
    }
    Ok(())
}

/// Fails if Compose has started this directory with `-p` or `-f`, even if that project is stopped
/// now. The defaults would start a second instance on empty volumes, or one with other settings.
pub(super) async fn check_defaults(client: &Client, loaded: &Loaded) -> Result<(), CliError> {
    let stacks = client.stacks().await?;

    let name = &loaded.project.name;
    if stacks.iter().any(|it| it.name.as_str() == name) {
        return Ok(());
    }

    // The deployment itself warns about a node that does not answer.
    let mut projects = client.compose_projects().await.unwrap_or_default();
    projects.retain(|it| real_path(&it.directory) == real_path(&loaded.directory));

    // A leftover with the default name must not hide the project that is in use.
    let is_in_use = |project: &ComposeProject| {
        project.is_running() || stacks.iter().any(|it| it.name.as_str() == project.name)
    };
    if projects.iter().any(is_in_use) {
        projects.retain(is_in_use);
    }

    let is_same = |project: &ComposeProject| {
        let files = project.files.iter().map(real_path);
        project.name == *name && files.eq(loaded.files.iter().map(real_path))
    };
    match projects.first() {
        Some(project) if !projects.iter().any(is_same) => Err(CliError::Failed(format!(
            "Docker Compose has started this directory with another name or other files. To deploy \
             that, run `{}`. To use the defaults anyway, add the name: `skep up -p {name}`",
            command(project)
        ))),
        Some(_) | None => Ok(()),
    }
}

fn command(project: &ComposeProject) -> String {
    let mut command = format!("cd {} && skep up", quoted(&project.directory));

    for (flag, files) in [("-f", &project.files), ("--env-file", &project.env_files)] {
        for file in files.iter().map(Path::new) {
            let short = file.trim_prefix(&project.directory);
            command += &format!(" {flag} {}", quoted(short.display()));
        }
    }
    format!("{command} -p {}", quoted(&project.name))
}

fn real_path(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
