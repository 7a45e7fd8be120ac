//! `skep daemon`: starts all parts of a full node and stops them in order.

use agent::engine::ContainerEngine;
use agent::node::manager_lifecycle::{
    InitParameters, InitResult, ManagerLifecycle, NonManagerRole, RaftLog,
};
use agent::node::member::MemberRecord;
use agent::node::{NodeEnvironment, NodeOptions, ShutdownReason};
use common::cluster::Cluster;
use common::name::Name;
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::{IdGen, Stamp, Version};
use futures_util::FutureExt as _;
use manager::ca::{self, Subject};
use manager::grpc;
use manager::local_role::LocalRole;
use manager::manager::{Manager, new_join_secret, new_peer_key};
use manager::raft::log_store::LogStore;
use manager::raft::snapshot_store::SnapshotStore;
use manager::raft::{Parts, Start};
use manager_core::planner::TASK_HISTORY_DEFAULT;
use manager_core::state::change::Change;
use runtime::command_line::DaemonOptions;
use runtime::identity::{Identity, has_expired, request_certificate};
use runtime::net::{discovery, tls_incoming};
use runtime::sealing::new_secrets_key;
use runtime::store::Store;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

const STOP_GRACE: Duration = Duration::from_secs(5);
/// How long to wait until committed entries on the local disk are applied. This needs no other
/// manager.
const OWN_STATE_LIMIT: Duration = Duration::from_secs(20);
const FIRST_ELECTION_LIMIT: Duration = Duration::from_secs(20);

pub async fn run(options: DaemonOptions) -> anyhow::Result<()> {
    runtime::telemetry::init(&format!("{},{}", options.log, manager::raft::LOG_FILTER));
    let environment =
        agent::node::daemon::environment(options.docker.clone(), options.run_dir.clone());
    Box::pin(serve(options, environment, watch::Sender::default())).await
}

/// Runs a full node with the given container engine and shutdown signal. `local_role` publishes
/// the node's current role.
pub async fn serve<E, C, S>(
    options: DaemonOptions,
    environment: NodeEnvironment<E, S>,
    local_role: watch::Sender<LocalRole>,
) -> anyhow::Result<()>
where
    E: Fn() -> C + Send + Sync + 'static,
    C: ContainerEngine,
    S: Future<Output = ShutdownReason> + Send + 'static,
{
    std::fs::create_dir_all(&options.data_dir)?;
    let (store, writer) = Store::open(&options.data_dir)?;
    let scope = Scope::root("manager");
    let roles = local_role.subscribe();
    let full_node = FullNode { store, scope: scope.clone(), local_role, running: None };
    let socket = options.socket();
    let DaemonOptions { data_dir, run_dir, images, .. } = options;
    let node = NodeOptions { data_dir, run_dir, images };
    let serve_socket = move |scope: &Scope, socket: &Path, routes| {
        let routes = grpc::user_routes(routes, roles.clone());
        Ok(agent::node::local::serve(scope, socket, routes, grpc::middleware(roles))?)
    };
    let shutdown = until_shutdown_or_failure(environment.shutdown, scope.clone());
    let environment = NodeEnvironment { engine: environment.engine, shutdown };
    let daemon = agent::node::daemon::run(node, environment, &socket, full_node, serve_socket);
    let result = Box::pin(daemon).await;
    let failure = scope.failed().now_or_never();
    stop(&scope).await;
    // Stop the writer last: the tasks above may write while they stop.
    writer.stop().await?;
    match failure {
        Some(failed) => Err(anyhow::anyhow!("{failed}")),
        None => result,
    }
}

/// Shuts the daemon down when a manager task fails. Otherwise the node would look like a working
/// manager.
async fn until_shutdown_or_failure(
    shutdown: impl Future<Output = ShutdownReason>,
    scope: Scope,
) -> ShutdownReason {
    tokio::select! {
        reason = shutdown => reason,
        _ = scope.failed() => ShutdownReason::Restart,
    }
}

/// The manager part of a node. `skep-agent` does not have it.
#[derive(Debug)]
struct FullNode {
    store: Store,
    scope: Scope,
    local_role: watch::Sender<LocalRole>,
    running: Option<(Scope, Manager)>,
}

impl FullNode {
    async fn run_manager(
        &mut self,
        record: &MemberRecord,
        credentials: &Credentials,
        start: Start,
    ) -> Result<Manager, String> {
        let listener = bind(record.listen).await?;
        let scope = self.scope.child("manager");
        let started = self.start_parts(&scope, record, credentials, start).await;
        if started.is_err() {
            stop(&scope).await;
        }
        let manager = started?;
        if has_expired(&credentials.current().certificate_pem, runtime::clock::wall())
            && let Err(error) = renew_own(&manager, credentials).await
        {
            tracing::error!(%error, "cannot renew the expired certificate: restart skep");
        }
        let incoming = tls_incoming(&scope, listener, credentials.clone());
        let server = runtime::net::server()
            .layer(grpc::middleware(self.local_role.subscribe()))
            .add_routes(grpc::cluster_routes(self.local_role.subscribe()));
        let token = scope.token();
        scope.spawn("cluster port", OnFailure::StopScope, async move {
            server.serve_with_incoming_shutdown(incoming, token.cancelled()).await
        });
        if !record.listen.ip().is_loopback() {
            let answers =
                discovery::answer_queries(credentials.current().cluster, record.listen.port());
            scope.spawn_until_cancelled("discovery", OnFailure::Log, async move {
                if let Err(error) = answers.await {
                    tracing::warn!(%error, "nodes cannot find this manager if its address changes");
                }
            });
        }
        self.local_role.send_replace(LocalRole::Manager(manager.clone()));
        self.running = Some((scope, manager.clone()));
        Ok(manager)
    }

    async fn start_parts(
        &self,
        scope: &Scope,
        record: &MemberRecord,
        credentials: &Credentials,
        start: Start,
    ) -> Result<Manager, String> {
        let parts = Parts {
            node: credentials.current().node,
            address: record.address,
            log: LogStore::open(self.store.clone()).map_err(text)?,
            snapshots: SnapshotStore::open(self.store.clone()).map_err(text)?,
            credentials: credentials.clone(),
            random: IdGen::from_seed(runtime::clock::seed()),
        };
        Manager::start(scope, parts, start, record.managers.clone()).await.map_err(text)
    }

    async fn erase_log(&self) -> Result<(), String> {
        manager::raft::erase(&self.store).await.map_err(text)
    }
}

impl ManagerLifecycle for FullNode {
    fn kind(&self) -> NodeKind {
        NodeKind::Full
    }

    async fn init_cluster(&mut self, parameters: InitParameters) -> Result<InitResult, String> {
        self.check(parameters.listen).await?;
        self.erase_log().await?;
        let name = manager_core::requests::joining::free_name(&parameters.name, |_| false);
        let (identity, changes) = initial_cluster(&name, &parameters)?;
        let credentials = Credentials::new(identity.clone()).map_err(text)?;
        let record = MemberRecord {
            address: parameters.advertise,
            listen: parameters.listen,
            name: parameters.name.clone(),
            managers: vec![parameters.advertise.to_string()],
        };
        let manager = self.run_manager(&record, &credentials, Start::NewCluster).await?;
        if let Err(error) = commit_initial_state(&manager, changes).await {
            self.stop(RaftLog::Erase).await;
            return Err(error);
        }
        let token = manager.join_token(Role::Worker);
        let worker_token = token.map_err(|status| status.message().to_owned())?.to_string();
        Ok(InitResult { identity, credentials, name, worker_token })
    }

    async fn check(&self, listen: SocketAddr) -> Result<(), String> {
        bind(listen).await.map(drop)
    }

    async fn start(
        &mut self,
        member: &MemberRecord,
        credentials: &Credentials,
        log: RaftLog,
    ) -> Result<(), String> {
        if log == RaftLog::Erase {
            self.erase_log().await?;
        }
        self.run_manager(member, credentials, Start::Resume).await.map(drop)
    }

    async fn stop(&mut self, log: RaftLog) {
        if let Some((scope, manager)) = self.running.take() {
            let is_manager = matches!(*self.local_role.borrow(), LocalRole::Manager(_));
            if is_manager {
                self.local_role.send_replace(LocalRole::None);
            }
            stop(&scope).await;
            manager.stop().await;
        }
        if log == RaftLog::Erase
            && let Err(error) = self.erase_log().await
        {
            tracing::error!(%error, "cannot erase the Raft log");
        }
    }

    fn set_role(&self, role: NonManagerRole) {
        self.local_role.send_replace(match role {
            NonManagerRole::NotMember => LocalRole::None,
            NonManagerRole::Worker { managers } => LocalRole::Worker { managers },
        });
    }

    async fn resign(&self) -> Result<(), String> {
        match &self.running {
            Some((_, manager)) => manager.demote_self().await,
            None => Ok(()),
        }
    }

    async fn hand_over(&self) {
        if let Some((_, manager)) = &self.running {
            manager.transfer_leadership().await;
        }
    }

    fn is_needed(&self) -> Option<String> {
        let (_, manager) = self.running.as_ref()?;
        let voters = manager.raft_node().voters().voters.len();
        Some(if voters > 1 {
            "this node is a manager: demote it first (skep node demote self), or use --force"
                .to_owned()
        } else {
            "this node is the only manager: if it leaves, the whole cluster ends; use --force to \
             leave anyway"
                .to_owned()
        })
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn bind(listen: SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(listen).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => format!(
            "port {} is in use on this machine: another program, or another skep daemon, listens \
             there (`ss -ltnp` shows which); choose another port with --listen-addr",
            listen.port()
        ),
        _ => format!("cannot listen on {listen}: {error}"),
    })
}

async fn stop(scope: &Scope) {
    if let Err(failed) = scope.stop(STOP_GRACE).await {
        tracing::warn!(%failed, "a task did not stop cleanly");
    }
}

/// Signs this manager's expired certificate itself. When all managers were off until their
/// certificates expired, no other manager can renew it. The private key of the certificate
/// authority is in every manager's copy of the state.
async fn renew_own(manager: &Manager, credentials: &Credentials) -> Result<(), String> {
    let mut states = manager.feed().states();
    let has_cluster = states.wait_for(|it| it.cluster().is_some());
    if tokio::time::timeout(OWN_STATE_LIMIT, has_cluster).await.is_err() {
        return Err("this manager's state has no certificate authority yet".to_owned());
    }
    let request = request_certificate().map_err(text)?;
    let before = credentials.current();
    let subject = runtime::identity::member_of(&before.certificate_pem).map_err(text)?;
    let signed = manager.sign(&request.csr_der, subject);
    let certificate_pem = signed.map_err(|status| status.message().to_owned())?;
    let renewed =
        Identity { certificate_pem, key_pem: request.key_pem, ..Identity::clone(&before) };
    credentials.replace(renewed).map_err(text)?;
    tracing::info!("the certificate of this manager had expired: it has issued itself a new one");
    Ok(())
}

async fn commit_initial_state(manager: &Manager, changes: Vec<Change>) -> Result<(), String> {
    let elected =
        tokio::time::timeout(FIRST_ELECTION_LIMIT, manager.raft_node().wait_for_leadership()).await;
    if !matches!(elected, Ok(Some(_))) {
        return Err("the first manager did not become the leader; see its log".to_owned());
    }
    manager.commit(changes).await.map_err(|status| status.message().to_owned())
}

/// The first manager's identity, and the first changes of a new cluster.
fn initial_cluster(
    name: &str,
    parameters: &InitParameters,
) -> Result<(Identity, Vec<Change>), String> {
    let mut ids = IdGen::from_seed(runtime::clock::seed());
    let (cluster, node) = (ids.cluster(), ids.node());
    let now = runtime::clock::wall();
    let authority = ca::make_authority(cluster, now).map_err(text)?;
    let request = request_certificate().map_err(text)?;
    let role = Role::Manager;
    let subject = Subject { node, cluster, role, serial: 0 };
    let identity = Identity {
        node,
        cluster,
        role,
        certificate_pem: ca::sign(&authority, &request.csr_der, subject, now).map_err(text)?,
        key_pem: request.key_pem,
        authority_pem: authority.certificate_pem.clone(),
    };
    let cluster = Cluster {
        id: cluster,
        version: Version::default(),
        created: Stamp::default(),
        authority,
        worker_secret: new_join_secret(),
        manager_secret: new_join_secret(),
        task_history: TASK_HISTORY_DEFAULT,
        secrets_key: Some(new_secrets_key()),
        peer_key: Some(new_peer_key()),
    };
    let name = name.parse::<Name>().map_err(text)?;
    let spec = NodeSpec { availability: parameters.availability, ..NodeSpec::of_role(role) };
    let first = Node::joining(node, name, spec, (parameters.advertise, NodeKind::Full));
    let changes = vec![Change::InitCluster(Box::new(cluster)), Change::AddNode(Box::new(first))];
    Ok((identity, changes))
}
