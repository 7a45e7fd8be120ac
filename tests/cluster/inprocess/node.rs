//! One daemon with its own thread and tokio runtime, so that a test can kill it like a process.

use manager::raft::SnapshotThreshold;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use agent::engine::fake::FakeEngine;
use agent::node::{NodeEnvironment, ShutdownReason};
use command_line::DaemonOptions;
use common::NodeId;
use manager::cluster::ClusterHandle;
use manager::grpc::local_role::LocalRole;
use runtime::autolock::KeyFiles;
use runtime::identity::IdentityFolder;
use tests::hosts::Output;
use tokio::sync::{mpsc, oneshot, watch};

use super::client::Client;

/// The only image on the fake engines.
pub(super) const IMAGE: &str = "box:1";
/// How long a killed daemon may finish blocking calls.
const KILL_LIMIT: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(5);
const POLLS_MAX: usize = 2_000;

/// A node whose daemon may be stopped. Its fake engine keeps running.
#[derive(Debug)]
pub struct Node {
    name: String,
    address: SocketAddr,
    data_dir: PathBuf,
    run_dir: PathBuf,
    engine: FakeEngine,
    /// It counts from the next start.
    pub snapshot_threshold: SnapshotThreshold,
    daemon: Option<RunningDaemon>,
}

/// The handle of a running daemon.
#[derive(Debug)]
struct RunningDaemon {
    commands: mpsc::Sender<DaemonCommand>,
    shutdown: oneshot::Sender<ShutdownReason>,
    roles: watch::Receiver<LocalRole>,
    thread: JoinHandle<anyhow::Result<()>>,
    /// The daemon hangs until this is dropped.
    hanging: Option<SyncSender<()>>,
}

#[derive(Debug)]
enum DaemonCommand {
    Kill,
    /// Blocks the thread until the sender is dropped.
    Hang(Receiver<()>),
}

impl Node {
    pub(super) fn new(name: &str, address: SocketAddr, [data, run]: [&Path; 2]) -> Node {
        let data_dir = data.join(name);
        let run_dir = run.join(name);
        let engine = FakeEngine::with_images(&[IMAGE]);
        Node {
            name: name.to_owned(),
            address,
            data_dir,
            run_dir,
            engine,
            snapshot_threshold: SnapshotThreshold::default(),
            daemon: None,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn engine(&self) -> &FakeEngine {
        &self.engine
    }

    pub fn client(&self) -> Client {
        Client::of(&self.socket())
    }

    /// Runs a command of the real command line against this node. Its words have no spaces.
    pub fn skep(&self, command: &str) -> Output {
        let host = format!("SKEP_HOST={}", self.socket().display());
        let settings = format!("XDG_CONFIG_HOME={}", self.run_dir.join("user").display());

        let mut words = vec![
            "env",
            &host,
            &settings,
            env!("CARGO_BIN_EXE_skep-for-tests"),
        ];
        words.extend(command.split_whitespace());
        tests::hosts::run(&words)
    }

    /// The node ID in its current certificate. `None` if the node is not a member.
    pub fn id(&self) -> Option<NodeId> {
        self.identities().load().ok().flatten().map(|it| it.node)
    }

    pub fn identities(&self) -> IdentityFolder {
        IdentityFolder::at(self.data_dir().join("identity"), KeyFiles::default())
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The folder for files that a reboot deletes.
    pub fn run_dir(&self) -> &Path {
        &self.run_dir
    }

    pub fn socket(&self) -> PathBuf {
        self.run_dir.join("skep.sock")
    }

    /// Whether the daemon runs and does not hang.
    pub fn runs(&self) -> bool {
        self.daemon.as_ref().is_some_and(|it| it.hanging.is_none())
    }

    /// Reads internal state of the manager. `None` if the node is not a manager. Takes a closure,
    /// because the database stays open as long as a reference to the manager exists.
    pub fn manager<T>(&self, read: impl FnOnce(&ClusterHandle) -> T) -> Option<T> {
        match &*self.daemon.as_ref()?.roles.borrow() {
            LocalRole::Manager(backend) => Some(read(&backend.cluster)),
            LocalRole::Starting
            | LocalRole::None
            | LocalRole::Locked
            | LocalRole::Worker { .. } => None,
            LocalRole::FailedManager { reason } => panic!("{} has failed: {reason}", self.name),
        }
    }

    /// Why the daemon has exited by itself. `None` if it runs or a test has stopped it.
    pub fn failure(&mut self) -> Option<String> {
        let has_exited = self
            .daemon
            .as_ref()
            .is_some_and(|it| it.thread.is_finished());
        let daemon = if has_exited { self.daemon.take() } else { None };
        daemon.map(|it| match it.thread.join() {
            Ok(Ok(())) => "it exited without an error".to_owned(),
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "it panicked".to_owned(),
        })
    }

    /// Does not wait until the daemon answers.
    pub fn start(&mut self) {
        assert!(self.daemon.is_none(), "{} is already running", self.name);
        let (command, commands) = mpsc::channel(1);
        let (stop, shutdown) = oneshot::channel();
        let (local_role, roles) = watch::channel(LocalRole::Starting);
        let options = DaemonOptions {
            data_dir: self.data_dir.clone(),
            run_dir: self.run_dir.clone(),
            socket: Some(self.socket()),
            docker: "none: the engine is fake".to_owned(),
            images: Default::default(),
            metrics_addr: None,
            log: "off".to_owned(),
        };
        let daemon = Daemon {
            options,
            engine: self.engine.clone(),
            snapshot_threshold: self.snapshot_threshold,
            local_role,
            shutdown,
            commands,
        };
        let name = self.name.clone();
        let thread = std::thread::Builder::new().name(name.clone());
        let thread = thread
            .spawn(move || daemon.run(&name))
            .expect("a thread can be started");
        self.daemon = Some(RunningDaemon {
            commands: command,
            shutdown: stop,
            roles,
            thread,
            hanging: None,
        });
    }

    /// Stops the daemon like a signal, and waits until it has exited.
    pub async fn stop(&mut self, reason: ShutdownReason) {
        let daemon = self.take_daemon();
        daemon
            .shutdown
            .send(reason)
            .expect("the daemon waits for a shutdown");
        // Sleeps instead of blocking: the daemon waits until its clients, in this thread,
        // disconnect.
        while !daemon.thread.is_finished() {
            tokio::time::sleep(POLL_PERIOD).await;
        }
        let result = daemon.thread.join().expect("the daemon does not panic");
        result.unwrap_or_else(|error| panic!("{} failed to stop: {error:#}", self.name));
    }

    /// Kills the daemon without a shutdown. Returns when its database is closed.
    pub fn kill(&mut self) {
        drop(self.end_thread());
        let database = self.data_dir().join("store/db");
        let is_locked = || File::open(&database).is_ok_and(|it| it.try_lock().is_err());
        // The thread that writes to the database ends a moment later.
        for _ in 0..POLLS_MAX {
            if !is_locked() {
                return;
            }
            std::thread::sleep(POLL_PERIOD);
        }
        panic!("{} was killed, but its database is still locked", self.name);
    }

    fn end_thread(&mut self) -> std::thread::Result<anyhow::Result<()>> {
        let daemon = self.take_daemon();
        drop(daemon.hanging);
        // Fails if the daemon has already exited.
        drop(daemon.commands.try_send(DaemonCommand::Kill));
        // Contains the last reference to the manager.
        drop(daemon.roles);
        daemon.thread.join()
    }

    fn take_daemon(&mut self) -> RunningDaemon {
        self.daemon
            .take()
            .unwrap_or_else(|| panic!("{} is not running", self.name))
    }

    /// Blocks the daemon. Its connections stay open, as if the machine swapped or its network cable
    /// was unplugged.
    pub fn hang(&mut self) {
        let name = &self.name;
        let daemon = self
            .daemon
            .as_mut()
            .unwrap_or_else(|| panic!("{name} is not running"));
        let (hold, held) = sync_channel(0);
        daemon
            .commands
            .try_send(DaemonCommand::Hang(held))
            .expect("the command queue is empty");
        daemon.hanging = Some(hold);
    }

    pub fn resume(&mut self) {
        let hanging = self.daemon.as_mut().and_then(|it| it.hanging.take());
        assert!(hanging.is_some(), "{} does not hang", self.name);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.daemon.is_some() {
            // `wait_for` has already reported errors of the daemon.
            drop(self.end_thread());
        }
    }
}

/// The arguments of a daemon's thread.
struct Daemon {
    options: DaemonOptions,
    engine: FakeEngine,
    snapshot_threshold: SnapshotThreshold,
    local_role: watch::Sender<LocalRole>,
    shutdown: oneshot::Receiver<ShutdownReason>,
    commands: mpsc::Receiver<DaemonCommand>,
}

impl Daemon {
    fn run(self, name: &str) -> anyhow::Result<()> {
        if std::env::var_os("SKEP_LOG").is_some() {
            runtime::telemetry::init("off");
        }
        let _span = tracing::error_span!("node", name).entered();
        // A single thread, so that a blocked thread hangs the whole daemon.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let Daemon {
            options,
            engine,
            local_role,
            shutdown,
            commands,
            snapshot_threshold,
        } = self;
        let result = runtime.block_on(async move {
            // A dropped sender is not a shutdown.
            let shutdown = async move {
                match shutdown.await {
                    Ok(reason) => reason,
                    Err(_) => std::future::pending().await,
                }
            };
            let environment = NodeEnvironment {
                engine: Box::new(move || Arc::new(engine.clone())),
                shutdown: Box::pin(shutdown),
            };
            let daemon = skep::daemon::serve(options, environment, local_role, snapshot_threshold);
            tokio::select! {
                result = Box::pin(daemon) => result,
                () = run_commands(commands) => Ok(()),
            }
        });
        // Drops all running tasks.
        runtime.shutdown_timeout(KILL_LIMIT);
        result
    }
}

/// Returns after `Kill`, or when the sender is dropped.
async fn run_commands(mut commands: mpsc::Receiver<DaemonCommand>) {
    loop {
        match commands.recv().await {
            Some(DaemonCommand::Hang(held)) => drop(held.recv()),
            Some(DaemonCommand::Kill) | None => return,
        }
    }
}
