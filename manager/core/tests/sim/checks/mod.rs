//! The rules of the simulation. The checks use only the committed state, the messages that the
//! simulation has delivered, and the containers of the simulated engines.

pub(crate) mod alerts;
pub(crate) mod autoscaling;
pub(crate) mod commit;
pub(crate) mod data;
pub(crate) mod end;
pub(crate) mod failover;
pub(crate) mod order;
pub(crate) mod plan;
pub(crate) mod schedules;
pub(crate) mod update;
pub(crate) mod work;

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    // After every commit.
    InvariantsHold,
    StatesOnlyAdvance,
    NoRunningTaskRemoved,
    ManagersAgree,
    ManagersCanApply,
    RunsOnce,
    // When a leader proposes a batch.
    OneProposal,
    NoOldState,
    StampsIncrease,
    ChangesAccepted,
    NoStrandedTasks,
    ValidPlacement,
    PlacedWithVolume,
    OneImagePull,
    NoFalseDown,
    OutageWaits,
    SafeRebalancing,
    StackOnOneNode,
    UpdateParallelism,
    ReplacementReady,
    StopFirst,
    JobConcurrency,
    StartOrder,
    RemovalOrder,
    // When an agent acts.
    ListBeforeCreate,
    MatchingSpec,
    StartedOnce,
    EndedTasksStopped,
    StopsOnlyUnneeded,
    AcknowledgedIsCommitted,
    CompleteAssignmentsFirst,
    MembersAreNotRemoved,
    OneContainer,
    AtMostOne,
    StartsWithItsData,
    OneWriter,
    KeepsWrites,
    StatusIsTrue,
    RemediesWork,
    // After the faults and the time for recovery.
    HasLeader,
    Replicas,
    UpToDate,
    RunningTasksRun,
    NoLeftovers,
    RemovalsFinished,
    AllAcknowledged,
    Rebalanced,
    ScaledByLoad,
    AlertsMatch,
    IdleIsQuiet,
}

impl Rule {
    fn as_str(self) -> &'static str {
        match self {
            Rule::InvariantsHold => "the invariants of the state hold",
            Rule::StatesOnlyAdvance => "states of tasks only advance",
            Rule::NoRunningTaskRemoved => "no running task is removed from the state",
            Rule::ManagersAgree => "all managers have the same state",
            Rule::ManagersCanApply => "the version of each manager supports all changes",
            Rule::OneProposal => "one proposal at a time",
            Rule::NoOldState => "no plan on a state before the leader's own last commit",
            Rule::StampsIncrease => "the stamps of a leader only increase",
            Rule::ChangesAccepted => "the state accepts all changes of a plan",
            Rule::NoStrandedTasks => "no task stays on a node that it must leave",
            Rule::ValidPlacement => "a task is placed only where it may run and fits",
            Rule::PlacedWithVolume => "a task is placed where its volume is",
            Rule::OneImagePull => "only one task tries to pull an image on a node",
            Rule::NoFalseDown => "no node with recent contact counts as down",
            Rule::OutageWaits => "no task is replaced early in a network outage, and no job",
            Rule::StackOnOneNode => "a single replica ends up with the data of its stack",
            Rule::SafeRebalancing => "stateless tasks move one at a time, and start first",
            Rule::RunsOnce => "each scheduled time runs once, alone, and to its end",
            Rule::Rebalanced => "stateless services are spread evenly",
            Rule::ScaledByLoad => "the number of replicas matches the load",
            Rule::StatusIsTrue => "the status names what is wrong, and nothing else",
            Rule::RemediesWork => "each remedy is accepted, helps, and names what it loses",
            Rule::AlertsMatch => "exactly the nodes that are down have an alert",
            Rule::UpdateParallelism => "an update respects its parallelism",
            Rule::ReplacementReady => "no task is stopped before its replacement is ready",
            Rule::StopFirst => "with stop-first a new task starts after the old one has ended",
            Rule::JobConcurrency => "a job respects its maximum of concurrent tasks",
            Rule::StartOrder => "a service starts after its dependencies",
            Rule::RemovalOrder => "a service is removed before its dependencies",
            Rule::ListBeforeCreate => "an agent lists its containers before it creates one",
            Rule::MatchingSpec => "a container has the image of its task",
            Rule::StartedOnce => "a task is started once",
            Rule::EndedTasksStopped => "a task that was reported as ended does not run",
            Rule::StopsOnlyUnneeded => "an agent stops only tasks that should not run",
            Rule::AcknowledgedIsCommitted => "acknowledged reports are in the state",
            Rule::CompleteAssignmentsFirst => "a session starts with the complete assignments",
            Rule::MembersAreNotRemoved => "a member is not asked to leave",
            Rule::AtMostOne => "at-most-one tasks never run twice",
            Rule::StartsWithItsData => "a task starts only where its data is",
            Rule::KeepsWrites => "each confirmed write is in use or in a listed copy",
            Rule::OneWriter => "data has one writer at a time",
            Rule::OneContainer => "a task has one container",
            Rule::HasLeader => "there is a leader",
            Rule::UpToDate => "all tasks match the current spec",
            Rule::Replicas => "every service has the desired tasks",
            Rule::RunningTasksRun => "tasks in state running are running",
            Rule::NoLeftovers => "there are no other containers",
            Rule::RemovalsFinished => "all removals are finished",
            Rule::AllAcknowledged => "all reports were acknowledged",
            Rule::IdleIsQuiet => "an idle cluster writes nothing",
        }
    }
}

#[derive(Clone)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.rule.as_str(), self.detail)
    }
}
