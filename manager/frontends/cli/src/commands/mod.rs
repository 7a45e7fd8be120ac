//! The commands, with a module for each group. A command reads its flags, calls the daemon, and
//! prints the result.

mod access;
mod address;
mod alert;
mod autolock;
mod backup;
mod build;
mod ca;
mod cluster;
mod configs;
mod confirmation;
mod context;
mod cron;
mod dashboard;
mod dial_stdio;
mod doctor;
mod domains;
mod events;
mod forecast;
mod help;
mod image;
mod install;
pub(crate) mod local_node;
mod login;
mod lost_quorum;
mod membership;
mod network;
mod node;
mod offline;
mod recovery;
mod service;
mod service_logs;
mod short_names;
mod snapshot;
mod stack;
mod swarm;
mod tasks;
mod thefts;
mod top;
mod volume;
mod waiting;
mod why;

use crate::args::format::{Format, ListFormat};
use crate::args::objects::describe_names;
use crate::error::CliError;
use crate::terminal::events::print as print_event;
use crate::terminal::password;
use clap::{CommandFactory, Parser, Subcommand};
use client::{Address, Client};
use command_line::doctor::DoctorOptions;
use command_line::{DaemonOptions, PurgeOptions};
use common::config::ConfigKind;
use common::image::registry::Registry;
use local_node::LocalNode;

/// Run containers on a cluster of small machines
#[derive(Debug, Parser)]
#[command(
    name = "skep",
    version,
    max_term_width = 100,
    after_help = "Run `skep help` to list all commands, and `skep COMMAND --help` to learn about one."
)]
pub(crate) struct Arguments {
    /// Daemon to connect to: ssh://USER@HOST, or a socket [env: `SKEP_HOST`]
    #[arg(long, short = 'H', env = "SKEP_HOST", hide_env = true)]
    host: Option<Address>,
    /// Saved connection to use; overrides --host [env: `SKEP_CONTEXT`]
    #[arg(long, short)]
    context: Option<String>,
    #[command(flatten)]
    project: stack::ProjectFlags,
    #[command(subcommand)]
    command: Command,
}

// With `defer`, clap only builds the options of the command that runs. A doc comment on a struct of
// options would then replace the description of its command.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
enum Command {
    #[command(flatten)]
    Project(stack::ProjectCommand),
    #[command(flatten)]
    Cluster(cluster::ClusterCommand),
    /// Docker's names for `skep init`, `join` and other commands
    #[command(subcommand, hide = true)]
    Swarm(swarm::SwarmCommand),
    #[command(flatten)]
    Autolock(autolock::AutolockCommand),
    /// Back up the volumes and the cluster state
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    #[command(flatten)]
    Recovery(recovery::RecoveryCommand),
    #[command(flatten)]
    Install(install::InstallCommand),
    /// Print or replace the certificate authority (CA) of the cluster
    ///
    /// Services keep running during a rotation. If one is already in progress, --rotate waits for
    /// that one. After a theft, add --stolen, or use `skep node rm --stolen`.
    #[command(after_help = "\
Examples:
  skep ca                      # print the CA's certificate
  skep ca --rotate
  skep ca --rotate --stolen    # a backup or an old card is stolen")]
    Ca(ca::Ca),
    /// Manage nodes
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "NODE", "Name, ID or ID prefix of a node, or `self`"))
    )]
    Node(node::NodeCommand),
    /// Manage services
    Service(service::Subcommands),
    /// List the tasks of the stack; outside a project, list all tasks
    Ps(tasks::Ps),
    #[command(flatten)]
    Access(access::AccessCommand),
    /// Manage networks
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "NETWORK", "Name, ID or ID prefix of a network"))
    )]
    Network(network::NetworkCommand),
    /// Show the health of the cluster, and what needs attention
    #[command(
        alias = "info",
        after_help = "\
Examples:
  skep status
  skep status --format json
  skep status --check >/dev/null || echo 'the cluster needs attention'"
    )]
    Status {
        /// Output format: table or json
        #[arg(long, default_value = "table")]
        format: Format,
        /// Exit with 1 if something needs attention; work in progress does not count
        #[arg(long)]
        check: bool,
    },
    /// List what has happened in the cluster, and who did it
    #[command(after_help = "\
Examples:
  skep events --since 1h
  skep events -f --filter type=node --filter type=task")]
    Events(events::Events),
    /// Explain why a service is not running, or what happens if a node fails
    #[command(after_help = "\
Examples:
  skep why                # all services that have a problem
  skep why web
  skep why web.2
  skep why rasp2          # the forecast for a node, and how to improve it")]
    Why(why::Why),
    /// Show the CPU, memory, network and disk usage of nodes, services and tasks
    ///
    /// On a terminal, the figures are live. In a pipe, or with any option or name, the command
    /// prints one table. `skep stats` is another name for it.
    #[command(
        alias = "stats",
        after_help = "\
Examples:
  skep top
  skep top --by node
  skep top --format json web"
    )]
    Top(top::Top),
    /// Show the logs of services, merged by time
    #[command(after_help = "\
Examples:
  skep logs                    # the stack in this directory
  skep logs -f web
  skep logs --tail 100 --since 10m web db
  skep logs -p shop            # another stack
  skep logs --run 12 backup    # one run of a scheduled job")]
    Logs(service_logs::Logs),
    /// Start the web dashboard, and print an address to log in
    #[command(after_help = "\
Examples:
  skep dashboard
  skep dashboard --domain skep.local    # one address, whichever node fails
  skep dashboard --read-only")]
    Dashboard(dashboard::Dashboard),
    /// Manage domains and their certificates
    ///
    /// To add one, use `skep service create --domain`, or `x-domain` in a Compose file.
    #[command(subcommand)]
    Domain(domains::DomainCommand),
    /// Manage floating addresses, which a healthy node always holds
    #[command(subcommand)]
    Address(address::AddressCommand),
    /// Manage the receivers of alerts: ntfy, Gotify and webhooks
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// Manage scheduled jobs
    ///
    /// To create one, use `skep service create --schedule`, or `x-schedule` in a Compose file.
    #[command(subcommand)]
    Cron(cron::CronCommand),
    /// List the services whose image has a newer version
    ///
    /// `skep up --pull` applies the updates. To be notified of them, run `skep alert updates on`.
    Outdated {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// Check the machines and the network between them, and show how to fix what is wrong
    ///
    /// On a manager, this checks all nodes. Anywhere else it checks this machine, even if that is
    /// in no cluster or its daemon is not running. The exit code is 1 if there is a problem, but
    /// not for a warning.
    #[command(after_help = "\
Examples:
  sudo skep doctor
  sudo skep doctor --fix
  skep doctor --format json")]
    Doctor(DoctorOptions),
    /// Manage configs: files for containers
    #[command(subcommand)]
    Config(configs::ConfigCommand),
    /// Manage secrets: confidential files for containers
    #[command(subcommand, mut_subcommands(configs::describe_secrets))]
    Secret(configs::ConfigCommand),
    /// List, restore and remove the earlier states of volumes
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Manage stacks: applications described by Compose files
    #[command(subcommand)]
    Stack(stack::StackCommand),
    /// Manage the volumes of services
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "VOLUME", "Name of a volume"))
    )]
    Volume(volume::VolumeCommand),
    /// Manage images on all nodes
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "IMAGE", "Name or ID of an image"))
    )]
    Image(image::ImageCommand),
    /// Docker's other name for `skep image ls`
    #[command(hide = true)]
    Images(image::ListImages),
    /// Log in to a registry, so that all nodes can pull its private images
    #[command(after_help = "\
Examples:
  skep login ghcr.io                                  # with your Docker login
  skep login -u USER --password-stdin ghcr.io < token.txt
  skep login --ls")]
    Login(login::Login),
    /// Log out from a registry
    Logout {
        /// Address of the registry
        #[arg(default_value = "docker.io")]
        registry: Registry,
    },
    /// Manage contexts: saved connections to clusters
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Connect standard input and output to the daemon, for `--host ssh://`
    #[command(hide = true)]
    DialStdio,
    /// Print the completion script for a shell
    #[command(after_help = "Example:\n  source <(skep completion bash)")]
    Completion {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Manual { directory: std::path::PathBuf },
    /// Run the daemon in the foreground; normally systemd starts it
    Daemon(DaemonOptions),
    /// Leave the cluster, and remove everything that skep has added to this machine
    ///
    /// The daemon must be stopped. Volumes and images stay. `apt purge` runs this command.
    #[command(after_help = "Example:\n  systemctl disable --now skep && skep purge --yes")]
    Purge(PurgeOptions),
    /// Show the versions of the client and the daemon
    Version {
        /// Output format: table or json
        #[arg(long, short, default_value = "table")]
        format: Format,
    },
}

impl Arguments {
    pub(crate) fn starts_daemon(&self) -> bool {
        matches!(self.command, Command::Daemon(_))
    }
}

pub(crate) fn command() -> clap::Command {
    help::group_commands(Arguments::command(), &help::FIRST_SCREEN)
}

/// Like [`command`], with a help text that lists all commands.
pub(crate) fn command_with_full_help() -> clap::Command {
    let skep =
        Arguments::command().after_help("Run `skep COMMAND --help` to learn about a command.");
    help::group_commands(skep, &help::COMMAND_GROUPS)
}

pub(crate) async fn run(arguments: Arguments, node: Option<LocalNode>) -> Result<(), CliError> {
    let Arguments {
        host,
        context,
        project,
        command,
    } = arguments;

    match command {
        Command::Daemon(given) => {
            let LocalNode { run_daemon, .. } = local_node::require(node)?;
            run_daemon(given).await.map_err(CliError::Daemon)
        }
        Command::Purge(given) => {
            let LocalNode { purge, .. } = local_node::require(node)?;
            purge(given.daemon).await.map_err(CliError::Daemon)
        }
        Command::Context(given) => context::run(context, host, given),
        Command::Completion { shell } => help::completion(self::command(), shell),
        Command::Manual { directory } => help::manual(self::command(), &directory),
        Command::DialStdio => dial_stdio::run(host.unwrap_or_default()).await,
        command => {
            let address = context::address(context, host)?;
            let client = Client::new(address)
                .in_project(stack::default_project())
                .on_event(print_event)
                .on_password(password::ask);
            let client = project.select(&client);

            match call(&client, command, node).await {
                Err(error) if node.is_none() => Err(local_node::advise_context(error)),
                result => result,
            }
        }
    }
}

async fn call(client: &Client, command: Command, node: Option<LocalNode>) -> Result<(), CliError> {
    match command {
        Command::Project(given) => Box::pin(stack::run_in_project(client, given)).await,
        Command::Cluster(given) => cluster::run(client, given).await,
        Command::Swarm(given) => swarm::run(client, given).await,
        Command::Autolock(given) => autolock::run(client, given).await,
        Command::Backup(given) => Box::pin(backup::run(client, given)).await,
        Command::Recovery(given) => recovery::run(client, given).await,
        Command::Ca(given) => ca::run(client, given).await,
        Command::Install(given) => Box::pin(install::run(client, given, node)).await,
        Command::Node(given) => node::run(client, given).await,
        Command::Service(given) => Box::pin(service::run(client, given.command)).await,
        Command::Ps(given) => tasks::ps(client, given).await,
        Command::Access(given) => access::run(client, given).await,
        Command::Network(given) => network::run(client, given).await,
        Command::Status { format, check } => match Box::pin(cluster::status(client, format)).await?
        {
            cluster::Health::NeedsAttention if check => Err(CliError::NeedsAttention),
            cluster::Health::NeedsAttention | cluster::Health::Good => Ok(()),
        },
        Command::Events(given) => events::run(client, given).await,
        Command::Why(given) => why::run(client, given).await,
        Command::Top(given) => Box::pin(top::run(client, given)).await,
        Command::Logs(given) => service_logs::run(client, given).await,
        Command::Dashboard(given) => dashboard::run(client, given).await,
        Command::Domain(given) => domains::run(client, given).await,
        Command::Address(given) => address::run(client, given).await,
        Command::Alert(given) => alert::run(client, given).await,
        Command::Cron(given) => Box::pin(cron::run(client, given)).await,
        Command::Outdated { format } => service::outdated(client, &format).await,
        Command::Doctor(given) => Box::pin(doctor::run(client, &given, node)).await,
        Command::Config(given) => configs::run(client, ConfigKind::Config, given).await,
        Command::Secret(given) => configs::run(client, ConfigKind::Secret, given).await,
        Command::Snapshot(given) => Box::pin(snapshot::run(client, given)).await,
        Command::Stack(given) => Box::pin(stack::run(client, given)).await,
        Command::Volume(given) => volume::run(client, given, node).await,
        Command::Image(given) => image::run(client, given).await,
        Command::Images(given) => image::list(client, given).await,
        Command::Login(given) => login::login(client, given).await,
        Command::Logout { registry } => login::logout(client, &registry).await,
        Command::Version { format } => cluster::version(client, format).await,
        Command::Daemon(_)
        | Command::Purge(_)
        | Command::Context(_)
        | Command::DialStdio
        | Command::Completion { .. }
        | Command::Manual { .. } => {
            unreachable!("these commands need no connection")
        }
    }
}

#[cfg(test)]
mod tests;
