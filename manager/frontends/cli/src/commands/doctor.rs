//! `skep doctor`: gets the reports from the best source that answers. That is the leader for all
//! nodes, the daemon for its machine, or else this process. `command_line::doctor` does the rest.

use super::local_node::LocalNode;
use crate::error::CliError;
use crate::render::open_ports::open_ports;
use client::{Address, Client};
use command_line::doctor::{DoctorOptions, Examination, Offer};
use common::doctor::{Depth, MachineReport, judge_links};
use common::node::Role;
use runtime::net::ConnectError;

const ON_WORKER: &str = "This node is a worker. On a manager, `skep doctor` checks all nodes.";

pub(super) async fn run(
    client: &Client,
    options: &DoctorOptions,
    node: Option<LocalNode>,
) -> Result<(), CliError> {
    command_line::doctor::run(options, || Box::pin(examine(client, node))).await
}

/// Prints the faults of the daemon's machine, if it has any.
pub(super) async fn warn_about_machine(client: &Client) {
    let examination = async {
        let report = client.examine_machine(Depth::Machine).await;
        report.map(|it| of_machine(client, it, None))
    };
    Box::pin(command_line::doctor::warn(examination, Offer::OnTerminal)).await;
}

/// Prints the faults of all nodes, if they have any, and returns the reports.
pub(super) async fn warn_about_cluster(client: &Client, offer: Offer) -> Vec<MachineReport> {
    Box::pin(command_line::doctor::warn(of_cluster(client), offer)).await
}

async fn examine(client: &Client, node: Option<LocalNode>) -> Result<Examination, CliError> {
    let status = match client.daemon_status().await {
        Ok(status) => status,
        Err(client::Error::NoConnection(ConnectError::NoDaemon(_))) if let Some(node) = node => {
            return Ok(of_machine(client, (node.examine)().await, None));
        }
        Err(error) => return Err(error.into()),
    };

    let note = match status.role {
        // A leader that has lost its quorum would answer, but no node is connected to it.
        Some(Role::Manager) if status.offline.is_some() => {
            Some("The other nodes were not checked: there is no leader".to_owned())
        }
        Some(Role::Manager) => match of_cluster(client).await {
            Ok(examination) => return Ok(examination),
            Err(error) => Some(format!("The other nodes were not checked: {error}")),
        },
        Some(Role::Worker) => Some(ON_WORKER.to_owned()),
        None => None,
    };

    let report = client.examine_machine(Depth::WithLinks).await?;
    Ok(of_machine(client, report, note))
}

async fn of_cluster(client: &Client) -> Result<Examination, client::Error> {
    let reports = client.examine_nodes().await?;
    let services = client.services().await?.value;

    Ok(Examination {
        reports,
        own_name: own_node_name(client).await?,
        notes: Vec::from_iter(open_ports(services.iter().map(|it| &it.service))),
    })
}

fn of_machine(client: &Client, report: MachineReport, note: Option<String>) -> Examination {
    let own_name = is_local(client).then(|| report.name.clone());
    let mut reports = vec![report];
    judge_links(&mut reports);

    Examination {
        reports,
        own_name,
        notes: Vec::from_iter(note),
    }
}

async fn own_node_name(client: &Client) -> Result<Option<String>, client::Error> {
    if !is_local(client) {
        return Ok(None);
    }

    let status = client.daemon_status().await?;
    Ok(Some(status.node_name))
}

fn is_local(client: &Client) -> bool {
    matches!(client.address(), Address::Socket(_))
}
