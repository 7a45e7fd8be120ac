//! Determines whether a node works, before and after an installation.

use crate::error::CliError;
use crate::terminal::out;
use client::views::NodeView;
use client::{Client, POLL_INTERVAL};
use common::node::Role;
use common::status::node::{Liveness, ManagerStatus};
use std::time::Duration;
use tokio::time::Instant;

const HEALTHY_LIMIT: Duration = Duration::from_secs(120);
/// A daemon that crashes soon after its start must not count as healthy.
const STABLE_AFTER: Duration = Duration::from_secs(3);
const NOTE_AFTER: Duration = Duration::from_secs(10);

/// Lists the nodes, but only with a leader. A manager without a quorum reports itself as healthy.
pub(super) async fn current_nodes(client: &Client) -> Result<Vec<NodeView>, CliError> {
    let nodes = client.silent().nodes(&[]).await?;
    if nodes.is_stale {
        return Err(CliError::failed("the managers have no leader"));
    }
    Ok(nodes.value)
}

/// Describes what is wrong with a node, beginning with its name.
pub(super) fn fault(node: &NodeView) -> Option<String> {
    let name = &node.name;

    let votes = matches!(
        node.manager,
        ManagerStatus::Leader | ManagerStatus::Reachable
    );
    if node.spec.role == Role::Manager && !votes {
        return Some(format!(
            "{name} is not reachable as a manager (with autolock, run `skep unlock` there)"
        ));
    }
    if node.state != Liveness::Ready || node.is_connected == Some(false) {
        return Some(format!("{name} is not ready"));
    }
    None
}

/// Waits until the node has had no fault for a moment, and reports `version` if one is given.
pub(super) async fn wait_until_healthy(
    client: &Client,
    node: &NodeView,
    version: Option<&str>,
) -> Result<(), CliError> {
    let started = Instant::now();
    let mut healthy_since = None;
    let mut is_noted = false;

    loop {
        if let Some(problem) = current_problem(client, node, version).await {
            if started.elapsed() >= HEALTHY_LIMIT {
                let name = &node.name;
                return Err(CliError::Failed(format!(
                    "{problem}: see `journalctl -u 'skep*'` on {name}"
                )));
            }
            if started.elapsed() >= NOTE_AFTER && !is_noted {
                out::note(&format!("waiting: {problem}"));
                is_noted = true;
            }
            healthy_since = None;
        } else if healthy_since.get_or_insert_with(Instant::now).elapsed() >= STABLE_AFTER {
            return Ok(());
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn current_problem(
    client: &Client,
    node: &NodeView,
    version: Option<&str>,
) -> Option<String> {
    let nodes = match current_nodes(client).await {
        Ok(nodes) => nodes,
        // This does not end the wait: the node may be the manager that this command talks to.
        Err(error) => return Some(error.to_string()),
    };
    let current = nodes.iter().find(|it| it.id == node.id)?;

    if let Some(fault) = fault(current) {
        return Some(fault);
    }
    if version.is_some_and(|it| current.description.program_version != it) {
        return Some(format!("{} reports another version", node.name));
    }
    None
}
