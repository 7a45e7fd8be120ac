//! `skep purge`, which the packages run when they are purged: leaves the cluster while the daemon
//! is stopped, and deletes skep's directories.
//!
//! The node starts once more for that, without the local socket and without accepting tasks. So the
//! leader receives the same report as after `skep leave`, and a manager can give up its vote.

use super::manager_lifecycle::ManagerLifecycle;
use super::{LocalNode, NodeOptions, docker_engine, stop};
use crate::engine::resolv_conf::ResolvConfFiles;
use crate::engine::{foreign_data::ForeignData, own_images::OwnImages};
use crate::{docker_sockets, replication};
use anyhow::{Context as _, bail};
use command_line::DaemonOptions;
use futures_util::future::BoxFuture;
use proto::v1;
use runtime::{files, supervisor::Scope};
use std::io::{self, Write as _};
use std::time::Duration;

/// The node leaves without a leader after this time. It is enough for an election on a slow board.
const SESSION_LIMIT: Duration = Duration::from_secs(15);

/// Refuses to begin if the purge would fail halfway, or disturb a daemon.
pub async fn check(options: &DaemonOptions) -> anyhow::Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("this needs root: run it with sudo");
    }

    let socket = options.socket();
    if runtime::net::connect_socket(&socket).await.is_ok() {
        bail!(
            "a daemon listens on {}: stop it first, with `systemctl stop skep` or `systemctl stop \
             skep-agent`",
            socket.display()
        );
    }
    Ok(())
}

/// Prints its progress and its result. The future is boxed for the same reason as the
/// [daemon's](super::daemon::run).
pub fn run(
    options: &DaemonOptions,
    node_options: NodeOptions,
    managers: Box<dyn ManagerLifecycle>,
) -> BoxFuture<'_, anyhow::Result<()>> {
    Box::pin(purge(options, node_options, managers))
}

async fn purge(
    options: &DaemonOptions,
    node_options: NodeOptions,
    managers: Box<dyn ManagerLifecycle>,
) -> anyhow::Result<()> {
    let scope = Scope::root("purge");
    let engine = docker_engine(options.docker.clone());
    let mut node = LocalNode::new(&scope, node_options, engine, managers);

    if let Err(error) = Box::pin(node.resume()).await {
        print_warning(&format!(
            "cannot leave the cluster properly, so remove this node on a manager with `skep node \
             rm`: {error}"
        ));
    }
    if let Some(member) = &node.member {
        print_line("Leaving the cluster");
        member.agent.refuse_tasks();
        member.agent.wait_for_session(SESSION_LIMIT).await;
    }

    print_line("Removing skep's containers, networks, firewall rules, secrets and keys");
    let left = Box::pin(node.leave_and_clean_up()).await;
    stop(&scope).await;
    print_report(&left?);

    remove_directories(options).context("cannot delete skep's directories")
}

fn remove_directories(options: &DaemonOptions) -> io::Result<()> {
    OwnImages::at(&options.data_dir).erase()?;
    ResolvConfFiles::at(&options.data_dir).erase()?;
    ForeignData::at(&options.data_dir).erase()?;
    replication::erase_records(&options.data_dir, &options.run_dir)?;
    docker_sockets::erase_socket_for_users(&options.run_dir)?;
    files::erase(&options.socket())?;

    files::remove_if_empty(&super::identity_folder(&options.data_dir))?;
    files::remove_if_empty(&options.data_dir)?;
    files::remove_if_empty(&options.run_dir)
}

/// Prints what stays on the machine after it has left.
pub fn print_report(report: &v1::LeaveResponse) {
    for note in &report.notes {
        print_line(note);
    }
    for warning in &report.warnings {
        print_warning(warning);
    }
}

/// A closed output must not interrupt the purge.
fn print_line(text: &str) {
    drop(writeln!(io::stdout(), "{text}"));
}

fn print_warning(text: &str) {
    drop(writeln!(io::stderr(), "warning: {text}"));
}
