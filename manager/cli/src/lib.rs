//! The `skep` command line: a module for each command group, arguments in `args`, output in
//! `render`. The managers make all decisions.

mod access;
mod args;
mod autolock;
mod build;
mod ca;
mod cluster;
mod configs;
mod context;
mod error;
mod events;
mod help;
mod image;
mod install;
mod login;
mod network;
mod node;
mod operator;
mod out;
mod progress;
mod raw_mode;
mod recovery;
mod render;
mod service;
mod service_logs;
mod stack;
mod stats;
mod swarm;
mod target;
mod template;
mod top;
mod views;
mod volume;
mod why;

use args::{format::Format, objects::describe_names};
use clap::{CommandFactory, Parser, Subcommand};
use common::{config::ConfigKind, registry::Registry};
use error::CliError;
use runtime::command_line::DaemonOptions;
use std::process::ExitCode;
use target::{Address, Target, warn_if_stale};

/// Run containers on a cluster of small machines
#[derive(Debug, Parser)]
#[command(
    name = "skep",
    version,
    max_term_width = 100,
    after_help = "Run `skep COMMAND --help` for more information on a command."
)]
struct Arguments {
    /// Daemon to connect to: ssh://USER@HOST, operator://FILE, or a socket [default:
    /// /run/skep/skep.sock]
    #[arg(long, short = 'H', env = "SKEP_HOST")]
    host: Option<Address>,
    /// Name of the context to use; overrides --host and `skep context use` [env: `SKEP_CONTEXT`]
    #[arg(long, short)]
    context: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Cluster(cluster::ClusterCommand),
    /// Docker's names for `skep init`, `join` and other commands
    #[command(subcommand, hide = true)]
    Swarm(swarm::SwarmCommand),
    #[command(flatten)]
    Autolock(autolock::AutolockCommand),
    #[command(flatten)]
    Recovery(recovery::RecoveryCommand),
    #[command(flatten)]
    Install(install::InstallCommand),
    /// Manage the certificate authority of the cluster
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Manage operators: users that connect with a certificate instead of SSH
    #[command(subcommand)]
    Operator(operator::OperatorCommand),
    /// Manage nodes
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "NODE", "Name, ID or ID prefix of a node, or `self`"))
    )]
    Node(node::NodeCommand),
    /// Manage services
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "SERVICE", "Name, ID or ID prefix of a service"))
    )]
    Service(service::ServiceCommand),
    /// Build an image from a Dockerfile on the nodes of the cluster
    Build(Box<build::Build>),
    #[command(flatten)]
    Access(access::AccessCommand),
    /// Manage networks
    #[command(
        subcommand,
        mut_subcommands(|it| describe_names(it, "NETWORK", "Name, ID or ID prefix of a network"))
    )]
    Network(network::NetworkCommand),
    /// Show the health of the cluster, and what needs attention
    Status {
        /// Output format: table or json
        #[arg(long, default_value = "table")]
        format: Format,
    },
    /// List what has happened in the cluster, and who did it
    #[command(after_help = "\
Examples:
  skep events --since 1h
  skep events -f --filter type=node --filter type=task")]
    Events(events::Events),
    /// Explain why a service or task is not running, and how to fix it
    #[command(after_help = "\
Examples:
  skep why                # all services that have a problem
  skep why web
  skep why web.2")]
    Why(why::Why),
    /// Show the CPU, memory, network and disk usage of tasks
    Stats(stats::Stats),
    /// Watch the resource usage of nodes, services and tasks
    Top,
    /// Print the logs of services or tasks, merged by time
    Logs(service_logs::Logs),
    /// Test the connections between all nodes, and show how to open blocked ports
    Netcheck {
        /// Also list the network interfaces, routes and firewall rules that skep created on each
        /// node
        #[arg(long)]
        added: bool,
        /// Output format: table or json
        #[arg(long, default_value = "table")]
        format: Format,
    },
    /// Manage configs: files for containers
    #[command(subcommand)]
    Config(configs::ConfigCommand),
    /// Manage secrets: confidential files for containers
    #[command(subcommand, mut_subcommands(configs::describe_secrets))]
    Secret(configs::ConfigCommand),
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
    /// Show the versions of the client and the daemon
    Version {
        /// Output format: table or json
        #[arg(long, short, default_value = "table")]
        format: Format,
    },
}

fn command() -> clap::Command {
    help::group_commands(Arguments::command())
}

/// Runs the command that the process was started with. The caller passes the daemon, so that this
/// crate does not depend on it.
pub async fn run<D, F>(daemon: D) -> ExitCode
where
    D: FnOnce(DaemonOptions) -> F,
    F: Future<Output = anyhow::Result<()>>,
{
    let arguments: Arguments = match runtime::command_line::parse_command(command()) {
        Ok(arguments) => arguments,
        Err(code) => return code,
    };
    let Arguments { host, context, command } = arguments;
    let result = match command {
        Command::Daemon(given) => daemon(given).await.map_err(CliError::Daemon),
        Command::Context(given) => context::run(context, host, given),
        Command::Completion { shell } => help::completion(shell),
        Command::Manual { directory } => help::manual(&directory),
        Command::DialStdio => target::ssh::dial_stdio(host.unwrap_or_default()).await,
        command => {
            async { call(&Target::new(context::address(context, host)?), command).await }.await
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !matches!(error, CliError::OutputClosed | CliError::Process(_)) {
                out::error(&error.to_string());
            }
            error.exit_code()
        }
    }
}

async fn call(target: &Target, command: Command) -> Result<(), CliError> {
    match command {
        Command::Cluster(given) => cluster::run(target, given).await,
        Command::Swarm(given) => swarm::run(target, given).await,
        Command::Autolock(given) => autolock::run(target, given).await,
        Command::Recovery(given) => recovery::run(target, given).await,
        Command::Ca(given) => ca::run(target, given).await,
        Command::Operator(given) => operator::run(target, given).await,
        Command::Install(given) => Box::pin(install::run(target, given)).await,
        Command::Node(given) => node::run(target, given).await,
        Command::Service(given) => Box::pin(service::run(target, given)).await,
        Command::Build(given) => Box::pin(build::run(target, *given)).await,
        Command::Access(given) => access::run(target, given).await,
        Command::Network(given) => network::run(target, given).await,
        Command::Status { format } => Box::pin(cluster::status(target, format)).await,
        Command::Events(given) => events::run(target, given).await,
        Command::Why(given) => why::run(target, given).await,
        Command::Stats(given) => stats::run(target, given).await,
        Command::Top => Box::pin(top::run(target)).await,
        Command::Logs(given) => service_logs::run(target, given).await,
        Command::Netcheck { added, format } => cluster::netcheck(target, added, format).await,
        Command::Config(given) => configs::run(target, ConfigKind::Config, given).await,
        Command::Secret(given) => configs::run(target, ConfigKind::Secret, given).await,
        Command::Stack(given) => Box::pin(stack::run(target, given)).await,
        Command::Volume(given) => volume::run(target, given).await,
        Command::Image(given) => image::run(target, given).await,
        Command::Images(given) => image::list(target, given).await,
        Command::Login(given) => login::login(target, given).await,
        Command::Logout { registry } => login::logout(target, &registry).await,
        Command::Version { format } => cluster::version(target, format).await,
        Command::Daemon(_)
        | Command::Context(_)
        | Command::DialStdio
        | Command::Completion { .. }
        | Command::Manual { .. } => {
            unreachable!("these commands need no connection")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// clap checks its own rules, such as unique flags.
    #[test]
    fn the_definitions_are_consistent() {
        command().debug_assert();
    }

    #[test]
    fn networks() {
        for line in [
            "network create -d overlay --subnet 10.1.0.0/16 --opt encrypted back",
            "network ls -q --filter driver=overlay --format json",
            "network inspect back other",
            "network rm back other",
            "network prune -f",
            "stack rm --timeout 5m shop",
        ] {
            let parsed = Arguments::try_parse_from(["skep"].into_iter().chain(line.split(' ')));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }

    #[test]
    fn swarm_scripts_are_accepted() {
        for (line, is_good) in [
            ("stack deploy -c a.yml --with-registry-auth --resolve-image never shop", true),
            ("stack deploy -c a.yml --with-registry-auth=false --detach=true shop", true),
            ("stack deploy -c a.yml --resolve-image=always -d=0 --timeout 5m shop", true),
            ("stack deploy -c a.yml --resolve-image later shop", false),
            ("service create --detach=false -dq nginx", true),
            ("service update --detach=false web", true),
            ("service scale --detach web=1", true),
            ("service scale --detach=maybe web=1", false),
            ("service rollback --detach=f web", true),
        ] {
            let parsed = Arguments::try_parse_from(["skep"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_good, "{line}: {parsed:?}");
        }
    }

    const GOOD: &[&str] = &[
        "init",
        "init --advertise-addr 10.0.0.1 --availability drain --name a",
        "join --token T 10.0.0.1",
        "leave --force",
        "rejoin",
        "rejoin --manager-token T 10.0.0.1",
        "init --force-new-cluster -y",
        "join-token -q worker",
        "join-token --rotate manager",
        "swarm init --advertise-addr 10.0.0.1",
        "swarm join --token T 10.0.0.1",
        "swarm leave --force",
        "swarm update --autolock=false",
        "swarm unlock-key -q --rotate",
        "swarm ca --rotate -d",
        "init --autolock",
        "ca rotate -dy",
        "swarm join-token -q worker",
        "node ls -q --filter role=worker --format json",
        "node inspect --pretty self",
        "node ps --no-trunc a b",
        "node update --label-add a=b --label-rm c --down-after 10s a",
        "node promote a b",
        "node rm --force a",
        "service create -d -q --name web nginx sh -c x -d",
        "--host /tmp/s service ls",
        "-H /tmp/s service create --host db:10.0.0.7 nginx",
        "service ps --filter desired-state=running web",
        "service inspect --format json web",
        "service scale -d web=3 db=1",
        "service update -d --force --image web:2 web",
        "service rollback --to 3 web",
        "service history --format json web",
        "stack deploy -c a.yml -c - --prune --env-file .env --timeout 5m shop web",
        "stack deploy --compose-file a.yml --strict -d shop",
        "stack plan -c a.yml --format json shop",
        "stack config -c a.yml",
        "stack ls --format json",
        "stack ps shop",
        "stack services -q shop",
        "stack rm shop other",
        "service logs -f -n 10 --since 10m -t --no-task-ids web",
        "service create --secret a --config source=b,target=/b redis",
        "config create --label a=b app.conf /etc/app.conf",
        "config inspect --pretty app.conf",
        "secret create password -",
        "secret ls -q --filter name=p --format json",
        "secret rm a b",
        "volume ls -q --filter node=a --format json",
        "volume rm --node a --forget data other",
        "login -u pi --password-stdin ghcr.io",
        "login --no-verify -u pi -p raspberry",
        "login --ls --format json",
        "logout ghcr.io",
        "service create --with-registry-auth ghcr.io/me/app",
        "service update --with-registry-auth --image ghcr.io/me/app:2 web",
        "daemon --data-dir /d",
        "volume inspect data",
        "image ls -q --no-trunc --filter dangling=true --format json",
        "images --filter node=a",
        "image inspect web:1",
        "image rm -f web:1 5e0b9e41d6a3",
        "image prune -a -f",
        "image push --platform linux/arm/v7 -",
        "node ps --format {{.ID}}",
        "service rm web",
        "version",
        "version --format json",
        "exec -it -e A=1 -u root web.2 ls -l",
        "exec web",
        "events -f --since 1h --filter type=node --filter user=pi --format json",
        "run --rm -it --network back alpine sh -c x",
        "run --like web",
        "cp -v data:/ -",
        "forward db 5432 0:80",
        "build .",
        "build -t a:1 -t b -f x/Dockerfile --build-arg A=1 --build-arg B --label a=b --target c .",
        "build --platform linux/arm64,linux/amd64 --no-cache --pull --build-on a -m 512m -q .",
        "stack deploy -c a.yml --build shop",
        "stack deploy -c a.yml --no-build shop",
    ];

    const BAD: &[&str] = &[
        "",
        "join 10.0.0.1",
        "join --token T http://a",
        "join-token boss",
        "rejoin --manager-token T",
        "swarm join-token",
        "node inspect",
        "node inspect --format table self",
        "node update --availability busy a",
        "service create",
        "service ls --format {{.ID",
        "service ls --filter x=y",
        "exec --all web",
        "run --rm",
        "forward db 80:0",
        "build",
        "build -t A .",
        "build --platform arm .",
        "service create --secret source=a,mode=9 redis",
        "config create app.conf",
        "secret create a/b -",
        "secret ls --filter mode=x",
        "login --password-stdin ghcr.io",
        "login me",
        "service scale web",
        "service logs --tail some web",
        "--host tcp://10.0.0.1:7373 version",
    ];

    #[test]
    fn valid_and_invalid_lines() {
        for line in GOOD {
            let parsed = Arguments::try_parse_from(["skep"].into_iter().chain(line.split(' ')));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
        for line in BAD {
            let words = ["skep"].into_iter().chain(line.split_whitespace());
            let error = Arguments::try_parse_from(words).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn the_socket_is_in_the_run_dir() {
        for (line, socket) in [
            ("skep daemon", "/run/skep/skep.sock"),
            ("skep daemon --run-dir /r", "/r/skep.sock"),
            ("skep daemon --run-dir /r --socket /s", "/s"),
        ] {
            let arguments = Arguments::try_parse_from(line.split(' ')).expect(line);
            let Command::Daemon(daemon) = arguments.command else { panic!("{line}") };
            assert_eq!(daemon.socket().to_str(), Some(socket), "{line}");
        }
    }

    #[test]
    fn usage_errors_are_one_line() {
        let cases = [
            (
                "join 10.0.0.1",
                "error: the following required arguments were not provided: --token <TOKEN> \
                 (see `skep join --help`)",
            ),
            (
                "service scale web",
                "error: invalid value 'web' for '<SERVICE=REPLICAS>...': expected \
                 SERVICE=REPLICAS, such as web=3 (see `--help`)",
            ),
            (
                "service create --nam web nginx",
                "error: unexpected argument '--nam' found (a similar argument exists: '--name') \
                 (see `skep service create --help`)",
            ),
            ("leav", "error: unrecognized subcommand 'leav' (see `skep --help`)"),
        ];
        for (line, expected) in cases {
            let words = ["skep"].into_iter().chain(line.split_whitespace());
            let mut error = command().try_get_matches_from(words).expect_err(line);
            assert_eq!(runtime::command_line::in_one_line(&mut error).expect(line), expected);
        }
        let help = command().try_get_matches_from(["skep", "--help"]);
        let mut help = help.expect_err("clap returns the help text as an error");
        assert_eq!(runtime::command_line::in_one_line(&mut help), None);
    }
}
