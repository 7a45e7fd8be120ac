//! What the worker caches about one task: its assignment, its container and its last report.
//!
//! Events, listings and the results of operations all describe the container, and they arrive in
//! any order. So none of them may undo what a newer one has shown.

use super::Action;
use crate::container::{
    ContainerEvent, ContainerEventKind, ContainerId, Exit, ImageRequest, ListedContainer,
    Operation, OperationFailure, Outcome, Phase,
};
use crate::health::{Health, Probe};
use crate::readiness::WATCH_CHANGES_MAX;
use crate::reports::TaskReport;
use crate::task_machine::{
    ContainerStatus, EndReason, ImageStatus, OperationKind, TaskGoal, may_run_soon,
};
use common::TaskId;
use common::container::ContainerSpec;
use common::network::ListeningPorts;
use common::task::assignment::Assignment;
use common::task::{DesiredState, Failure, Observation, TaskState};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The engine reserves a name when it begins to create a container, and lists the container only
/// when it has finished. With a listing every 5 s, this many conflicts take ten minutes. Then the
/// name belongs to a container of another program.
const NAME_CONFLICTS_MAX: u8 = 120;

#[derive(Debug, Clone, Default)]
pub(super) struct Entry {
    pub(super) task: TaskId,
    pub(super) assignment: Option<Arc<Assignment>>,
    pub(super) container: ContainerStatus,
    /// The cached state may be wrong until the next listing.
    pub(super) is_uncertain: bool,
    /// The state changed after the current listing began, so that the listing may be outdated.
    pub(super) has_changed: bool,
    /// The engine has refused an operation, which is repeated after the next listing.
    pub(super) awaits_listing: bool,
    /// Why the last creation or start was put off.
    put_off: Option<String>,
    image: ImageStatus,
    /// The volumes of the image that the assignment has lacked at the last creation.
    image_volumes: BTreeSet<String>,
    /// This operation is in progress.
    pub(super) busy: Option<OperationKind>,
    /// This reason is reported once the container has stopped.
    stop_reason: EndReason,
    /// This is the last report to the managers.
    pub(super) observed: Option<Observation>,
    /// How often the engine has reported that the container's name is in use.
    name_conflicts: u8,
    /// The probe with this number is in progress.
    probing: Option<u64>,
    /// So many probes have begun.
    probes: u64,
    port: PortCheck,
    /// What the last wait for the port has found, unless the task listens.
    port_remark: Option<String>,
    watch: PortWatch,

    /// The container was started again by [`Entry::restart`].
    pub(super) is_restarted: bool,
    /// While a restart is in progress, this is how the container had ended.
    end_before_restart: Option<EndReason>,
    /// The engine's event about the restart has not arrived. Its answer can overtake the events.
    pub(super) awaits_restart_event: bool,
    pub(super) restart_failure: Option<OperationFailure>,
}

/// Where the running task listens. See [`crate::readiness`].
#[derive(Debug, Clone, Default)]
struct PortWatch {
    ports: Option<ListeningPorts>,
    changes: u8,
    /// A watch has begun since the last change.
    has_begun: bool,
}

/// The progress of the wait for the task to listen. See [`crate::readiness`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum PortCheck {
    #[default]
    Due,
    Running,
    Done,
}

impl Entry {
    pub(super) fn new(task: TaskId, is_uncertain: bool) -> Entry {
        Entry {
            task,
            is_uncertain,
            ..Entry::default()
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.observed
            .as_ref()
            .is_some_and(|it| it.state.is_terminal())
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.container, ContainerStatus::Running(..))
    }

    pub(super) fn is_starting(&self) -> bool {
        matches!(self.container, ContainerStatus::Starting(_))
    }

    pub(super) fn may_run(&self) -> bool {
        self.is_running() || self.is_starting() || may_run_soon(self.busy) || !self.has_ended()
    }

    /// A container with an uncertain state may be running.
    pub(super) fn may_run_in(&self, id: &ContainerId) -> bool {
        let is_starting = self.is_starting() || self.busy == Some(OperationKind::Start);
        self.container.id() == Some(id) && (self.is_running() || is_starting || self.is_uncertain)
    }

    /// Whether a restart has been requested, and has neither succeeded nor certainly failed.
    fn is_restarting(&self) -> bool {
        self.is_starting() && self.end_before_restart.is_some()
    }

    /// Whether the container was created and nothing is in progress.
    pub(super) fn waits_for_start(&self) -> bool {
        let is_created = matches!(self.container, ContainerStatus::Created(_));
        (is_created || self.is_starting()) && self.busy.is_none()
    }

    /// The volumes of the image that the managers must record before the container is created.
    fn unrecorded_volumes(&self) -> BTreeSet<String> {
        match &self.assignment {
            Some(assignment) => assignment.unrecorded_volumes(&self.image_volumes),
            None => BTreeSet::new(),
        }
    }

    /// With the pull policy `always`, a local image counts as missing until it was pulled again.
    pub(super) fn image(&self) -> ImageStatus {
        let always_pulls = self
            .container_spec()
            .is_some_and(ContainerSpec::always_pulls);

        if always_pulls && self.image == ImageStatus::Untried {
            ImageStatus::Missing
        } else {
            self.image
        }
    }

    fn container_spec(&self) -> Option<&ContainerSpec> {
        self.assignment.as_ref().map(|it| &it.spec.container)
    }

    /// Records a newer state and returns a report if it changed. A task never goes back to an
    /// earlier state.
    pub(super) fn advance(&mut self, mut observation: Observation) -> Option<Action> {
        // The managers have no use for reports about tasks that they have not assigned.
        self.assignment.as_ref()?;

        if let Some(reason) = &self.put_off
            && observation.state <= TaskState::Starting
        {
            if matches!(
                self.container,
                ContainerStatus::Created(_) | ContainerStatus::Starting(_)
            ) {
                observation.state = TaskState::Starting;
                observation.message.clone_from(reason);
            } else if self.container == ContainerStatus::None {
                observation.state = TaskState::Preparing;
                observation.message.clone_from(reason);
                observation.image_volumes = self.unrecorded_volumes();
            }
        }

        if let Some(before) = &self.observed
            && !supersedes(&observation, before)
        {
            return None;
        }

        self.observed = Some(observation.clone());
        Some(Action::Report(TaskReport {
            task: self.task,
            observation,
        }))
    }

    /// Returns the reason of a stop in progress if the agent itself has decided on it.
    pub(super) fn own_stop_reason(&self, goal: TaskGoal) -> Option<EndReason> {
        let is_stopping = self.busy == Some(OperationKind::Stop) && self.is_running();
        let is_own_decision =
            self.stop_reason != EndReason::Stopped && goal == Some(DesiredState::Running);

        if is_stopping && is_own_decision {
            Some(self.stop_reason.clone())
        } else {
            None
        }
    }

    /// Reports a message without changing the state.
    pub(super) fn report_message(&mut self, message: String) -> Option<Action> {
        let (state, failure) = match &self.observed {
            Some(last) => (last.state, last.failure.clone()),
            None => (TaskState::Accepted, None),
        };

        self.advance(Observation {
            message,
            failure,
            ..Observation::of(state)
        })
    }

    /// Marks the operation as in progress. `end` is the end reason if it is a stop.
    pub(super) fn begin(&mut self, kind: OperationKind, end: EndReason) -> Option<Operation> {
        let assignment = self.assignment.as_ref();
        let id = self.container.id().cloned();
        debug_assert!(
            kind != OperationKind::Start
                || matches!(
                    self.container,
                    ContainerStatus::Created(_) | ContainerStatus::Starting(_)
                ),
            "only a restart starts a container twice"
        );

        let operation = match kind {
            OperationKind::Pull => {
                let container = &assignment?.spec.container;
                Operation::Pull(ImageRequest {
                    image: container.image.clone(),
                    platform: container.platform.clone(),
                    is_update: container.always_pulls(),
                    share: container.missing_image_source()?,
                })
            }
            OperationKind::Create if !self.unrecorded_volumes().is_empty() => return None,
            OperationKind::Create => Operation::Create(Arc::clone(assignment?)),
            OperationKind::Start if self.is_restarting() => Operation::Restart(id?),
            OperationKind::Start => Operation::Start(id?),
            OperationKind::Stop if end == EndReason::LeaseExpired => Operation::StopQuickly(id?),
            OperationKind::Stop => Operation::Stop(id?),
            OperationKind::Remove => Operation::Remove(id?),
        };

        if kind == OperationKind::Stop {
            self.stop_reason = end;
        }
        self.busy = Some(kind);
        self.has_changed = true;

        Some(operation)
    }

    /// Begins to start the ended container again, and forgets all about its previous run.
    pub(super) fn restart(&mut self) -> Option<Action> {
        let (ContainerStatus::Ended(id, end), None) = (self.container.clone(), self.busy) else {
            return None;
        };

        let mut assignment = self.assignment.clone()?;
        debug_assert!(
            assignment.desired == DesiredState::Running
                && !assignment.spec.at_most_one
                && !assignment.is_job,
            "only a task that should run, and that needs no leader for it, is restarted"
        );

        // It gets connections only when it listens again.
        Arc::make_mut(&mut assignment).was_running = false;

        *self = Entry {
            assignment: Some(assignment),
            container: ContainerStatus::Starting(id.clone()),
            busy: Some(OperationKind::Start),
            has_changed: true,
            probes: self.probes,
            is_restarted: true,
            end_before_restart: Some(end),
            awaits_restart_event: true,
            ..Entry::new(self.task, false)
        };
        Some(Action::Begin {
            task: self.task,
            operation: Operation::Restart(id),
        })
    }

    pub(super) fn stop_as_sidecar(&mut self) -> Option<Action> {
        if self.busy.is_some() || !self.is_running() {
            return None;
        }

        let operation = self.begin(OperationKind::Stop, EndReason::NetworkOwnerEnded)?;
        Some(Action::Begin {
            task: self.task,
            operation,
        })
    }

    pub(super) fn serves_after_restart(&self) -> bool {
        let is_ready = self
            .observed
            .as_ref()
            .is_some_and(|it| it.state == TaskState::Running);
        self.is_restarted && is_ready && self.is_running() && self.busy.is_none()
    }

    /// Applies a listing, unless newer information arrived since it began.
    pub(super) fn listed(&mut self, listed_container: Option<ListedContainer>, interrupted: bool) {
        self.awaits_listing = false;
        if self.busy.is_some() || self.has_changed {
            return;
        }
        self.is_uncertain = false;

        let Some(ListedContainer { id, phase, .. }) = listed_container else {
            if self.container.id().is_some() {
                self.container = ContainerStatus::Gone;
            }
            return;
        };

        // The engine has finished a creation that had no answer.
        if self.container == ContainerStatus::None {
            self.put_off = None;
        }

        // A listing has only the exit code, so it must not replace the reason of an end.
        let has_reason = matches!(&self.container, ContainerStatus::Ended(it, _) if *it == id);
        self.container = match phase {
            // The engine may still carry out a start that has had no answer.
            Phase::Created if self.is_starting() => ContainerStatus::Starting(id),
            Phase::Exited(_) if self.is_restarting() => ContainerStatus::Starting(id),
            Phase::Created => ContainerStatus::Created(id),
            Phase::Starting => ContainerStatus::Starting(id),
            Phase::Running(health) => self.running(id, health),
            Phase::KilledByWatchdog => ContainerStatus::Ended(id, EndReason::LeaseExpired),
            Phase::Exited(_) if has_reason => return,
            Phase::Exited(exit) => ContainerStatus::Ended(id, self.end_reason(exit, interrupted)),
        };
    }

    /// Applies an event. `interrupted` is set after a restart of the engine, which reports late
    /// which containers stopped with it.
    pub(super) fn handle_event(&mut self, event: ContainerEvent, interrupted: bool) {
        use ContainerEventKind::{Checked, Died, KilledByWatchdog, Removed, Started};

        let ContainerEvent { id, kind, .. } = event;
        let is_other_container = self.container.id().is_some_and(|own| *own != id);
        if is_other_container {
            return;
        }

        if matches!(kind, Started(_)) {
            self.awaits_restart_event = false;
        }

        self.container = match (&self.container, kind) {
            // The create request is still in progress: the next step detects the removal.
            (ContainerStatus::None, Removed) => return,
            // These events are late. The ID of a removed container is never used again.
            (ContainerStatus::Gone, _)
            | (ContainerStatus::Ended(..), Died(_) | KilledByWatchdog | Checked(_)) => return,
            // The event of a start precedes that of its end, so this end is of the previous run.
            (_, Died(_)) if self.is_restarting() || self.awaits_restart_event => return,
            (_, Removed) => ContainerStatus::Gone,
            (_, Started(health) | Checked(health)) => self.running(id, health),
            (_, KilledByWatchdog) => ContainerStatus::Ended(id, EndReason::LeaseExpired),
            (_, Died(_)) if self.busy == Some(OperationKind::Stop) => {
                ContainerStatus::Ended(id, self.stop_reason.clone())
            }
            (_, Died(exit)) => ContainerStatus::Ended(id, self.end_reason(exit, interrupted)),
        };

        self.has_changed = true;
        self.is_uncertain = false;
    }

    /// Returns why a container has exited while no stop was in progress.
    fn end_reason(&self, exit: Exit, interrupted: bool) -> EndReason {
        if self.stop_reason != EndReason::Stopped {
            // The agent's own stop has finished after it was given up. Even with the exit code 0,
            // the task has failed.
            self.stop_reason.clone()
        } else if interrupted {
            EndReason::MachineRestarted
        } else {
            EndReason::Exited(exit)
        }
    }

    /// Applies the result of the operation in progress.
    pub(super) fn finished(&mut self, outcome: Outcome) -> Option<Action> {
        let operation = operation_of(&outcome);
        if self.busy != Some(operation) {
            return None;
        }

        self.busy = None;
        self.has_changed = true;
        self.put_off = None;

        // After a restart that has certainly failed, the task has ended as it had before.
        if !outcome.is_unanswered_launch()
            && let Some(end) = self.end_before_restart.take()
            && let Outcome::Started(Err(failure)) = &outcome
            && let ContainerStatus::Starting(id) = &self.container
        {
            self.container = ContainerStatus::Ended(id.clone(), end);
            self.restart_failure = Some(failure.clone());
            return None;
        }

        match outcome {
            Outcome::Pulled(Err(failure))
            | Outcome::Created(Err(failure))
            | Outcome::Started(Err(failure))
            | Outcome::Stopped(Err(failure))
            | Outcome::Removed(Err(failure)) => return self.failed(failure, operation),
            Outcome::Pulled(Ok(())) => {
                self.image = ImageStatus::Pulled;
                return None;
            }
            // An event may already have shown a later status.
            Outcome::Created(Ok(id)) => {
                if self.container == ContainerStatus::None {
                    self.container = ContainerStatus::Created(id);
                }
            }
            // The container may have stopped before the engine's answer arrived.
            Outcome::Started(Ok(health)) => {
                if let ContainerStatus::Created(id) | ContainerStatus::Starting(id) =
                    &self.container
                {
                    self.container = ContainerStatus::Running(id.clone(), health);
                }
            }
            Outcome::Stopped(Ok(())) => {
                if let ContainerStatus::Running(id, _) = &self.container {
                    self.container = ContainerStatus::Ended(id.clone(), self.stop_reason.clone());
                }
            }
            Outcome::Removed(Ok(())) => self.container = ContainerStatus::Gone,
        }

        self.is_uncertain = false;
        None
    }

    /// Returns the status of a running container. It keeps the output of the agent's last probe,
    /// because the engine only has that of its own checks.
    fn running(&self, id: ContainerId, mut health: Health) -> ContainerStatus {
        if let ContainerStatus::Running(_, Health::Starting(before)) = &self.container
            && let Health::Starting(startup) = &mut health
            && startup.output.is_empty()
        {
            startup.output.clone_from(&before.output);
        }

        ContainerStatus::Running(id, health)
    }

    /// Starts the next probe of a starting container. After the first success there are no more
    /// probes, even if the engine still reports `starting` until its own next check.
    pub(super) fn begin_probe(&mut self) -> Option<Probe> {
        let ContainerStatus::Running(id, Health::Starting(startup)) = &self.container else {
            return None;
        };

        let was_running = self
            .observed
            .as_ref()
            .is_some_and(|it| it.state >= TaskState::Running);
        if self.probing.is_some() || was_running {
            return None;
        }

        let check = self.container_spec()?.health.as_ref();
        let after = startup.probe_after(check)?;

        self.probes += 1;
        self.probing = Some(self.probes);

        Some(Probe {
            task: self.task,
            id: id.clone(),
            number: self.probes,
            after,
        })
    }

    /// Corrects the state of a running task that has no health check and can get connections.
    pub(super) fn check_port(&mut self, observation: &mut Observation) -> Option<Action> {
        let ContainerStatus::Running(id, Health::Unchecked) = &self.container else {
            return None;
        };

        let assignment = self.assignment.as_ref()?;
        let is_reachable = !assignment.target_ports.is_empty() || !assignment.addresses.is_empty();
        if assignment.was_running || assignment.is_job || !is_reachable {
            return None;
        }

        observation.message = self.port_remark.clone().unwrap_or_default();
        if self.port == PortCheck::Done {
            return None;
        }

        // The task counts as starting until it listens.
        observation.state = TaskState::Starting;
        if self.port == PortCheck::Running {
            return None;
        }

        self.port = PortCheck::Running;
        Some(Action::WaitForPort {
            task: self.task,
            id: id.clone(),
        })
    }

    pub(super) fn port_checked(&mut self, remark: Option<String>, must_listen: bool) {
        match remark {
            Some(remark) if must_listen => {
                self.port = PortCheck::Due;
                self.port_remark = Some(format!("{remark}; the other tasks get the connections"));
            }
            remark => {
                self.port = PortCheck::Done;
                self.port_remark = remark;
            }
        }
    }

    /// Adds the ports on which the task listens. Later tasks of its service wait for them.
    pub(super) fn watch_ports(&mut self, observation: &mut Observation) -> Option<Action> {
        let ContainerStatus::Running(id, Health::Unchecked) = &self.container else {
            return None;
        };

        let assignment = self.assignment.as_ref()?;
        let is_serving =
            observation.state == TaskState::Running && assignment.desired == DesiredState::Running;
        // Without an address of its own, the task may share its sockets with the node.
        if !is_serving || assignment.addresses.is_empty() {
            return None;
        }

        observation.listening_ports.clone_from(&self.watch.ports);
        if self.watch.has_begun || self.watch.changes >= WATCH_CHANGES_MAX {
            return None;
        }

        self.watch.has_begun = true;
        Some(Action::WatchPorts {
            task: self.task,
            id: id.clone(),
            known: self.watch.ports.clone(),
        })
    }

    pub(super) fn ports_watched(&mut self, ports: Option<ListeningPorts>) {
        if ports == self.watch.ports {
            return;
        }

        self.watch = PortWatch {
            ports,
            changes: self.watch.changes.saturating_add(1),
            has_begun: false,
        };
    }

    /// A task runs only once, even if its container was lost while the agent was not running.
    pub(super) fn detect_lost_container(&mut self) {
        let was_running = self.assignment.as_ref().is_some_and(|it| it.was_running);
        if was_running && self.container == ContainerStatus::None && self.busy.is_none() {
            self.container = ContainerStatus::Gone;
        }
    }

    /// Applies the result of a probe. A failed probe has no effect, and the next one follows.
    pub(super) fn probed(&mut self, number: u64, found: Result<Health, OperationFailure>) {
        if self.probing != Some(number) {
            return;
        }

        self.probing = None;
        if let ContainerStatus::Running(id, Health::Starting(_)) = &self.container
            && let Ok(health) = found
        {
            self.container = self.running(id.clone(), health);
            self.has_changed = true;
        }
    }

    /// Handles the failures after which the task can go on. All others end in [`Entry::refused`].
    fn failed(&mut self, failure: OperationFailure, operation: OperationKind) -> Option<Action> {
        match failure {
            // The engine was not called. A task without a lease starts with the next one.
            OperationFailure::NoLease | OperationFailure::Withdrawn => return None,
            OperationFailure::NetworksPending { detail } => return self.report_message(detail),
            OperationFailure::OtherContainer { .. } | OperationFailure::DiskNotMounted { .. } => {
                self.put_off = Some(failure.to_string());
                self.awaits_listing = true;
                return Some(Action::ListLater);
            }
            OperationFailure::UnrecordedVolumes { ref paths } => {
                self.put_off = Some(failure.to_string());
                self.image_volumes.clone_from(paths);
                return None;
            }
            OperationFailure::NoSuchContainer => {
                self.container = ContainerStatus::Gone;
                return None;
            }
            OperationFailure::ImageMissing if self.may_get_image() => {
                self.image = ImageStatus::Missing;
                return None;
            }
            OperationFailure::NameTaken if self.name_conflicts < NAME_CONFLICTS_MAX => {
                return Some(self.await_earlier_creation());
            }
            OperationFailure::AlreadyExited | OperationFailure::EngineUnreachable { .. } => {
                // The engine may have started the container, or may still do that.
                if operation == OperationKind::Start
                    && let ContainerStatus::Created(id) = &self.container
                {
                    self.container = ContainerStatus::Starting(id.clone());
                }

                let is_launch = !matches!(operation, OperationKind::Stop | OperationKind::Remove);
                if is_launch && failure != OperationFailure::AlreadyExited {
                    self.put_off = Some(failure.to_string());
                }
                self.is_uncertain = true;
                return Some(Action::List);
            }
            OperationFailure::ImageMissing
            | OperationFailure::NoSuchImage { .. }
            | OperationFailure::RegistryUnreachable { .. }
            | OperationFailure::ImageCopyFailed { .. }
            | OperationFailure::BindSourceMissing { .. }
            | OperationFailure::NameTaken
            | OperationFailure::Refused { .. } => {}
        }

        self.refused(failure, operation)
    }

    /// Whether a pull or a copy of the image is allowed, and was not tried yet.
    fn may_get_image(&self) -> bool {
        let has_source = self
            .container_spec()
            .is_none_or(|it| it.missing_image_source().is_some());
        has_source && self.image == ImageStatus::Untried
    }

    /// A task is a single attempt, so a failed pull, creation or start ends it. A stop or a removal
    /// is repeated later.
    fn refused(&mut self, failure: OperationFailure, operation: OperationKind) -> Option<Action> {
        let state = match operation {
            OperationKind::Stop | OperationKind::Remove => {
                self.awaits_listing = true;
                return Some(Action::ListLater);
            }
            OperationKind::Start if matches!(failure, OperationFailure::Refused { .. }) => {
                TaskState::Failed
            }
            OperationKind::Pull | OperationKind::Create | OperationKind::Start => {
                TaskState::Rejected
            }
        };

        // A task that should stop anyway has not failed.
        let assignment = self.assignment.as_ref()?;
        let is_desired = matches!(
            assignment.desired,
            DesiredState::Ready | DesiredState::Running
        );
        if !is_desired {
            return None;
        }

        let failure = reason(failure, assignment);
        self.advance(Observation::failed(state, failure))
    }

    /// The name contains the task's ID, so an earlier attempt has taken it. A listing finds its
    /// container: at once, or when the engine has finished creating it.
    fn await_earlier_creation(&mut self) -> Action {
        self.name_conflicts += 1;
        self.is_uncertain = true;

        if self.name_conflicts == 1 {
            Action::List
        } else {
            Action::ListLater
        }
    }
}

/// Whether an observation has a later state than the one before, or new details about the same one.
fn supersedes(new: &Observation, before: &Observation) -> bool {
    if before.state.is_terminal() {
        return false;
    }
    if new.state != before.state {
        return new.state > before.state;
    }

    let has_new_message = !new.message.is_empty() && new.message != before.message;
    let has_new_ports =
        new.listening_ports.is_some() && new.listening_ports != before.listening_ports;
    let has_new_volumes = !new.image_volumes.is_subset(&before.image_volumes);
    let has_new_health = new.failure.is_some() != before.failure.is_some();
    has_new_message || has_new_ports || has_new_volumes || has_new_health
}

fn operation_of(outcome: &Outcome) -> OperationKind {
    match outcome {
        Outcome::Pulled(_) => OperationKind::Pull,
        Outcome::Created(_) => OperationKind::Create,
        Outcome::Started(_) => OperationKind::Start,
        Outcome::Stopped(_) => OperationKind::Stop,
        Outcome::Removed(_) => OperationKind::Remove,
    }
}

/// Converts an engine failure into the task failure that users see.
fn reason(failure: OperationFailure, assignment: &Assignment) -> Failure {
    let container = &assignment.spec.container;
    let image = container.image.as_given().to_owned();

    match failure {
        OperationFailure::ImageMissing => {
            let detail = match container.missing_image_source() {
                None => "not on this node, and both `--pull` and `--image-share` are `never`",
                Some(_) => "the engine does not have the image although the pull succeeded",
            };
            Failure::NoSuchImage {
                image,
                detail: detail.to_owned(),
            }
        }
        OperationFailure::NoSuchImage { detail } => Failure::NoSuchImage { image, detail },
        OperationFailure::RegistryUnreachable { detail } => Failure::RegistryUnreachable {
            image,
            detail,
            tries: 0,
        },
        OperationFailure::ImageCopyFailed { detail } => Failure::ImageCopyFailed {
            image,
            detail,
            tries: 0,
        },
        OperationFailure::BindSourceMissing { path } => Failure::BindSourceMissing { path },
        OperationFailure::Refused { .. }
        | OperationFailure::EngineUnreachable { .. }
        | OperationFailure::NameTaken
        | OperationFailure::AlreadyExited
        | OperationFailure::NoLease
        | OperationFailure::Withdrawn
        | OperationFailure::NetworksPending { .. }
        | OperationFailure::OtherContainer { .. }
        | OperationFailure::UnrecordedVolumes { .. }
        | OperationFailure::DiskNotMounted { .. }
        | OperationFailure::NoSuchContainer => Failure::EngineRefused {
            detail: failure.to_string(),
        },
    }
}
