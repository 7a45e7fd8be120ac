//! The lifecycle of a node: not a member, worker, manager, and back. One loop owns the state. The
//! local socket, the agent and the signal handler send it events.

mod autolock;
mod cleanup;
mod commands;
pub mod daemon;
pub mod doctor;
pub mod join;
mod leave;
pub mod local;
pub mod manager_lifecycle;
pub mod member;
pub mod purge;
mod recovery;
pub mod shutdown_signal;

use crate::agent::{AgentConfig, AgentHandle, DisconnectReason, Membership};
use crate::engine::{ContainerEngine, docker::Docker};
pub use crate::network::{UnresponsivePeers, address::AddressError, address::AddressOwner};
use crate::node::join::JoinError;
use crate::node::manager_lifecycle::{ManagerLifecycle, NonManagerRole, RaftLog};
use crate::node::member::{MemberFile, MemberRecord};
use command_line::{DaemonOptions, ImageOptions};
use common::node::Role;
use common::time::backoff;
use futures_util::future::BoxFuture;
use proto::v1;
use runtime::autolock::{KeyFiles, LOCKED, UnlockError};
use runtime::identity::{Identity, IdentityFolder};
use runtime::{supervisor::Scope, tls::Credentials};
use std::{path::Path, path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

const STOP_GRACE: Duration = Duration::from_secs(5);
const DISCONNECT_LIMIT: Duration = Duration::from_secs(2);
/// These two must fit into `TimeoutStopSec` of the systemd units.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(60);
const LAST_SYNC_LIMIT: Duration = Duration::from_secs(60);
const RENEW_RETRY_FIRST: Duration = Duration::from_secs(1);
const RENEW_RETRY_MAX: Duration = Duration::from_secs(10);
const MANAGER_RETRY_FIRST: Duration = Duration::from_secs(1);
const MANAGER_RETRY_MAX: Duration = Duration::from_secs(15);
/// Clocks jump, so the agent checks at least this often whether the certificate must be renewed.
const RENEWAL_CHECK_PERIOD: Duration = Duration::from_secs(3_600);

/// The paths, settings and shared handles with which a node runs.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    pub data_dir: PathBuf,
    pub run_dir: PathBuf,
    /// The socket on which the daemon accepts commands.
    pub socket: PathBuf,
    pub images: ImageOptions,
    pub keys: KeyFiles,
    pub usage: crate::usage::Usage,
    pub unresponsive_peers: UnresponsivePeers,
}

impl NodeOptions {
    pub fn new(daemon: &DaemonOptions, keys: KeyFiles) -> NodeOptions {
        NodeOptions {
            data_dir: daemon.data_dir.clone(),
            run_dir: daemon.run_dir.clone(),
            socket: daemon.socket(),
            images: daemon.images,
            keys,
            usage: crate::usage::Usage::default(),
            unresponsive_peers: UnresponsivePeers::default(),
        }
    }
}

/// What a node needs from outside. Tests use a fake engine and no signals.
#[expect(
    missing_debug_implementations,
    reason = "closures and futures have none"
)]
pub struct NodeEnvironment {
    pub engine: EngineFactory,
    pub shutdown: BoxFuture<'static, ShutdownReason>,
}

/// Creates a client of the container engine. Each membership has its own.
pub type EngineFactory = Box<dyn Fn() -> Arc<dyn ContainerEngine> + Send + Sync>;

/// A request from the local socket to the node's main loop, with the channel for its reply.
#[derive(Debug)]
pub enum Command {
    Init(v1::InitRequest, Reply<v1::InitResponse>),
    Join(v1::LocalJoinRequest, Reply<v1::LocalJoinResponse>),
    Recover(v1::RecoverRequest, Reply<v1::RecoverResponse>),
    Rejoin(v1::LocalJoinRequest, Reply<v1::LocalJoinResponse>),
    Leave(v1::LeaveRequest, Reply<v1::LeaveResponse>),
    Unlock(v1::UnlockRequest, Reply<v1::Empty>),
    Status(Reply<v1::StatusResponse>),
    Examine(v1::ExamineRequest, Reply<v1::MachineReport>),
    CheckLogin(v1::CheckLoginRequest, Reply<v1::Empty>),
}

pub type Reply<T> = oneshot::Sender<Result<T, NodeError>>;

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Identity(#[from] runtime::identity::IdentityError),
    #[error(transparent)]
    Member(#[from] member::MemberError),
    #[error(transparent)]
    Tls(#[from] runtime::tls::TlsError),
    #[error(transparent)]
    Unlock(#[from] UnlockError),
    #[error("{LOCKED}. If the key is lost, `skep leave --force` erases this manager's state")]
    Locked,
    #[error("this machine is already in a cluster: `skep leave` first")]
    AlreadyMember,
    #[error("this machine is not a member of a cluster")]
    NotAMember,
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
}

/// Why the daemon stops. That decides what becomes of its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownReason {
    /// The daemon is restarted or upgraded: its tasks keep running on this node.
    Restart,
    /// The machine shuts down: the managers replace its tasks on other nodes at once.
    MachineShutdown,
}

struct Member {
    record: MemberRecord,
    credentials: Credentials,
    agent: AgentHandle,
    scope: Scope,
    renew_at: Instant,
    renewals_failed: u32,
    /// The node has the manager role, but its manager has failed: when it is started again.
    start_manager_at: Option<Instant>,
}

impl Member {
    /// Whether the node's role has changed, or the CA is rotated.
    fn has_outdated_certificate(&self) -> bool {
        let desired = self.agent.membership.borrow();
        let identity = self.credentials.current();
        identity.role != desired.role || identity.serial() < desired.first_serial
    }
}

pub(crate) struct LocalNode {
    options: NodeOptions,
    engine: EngineFactory,
    scope: Scope,
    managers: Box<dyn ManagerLifecycle>,
    identities: IdentityFolder,
    record: MemberFile,
    member: Option<Member>,
    /// How often the manager has failed since it last started.
    manager_failures: u32,
}

impl LocalNode {
    fn new(
        scope: &Scope,
        options: NodeOptions,
        engine: EngineFactory,
        managers: Box<dyn ManagerLifecycle>,
    ) -> Self {
        let identities =
            IdentityFolder::at(identity_folder(&options.data_dir), options.keys.clone());
        let record = MemberFile::at(options.data_dir.join(member::FILE_NAME));

        LocalNode {
            options,
            engine,
            scope: scope.clone(),
            managers,
            identities,
            record,
            member: None,
            manager_failures: 0,
        }
    }

    /// Returns a new client of Docker Engine, or `None` if the engine is a fake.
    fn docker(&self) -> Option<Docker> {
        (self.engine)().docker().cloned()
    }

    /// Resumes the membership and the role that are stored on the disk.
    async fn resume(&mut self) -> Result<(), NodeError> {
        if self.options.keys.is_locked() {
            tracing::warn!("{LOCKED}");
            self.managers.set_role(NonManagerRole::Locked);
            return Ok(());
        }

        let identity = self.identities.load()?;
        let record = self.record.load()?;
        let (Some(identity), Some(record)) = (identity, record) else {
            self.managers.set_role(NonManagerRole::NotMember);
            return Ok(());
        };

        let role = identity.role;
        self.start_agent(record, Credentials::new(identity)?);
        if role == Role::Manager {
            self.start_manager().await;
        }
        Ok(())
    }

    pub(crate) async fn run(
        mut self,
        mut commands: mpsc::Receiver<Command>,
        shutdown: impl Future<Output = ShutdownReason>,
    ) {
        tokio::pin!(shutdown);
        loop {
            let event = tokio::select! {
                reason = &mut shutdown => Event::Shutdown(reason),
                command = commands.recv() => match command {
                    Some(command) => Event::Command(command),
                    None => Event::Shutdown(ShutdownReason::Restart),
                },
                reason = self.managers.failed() => Event::ManagerFailed(reason),
                event = member_event(&mut self.member) => event,
            };
            match event {
                Event::Shutdown(reason) => return self.shut_down(reason).await,
                Event::Command(command) => self.command(command).await,
                Event::Membership(membership) => self.on_membership(membership).await,
                Event::NodeRemoved => self.on_node_removed().await,
                Event::ManagerFailed(reason) => self.on_manager_failed(reason).await,
                Event::ManagerStartDue => self.start_manager().await,
                Event::RenewalDue => self.check_renewal().await,
            }
            self.reconcile_autolock().await;
        }
    }

    async fn start_manager(&mut self) {
        let Some(member) = &mut self.member else {
            return;
        };
        member.start_manager_at = None;
        let before = member.credentials.current();

        let started = self
            .managers
            .start(&member.record, &member.credentials)
            .await;
        if let Err(error) = started {
            return self.on_manager_failed(error.to_string()).await;
        }

        self.manager_failures = 0;
        let now = member.credentials.current();
        if now != before
            && let Err(error) = self.identities.save(&now)
        {
            tracing::error!(%error, "cannot save the new certificate");
        }
    }

    /// Stops the manager and schedules its next start, because the cause may be temporary, such as
    /// a full disk. The agent continues.
    async fn on_manager_failed(&mut self, reason: String) {
        tracing::error!("the manager on this node has stopped; trying again: {reason}");
        self.managers
            .set_role(NonManagerRole::FailedManager { reason });
        self.managers.stop(RaftLog::Keep).await;

        let delay = backoff::doubled(
            MANAGER_RETRY_FIRST,
            MANAGER_RETRY_MAX,
            self.manager_failures,
        );
        self.manager_failures += 1;
        if let Some(member) = &mut self.member {
            member.start_manager_at = Some(Instant::now() + delay);
        }
    }

    fn start_agent(&mut self, record: MemberRecord, credentials: Credentials) {
        let identity = credentials.current();
        if identity.role == Role::Worker {
            self.managers.set_role(NonManagerRole::Worker {
                managers: record.managers.clone(),
            });
        }

        let scope = self.scope.child("member");
        let config = AgentConfig {
            node: identity.node,
            cluster: identity.cluster,
            kind: self.managers.kind(),
            address: record.address,
            address_owner: record.address_owner,
            run_dir: self.options.run_dir.clone(),
            data_dir: self.options.data_dir.clone(),
            socket: self.options.socket.clone(),
            managers: record.managers.clone(),
            membership_version: record.membership_version,
            milestone: record.milestone,
            images: self.options.images,
            usage: self.options.usage.clone(),
            unresponsive_peers: self.options.unresponsive_peers.clone(),
        };
        let agent = crate::agent::start(&scope, config, (self.engine)(), credentials.clone());

        let renew_at = next_renewal_check(&identity);
        self.member = Some(Member {
            record,
            credentials,
            agent,
            scope,
            renew_at,
            renewals_failed: 0,
            start_manager_at: None,
        });
    }

    async fn on_membership(&mut self, membership: Membership) {
        self.update_record(membership).await;

        if self
            .member
            .as_ref()
            .is_some_and(Member::has_outdated_certificate)
        {
            // This must happen before a promoted node writes the keys of a manager.
            self.reconcile_autolock().await;
            self.renew().await;
        }
    }

    async fn update_record(&mut self, membership: Membership) {
        let Some(member) = &mut self.member else {
            return;
        };

        let role = member.credentials.current().role;
        let before = member.record.clone();
        member.record.managers = membership.managers;
        member.record.membership_version = membership.version;
        member.record.milestone = membership.milestone;
        if !membership.node_name.is_empty() {
            member.record.name = membership.node_name;
        }

        if member.record != before {
            // This follows each deployment, and a busy card must not hold back the heartbeats.
            let file = self.record.clone();
            let record = member.record.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || file.save(&record)).await {
                tracing::warn!(%error, "cannot save what this node knows of its managers");
            }
            if role == Role::Worker {
                let managers = member.record.managers.clone();
                self.managers.set_role(NonManagerRole::Worker { managers });
            }
        }
    }

    async fn check_renewal(&mut self) {
        let Some(member) = &mut self.member else {
            return;
        };

        let identity = member.credentials.current();
        let due = runtime::identity::renewal_due(&identity.certificate_pem, identity.node.0);
        let is_due = due.is_ok_and(|due| due <= runtime::clock::wall());
        if is_due || member.has_outdated_certificate() {
            self.renew().await;
        } else {
            member.renew_at = next_renewal_check(&identity);
        }
    }

    /// Renews the certificate. The new one contains the role that the cluster gives this node.
    async fn renew(&mut self) {
        let Some(member) = &mut self.member else {
            return;
        };
        let before = member.credentials.current();
        let membership = member.agent.membership.borrow().clone();

        let renewed = join::renew(&member.credentials, &member.record, &membership).await;
        // Its first use revokes the old certificate, so it must be on the disk before.
        let saved = renewed.and_then(|identity| {
            self.identities.save(&identity)?;
            Ok(identity)
        });
        let identity = match saved {
            Ok(identity) => identity,
            Err(error) => {
                tracing::info!(%error, "cannot renew the certificate; trying again");
                let seed = runtime::clock::seed();
                let delay = backoff::delay(
                    RENEW_RETRY_FIRST,
                    RENEW_RETRY_MAX,
                    member.renewals_failed,
                    seed,
                );
                member.renewals_failed += 1;
                member.renew_at = Instant::now() + delay;
                return;
            }
        };
        member.renew_at = next_renewal_check(&identity);
        member.renewals_failed = 0;

        let role = identity.role;
        if let Err(error) = member.credentials.replace(identity) {
            tracing::error!(%error, "cannot use the new certificate");
            return;
        }

        match (before.role, role) {
            (Role::Worker, Role::Manager) => {
                tracing::info!("this node becomes a manager");
                self.managers.stop(RaftLog::SetAside).await;
                self.start_manager().await;
            }
            (Role::Manager, Role::Worker) => {
                tracing::info!("this node is no longer a manager");
                member.start_manager_at = None;
                // This comes first, so that clients are redirected before the manager stops.
                let managers = member.record.managers.clone();
                self.managers.set_role(NonManagerRole::Worker { managers });

                // A worker should not have the cluster's keys. But the word of another manager is
                // not enough to erase a log, which may have changes that that manager lacks.
                let log = if self.managers.has_applied_demotion() {
                    RaftLog::Erase
                } else {
                    RaftLog::SetAside
                };
                self.managers.stop(log).await;
            }
            (Role::Worker, Role::Worker) | (Role::Manager, Role::Manager) => {}
        }
    }

    async fn on_node_removed(&mut self) {
        tracing::warn!("this node was removed from its cluster");
        match self.wipe().await {
            Ok(cleanup) => {
                for leftover in cleanup.leftovers {
                    tracing::warn!("{leftover}");
                }
            }
            Err(error) => tracing::error!(%error, "cannot erase this node's membership"),
        }
    }

    async fn shut_down(&mut self, reason: ShutdownReason) {
        if reason == ShutdownReason::MachineShutdown
            && let Some(member) = &self.member
        {
            member.agent.hand_over_volumes(HAND_OVER_LIMIT).await;

            // A card that does not know of these moves would pass for an old image.
            let membership = member.agent.membership.borrow().clone();
            self.update_record(membership).await;
        }

        if let Some(member) = self.member.take() {
            let disconnect_reason = match reason {
                ShutdownReason::Restart => DisconnectReason::Restart,
                ShutdownReason::MachineShutdown => DisconnectReason::ShutDown,
            };
            member
                .agent
                .disconnect(disconnect_reason, DISCONNECT_LIMIT)
                .await;
            self.managers.hand_over().await;

            // This follows the disconnect, so that the leader does not replace the stopped tasks.
            if reason == ShutdownReason::MachineShutdown {
                member.agent.sync_standbys(LAST_SYNC_LIMIT).await;
            }
            stop(&member.scope).await;
        }
        self.managers.stop(RaftLog::Keep).await;
    }
}

enum Event {
    Shutdown(ShutdownReason),
    Command(Command),
    Membership(Membership),
    NodeRemoved,
    RenewalDue,
    ManagerFailed(String),
    ManagerStartDue,
}

async fn member_event(member: &mut Option<Member>) -> Event {
    let Some(member) = member else {
        return std::future::pending().await;
    };
    let AgentHandle {
        membership,
        is_removed,
        ..
    } = &mut member.agent;
    tokio::select! {
        Ok(()) = membership.changed() => {
            Event::Membership(membership.borrow_and_update().clone())
        }
        Ok(_) = is_removed.wait_for(|removed| *removed) => Event::NodeRemoved,
        () = tokio::time::sleep_until(member.renew_at) => Event::RenewalDue,
        () = crate::waiting::sleep_until(member.start_manager_at) => Event::ManagerStartDue,
    }
}

fn identity_folder(data_dir: &Path) -> PathBuf {
    data_dir.join("identity")
}

/// The engine of a real node.
fn docker_engine(address: String) -> EngineFactory {
    Box::new(move || Arc::new(Docker::exclusive(&address)))
}

async fn stop(scope: &Scope) {
    if let Err(failed) = scope.stop(STOP_GRACE).await {
        tracing::warn!(%failed, "a task did not stop cleanly");
    }
}

fn next_renewal_check(identity: &Identity) -> Instant {
    let due = runtime::identity::renewal_due(&identity.certificate_pem, identity.node.0);
    let now = runtime::clock::wall();
    let wait = match due {
        Ok(due) => Duration::from_millis(due.0.saturating_sub(now.0)),
        Err(error) => {
            tracing::error!(%error, "cannot read the certificate's dates");
            Duration::ZERO
        }
    };
    Instant::now() + wait.min(RENEWAL_CHECK_PERIOD)
}
