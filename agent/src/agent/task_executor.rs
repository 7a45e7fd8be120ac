//! Carries out the worker's actions: operations and probes of containers, with the configs and the
//! lease that they need.

use crate::agent::configs::ConfigStore;
use crate::agent::operations::{Job, Operations};
use crate::agent::subsystems::Subsystems;
use crate::agent::wiring::Wiring;
use crate::docker_sockets::TaskSockets;
use crate::engine::host;
use crate::engine::watch::NodeReport;
use crate::engine::{ContainerEngine, NetworkAttachment};
use crate::waiting::{Running, sleep_until};
use crate::watchdog::{LeaseGuard, WatchdogHandle};
use agent_core::container::{
    ContainerEvent, ContainerEventKind, ContainerId, Operation, OperationFailure,
};
use agent_core::foreign_data::mount_sources;
use agent_core::readiness::PortWait;
use agent_core::start_check::StartCheck;
use agent_core::worker::{Input, Worker};
use agent_core::{health::Probe, leased_state};
use common::service::placeholder::PlaceholderContext;
use common::volume::writers::data_paths;
use common::{TaskId, network::ListeningPorts};
use std::sync::Arc;
use tokio::{sync::watch, time::Instant};

pub(super) struct TaskExecutor {
    containers: Arc<dyn ContainerEngine>,
    operations: Operations,
    /// At most one probe per task, because the worker starts no more. It also delivers the failures
    /// of operations that have not begun.
    probes: Running<Input>,
    pub(super) configs: ConfigStore,
    /// A fake engine has no sockets.
    docker_sockets: Option<TaskSockets>,
    pub(super) watchdog: WatchdogHandle,
    node_report: watch::Receiver<Option<NodeReport>>,
}

impl TaskExecutor {
    pub(super) fn new(
        wiring: &Wiring<'_>,
        containers: &Arc<dyn ContainerEngine>,
        subsystems: Option<&Subsystems>,
    ) -> TaskExecutor {
        let Wiring {
            scope,
            config,
            engine,
            ..
        } = wiring;
        let run_dir = &config.run_dir;

        let engine_socket = subsystems.map(|it| it.docker.socket().to_owned());
        let report = wiring.channels.network.clone();
        let docker_sockets = subsystems
            .map(|it| TaskSockets::open(scope, &it.docker, run_dir, &config.socket, report));

        TaskExecutor {
            watchdog: WatchdogHandle::open(run_dir, config.node, engine_socket),
            operations: Operations::new(
                Arc::clone(containers),
                subsystems.map(Subsystems::for_operations),
                wiring.networks.clone(),
                config.owner(),
                &config.data_dir,
                engine.slow_operations.clone(),
            ),
            containers: Arc::clone(containers),
            probes: Running::default(),
            configs: ConfigStore::open(run_dir),
            docker_sockets,
            node_report: engine.node_report.clone(),
        }
    }

    /// Queues an operation for the task.
    ///
    /// The values for placeholders are known before the first assignment: managers send the node's
    /// name first, and they assign nothing without the node report.
    pub(super) fn begin(
        &mut self,
        worker: &Worker,
        node_name: String,
        task: TaskId,
        mut operation: Operation,
    ) {
        // A restarted container mounts the same sockets and files, which went with its end.
        let assignment = worker.assignment(task);
        let is_restart = matches!(operation, Operation::Restart(_));
        let mut restarted = assignment.filter(|_| is_restart).cloned();
        let mut launched = match &mut operation {
            Operation::Create(created) => Some(created),
            _ => restarted.as_mut(),
        };
        let config_mounts = launched.as_ref().and_then(|it| self.configs.mounts_for(it));

        if let Some(assignment) = &mut launched
            && let Some(sockets) = &mut self.docker_sockets
            && let Err(error) = sockets.provide(assignment)
        {
            let detail = format!("cannot create its Docker socket: {error}");
            let outcome = operation.failed(OperationFailure::Refused { detail });
            return self
                .probes
                .push(async move { Input::Finished { task, outcome } });
        }

        let platform = self
            .node_report
            .borrow()
            .as_ref()
            .map(|it| it.description.platform.clone());
        let placeholder_context = PlaceholderContext {
            node_name,
            platform: platform.unwrap_or_default(),
        };

        let expanded = assignment.and_then(|it| it.expand_placeholders(&placeholder_context).ok());
        let mut start_check = None;
        if let (Operation::Start(_) | Operation::Restart(_), Some(expanded)) =
            (&operation, &expanded)
        {
            start_check = StartCheck::of(expanded, worker.assignments());
        }

        let sockets = self.docker_sockets.as_ref().zip(expanded.as_ref());
        let read_only_check =
            sockets.and_then(|(sockets, it)| sockets.read_only_check(&it.spec.container));

        let job = Job {
            task,
            restarted,
            config_mounts,
            guard: self.guard(worker, task, &operation),
            operation,
            placeholder_context,
            start_check,
            read_only_check,
            mount_sources: expanded
                .as_ref()
                .map(|it| mount_sources(&it.spec.container))
                .unwrap_or_default(),
            data_paths: expanded.map(|it| data_paths(&it.spec)).unwrap_or_default(),
            is_one_off: assignment.is_some_and(|it| it.is_one_off()),
            stop_grace: assignment.map(|it| it.spec.container.stop_grace),
            addresses: assignment
                .map(|it| it.addresses.clone())
                .unwrap_or_default(),
            node_networks: assignment
                .map(|it| NetworkAttachment::to_node_networks(&it.spec))
                .unwrap_or_default(),
        };
        self.operations.begin(job);
    }

    /// Returns the results of the waiting launches that the assignments have made needless.
    pub(super) fn withdraw_launches(&mut self, worker: &Worker) -> Vec<Input> {
        self.operations
            .withdraw_launches(|task| worker.is_desired(task))
    }

    /// Tasks with a lease need a guard to start, and to stop before the lease expires.
    fn guard(
        &mut self,
        worker: &Worker,
        task: TaskId,
        operation: &Operation,
    ) -> Option<LeaseGuard> {
        let (Operation::Start(id) | Operation::Restart(id) | Operation::StopQuickly(id)) =
            operation
        else {
            return None;
        };
        let length = worker.assignment(task)?.lease_length()?;
        Some(self.watchdog.guard(id, length))
    }

    pub(super) fn probe(&mut self, probe: Probe) {
        let Probe {
            task,
            id,
            number,
            after,
        } = probe;

        let containers = Arc::clone(&self.containers);
        self.probes.push(async move {
            tokio::time::sleep(after).await;
            let found = containers.probe(&id).await;
            Input::Probed {
                task,
                number,
                found,
            }
        });
    }

    pub(super) fn wait_for_port(&mut self, task: TaskId, id: ContainerId, wait: PortWait) {
        let PortWait {
            published,
            of_other_tasks,
            must_listen,
        } = wait;

        let containers = Arc::clone(&self.containers);
        self.probes.push(async move {
            let remark = containers
                .wait_for_port(&id, &published, of_other_tasks)
                .await;
            Input::PortChecked {
                task,
                remark,
                must_listen,
            }
        });
    }

    pub(super) fn watch_ports(
        &mut self,
        task: TaskId,
        id: ContainerId,
        known: Option<ListeningPorts>,
    ) {
        let containers = Arc::clone(&self.containers);
        self.probes.push(async move {
            let changed = containers.wait_for_other_ports(&id, known.as_ref()).await;
            Input::PortsWatched {
                task,
                ports: changed.or(known),
            }
        });
    }

    /// Waits for the next results. Returns an empty list when the lease allows less than before.
    pub(super) async fn next(&mut self, worker: &Worker) -> Vec<Input> {
        let status_change = self
            .watchdog
            .leases
            .next_status_change_in(worker, host::boot_time());

        tokio::select! {
            results = self.operations.next() => results,
            probed = self.probes.next() => vec![probed],
            () = sleep_until(status_change.map(|it| Instant::now() + it)) => Vec::new(),
        }
    }

    /// Corrects what the engine reports about containers that the watchdog has killed. The result
    /// contains one input more if the watchdog has prevented a start.
    pub(super) fn correct(&self, worker: &Worker, input: Input) -> Vec<Input> {
        let state_of = |id: &ContainerId| self.watchdog.state_of(id);
        match input {
            Input::Container(event) => {
                let corrected = leased_state::correct_event(state_of(&event.id), event);
                vec![Input::Container(corrected)]
            }
            Input::Listed(listed) => {
                let corrected = listed
                    .into_iter()
                    .map(|it| leased_state::correct_listed(state_of(&it.id), it))
                    .collect();
                vec![Input::Listed(corrected)]
            }
            Input::Finished { task, ref outcome } => {
                let Some(id) = worker.container(task) else {
                    return vec![input];
                };
                if !leased_state::was_start_prevented(state_of(id), outcome) {
                    return vec![input];
                }

                let id = id.clone();
                let kind = ContainerEventKind::KilledByWatchdog;
                vec![Input::Container(ContainerEvent { task, id, kind }), input]
            }
            Input::Assignments(_)
            | Input::Leases(_)
            | Input::ListingBegun
            | Input::EngineLost
            | Input::Restart(_)
            | Input::NetworkOwnerEnded(_)
            | Input::Progress { .. }
            | Input::PortChecked { .. }
            | Input::PortsWatched { .. }
            | Input::Probed { .. } => vec![input],
        }
    }

    /// Releases what belongs to containers that cannot run any more.
    pub(super) fn retain(&mut self, worker: &Worker) {
        self.watchdog.retain(worker);
        self.configs.retain(|task| worker.may_run(task));
        if let Some(sockets) = &mut self.docker_sockets {
            sockets.retain(|task| worker.may_run(task));
        }
    }
}
