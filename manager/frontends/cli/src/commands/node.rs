//! `skep node …`.

use super::confirmation::ConfirmFlag;
use super::recovery;
use super::tasks::TaskListFlags;
use super::thefts;
use super::volume::moves;
use super::waiting::{WaitFlags, WaitTarget};
use crate::args::choices::{AVAILABILITIES, ROLES, choice};
use crate::args::filter::NodeFilter;
use crate::args::objects::{Inspect, Ls, Names};
use crate::args::pairs::parse_label;
use crate::error::CliError;
use crate::render::{node_json, nodes};
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::{Client, Force};
use command_line::RejoinOptions;
use common::command::{Command, NodeUpdate};
use common::formats::units::parse_duration;
use common::node::{Availability, Role};
use std::slice;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List nodes
    #[command(
        alias = "list",
        after_help = "\
Examples:
  skep node ls
  skep node ls --filter role=manager
  skep node ls --filter node.label=zone=west    # a label from `skep node update`
  skep node ls --filter label=disk=ssd          # a label of Docker Engine"
    )]
    Ls(Ls<NodeFilter>),
    /// Show detailed information about nodes
    Inspect(Inspect),
    /// List the tasks on nodes
    Ps {
        #[command(flatten)]
        style: TaskListFlags,
        /// Name, ID or ID prefix of a node, or `self`
        #[arg(value_name = "NODE", default_value = "self")]
        nodes: Vec<String>,
    },
    /// Update a node
    #[command(after_help = "\
Examples:
  skep node update --availability drain rasp2
  skep node update --availability drain --move-volumes rasp2
  skep node update --label-add zone=west rasp2
  skep node update --down-after 10s rasp2")]
    Update(Update),
    /// Move the tasks off a node, and give it no new ones
    #[command(after_help = "\
Examples:
  skep node drain --move-volumes rasp2
  skep node update --availability active rasp2    # afterwards")]
    Drain {
        /// First move the data of the node's tasks to other nodes
        #[arg(long)]
        move_volumes: bool,
        #[command(flatten)]
        confirm: ConfirmFlag,
        #[command(flatten)]
        waiting: WaitFlags,
        /// Name, ID or ID prefix of the node, or `self`
        node: String,
    },
    /// Promote workers to managers
    Promote(RoleChange),
    /// Demote managers to workers
    Demote(RoleChange),
    /// Remove nodes from the cluster
    #[command(alias = "remove")]
    Rm {
        /// Also remove nodes that are not down
        #[arg(long, short)]
        force: bool,
        /// Also replace all keys that the nodes had, and list what only you can change
        #[arg(long)]
        stolen: bool,
        #[command(flatten)]
        confirm: ConfirmFlag,
        /// Name, ID or ID prefix of a node
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(super) struct RoleChange {
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    nodes: Names,
}

#[derive(Debug, Args)]
pub(super) struct Update {
    /// Availability of the node: active, pause (no new tasks) or drain (no tasks)
    #[arg(long, value_parser = choice(AVAILABILITIES))]
    availability: Option<Availability>,
    /// Before a drain, move the data of the node's tasks to other nodes
    #[arg(long, requires = "availability")]
    #[arg(conflicts_with_all = ["role", "labels_put", "labels_remove", "down_after"])]
    move_volumes: bool,
    /// Role of the node: worker or manager
    #[arg(long, value_parser = choice(ROLES))]
    role: Option<Role>,
    /// Node label to add or change
    #[arg(long = "label-add", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels_put: Vec<(String, String)>,
    /// Node label to remove
    #[arg(long = "label-rm", value_name = "NAME")]
    labels_remove: Vec<String>,
    /// Mark the node as down if it sends no heartbeat for this long, such as 10s; 0 lets skep
    /// choose the time, which is the default
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    down_after: Option<Duration>,
    /// Address at which other nodes reach this one (only with `skep node update self`)
    #[arg(long, value_name = "ADDRESS")]
    #[arg(conflicts_with_all = ["availability", "role", "labels_put", "labels_remove", "down_after"])]
    advertise_addr: Option<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Name, ID or ID prefix of the node, or `self`
    node: String,
}

pub(super) async fn run(client: &Client, command: NodeCommand) -> Result<(), CliError> {
    match command {
        NodeCommand::Ls(given) => list(client, &given).await,
        NodeCommand::Inspect(given) => inspect(client, &given).await,
        NodeCommand::Ps { style, nodes } => style.print(client.tasks_on_nodes(&nodes).await?),
        NodeCommand::Update(given) => update(client, given).await,
        NodeCommand::Drain {
            move_volumes,
            confirm,
            waiting,
            node,
        } => {
            let given = Update {
                availability: Some(Availability::Drain),
                move_volumes,
                role: None,
                labels_put: Vec::new(),
                labels_remove: Vec::new(),
                down_after: None,
                advertise_addr: None,
                confirm,
                waiting,
                node,
            };
            update(client, given).await
        }
        NodeCommand::Promote(given) => set_role(client, given, Role::Manager).await,
        NodeCommand::Demote(given) => set_role(client, given, Role::Worker).await,
        NodeCommand::Rm {
            stolen: true,
            force,
            confirm,
            nodes,
        } => thefts::report(client, &nodes, Force::from(force), confirm).await,
        NodeCommand::Rm {
            stolen: false,
            force,
            confirm,
            nodes,
        } => remove(client, nodes, force, confirm).await,
    }
}

async fn list(client: &Client, given: &Ls<NodeFilter>) -> Result<(), CliError> {
    let mut found = client.nodes(&[]).await?.value;
    found.retain(|it| nodes::matches(it, &given.filters));

    if given.quiet {
        return out::lines(found.iter().map(|it| it.id));
    }
    out::write(nodes::list(&found).render(&given.format)?)
}

async fn inspect(client: &Client, given: &Inspect) -> Result<(), CliError> {
    let found = client.nodes(&given.json.names).await?;
    if !given.pretty {
        return out::write(node_json::inspect(&found.value).render(&given.json.format)?);
    }

    let pages = Vec::from_iter(found.value.iter().map(|it| nodes::pretty(it, found.now)));
    out::write(pages.join("\n"))
}

async fn update(client: &Client, given: Update) -> Result<(), CliError> {
    let node = &given.node;
    if let Some(address) = given.advertise_addr {
        return advertise(client, node, address).await;
    }

    if given.move_volumes {
        if given.availability != Some(Availability::Drain) {
            return Err(CliError::usage(
                "--move-volumes requires --availability drain",
            ));
        }
        // The managers drain the node in any case. The rest of this function waits for that.
        if !moves::empty_node(client, node, given.confirm, &given.waiting).await? {
            return out::line(node);
        }
    }

    let change = NodeUpdate {
        availability: given.availability,
        role: given.role,
        labels_put: given.labels_put.into_iter().collect(),
        labels_remove: given.labels_remove,
        down_after: given.down_after,
    };
    let send = async |risks| client.update_node(node, &change, risks).await;
    let drain = given.confirm.send(send).await?;
    out::line(node)?;

    let Some(watched) = drain else {
        return Ok(());
    };
    let target = WaitTarget {
        what: format!("Drain of {node}"),
        stack: None,
        command: format!("skep node ps {node}"),
        watched,
    };
    given.waiting.wait(client, &target).await
}

/// Only a node itself can change its address, by rejoining with it.
async fn advertise(client: &Client, node: &str, advertise_addr: String) -> Result<(), CliError> {
    if node != "self" {
        let command = format!("skep node update --advertise-addr {advertise_addr} self");
        return Err(CliError::Usage(format!("run `{command}` on {node}")));
    }

    let options = RejoinOptions {
        advertise_addr: Some(advertise_addr),
        ..Default::default()
    };
    recovery::rejoin(client, options).await
}

async fn set_role(client: &Client, given: RoleChange, role: Role) -> Result<(), CliError> {
    let change = NodeUpdate {
        role: Some(role),
        ..NodeUpdate::default()
    };

    let last = given.nodes.names.last().cloned();
    let change_node = async |node: String| {
        let found = client.nodes(slice::from_ref(&node)).await?.value;
        if found.iter().all(|it| it.spec.role == role) {
            return out::line(&nodes::role_unchanged(&node, role));
        }

        // A promotion warns about an even number of managers, which only matters at the end.
        let is_intermediate = role == Role::Manager && last.as_ref() != Some(&node);
        let client = if is_intermediate {
            &client.silent()
        } else {
            client
        };

        let send = async |risks| client.update_node(&node, &change, risks).await;
        given.confirm.send(send).await?;
        out::line(&nodes::role_changed(&node, role))
    };
    for_each(given.nodes.names, change_node).await
}

async fn remove(
    client: &Client,
    nodes: Vec<String>,
    force: bool,
    confirm: ConfirmFlag,
) -> Result<(), CliError> {
    let remove_node = async |node: String| {
        let command = Command::RemoveNode {
            node: node.clone(),
            force,
        };
        confirm.execute(client, &command).await?;
        out::line(&node)
    };
    for_each(nodes, remove_node).await
}

/// Continues with the other nodes after an error. The first error is the command's result, and
/// later ones are printed.
async fn for_each(
    nodes: Vec<String>,
    change: impl AsyncFn(String) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut result = Ok(());
    for node in nodes {
        match change(node).await {
            Ok(()) => {}
            Err(error) if result.is_ok() => result = Err(error),
            Err(error) => out::error(&error.to_string()),
        }
    }
    result
}
