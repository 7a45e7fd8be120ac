//! Takeovers: a new stack replaces the project of the same name that `docker compose` runs.
//!
//! ```text
//! request --> Preparing --> Stopping --> Starting --> (done, and no longer stored)
//!                 |             |            |
//!                 +-------------+------------+--> GivingBack --> GivenBack
//! ```
//!
//! The services exist from the request on, but their tasks start only in `Starting`. The old
//! containers are stopped then, and start again only when the services are gone. So the application
//! never runs twice. `features::compose_takeovers` decides when the next step is due.

use crate::state::State;
use crate::state::change::Change;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::service::Service;
use common::stack::compose_project::ReplacedContainer;
use common::volume::VolumeName;
use common::{Name, NodeId, Timestamp, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The progress of a new stack that replaces the Docker Compose project of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComposeTakeover {
    pub project: ReplacedProject,
    pub step: TakeoverStep,
    /// When the step has begun, and with which log entry.
    pub since: Timestamp,
    pub version: Version,
}

/// What a takeover must remember of the project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedProject {
    pub node: NodeId,
    pub containers: Vec<ReplacedContainer>,
    /// The data that the tasks continue with.
    pub volumes: BTreeSet<VolumeName>,
    /// The services that have failed their health check under Compose too.
    pub unhealthy: BTreeSet<Name>,
}

/// How far a takeover is, or how far it was undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TakeoverStep {
    /// The node gets the images that it lacks. The old containers still run.
    Preparing,
    /// The node stops the old containers.
    Stopping,
    /// The tasks start, and have to keep running.
    Starting,
    /// The services are being removed. After that, the node starts the old containers again.
    GivingBack {
        reason: String,
        /// Why the node's first attempt has failed. It keeps trying.
        obstacle: Option<String>,
    },
    /// All is as before. This stays until the next deployment, for clients that ask for the result.
    GivenBack { reason: String },
}

/// A change that begins, continues or ends a takeover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TakeoverChange {
    Begin(ReplacedProject),
    /// It is refused unless the takeover still has the version `base`. No step means its end.
    Continue {
        base: Version,
        step: Option<TakeoverStep>,
    },
}

impl ComposeTakeover {
    pub fn is_under_way(&self) -> bool {
        !matches!(self.step, TakeoverStep::GivenBack { .. })
    }

    pub(crate) fn continue_with(&self, stack: &Name, step: Option<TakeoverStep>) -> Change {
        let base = self.version;
        Change::ComposeTakeover {
            stack: stack.clone(),
            change: TakeoverChange::Continue { base, step },
        }
    }
}

impl State {
    pub fn compose_takeover(&self, stack: &Name) -> Option<&ComposeTakeover> {
        self.tables.compose_takeovers.get(stack).map(|it| &**it)
    }

    pub fn takeover_under_way(&self, stack: &Name) -> Option<&ComposeTakeover> {
        self.compose_takeover(stack).filter(|it| it.is_under_way())
    }

    /// Returns the stacks whose takeovers are under way.
    pub fn stacks_taking_over(&self) -> impl Iterator<Item = &Name> {
        let all = self.tables.compose_takeovers.iter();
        all.filter(|(_, it)| it.is_under_way())
            .map(|(stack, _)| stack)
    }

    /// Returns a stack that is taking over one of these volumes. They must stay where they are,
    /// because its old containers may still write to them, or have to run again.
    pub(crate) fn stack_taking_over(&self, volumes: &BTreeSet<VolumeName>) -> Option<&Name> {
        self.stacks_taking_over().find(|stack| {
            let takeover = self.takeover_under_way(stack);
            takeover.is_some_and(|it| !it.project.volumes.is_disjoint(volumes))
        })
    }

    pub(crate) fn takeover_of(&self, service: &Service) -> Option<&ComposeTakeover> {
        self.takeover_under_way(service.spec.stack.as_ref()?)
    }

    pub(super) fn change_takeover(&mut self, stack: &Name, change: &TakeoverChange) -> Outcome {
        let (project, step) = match (change, self.takeover_under_way(stack)) {
            (TakeoverChange::Begin(project), None) => (project, Some(TakeoverStep::Preparing)),
            (TakeoverChange::Continue { base, step }, Some(known)) if known.version == *base => {
                (&known.project, step.clone())
            }
            _ => return Err(Conflict::Outdated),
        };

        let next = step.map(|step| ComposeTakeover {
            project: project.clone(),
            step,
            since: self.clock().at,
            version: self.version(),
        });

        let all = &mut self.tables.compose_takeovers;
        match next {
            Some(takeover) => all.insert(stack.clone(), Arc::new(takeover)),
            None => all.remove(stack),
        };
        Ok(Event::DeploymentChanged)
    }
}
