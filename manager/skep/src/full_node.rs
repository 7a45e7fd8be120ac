//! Starts and stops the manager of a node. The agent keeps running if the manager fails.

use crate::cluster_port::{self, ClusterPort};
use crate::data_dir::DataDir;
use crate::first_manager;
use agent::node::UnresponsivePeers;
use agent::node::manager_lifecycle::{
    InitParameters, InitResult, ManagerLifecycle, NonManagerRole, RaftLog, Recovery,
};
use agent::node::member::MemberRecord;
use common::IdGen;
use common::cluster::CertificateAuthority;
use common::node::{NodeKind, Role};
use common::secret::Secret;
use manager::features::{backups, certificates, demotion, joining};
use manager::grpc::local_role::LocalRole;
use manager::manager::Manager;
use manager::raft;
use manager::raft::log_store::LogStore;
use manager::raft::snapshot_store::SnapshotStore;
use manager::raft::{Parts, Start};
use manager_core::state::change::Change;
use manager_core::state::{State, lookup};
use runtime::identity::{Identity, has_expired, request_certificate};
use runtime::net::discovery;
use runtime::store::{Store, WriterThread};
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

const STOP_GRACE: Duration = Duration::from_secs(5);
/// How long to wait until committed entries on the local disk are applied. This needs no other
/// manager.
const OWN_STATE_LIMIT: Duration = Duration::from_secs(20);
const FIRST_ELECTION_LIMIT: Duration = Duration::from_secs(20);

/// The manager part of a node. `skep-agent` does not have it.
#[derive(Debug)]
pub(crate) struct FullNode {
    data_dir: DataDir,
    local_role: watch::Sender<LocalRole>,
    unresponsive_peers: UnresponsivePeers,
    store: Option<(Store, WriterThread)>,
    running: Option<(Scope, Manager)>,
}

impl FullNode {
    pub(crate) fn new(
        data_dir: DataDir,
        local_role: watch::Sender<LocalRole>,
        unresponsive_peers: UnresponsivePeers,
    ) -> FullNode {
        FullNode {
            data_dir,
            local_role,
            unresponsive_peers,
            store: None,
            running: None,
        }
    }

    /// The database stays open until the manager is stopped.
    fn store(&mut self) -> Result<Store, String> {
        let open = self
            .store
            .take()
            .map_or_else(|| self.data_dir.open_store(), Ok)
            .map_err(text)?;
        Ok(self.store.insert(open).0.clone())
    }

    async fn run_manager(
        &mut self,
        record: &MemberRecord,
        credentials: &Credentials,
        start: Start,
    ) -> Result<Manager, String> {
        let listener = bind(record.listen)?;
        let scope = Scope::root("manager");
        let started = self.start_parts(&scope, record, credentials, start).await;
        if started.is_err() {
            stop(&scope).await;
        }
        let manager = started?;
        if has_expired(
            &credentials.current().certificate_pem,
            runtime::clock::wall(),
        ) && let Err(error) = renew_own(&manager, credentials).await
        {
            tracing::error!(%error, "cannot renew the expired certificate: restart skep");
        }
        let port = ClusterPort {
            scope: scope.clone(),
            credentials: credentials.clone(),
            feed: manager.cluster().feed().clone(),
            local_role: self.local_role.subscribe(),
        };
        if let Err(error) = port.start(listener) {
            stop(&scope).await;
            manager.stop().await;
            return Err(text(error));
        }
        if !record.listen.ip().is_loopback() {
            let answers =
                discovery::answer_queries(credentials.current().cluster, record.listen.port());
            scope.spawn_until_cancelled("discovery", OnFailure::Log, async move {
                if let Err(error) = answers.await {
                    tracing::warn!(%error, "nodes cannot find this manager if its address changes");
                }
            });
        }
        let backups = backups::write_daily(
            manager.cluster().feed().clone(),
            self.data_dir.backups(),
            self.data_dir.keys.clone(),
        );
        scope.spawn_until_cancelled("daily backups", OnFailure::Log, backups);
        self.local_role.send_replace(manager.local_role());
        self.running = Some((scope, manager.clone()));
        Ok(manager)
    }

    async fn start_parts(
        &mut self,
        scope: &Scope,
        record: &MemberRecord,
        credentials: &Credentials,
        start: Start,
    ) -> Result<Manager, String> {
        let parts = Parts {
            node: credentials.current().node,
            address: record.address,
            log: LogStore::open(self.store()?).map_err(text)?,
            snapshots: SnapshotStore::open(self.store()?).map_err(text)?,
            credentials: credentials.clone(),
            random: IdGen::from_seed(runtime::clock::seed()),
            unresponsive_peers: self.unresponsive_peers.subscribe(),
        };
        Manager::start(scope, parts, start, record.managers.clone())
            .await
            .map_err(text)
    }

    async fn erase_store(&mut self) -> Result<(), String> {
        self.stop(RaftLog::Keep).await;
        self.data_dir.erase_store().map_err(text)
    }

    async fn run_first_manager(
        &mut self,
        parameters: &InitParameters,
        identity: Identity,
        start: Start,
        changes: Vec<Change>,
    ) -> Result<InitResult, String> {
        let credentials = Credentials::new(identity.clone()).map_err(text)?;
        let mut record = MemberRecord {
            address: parameters.advertise,
            listen: parameters.listen,
            name: String::new(),
            managers: vec![parameters.advertise.to_string()],
        };
        let manager = self.run_manager(&record, &credentials, start).await?;
        commit_initial_state(&manager, changes).await?;
        record.name = lookup::node_name(&manager.cluster().state(), identity.node);
        let token = joining::token(manager.cluster(), Role::Worker);
        let worker_token = token.map_err(text)?.to_string();
        Ok(InitResult {
            credentials,
            record,
            worker_token,
        })
    }

    /// A manager that has lost only its identity still has the cluster's state.
    async fn check_store_is_dispensable(&mut self) -> Result<(), String> {
        let folder = self.data_dir.store_folder();
        let Some(Ok(store)) = folder.exists().then(|| self.store()) else {
            return Ok(());
        };
        let state = raft::recovery::read_state(store, None)
            .await
            .unwrap_or_default();
        if state.active_services().next().is_none() {
            return Ok(());
        }
        Err(format!(
            "this machine still has the services of a cluster: `skep init --force-new-cluster` \
             continues with them. To discard them, stop skep and delete {}",
            folder.display()
        ))
    }

    async fn state_to_recover(&mut self, recovery: &Recovery) -> Result<State, String> {
        let state = match (&recovery.backup, &self.running) {
            (Some(backup), _) => {
                backups::decode(backup.reveal()).map_err(|it| format!("the backup is {it}"))?
            }
            (None, Some((_, manager))) => State::clone(&manager.cluster().state()),
            (None, None) => {
                let read = raft::recovery::read_state(self.store()?, recovery.before_entry);
                read.await.map_err(text)?
            }
        };

        if let Some(entry) = recovery.before_entry.filter(|it| *it <= state.version()) {
            return Err(format!(
                "this manager has applied entry {entry} without an error: take the number from the \
                 error of `skep status`, or use `skep restore` to go back to an earlier state"
            ));
        }
        Ok(state)
    }
}

impl ManagerLifecycle for FullNode {
    type Error = String;

    fn kind(&self) -> NodeKind {
        NodeKind::Full
    }

    async fn init_cluster(&mut self, parameters: InitParameters) -> Result<InitResult, String> {
        self.check(parameters.listen).await?;
        self.check_store_is_dispensable().await?;
        let (identity, changes) = first_manager::new_cluster(&parameters)?;
        self.erase_store().await?;
        self.run_first_manager(&parameters, identity, Start::NewCluster, changes)
            .await
    }

    async fn plan_recovery(&mut self, recovery: &Recovery) -> Result<Vec<String>, String> {
        let state = self.state_to_recover(recovery).await?;
        let (identity, recovered) = first_manager::recovered_cluster(&state, recovery)?;
        let credentials = Credentials::new(identity).map_err(text)?;
        match raft::recovery::find_quorum(&state, &credentials, recovery.node).await {
            None => Ok(recovered.summary),
            Some(address) => Err(format!(
                "the manager at {address} has a leader, and would continue as a second cluster: \
                 use `skep rejoin` instead, or stop the other managers"
            )),
        }
    }

    async fn recover(&mut self, recovery: Recovery) -> Result<InitResult, String> {
        let parameters = &recovery.parameters;
        self.check(parameters.listen).await?;
        let state = self.state_to_recover(&recovery).await?;
        let (identity, recovered) = first_manager::recovered_cluster(&state, &recovery)?;
        if recovery.backup.is_some() {
            self.erase_store().await?;
        }
        let voter = (identity.node, parameters.advertise);
        raft::recovery::write_state(self.store()?, &recovered.state, voter)
            .await
            .map_err(text)?;
        self.run_first_manager(parameters, identity, Start::Resume, Vec::new())
            .await
    }

    async fn failed(&self) -> String {
        let Some((scope, _)) = &self.running else {
            return std::future::pending().await;
        };
        scope.failed().await.to_string()
    }

    async fn check(&self, listen: SocketAddr) -> Result<(), String> {
        bind(listen).map(drop)
    }

    async fn start(
        &mut self,
        member: &MemberRecord,
        credentials: &Credentials,
    ) -> Result<(), String> {
        self.run_manager(member, credentials, Start::Resume)
            .await
            .map(drop)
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
        // Stop the writer last: the tasks above may write while they stop.
        if let Some((_, writer)) = self.store.take()
            && let Err(error) = writer.stop().await
        {
            tracing::error!(%error, "cannot close the database");
        }
        let erased = match log {
            RaftLog::Keep => Ok(()),
            RaftLog::Replace => self.data_dir.erase_store(),
            RaftLog::Erase => self.data_dir.erase(),
        };
        if let Err(error) = erased {
            tracing::error!(%error, "cannot erase the Raft log");
        }
    }

    fn change_backup_passphrase(
        &self,
        old: Option<&Secret>,
        new: Option<&Secret>,
    ) -> std::io::Result<()> {
        backups::change_passphrase(&self.data_dir.backups(), old, new)
    }

    fn set_role(&self, role: NonManagerRole) {
        self.local_role.send_replace(match role {
            NonManagerRole::FailedManager { reason } => LocalRole::FailedManager { reason },
            NonManagerRole::Locked => LocalRole::Locked,
            NonManagerRole::NotMember => LocalRole::None,
            NonManagerRole::Worker { managers } => LocalRole::Worker { managers },
        });
    }

    async fn resign(&self) -> Result<(), String> {
        match &self.running {
            Some((_, manager)) => demotion::demote_self(manager.cluster()).await.map_err(text),
            None => Ok(()),
        }
    }

    async fn hand_over(&self) {
        if let Some((_, manager)) = &self.running {
            manager.cluster().transfer_leadership().await;
        }
    }

    fn is_needed(&self) -> Option<String> {
        let (_, manager) = self.running.as_ref()?;
        let voters = manager.cluster().raft_node().voters().voters.len();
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

pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn bind(listen: SocketAddr) -> Result<TcpListener, String> {
    cluster_port::listen(listen).map_err(|error| match error.kind() {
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
    let mut states = manager.cluster().feed().states();
    let before = credentials.current();
    // An earlier state may have an authority that was replaced since.
    let is_trusted = |it: &CertificateAuthority| before.authority_pem.contains(&it.certificate_pem);
    let has_cluster =
        states.wait_for(|it| it.cluster().is_some_and(|it| is_trusted(&it.authority)));
    if tokio::time::timeout(OWN_STATE_LIMIT, has_cluster)
        .await
        .is_err()
    {
        return Err("this manager's state has no certificate authority yet".to_owned());
    }
    let request = request_certificate().map_err(text)?;
    let subject = runtime::identity::member_of(&before.certificate_pem).map_err(text)?;
    let certificate_pem =
        certificates::issue(&manager.cluster().state(), &request.csr_der, subject).map_err(text)?;
    let renewed = Identity {
        certificate_pem,
        key_pem: request.key_pem,
        ..Identity::clone(&before)
    };
    credentials.replace(renewed).map_err(text)?;
    tracing::info!("the certificate of this manager had expired: it has issued itself a new one");
    Ok(())
}

async fn commit_initial_state(manager: &Manager, changes: Vec<Change>) -> Result<(), String> {
    let elected = tokio::time::timeout(
        FIRST_ELECTION_LIMIT,
        manager.cluster().raft_node().wait_for_leadership(),
    )
    .await;
    if !matches!(elected, Ok(Some(_))) {
        return Err("the first manager did not become the leader; see its log".to_owned());
    }
    manager.cluster().commit(changes).await.map_err(text)
}
