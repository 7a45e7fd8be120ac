//! Keeps the node's tasks running while it has no leader. [`agent_core::offline`] decides when a
//! container starts again. This module gives it the time, the disk and the other nodes.

mod store;
mod task_list;

pub use store::Tasks;
pub(crate) use store::erase;

use crate::agent::configs::ConfigStore;
use crate::agent::session::{Refusal, RefusalCause};
use crate::agent::wiring::Wiring;
use crate::engine::host;
use crate::membership::Membership;
use crate::network::Networks;
use crate::transfer::Peers;
use crate::waiting::{Running, send_if_new, sleep_until};
use agent_core::offline::OfflineRestarts;
use agent_core::worker::{Input, Worker};
use common::Version;
use common::network::map::NetworkMap;
use common::task::assignment::{Assignment, AssignmentSet, SlotTask};
use proto::v1;
use runtime::supervisor::OnFailure;
use std::time::Duration;
use store::{Autolock, FromLeader, Snapshot, Store};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::service::Routes;

const POLL_EVERY: Duration = Duration::from_millis(500);
const ASK_EVERY: Duration = Duration::from_secs(3);

pub(super) struct Offline {
    restarts: OfflineRestarts,
    store: Store,
    /// What should be on the disk. The other nodes get its tasks when they ask.
    snapshot: watch::Sender<Snapshot>,
    /// Whether a leader has sent assignments since the agent has started.
    has_assignments: bool,
    /// Whether the network map in use is the one from the disk.
    uses_stored_map: bool,

    networks: Networks,
    peers: Peers,
    answers: Running<Vec<SlotTask>>,
    /// So many questions were sent. In a large cluster, each round continues with the next nodes.
    question_count: usize,
    ask_at: Instant,

    /// It is `None` while there is a leader, so that an idle node does not wake up.
    poll_at: Option<Instant>,
    /// Why a manager has refused this node since its last session.
    refusal: Option<String>,
    status: watch::Sender<Option<v1::OfflineStatus>>,
}

#[derive(Debug)]
pub(super) enum OfflineEvent {
    PollDue,
    TasksOfOtherNode(Vec<SlotTask>),
}

impl Offline {
    pub(super) fn start(wiring: &Wiring<'_>, peers: &Peers) -> Offline {
        let Wiring {
            scope,
            config,
            networks,
            channels,
            ..
        } = *wiring;

        let store = Store::new(config);
        let tasks = store.load_tasks();
        let restarts = OfflineRestarts::new(tasks.assignments.clone(), host::boot_time());

        let snapshot = watch::Sender::new(Snapshot {
            tasks,
            from_leader: None,
            lease_version: Version::default(),
        });
        let primary = channels.primary.clone();
        let save = store
            .clone()
            .save_changes(snapshot.subscribe(), networks.watch_map(), primary);
        scope.spawn_until_cancelled("offline store", OnFailure::Log, save);

        Offline {
            restarts,
            store,
            snapshot,
            has_assignments: false,
            uses_stored_map: false,
            networks: networks.clone(),
            peers: peers.clone(),
            answers: Running::default(),
            question_count: 0,
            ask_at: Instant::now(),
            poll_at: Some(Instant::now() + POLL_EVERY),
            refusal: None,
            status: channels.offline.clone(),
        }
    }

    /// Adds the service that lists this node's tasks to those of the transfer server.
    pub(super) fn add_routes(&self, routes: Routes) -> Routes {
        routes.add_service(task_list::service(
            self.peers.clone(),
            self.snapshot.subscribe(),
        ))
    }

    pub(super) fn stored_node_name(&self) -> String {
        self.snapshot.borrow().tasks.node_name.clone()
    }

    /// Returns the assignments that stop tasks, if the refusal calls for that.
    pub(super) fn refused(&mut self, worker: &Worker, refusal: Refusal) -> Option<AssignmentSet> {
        if refusal.cause == RefusalCause::Disowned {
            return self.disown(worker, refusal.reason);
        }

        self.refusal.get_or_insert(refusal.reason);
        None
    }

    pub(super) fn leader_answered(&mut self) {
        self.restarts.leader_answered();
        self.refusal = None;
        self.poll_at = None;
        self.answers = Running::default();

        self.status.send_replace(None);
        self.networks.set_offline(false);
    }

    /// Undoes what was started from the disk, because another card is this node. Returns the
    /// assignments that stop these tasks.
    fn disown(&mut self, worker: &Worker, reason: String) -> Option<AssignmentSet> {
        self.leader_answered();
        self.status.send_replace(Some(v1::OfflineStatus {
            refusal: Some(reason),
            is_disowned: true,
            ..v1::OfflineStatus::default()
        }));

        // A leader has accepted this card before, so its tasks are not from the disk.
        if self.has_assignments {
            return None;
        }

        if std::mem::take(&mut self.uses_stored_map) {
            self.networks.update_map(NetworkMap::default().complete());
        }
        Some(AssignmentSet::Changes {
            put: self.restarts.give_up_all(worker),
            remove: Vec::new(),
        })
    }

    pub(super) fn session_lost(&mut self) {
        self.restarts.session_lost(host::boot_time());
        self.poll_at = Some(Instant::now() + POLL_EVERY);
    }

    /// Call [`Offline::save`] afterwards.
    pub(super) fn assign(&mut self, set: &AssignmentSet) {
        self.restarts.assign(set);
        self.has_assignments = true;
    }

    /// Has the tasks written to the disk, with what they need, if any of that has changed.
    pub(super) fn save(&self, membership: &Membership, configs: &ConfigStore) {
        let mut snapshot = self.snapshot.borrow().clone();
        snapshot.tasks.assignments = self.restarts.tasks().cloned().collect();

        if self.has_assignments && membership.is_from_manager() {
            snapshot.tasks.node_name.clone_from(&membership.node_name);
            snapshot.from_leader = Some(FromLeader {
                autolock: Autolock::of(membership),
                configs: configs.delivered(),
            });
        }
        send_if_new(&self.snapshot, snapshot);
    }

    /// Confirms the data leases to the leader, once the tasks are on the disk. Until then, a reboot
    /// could start them without a lease.
    pub(super) fn confirm_leases(&self, version: Version) {
        self.snapshot
            .send_if_modified(|it| std::mem::replace(&mut it.lease_version, version) != version);
    }

    pub(super) async fn next(&mut self) -> OfflineEvent {
        tokio::select! {
            tasks = self.answers.next() => OfflineEvent::TasksOfOtherNode(tasks),
            () = sleep_until(self.poll_at) => OfflineEvent::PollDue,
        }
    }

    /// Returns the assignments that stop the tasks which the other node has replaced.
    pub(super) fn give_way(&mut self, of_other_node: &[SlotTask]) -> Option<AssignmentSet> {
        let put = self.restarts.give_way(of_other_node);
        for assignment in &put {
            let task = assignment.container_name();
            tracing::warn!(%task, "giving up a task, because another node has replaced it");
        }

        let remove = Vec::new();
        (!put.is_empty()).then_some(AssignmentSet::Changes { put, remove })
    }

    /// Returns the inputs for the worker that are due.
    pub(super) fn poll(&mut self, worker: &Worker, configs: &mut ConfigStore) -> Vec<Input> {
        self.poll_at = Some(Instant::now() + POLL_EVERY);

        let now = host::boot_time();
        let Some(offline_for) = self.restarts.offline_for(now) else {
            return Vec::new();
        };

        let inputs = self.restarts.poll(worker, now);

        let was_offline = self.status.borrow().is_some();
        if !was_offline {
            self.go_offline(worker, configs);
        }
        if self.restarts.must_ask_others(now) && self.ask_at <= Instant::now() {
            self.ask_others();
        }

        self.status.send_replace(Some(v1::OfflineStatus {
            duration_millis: common::time::millis(offline_for),
            refusal: self.refusal.clone(),
            is_disowned: false,
            tasks: self
                .restarts
                .tasks()
                .map(|it| self.describe(worker, it))
                .collect(),
        }));
        inputs
    }

    /// Loads the stored configs and map. A node that finds a leader in time gets newer ones.
    fn go_offline(&mut self, worker: &Worker, configs: &mut ConfigStore) {
        tracing::warn!("no leader answers, so this node keeps its tasks running by itself");
        self.networks.set_offline(true);

        if !self.has_assignments {
            configs.update(self.store.load_configs(self.restarts.tasks()));
        }

        if self.networks.read_map(|it| it.peers.is_empty())
            && let Some(map) = self.store.load_network()
        {
            self.networks.update_map(map.complete());
            self.uses_stored_map = true;

            // The map still lists them as serving, as they were before the reboot.
            let tasks = self.restarts.tasks().map(|it| it.task);
            self.networks
                .tasks_ended(tasks.filter(|it| worker.has_exited(*it)));
        }
    }

    fn ask_others(&mut self) {
        self.ask_at = Instant::now() + ASK_EVERY;

        let own = self.peers.credentials().current().node;
        let mut nodes: Vec<_> = self
            .networks
            .read_map(|it| it.peers.keys().copied().collect());
        nodes.retain(|it| *it != own);

        for _ in 0..nodes.len().min(task_list::NODES_AT_ONCE_MAX) {
            let node = nodes[self.question_count % nodes.len()];
            self.question_count += 1;
            self.answers.push(task_list::ask(self.peers.clone(), node));
        }
    }

    fn describe(&self, worker: &Worker, assignment: &Assignment) -> v1::OfflineTask {
        let task = assignment.task;

        let state = if !worker.is_listed() {
            "unknown: Docker Engine does not answer".to_owned()
        } else if worker.is_running(task) {
            "running".to_owned()
        } else if let Some(obstacle) = self.restarts.obstacle(worker, assignment) {
            format!("stopped: {obstacle}")
        } else if let Some(failure) = worker.restart_failure(task) {
            format!("cannot restart: {failure}")
        } else {
            "restarting".to_owned()
        };

        v1::OfflineTask {
            container: assignment.container_name(),
            state,
        }
    }
}
