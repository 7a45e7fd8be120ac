//! Starts and stops the manager of a node. The agent keeps running if the manager fails.

use crate::cluster_port::{self, ClusterPort};
use crate::dashboard_server;
use crate::data_dir::DataDir;
use crate::error::LifecycleError;
use crate::first_manager;
use agent::node::manager_lifecycle::{
    InitParameters, InitResult, ManagerError, ManagerLifecycle, NonManagerRole, RaftLog, Recovery,
};
use agent::node::member::MemberRecord;
use agent::node::{AddressOwner, UnresponsivePeers};
use async_trait::async_trait;
use command_line::DaemonOptions;
use common::IdGen;
use common::cluster::CertificateAuthority;
use common::node::{NodeKind, Role};
use common::secret::Secret;
use manager::features::git::GitPaths;
use manager::features::{backup_files, certificates, demotion, joining};
use manager::grpc::local_role::LocalRole;
use manager::manager::Manager;
use manager::raft;
use manager::raft::log_store::LogStore;
use manager::raft::snapshot_store::SnapshotStore;
use manager::raft::{Parts, RaftId, SnapshotThreshold, Start};
use manager::store::{Store, WriterThread};
use manager_core::state::change::Change;
use manager_core::state::{State, lookup};
use runtime::identity::{Identity, has_expired};
use runtime::lego::Lego;
use runtime::net::discovery;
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
    git_paths: GitPaths,
    lego: Lego,
    local_role: watch::Sender<LocalRole>,
    unresponsive_peers: UnresponsivePeers,
    snapshot_threshold: SnapshotThreshold,
    store: Option<(Store, WriterThread)>,
    running: Option<(Scope, Manager)>,
    /// The address of the manager because of which the log was set aside. An old image of a card
    /// may have no other way to find the cluster.
    outdated_by: Option<String>,
}

impl FullNode {
    pub(crate) fn new(
        options: &DaemonOptions,
        data_dir: DataDir,
        local_role: watch::Sender<LocalRole>,
        unresponsive_peers: UnresponsivePeers,
        snapshot_threshold: SnapshotThreshold,
    ) -> FullNode {
        let git_paths = GitPaths {
            socket: options.socket(),
            on_disk: options.data_dir.join("git-checkout"),
            in_memory: options.run_dir.join("git-keys"),
        };
        // The last daemon may have been killed while it read a repository.
        git_paths.erase_files();

        FullNode {
            data_dir,
            git_paths,
            lego: Lego::in_run_dir(&options.run_dir),
            local_role,
            unresponsive_peers,
            snapshot_threshold,
            store: None,
            running: None,
            outdated_by: None,
        }
    }

    /// Returns the database, which is opened at its first use and stays open until the manager is
    /// stopped.
    fn store(&mut self) -> Result<Store, LifecycleError> {
        if let Some((store, _)) = &self.store {
            return Ok(store.clone());
        }

        let (store, writer) = self.data_dir.open_store()?;
        self.store = Some((store.clone(), writer));
        Ok(store)
    }

    /// Starts the manager and its background tasks, and publishes the new role.
    async fn run_manager(
        &mut self,
        record: &MemberRecord,
        credentials: &Credentials,
        start: Start,
    ) -> Result<Manager, LifecycleError> {
        let listener = bind(record.listen)?;

        let scope = Scope::root("manager");
        let started = Box::pin(self.start_parts(&scope, record, credentials, start)).await;
        if started.is_err() {
            stop(&scope).await;
        }
        let manager = started?;

        let is_expired = has_expired(
            &credentials.current().certificate_pem,
            runtime::clock::wall(),
        );
        if is_expired && let Err(error) = renew_own(&manager, credentials).await {
            tracing::error!(%error, "cannot renew the expired certificate: restart skep");
        }

        let port = ClusterPort {
            scope: scope.clone(),
            credentials: credentials.clone(),
            feed: manager.cluster().feed().clone(),
            local_role: self.local_role.subscribe(),
        };
        port.serve(listener);

        if !record.listen.ip().is_loopback() {
            let answers =
                discovery::answer_queries(credentials.current().cluster, record.listen.port());
            scope.spawn_until_cancelled("discovery", OnFailure::Log, async move {
                if let Err(error) = answers.await {
                    tracing::warn!(%error, "nodes cannot find this manager if its address changes");
                }
            });
        }

        let backups = backup_files::write_daily(
            manager.cluster().feed().clone(),
            self.data_dir.files.backups(),
            self.data_dir.keys.clone(),
        );
        scope.spawn_until_cancelled("daily backups", OnFailure::Log, backups);

        let dashboard = dashboard_server::run(scope.clone(), manager.clone());
        scope.spawn_until_cancelled("dashboard", OnFailure::Log, dashboard);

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
    ) -> Result<Manager, LifecycleError> {
        let parts = Parts {
            id: RaftId::of_store(&self.store()?, credentials.current().node).await?,
            address: record.address,
            log: LogStore::open(self.store()?)?,
            snapshots: SnapshotStore::open(self.store()?)?,
            snapshot_threshold: self.snapshot_threshold,
            credentials: credentials.clone(),
            random: IdGen::from_seed(runtime::clock::seed()),
            unresponsive_peers: self.unresponsive_peers.subscribe(),
        };

        let mut managers = record.managers.clone();
        managers.extend(self.outdated_by.clone());
        let git_paths = self.git_paths.clone();
        Ok(Manager::start(scope, parts, start, managers, git_paths, self.lego.clone()).await?)
    }

    async fn set_store_aside(&mut self) -> Result<(), LifecycleError> {
        self.stop(RaftLog::Keep).await;
        self.data_dir.files.set_store_aside()?;
        Ok(())
    }

    async fn run_first_manager(
        &mut self,
        parameters: &InitParameters,
        identity: Identity,
        start: Start,
        changes: Vec<Change>,
    ) -> Result<InitResult, LifecycleError> {
        let credentials = Credentials::new(identity.clone())?;
        let mut record = MemberRecord {
            address: parameters.advertise,
            address_owner: AddressOwner::of(parameters.advertise),
            listen: parameters.listen,
            name: String::new(),
            membership_version: None,
            milestone: None,
            managers: vec![parameters.advertise.to_string()],
        };

        let manager = self.run_manager(&record, &credentials, start).await?;
        commit_initial_state(&manager, changes).await?;

        record.name = lookup::node_name(&manager.cluster().state(), identity.node);
        let worker_token = joining::token(manager.cluster(), Role::Worker)?.to_string();
        Ok(InitResult {
            credentials,
            record,
            worker_token,
        })
    }

    /// Refuses to overwrite a database that contains services. A manager that has lost only its
    /// identity still has the cluster's state.
    async fn check_store_is_dispensable(&mut self) -> Result<(), LifecycleError> {
        let folder = self.data_dir.files.store_folder();
        if !folder.exists() {
            return Ok(());
        }
        let Ok(store) = self.store() else {
            return Ok(());
        };

        let state = raft::recovery::read_state(store, None)
            .await
            .unwrap_or_default();
        if state.active_services().next().is_none() {
            return Ok(());
        }
        Err(LifecycleError::HasServices { folder })
    }

    /// Returns the state of the backup, or else that of the running manager or of the database.
    async fn state_to_recover(&mut self, recovery: &Recovery) -> Result<State, LifecycleError> {
        let state = match (&recovery.backup, &self.running) {
            (Some(backup), _) => {
                backup_files::decode(backup.reveal()).map_err(LifecycleError::UnreadableBackup)?
            }
            (None, Some((_, manager))) => State::clone(&manager.cluster().state()),
            (None, None) => {
                let read = raft::recovery::read_state(self.store()?, recovery.before_entry);
                read.await
                    .map_err(|error| LifecycleError::RaftStorage(error.into()))?
            }
        };

        if let Some(entry) = recovery.before_entry
            && entry <= state.version()
        {
            return Err(LifecycleError::EntryApplied { entry });
        }
        Ok(state)
    }
}

#[async_trait]
impl ManagerLifecycle for FullNode {
    fn kind(&self) -> NodeKind {
        NodeKind::Full
    }

    async fn init_cluster(
        &mut self,
        parameters: InitParameters,
    ) -> Result<InitResult, ManagerError> {
        self.check(parameters.listen).await?;
        self.check_store_is_dispensable().await?;

        let (identity, changes) = first_manager::new_cluster(&parameters)?;
        self.set_store_aside().await?;
        let started = self.run_first_manager(&parameters, identity, Start::NewCluster, changes);
        Ok(Box::pin(started).await?)
    }

    async fn plan_recovery(&mut self, recovery: &Recovery) -> Result<Vec<String>, ManagerError> {
        let state = self.state_to_recover(recovery).await?;
        let (identity, recovered) = first_manager::recovered_cluster(&state, recovery)?;
        let credentials = Credentials::new(identity)?;

        match raft::recovery::find_quorum(&state, &credentials, recovery.node).await {
            None => Ok(recovered.summary),
            Some(address) => Err(LifecycleError::HasQuorum { address }.into()),
        }
    }

    async fn recover(&mut self, recovery: Recovery) -> Result<InitResult, ManagerError> {
        let parameters = &recovery.parameters;
        self.check(parameters.listen).await?;

        let state = self.state_to_recover(&recovery).await?;
        let (identity, recovered) = first_manager::recovered_cluster(&state, &recovery)?;

        if recovery.backup.is_some() {
            self.set_store_aside().await?;
        }
        let address = parameters.advertise;
        raft::recovery::write_state(self.store()?, &recovered.state, identity.node, address)
            .await
            .map_err(|error| LifecycleError::RaftStorage(error.into()))?;

        let started = self.run_first_manager(parameters, identity, Start::Resume, Vec::new());
        Ok(Box::pin(started).await?)
    }

    async fn failed(&self) -> String {
        let Some((scope, _)) = &self.running else {
            return std::future::pending().await;
        };
        scope.failed().await.to_string()
    }

    async fn check(&self, listen: SocketAddr) -> Result<(), ManagerError> {
        bind(listen)?;
        Ok(())
    }

    async fn start(
        &mut self,
        member: &MemberRecord,
        credentials: &Credentials,
    ) -> Result<(), ManagerError> {
        self.run_manager(member, credentials, Start::Resume).await?;
        Ok(())
    }

    async fn stop(&mut self, mut log: RaftLog) {
        if let Some((scope, manager)) = self.running.take() {
            let is_manager = matches!(*self.local_role.borrow(), LocalRole::Manager(_));
            if is_manager {
                self.local_role.send_replace(LocalRole::None);
            }
            stop(&scope).await;
            manager.stop().await;

            self.outdated_by = manager.cluster().raft_node().outdated_by();
            if self.outdated_by.is_some() && log == RaftLog::Keep {
                log = RaftLog::SetAside;
            }
        }

        // Stop the writer last: the tasks above may write while they stop.
        if let Some((_, writer)) = self.store.take()
            && let Err(error) = writer.stop().await
        {
            tracing::error!(%error, "cannot close the database");
        }

        log.apply_to(&self.data_dir.files);
    }

    fn change_backup_passphrase(
        &self,
        old: Option<&Secret>,
        new: Option<&Secret>,
    ) -> std::io::Result<()> {
        backup_files::change_passphrase(&self.data_dir.files.backups(), old, new)
    }

    fn set_role(&self, role: NonManagerRole) {
        let running = self.running.as_ref();
        let is_outdated =
            running.is_some_and(|(_, it)| it.cluster().raft_node().outdated_by().is_some());

        let role = match role {
            // It is back in a second, and needs nothing from the user.
            NonManagerRole::FailedManager { .. } if is_outdated => LocalRole::Starting,
            NonManagerRole::FailedManager { reason } => LocalRole::FailedManager { reason },
            NonManagerRole::Locked => LocalRole::Locked,
            NonManagerRole::NotMember => LocalRole::None,
            NonManagerRole::Worker { managers } => LocalRole::Worker { managers },
        };
        self.local_role.send_replace(role);
    }

    async fn resign(&self) -> Result<(), ManagerError> {
        let Some((_, manager)) = &self.running else {
            return Ok(());
        };
        demotion::demote_self(manager.cluster()).await?;
        Ok(())
    }

    async fn hand_over(&self) {
        if let Some((_, manager)) = &self.running {
            manager.cluster().transfer_leadership().await;
        }
    }

    fn has_applied_demotion(&self) -> bool {
        let Some((_, manager)) = &self.running else {
            return false;
        };

        let cluster = manager.cluster();
        let state = cluster.state();
        state
            .node(cluster.node())
            .is_some_and(|it| it.spec.role == Role::Worker)
    }

    fn other_voters(&self) -> Option<usize> {
        let (_, manager) = self.running.as_ref()?;
        let cluster = manager.cluster();

        let voters = cluster.raft_node().voters().voters;
        Some(voters.iter().filter(|it| **it != cluster.node()).count())
    }
}

fn bind(address: SocketAddr) -> Result<TcpListener, LifecycleError> {
    cluster_port::listen(address).map_err(|source| match source.kind() {
        std::io::ErrorKind::AddrInUse => LifecycleError::PortInUse {
            port: address.port(),
        },
        _ => LifecycleError::Listen { address, source },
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
async fn renew_own(manager: &Manager, credentials: &Credentials) -> Result<(), LifecycleError> {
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
        return Err(LifecycleError::NoAuthority);
    }

    // The serial number stays the same, so the cluster would not record another key.
    let request = before.request_for_same_key()?;
    let subject = runtime::identity::member_of(&before.certificate_pem)?;
    let certificate_pem =
        certificates::issue(&manager.cluster().state(), &request.csr_der, subject)?;

    let renewed = Identity {
        certificate_pem,
        ..Identity::clone(&before)
    };
    credentials.replace(renewed)?;
    tracing::info!("the certificate of this manager had expired: it has issued itself a new one");
    Ok(())
}

async fn commit_initial_state(
    manager: &Manager,
    changes: Vec<Change>,
) -> Result<(), LifecycleError> {
    let leadership = manager.cluster().raft_node().wait_for_leadership();
    let elected = tokio::time::timeout(FIRST_ELECTION_LIMIT, leadership).await;
    if !matches!(elected, Ok(Some(_))) {
        return Err(LifecycleError::NotElected);
    }

    manager.cluster().commit(changes).await?;
    Ok(())
}
