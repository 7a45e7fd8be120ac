//! `skep init`, `join`, `leave`, `join-token`, `netcheck` and `version`.

use crate::args::address::parse_manager;
use crate::args::choices::{AVAILABILITIES, ROLES, choice};
use crate::args::format::Format;
use crate::error::CliError;
use crate::render::{cluster as render, netcheck as render_netcheck, status};
use crate::target::{Address, Target, warn_if_stale};
use crate::terminal::out;
use clap::{Args, Subcommand};
use common::node::{Availability, Role};
use common::{Name, NodeId};
use proto::v1;

/// Changes this machine's membership. `skep swarm …` accepts the same commands.
#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Create a cluster with this machine as its first manager
    #[command(after_help = "\
Examples:
  skep init
  skep init --advertise-addr 192.168.1.10
  skep init --availability drain      # a manager that runs no tasks")]
    Init {
        #[command(flatten)]
        membership: Membership,
        /// Turn autolock on: after a restart, managers need a key to start
        #[arg(long, conflicts_with = "force_new_cluster")]
        autolock: bool,
        /// Recover from a lost quorum: keep the cluster's state and make this node the only manager
        #[arg(long)]
        force_new_cluster: bool,
        /// Discard this entry of the Raft log and all later ones, if the managers fail to apply it
        #[arg(long, value_name = "INDEX", requires = "force_new_cluster")]
        before_entry: Option<u64>,
        /// Do not ask for confirmation
        #[arg(long, short, requires = "force_new_cluster")]
        yes: bool,
    },
    /// Join a cluster as a worker or manager
    #[command(after_help = "\
Examples:
  skep join --token SKEP-1-... 192.168.1.10
  skep join --token SKEP-1-... --name rasp2 192.168.1.10:7373

`skep join-token worker` on a manager prints the complete command.")]
    Join {
        /// Join token for workers or for managers; `skep join-token` on a manager prints it
        #[arg(long, env = "SKEP_TOKEN", hide_env_values = true)]
        token: String,
        #[command(flatten)]
        membership: Membership,
        /// Address of any manager of the cluster; the default port is 7373
        #[arg(value_name = "HOST:PORT", value_parser = parse_manager)]
        manager: String,
    },
    /// Leave the cluster
    Leave {
        /// Leave even if this node is a manager; the cluster may then lose its quorum
        #[arg(long, short)]
        force: bool,
    },
    /// Show or replace the join token for workers or managers
    JoinToken {
        /// Only print the token
        #[arg(long, short)]
        quiet: bool,
        /// Replace the token; the previous one becomes invalid
        #[arg(long)]
        rotate: bool,
        /// Role of the nodes that join with the token: worker or manager
        #[arg(value_parser = choice(ROLES))]
        role: Role,
    },
}

/// This machine as a member of the cluster.
#[derive(Debug, Args)]
pub(super) struct Membership {
    /// Address at which other nodes reach this one, as IP or IP:PORT [default: detected]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    advertise_addr: String,
    /// Address that this node listens on (managers only) [default: all interfaces, on the same port
    /// as --advertise-addr]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    listen_addr: String,
    /// Availability of the node: active, pause (no new tasks) or drain (no tasks)
    #[arg(long, default_value = "active", value_parser = choice(AVAILABILITIES))]
    availability: Availability,
    #[command(flatten)]
    unsupported: crate::args::unsupported_flags::UnsupportedClusterFlags,
    /// Name of the node [default: the host name]
    #[arg(long)]
    name: Option<Name>,
}

impl Membership {
    pub(super) fn init_request(self) -> v1::InitRequest {
        let Membership {
            advertise_addr,
            listen_addr,
            availability,
            name,
            ..
        } = self;
        let name = name.map(|it| it.to_string()).unwrap_or_default();
        let availability = v1::Availability::from(availability).into();
        v1::InitRequest {
            advertise_addr,
            listen_addr,
            name,
            availability,
        }
    }
}

pub(super) async fn run(target: &Target, command: ClusterCommand) -> Result<(), CliError> {
    if let Address::Ssh(destination) = target.address()
        && !matches!(command, ClusterCommand::JoinToken { .. })
    {
        out::note(&format!("This command acts on {destination}."));
    }
    match command {
        ClusterCommand::Init {
            membership,
            force_new_cluster: true,
            before_entry,
            yes,
            ..
        } => {
            let init = Some(membership.init_request());
            let request = v1::RecoverRequest {
                init,
                before_entry,
                ..Default::default()
            };
            super::recovery::recover(target, request, yes).await
        }
        ClusterCommand::Init {
            membership,
            autolock,
            ..
        } => {
            let request = membership.init_request();
            let answer = warn_if_stale(target.local().await?.init(request).await?);
            let node = NodeId(answer.node).to_string();
            out::write(render::initialized(
                &node,
                &answer.worker_token,
                &answer.address,
            ))?;
            if autolock {
                out::line("")?;
                super::autolock::set(target, v1::autolock_request::Action::Enable).await?;
            }
            Ok(())
        }
        ClusterCommand::Join {
            token,
            membership,
            manager,
        } => {
            let request = v1::LocalJoinRequest {
                replace_state: false,
                token,
                manager,
                advertise_addr: membership.advertise_addr,
                listen_addr: membership.listen_addr,
                name: membership.name.map(|it| it.to_string()).unwrap_or_default(),
                availability: v1::Availability::from(membership.availability).into(),
            };
            let answer = warn_if_stale(target.local().await?.join(request).await?);
            let role = Role::try_from(answer.role())?;
            out::write(render::joined(role, &answer.name))
        }
        ClusterCommand::Leave { force } => {
            warn_if_stale(
                target
                    .local()
                    .await?
                    .leave(v1::LeaveRequest { force })
                    .await?,
            );
            out::line("Node left the cluster.")
        }
        ClusterCommand::JoinToken {
            quiet,
            rotate,
            role,
        } => {
            let request = v1::GetJoinTokenRequest {
                role: v1::Role::from(role).into(),
                rotate,
            };
            let answer = warn_if_stale(target.control().await?.get_join_token(request).await?);
            if quiet {
                return out::line(&answer.token);
            }
            if rotate {
                out::write(render::rotated(role))?;
            }
            out::write(render::join_instructions(
                role,
                &answer.token,
                &answer.address,
            ))
        }
    }
}

/// Tests the connections between nodes.
pub(super) async fn netcheck(target: &Target, added: bool, format: Format) -> Result<(), CliError> {
    let answer = warn_if_stale(target.control().await?.check_networks(v1::Empty {}).await?);
    out::write(render_netcheck::connectivity(&answer, format, added))?;

    let (services, _) = super::service::find(target, v1::ListServicesRequest::default()).await?;
    if let Some(note) = render_netcheck::open_ports(services.iter().map(|it| &it.service)) {
        out::note(&note);
    }

    let problems = render_netcheck::problems(&answer);
    if problems.is_empty() {
        return Ok(());
    }
    problems.iter().for_each(|it| out::warning(it));
    Err(CliError::Failed(
        "some connections between nodes are blocked".to_owned(),
    ))
}

pub(super) async fn status(target: &Target, format: Format) -> Result<(), CliError> {
    let status = warn_if_stale(target.control().await?.list_problems(v1::Empty {}).await?);
    out::write(status::page(&status, format, out::columns()))
}

/// Prints the client's version, and the daemon's if it is running: after an upgrade they may
/// differ.
pub(super) async fn version(target: &Target, format: Format) -> Result<(), CliError> {
    let daemon = match target.local().await {
        Ok(mut local) => local.status(v1::Empty {}).await.map_err(CliError::from),
        Err(error) => Err(error),
    };
    let daemon = daemon.inspect_err(|it| out::warning(&it.to_string())).ok();
    let daemon = daemon.map(|it| warn_if_stale(it).program_version);
    out::write(render::versions(
        env!("CARGO_PKG_VERSION"),
        daemon.as_deref(),
        format,
    ))
}
