//! Makes systemd unmount a disk with volumes only after skep has stopped.
//!
//! A USB disk usually has `nofail` in `/etc/fstab`. No service is ordered after such a mount, so it
//! would be gone before the last sync. skep's unit cannot name it, and a running unit gets no new
//! dependencies. So an empty unit stands between the two, until the next boot.

use super::on_host_thread;
use std::io;
use std::path::{Path, PathBuf};
use tokio::process::Command;

pub(super) async fn keep_mounted_at_shutdown(path: PathBuf) {
    if Path::new("/run/systemd/system").exists()
        && let Err(error) = add_unit(path).await
    {
        tracing::warn!(%error, "a shutdown may unmount a disk before its last sync");
    }
}

async fn add_unit(path: PathBuf) -> io::Result<()> {
    let found = on_host_thread(move || copier::mount_point(&path.join("file"))).await?;
    let Some(mount_point) = found.ok().filter(|it| it.parent().is_some()) else {
        return Ok(());
    };

    let name = run(Command::new("systemd-escape")
        .arg("--path")
        .arg(mount_point))
    .await?;
    let unit = format!("skep-disk-{name}.service");
    if Path::new("/run/systemd/transient").join(&unit).exists() {
        return Ok(());
    }

    let mut create = Command::new("systemd-run");
    create.args(["--no-block", "--remain-after-exit", "--unit", &unit]);
    create.arg("--description=Keeps a disk mounted until skep has stopped");
    create.arg(format!(
        "--property=After={}.mount",
        name.replace('\\', r"\\")
    ));
    create.arg("--property=Before=skep.service skep-agent.service");
    run(create.arg("true")).await.map(drop)
}

async fn run(command: &mut Command) -> io::Result<String> {
    let output = command.output().await?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy_owned(
            output.stderr,
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
