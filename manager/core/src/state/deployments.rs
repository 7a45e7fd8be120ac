//! The latest deployment of each stack, stored so that any leader can continue it.
//!
//! A deployment with migrations (`x-before-update`) has two steps: the migrations run as jobs, and
//! then the services are rolled out. A deployment without migrations begins at the second step,
//! unless it must wait for a restore point.
//!
//! `requests::stacks` plans the steps, and `features::deployments` decides when the next is due.

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::network::NetworkSpec;
use common::service::{Service, ServicePhase, ServiceSpec};
use common::stack::{ComposeFile, ServiceRevision};
use common::task::DesiredState;
use common::volume::VolumeName;
use common::{Name, NodeId, ServiceId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The latest deployment of a stack. It is stored, so that any leader can continue it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// Counts the deployments of the stack, including those that have failed.
    pub number: u32,
    /// The user that has requested it. The leader commits the later steps in this name.
    pub author: String,
    /// The jobs of its migrations. They are removed when the rollout has converged.
    pub jobs: Vec<ServiceId>,
    pub step: DeploymentStep,
}

/// How far a deployment is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentStep {
    /// The restore point is saved, and then the jobs run. The existing services are unchanged. The
    /// stack accepts no other deployment in this step.
    Migration(Box<PendingRollout>),
    /// The services have their new specs, and the planner replaces their tasks.
    Rollout(Vec<ServiceRevision>),
    /// The rollout will never begin.
    Stopped(StopReason),
    /// The stack is stopped, and gets the data of a restore point. A rollout follows.
    DataRollback(DataRollback),
}

/// A rollback that also returns a stack's volumes to a restore point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataRollback {
    /// The version of the stack that starts afterwards.
    pub stack_version: u32,
    pub volumes: BTreeSet<VolumeName>,
    /// The restores give the volumes this epoch.
    pub epoch: u64,
}

/// What the leader deploys once all migrations have succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRollout {
    /// The images have the digests with which the migrations run. The configs and secrets exist
    /// already, and these specs keep them from being removed as unused.
    pub services: Vec<ServiceSpec>,
    pub networks: Vec<NetworkSpec>,
    pub prune: bool,
    pub is_partial: bool,
    /// The node that has the files to which relative paths refer.
    pub node: Option<NodeId>,
    /// Whether the user has accepted risks to data.
    pub is_confirmed: bool,
    pub file: ComposeFile,
}

/// Why a deployment has ended before its rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StopReason {
    #[error("the deployment was cancelled")]
    Cancelled,
    #[error("a user removed the migration's job")]
    JobRemoved,
    /// The text is the status of the job.
    #[error("{0}")]
    MigrationFailed(String),
    /// The cluster has changed during the migration. The text says what stands in the way.
    #[error("the migration has succeeded, but the rollout is no longer possible: {0}")]
    RolloutRefused(String),
    #[error("the stack stays stopped, because its data may fit neither version: {0}")]
    DataRollbackFailed(String),
}

/// A change that starts a deployment, or ends its migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentChange {
    /// Replaces the previous deployment, unless that one still migrates.
    Start {
        jobs: Vec<ServiceId>,
        step: DeploymentStep,
    },
    /// Ends the migration. The same batch has the changes of the services.
    RollOut(Vec<ServiceRevision>),
    /// Ends the migration without a rollout.
    Stop {
        reason: StopReason,
        /// The jobs that the same batch removes. The change is refused if one has started since.
        unstarted_jobs: Vec<ServiceId>,
    },
}

impl Deployment {
    /// Returns the rollout that waits for the migrations, as long as they run.
    pub fn pending_rollout(&self) -> Option<&PendingRollout> {
        match &self.step {
            DeploymentStep::Migration(rollout) => Some(rollout),
            DeploymentStep::Rollout(_)
            | DeploymentStep::Stopped(_)
            | DeploymentStep::DataRollback(_) => None,
        }
    }

    /// Whether it is at a step that no other deployment may replace.
    pub fn awaits_rollout(&self) -> bool {
        matches!(
            self.step,
            DeploymentStep::Migration(_) | DeploymentStep::DataRollback(_)
        )
    }

    pub fn is_migrating(&self) -> bool {
        self.pending_rollout().is_some()
    }
}

impl State {
    /// Returns the latest deployment of a stack.
    pub fn deployment(&self, stack: &Name) -> Option<&Arc<Deployment>> {
        self.tables.deployments.get(stack)
    }

    pub fn deployments(&self) -> impl Iterator<Item = (&Name, &Arc<Deployment>)> {
        self.tables
            .deployments
            .iter()
            .map(|(stack, it)| (stack, it))
    }

    /// Returns the jobs of a deployment that have not been removed.
    pub fn jobs_of(&self, deployment: &Deployment) -> Vec<&Arc<Service>> {
        deployment
            .jobs
            .iter()
            .filter_map(|job| self.service(*job))
            .filter(|job| job.phase == ServicePhase::Active)
            .collect()
    }

    /// Whether a node has got the permission to start a task of the job. A task that waits for its
    /// dependencies is only prepared.
    pub fn has_job_started(&self, job: ServiceId) -> bool {
        self.tasks_of(job)
            .any(|task| task.placement.node().is_some() && task.desired != DesiredState::Ready)
    }

    /// Returns the specs of all services that wait for a migration.
    pub(super) fn pending_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        self.deployments()
            .filter_map(|(_, deployment)| deployment.pending_rollout())
            .flat_map(|rollout| &rollout.services)
    }

    /// Applies a change to the deployment with this `number`.
    ///
    /// Each change is refused unless the stack is still at the step for which it was planned. So
    /// two deployments cannot interleave, and two leaders cannot both begin the rollout.
    pub(super) fn change_deployment(
        &mut self,
        stack: &Name,
        number: u32,
        change: &DeploymentChange,
        author: &str,
    ) -> Outcome {
        match change {
            DeploymentChange::Start { jobs, step } => {
                if let Some(previous) = self.deployment(stack)
                    && (previous.awaits_rollout() || previous.number.wrapping_add(1) != number)
                {
                    return Err(Conflict::Outdated);
                }

                if self.takeover_under_way(stack).is_some() {
                    return Err(Conflict::Outdated);
                }
                self.tables.compose_takeovers.remove(stack);
                self.override_commit(stack);

                let deployment = Deployment {
                    number,
                    author: author.to_owned(),
                    jobs: jobs.clone(),
                    step: step.clone(),
                };
                self.tables
                    .deployments
                    .insert(stack.clone(), Arc::new(deployment));
                // A deployment that only removes services may have removed the last one.
                self.forget_removed_stack(stack);
            }
            DeploymentChange::RollOut(revisions) => {
                let step = self.deployment(stack).map(|it| &it.step);
                if matches!(step, Some(DeploymentStep::DataRollback(_))) {
                    self.prevent_automatic_rollbacks(revisions)?;
                }
                self.end_migration(stack, number, DeploymentStep::Rollout(revisions.clone()))?;
            }
            DeploymentChange::Stop {
                reason,
                unstarted_jobs,
            } => {
                if unstarted_jobs.iter().any(|job| self.has_job_started(*job)) {
                    return Err(Conflict::Outdated);
                }
                self.end_migration(stack, number, DeploymentStep::Stopped(reason.clone()))?;
                self.drop_unsaved_point(stack);
            }
        }
        Ok(Event::DeploymentChanged)
    }

    /// If the old version fails, the new one must not return and migrate the restored data.
    fn prevent_automatic_rollbacks(
        &mut self,
        revisions: &[ServiceRevision],
    ) -> Result<(), Conflict> {
        for revision in revisions {
            let mut service = self.active_service(revision.service, None)?;
            if let Some(update) = &mut service.update {
                update.base = None;
                self.put_service(Arc::new(service));
            }
        }
        Ok(())
    }

    fn end_migration(
        &mut self,
        stack: &Name,
        number: u32,
        next: DeploymentStep,
    ) -> Result<(), Conflict> {
        match self.tables.deployments.get_mut(stack) {
            Some(deployment) if deployment.number == number && deployment.awaits_rollout() => {
                Arc::make_mut(deployment).step = next;
                Ok(())
            }
            Some(_) | None => Err(Conflict::Outdated),
        }
    }
}
