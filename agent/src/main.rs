//! `skep-agent`: a worker without a manager and without Raft, for the smallest boards.

use agent::node::doctor::examine_without_daemon;
use agent::node::manager_lifecycle::{
    InitParameters, InitResult, ManagerError, ManagerLifecycle, NonManagerRole, RaftLog, Recovery,
};
use agent::node::{NodeOptions, purge};
use async_trait::async_trait;
use clap::{Parser, Subcommand};
use command_line::ExportOptions;
use command_line::doctor::{DoctorOptions, Examination, Offer};
use command_line::{DaemonOptions, PurgeOptions, RejoinOptions};
use common::doctor::{Depth, MachineReport, judge_links};
use common::{node::NodeKind, secret::Secret};
use proto::v1;
use runtime::net::ConnectError;
use runtime::{autolock::KeyFiles, manager_files::ManagerFiles};
use std::{io::Write, net::SocketAddr, path::PathBuf, process::ExitCode};

/// Run a worker of a skep cluster, on a machine that never becomes a manager
#[derive(Debug, Parser)]
#[command(name = "skep-agent", version, max_term_width = 100)]
struct Arguments {
    /// Socket of the daemon
    #[arg(
        long,
        global = true,
        env = "SKEP_HOST",
        default_value = "/run/skep/skep.sock"
    )]
    #[arg(value_name = "SOCKET")]
    host: String,
    #[command(subcommand)]
    command: Command,
}

/// Commands of `skep-agent`.
#[derive(Debug, Subcommand)]
#[deny(clippy::missing_docs_in_private_items)]
enum Command {
    /// Run the daemon in the foreground; normally systemd starts it
    #[command(mut_arg("socket", |it| it.hide(true)))]
    Run(DaemonOptions),
    /// Join a cluster as a worker
    #[command(after_help = "Example:\n  skep-agent join --token SKEP-1-... 192.168.1.10")]
    Join {
        /// Join token; `skep join-token worker` on a manager prints it
        #[arg(long, env = "SKEP_TOKEN", hide_env_values = true, value_parser = check_token)]
        token: String,
        /// Address at which other nodes reach this one, as IP or IP:PORT [default: detected]
        #[arg(
            long,
            value_name = "ADDRESS",
            default_value = "",
            hide_default_value = true
        )]
        advertise_addr: String,
        /// Name of the node [default: the host name]
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
        /// Do not check this machine for problems afterwards
        #[arg(long)]
        no_doctor: bool,
        /// Address of any manager of the cluster; the default port is 7373
        #[arg(value_name = "HOST:PORT")]
        manager: String,
    },
    /// Reconnect as the same node, after the managers' addresses have changed or data was lost
    #[command(mut_arg("replace_state", |it| it.hide(true)))]
    Rejoin(RejoinOptions),
    /// Check this machine for problems, and show how to mend them
    Doctor(DoctorOptions),
    /// Turn a standby on this machine into plain files; this needs root, but no cluster
    Export(ExportOptions),
    /// Leave the cluster
    Leave {
        /// Leave even if this machine was a manager before skep-agent was installed; this erases
        /// its old cluster state
        #[arg(long)]
        force: bool,
    },
    /// Leave the cluster, and remove everything that skep has added to this machine
    ///
    /// The daemon must be stopped. Volumes and images stay. `apt purge` runs this command.
    Purge(PurgeOptions),
}

fn main() -> ExitCode {
    let serve_docker_api = || docker_socket::process::run_if_requested(None);
    if let Some(code) = agent::run_helper_if_requested().or_else(serve_docker_api) {
        return code;
    }

    let arguments: Arguments = match command_line::parse() {
        Ok(arguments) => arguments,
        Err(code) => return code,
    };

    if matches!(arguments.command, Command::Run(_)) {
        runtime::huge_pages::disable();
    }

    let result = match runtime::threads::runtime() {
        Ok(runtime) => runtime.block_on(run(arguments)),
        Err(error) => Err(anyhow::Error::new(error).context("cannot start the runtime's threads")),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // If standard error is closed, there is nowhere to report the error.
            drop(writeln!(std::io::stderr(), "error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Rejects a malformed token as a usage error, before a manager is contacted.
fn check_token(token: &str) -> Result<String, common::cluster::token::BadToken> {
    token
        .parse::<common::cluster::token::JoinToken>()
        .map(|_| token.to_owned())
}

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let socket = PathBuf::from(arguments.host.trim_start_matches("unix://"));
    match arguments.command {
        Command::Run(options) => run_daemon(options, socket).await,
        Command::Export(given) => {
            let exported = copier::export(&given.from, &given.volume, &given.directory)?;
            exported
                .paths
                .iter()
                .try_for_each(|it| print_line(&it.display().to_string()))
        }
        Command::Join {
            token,
            advertise_addr,
            name,
            no_doctor,
            manager,
        } => {
            let request = v1::LocalJoinRequest {
                token,
                manager,
                advertise_addr,
                name,
                ..v1::LocalJoinRequest::default()
            };

            let mut client = connect(&socket).await?;
            let joined = client.join(request).await.map_err(request_error)?;

            let name = joined.into_inner().name;
            print_line(&format!(
                "This node joined the cluster as a worker named {name}."
            ))?;

            if !no_doctor {
                let examination = async {
                    let report = examine(client, Depth::Machine).await;
                    report.map(of_this_machine)
                };
                Box::pin(command_line::doctor::warn(examination, Offer::OnTerminal)).await;
            }
            Ok(())
        }
        Command::Doctor(options) => {
            command_line::doctor::run(&options, || examination(&socket)).await
        }
        Command::Rejoin(given) => {
            let request = v1::LocalJoinRequest {
                token: given.token.unwrap_or_default(),
                manager: given.manager.unwrap_or_default(),
                advertise_addr: given.advertise_addr.unwrap_or_default(),
                name: given.name.unwrap_or_default(),
                replace_state: given.replace_state,
                ..Default::default()
            };

            let mut client = connect(&socket).await?;
            let joined = client.rejoin(request).await.map_err(request_error)?;

            let name = joined.into_inner().name;
            print_line(&format!("This node is reconnecting as {name}."))
        }
        Command::Leave { force } => {
            let request = v1::LeaveRequest { force };

            let mut client = connect(&socket).await?;
            let left = client.leave(request).await.map_err(request_error)?;

            print_line("This node left the cluster.")?;
            purge::print_report(left.get_ref());
            Ok(())
        }
        Command::Purge(options) => Box::pin(run_purge(options.daemon, socket)).await,
    }
}

async fn run_daemon(mut options: DaemonOptions, default_socket: PathBuf) -> anyhow::Result<()> {
    runtime::telemetry::init(&options.log);
    options.socket.get_or_insert(default_socket);

    let node = NodeOptions::new(&options, KeyFiles::open(&options.data_dir));
    let no_manager = NoManager(ManagerFiles::at(&options.data_dir));
    let environment = agent::node::daemon::environment(options.docker, options.run_dir);

    let usage = node.usage.clone();
    let serve = move |scope: &_, socket: &_, routes| {
        agent::node::daemon::worker_socket(scope, socket, routes)?;
        let of_manager = || std::future::ready(Default::default());
        agent::usage::metrics::serve(scope, options.metrics_addr, usage, of_manager)
    };
    agent::node::daemon::run(node, environment, Box::new(no_manager), Box::new(serve)).await
}

async fn run_purge(mut options: DaemonOptions, default_socket: PathBuf) -> anyhow::Result<()> {
    options.socket.get_or_insert(default_socket);
    purge::check(&options).await?;

    let node = NodeOptions::new(&options, KeyFiles::open(&options.data_dir));
    let no_manager = NoManager(ManagerFiles::at(&options.data_dir));
    purge::run(&options, node, Box::new(no_manager)).await
}

type Local = v1::local_client::LocalClient<tonic::transport::Channel>;

async fn connect(socket: &std::path::Path) -> anyhow::Result<Local> {
    Ok(Local::new(runtime::net::connect_local(socket).await?))
}

async fn examination(socket: &std::path::Path) -> anyhow::Result<Examination> {
    let report = match runtime::net::connect_local(socket).await {
        Ok(channel) => examine(Local::new(channel), Depth::WithLinks).await?,
        Err(ConnectError::NoDaemon(_)) => examine_without_daemon(NodeKind::AgentOnly).await,
        Err(error) => return Err(error.into()),
    };
    Ok(of_this_machine(report))
}

fn of_this_machine(report: MachineReport) -> Examination {
    let own_name = Some(report.name.clone());
    let mut reports = vec![report];
    judge_links(&mut reports);

    Examination {
        reports,
        own_name,
        notes: Vec::new(),
    }
}

async fn examine(mut client: Local, depth: Depth) -> anyhow::Result<MachineReport> {
    let response = client.examine(v1::ExamineRequest::from(depth)).await;
    Ok(response.map_err(request_error)?.into_inner().try_into()?)
}

fn request_error(status: tonic::Status) -> anyhow::Error {
    anyhow::anyhow!("{}", status.message())
}

fn print_line(text: &str) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

/// `skep-agent` contains no manager, but may find the files of one that it has replaced.
#[derive(Debug)]
struct NoManager(ManagerFiles);

#[derive(Debug, thiserror::Error)]
#[error("skep-agent can only be a worker: install `skep` to run a manager")]
struct WorkerOnly;

#[async_trait]
impl ManagerLifecycle for NoManager {
    fn kind(&self) -> NodeKind {
        NodeKind::AgentOnly
    }

    async fn init_cluster(
        &mut self,
        _parameters: InitParameters,
    ) -> Result<InitResult, ManagerError> {
        Err(WorkerOnly.into())
    }

    async fn plan_recovery(&mut self, _recovery: &Recovery) -> Result<Vec<String>, ManagerError> {
        Err(WorkerOnly.into())
    }

    async fn recover(&mut self, _recovery: Recovery) -> Result<InitResult, ManagerError> {
        Err(WorkerOnly.into())
    }

    async fn failed(&self) -> String {
        std::future::pending().await
    }

    async fn check(&self, _listen: SocketAddr) -> Result<(), ManagerError> {
        Ok(())
    }

    async fn start(
        &mut self,
        _member: &agent::node::member::MemberRecord,
        _credentials: &runtime::tls::Credentials,
    ) -> Result<(), ManagerError> {
        Err(WorkerOnly.into())
    }

    async fn stop(&mut self, log: RaftLog) {
        log.apply_to(&self.0);
    }

    fn change_backup_passphrase(
        &self,
        _: Option<&Secret>,
        _: Option<&Secret>,
    ) -> std::io::Result<()> {
        Ok(())
    }

    fn set_role(&self, _role: NonManagerRole) {}

    async fn resign(&self) -> Result<(), ManagerError> {
        Ok(())
    }

    async fn hand_over(&self) {}

    fn has_applied_demotion(&self) -> bool {
        false
    }

    fn other_voters(&self) -> Option<usize> {
        None
    }
}
