//! Looks at a followed git repository, and deploys its newest commit.
//!
//! Each look is a child process, which deploys through the socket like a user's command line. So
//! the daemon never holds a checkout, a build context or a decrypted file.

use crate::cluster::ClusterHandle;
use common::formats::text::one_line;
use common::stack::git::{GitSource, RepositoryCheck, RepositoryView};
use manager_core::features::git::Look;
use manager_core::state::git::Repository;
use manager_core::state::lookup;
use manager_core::status;
use runtime::files::if_exists;
use runtime::threads::run_blocking;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// A look includes the builds of all stacks, on small boards.
const LOOK_LIMIT: Duration = Duration::from_secs(3 * 3_600);
/// What the child process needs of its machine.
#[derive(Debug, Clone)]
pub struct GitPaths {
    pub socket: PathBuf,
    /// The folder for the checkout. It exists only while a commit is read.
    pub on_disk: PathBuf,
    /// The folder for the keys.
    pub in_memory: PathBuf,
}

impl GitPaths {
    /// Erases the checkout and the keys of a look.
    pub fn erase_files(&self) {
        for folder in [&self.on_disk, &self.in_memory] {
            if let Err(error) = run_blocking(|| if_exists(std::fs::remove_dir_all(folder))) {
                tracing::warn!(%error, folder = %folder.display(), "cannot remove a checkout");
            }
        }
    }
}

pub(super) async fn look_at(
    cluster: &ClusterHandle,
    paths: &GitPaths,
    source: &GitSource,
    repository: &Repository,
    look: Look,
) -> Result<RepositoryCheck, String> {
    let mut view = status::git::repository(&cluster.state(), source, repository);
    if look == Look::AtAllFolders {
        view.check = None;
    }

    // The cause may be this machine, which lacks git, for example.
    let leader = lookup::node_name(&cluster.state(), cluster.node());
    let result = run_child(paths, &view).await;
    result.map_err(|it| shortened(&format!("on {leader}: {it}")))
}

/// The child gets the repository as its input. A call for it would fill the audit log.
async fn run_child(
    paths: &GitPaths,
    repository: &RepositoryView,
) -> Result<RepositoryCheck, String> {
    let _cleanup = Cleanup(paths);

    let mut command = Command::from(runtime::child_process::command("stack"));
    command.arg("look-at-repository");
    command.env("SKEP_HOST", &paths.socket);
    command.env("TMPDIR", &paths.on_disk);
    command.env("XDG_RUNTIME_DIR", &paths.in_memory);
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());

    let mut child = command
        .kill_on_drop(true)
        .spawn()
        .map_err(|it| it.to_string())?;
    child.id().into_iter().for_each(runtime::oom_killer::prefer);

    let json = runtime::child_process::json_line(repository).map_err(|it| it.to_string())?;
    let input = child.stdin.as_mut().expect("it is a pipe");
    input.write_all(&json).await.map_err(|it| it.to_string())?;

    let ended = tokio::time::timeout(LOOK_LIMIT, child.wait_with_output()).await;
    let ended = ended.map_err(|_| "the deployment takes too long".to_owned())?;
    let output = ended.map_err(|it| it.to_string())?;

    let Ok(mut check) = serde_json::from_slice::<RepositoryCheck>(&output.stdout) else {
        let errors = String::from_utf8_lossy(&output.stderr);
        let reason = errors.trim().trim_start_matches("error: ");
        return Err(format!("{reason} ({})", output.status));
    };
    for reason in check.refused.values_mut() {
        *reason = shortened(reason);
    }
    Ok(check)
}

fn shortened(text: &str) -> String {
    proto::limits::text(one_line(text))
}

/// Removes the checkout and the keys, also if the child was killed.
struct Cleanup<'a>(&'a GitPaths);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        self.0.erase_files();
    }
}
