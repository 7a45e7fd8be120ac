//! Runs the programs of the operating system that have facts for `skep doctor`.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const LIMIT: Duration = Duration::from_secs(10);
/// These are not in the `PATH` of ordinary users.
const ADMIN_FOLDERS: [&str; 2] = ["/usr/sbin", "/sbin"];

pub(super) fn exists(program: &str) -> bool {
    find(program).is_some()
}

/// Returns the program's output, or `None` if it is not installed, fails or hangs.
pub(super) async fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(find(program)?);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);

    let ended = tokio::time::timeout(LIMIT, command.output()).await.ok()?;
    let output = ended.ok().filter(|it| it.status.success())?;
    Some(String::from_utf8_lossy_owned(output.stdout))
}

fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(ADMIN_FOLDERS.map(PathBuf::from));
    folders.map(|it| it.join(program)).find(|it| it.is_file())
}
