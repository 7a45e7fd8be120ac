//! `skep node …`.

use super::confirmation::ConfirmFlag;
use super::progress::{WaitFlags, WaitTarget, wait_until_converged};
use super::service::list_tasks;
use crate::args::choices::{AVAILABILITIES, ROLES, choice};
use crate::args::filter::{NodeFilter, TaskFilter};
use crate::args::objects::{Inspect, Ls, Names};
use crate::args::pairs::parse_label;
use crate::error::CliError;
use crate::render::{node_json, nodes, tasks};
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::{NodeView, convert_all};
use clap::{Args, Subcommand};
use common::formats::units::parse_duration;
use common::node::{Availability, Role};
use common::{ServiceId, Stamp, time::millis};
use proto::v1;
use runtime::command_line::RejoinOptions;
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
  skep node update --label-add zone=west rasp2
  skep node update --down-after 10s rasp2")]
    Update(Update),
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

/// Output options of `node ps`, `service ps` and `stack ps`.
#[derive(Debug, Args)]
pub(super) struct TaskListFlags {
    #[command(flatten)]
    pub(super) list: Ls<TaskFilter>,
    /// Print all columns and complete image names, even in a narrow terminal
    #[arg(long)]
    no_trunc: bool,
    /// Print IDs instead of the names of services and nodes
    #[arg(long)]
    pub(super) no_resolve: bool,
}

impl TaskListFlags {
    pub(super) fn width(&self) -> tasks::Width {
        if self.no_trunc {
            tasks::Width::Full
        } else {
            tasks::Width::Truncated
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct Update {
    /// Availability of the node: active, pause (no new tasks) or drain (no tasks)
    #[arg(long, value_parser = choice(AVAILABILITIES))]
    availability: Option<Availability>,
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

pub(super) async fn run(target: &Target, command: NodeCommand) -> Result<(), CliError> {
    match command {
        NodeCommand::Ls(given) => {
            let (mut found, _) = find(target, Vec::new()).await?;
            found.retain(|it| nodes::matches(it, &given.filters));
            if given.quiet {
                return out::lines(found.iter().map(|it| it.id));
            }
            out::write(nodes::list(&found).render(&given.format)?)
        }
        NodeCommand::Inspect(given) => {
            let (found, now) = find(target, given.json.names).await?;
            if !given.pretty {
                return out::write(node_json::inspect(&found).render(&given.json.format)?);
            }
            let pages: Vec<String> = found.iter().map(|it| nodes::pretty(it, now)).collect();
            out::write(pages.join("\n"))
        }
        NodeCommand::Ps { style, nodes } => {
            list_tasks(
                target,
                v1::ListTasksRequest {
                    nodes,
                    ..Default::default()
                },
                &style,
            )
            .await
        }
        NodeCommand::Update(Update {
            advertise_addr: Some(advertise_addr),
            node,
            ..
        }) => {
            if node != "self" {
                let command = format!("skep node update --advertise-addr {advertise_addr} self");
                return Err(CliError::Usage(format!("run `{command}` on {node}")));
            }
            super::recovery::rejoin(
                target,
                RejoinOptions {
                    advertise_addr,
                    ..Default::default()
                },
            )
            .await
        }
        NodeCommand::Update(given) => {
            let request = v1::UpdateNodeRequest {
                node: given.node.clone(),
                availability: given
                    .availability
                    .map(|it| v1::Availability::from(it).into()),
                role: given.role.map(|it| v1::Role::from(it).into()),
                labels_put: given.labels_put.into_iter().collect(),
                labels_remove: given.labels_remove,
                down_after_millis: given.down_after.map(millis),
                is_confirmed: false,
            };
            let answer = update(target, request, given.confirm).await?;
            out::line(&given.node)?;

            if given.availability == Some(Availability::Drain) && !given.waiting.detach {
                wait_for_drain(target, &given.node, &answer, &given.waiting).await?;
            }
            Ok(())
        }
        NodeCommand::Promote(given) => set_role(target, given, Role::Manager).await,
        NodeCommand::Demote(given) => set_role(target, given, Role::Worker).await,
        NodeCommand::Rm {
            force,
            confirm,
            nodes,
        } => {
            for_each(nodes, async |node| {
                let send = async |is_confirmed| {
                    let request = v1::RemoveNodeRequest {
                        node: node.clone(),
                        force,
                        is_confirmed,
                    };
                    Ok(warn_if_stale(
                        target.control().await?.remove_node(request).await?,
                    ))
                };
                confirm.send(send).await?;
                out::line(&node)
            })
            .await
        }
    }
}

pub(super) async fn find(
    target: &Target,
    nodes: Vec<String>,
) -> Result<(Vec<NodeView>, Stamp), CliError> {
    let request = v1::ListNodesRequest { nodes };
    let answer = warn_if_stale(target.control().await?.list_nodes(request).await?);
    Ok((
        convert_all(answer.nodes)?,
        answer.now.map(Stamp::from).unwrap_or_default(),
    ))
}

async fn update(
    target: &Target,
    request: v1::UpdateNodeRequest,
    confirm: ConfirmFlag,
) -> Result<v1::UpdateNodeResponse, CliError> {
    let send = async |is_confirmed| {
        let request = v1::UpdateNodeRequest {
            is_confirmed,
            ..request.clone()
        };
        Ok(warn_if_stale(
            target.control().await?.update_node(request).await?,
        ))
    };
    let answer = confirm.send(send).await?;
    answer.warnings.iter().for_each(|it| out::warning(it));
    Ok(answer)
}

/// Waits until the node runs no task, and the tasks that can move run on other nodes.
async fn wait_for_drain(
    target: &Target,
    node: &str,
    drained: &v1::UpdateNodeResponse,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let services = drained
        .moving_services
        .iter()
        .map(|it| ServiceId(*it).to_string());
    let watched = WaitTarget {
        what: format!("Drain of {node}"),
        command: format!("skep node ps {node}"),
        request: v1::WatchRequest {
            services: services.collect(),
            only_replicas: true,
            drained_node: Some(drained.id),
            ..Default::default()
        },
    };
    wait_until_converged(target, &watched, waiting.verbosity(), waiting.limit()).await
}

async fn set_role(target: &Target, given: RoleChange, role: Role) -> Result<(), CliError> {
    let RoleChange { confirm, nodes } = given;
    for_each(nodes.names, async |node| {
        let (found, _) = find(target, vec![node.clone()]).await?;
        if found.iter().all(|it| it.spec.role == role) {
            return out::line(&nodes::role_unchanged(&node, role));
        }
        let request = v1::UpdateNodeRequest {
            node: node.clone(),
            role: Some(v1::Role::from(role).into()),
            ..Default::default()
        };
        update(target, request, confirm).await?;
        out::line(&nodes::role_changed(&node, role))
    })
    .await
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
