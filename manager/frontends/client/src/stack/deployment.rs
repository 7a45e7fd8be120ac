//! Deployments that the cluster has accepted. A client only watches them, or cancels them.

use crate::connection::Client;
use crate::error::Error;
use crate::watch::Watched;
use common::Name;
use common::command::{Command, Reply, Risks};
use common::status::stack::DeploymentView;
use proto::v1;

/// A deployment as it was at the time of a call.
#[derive(Debug, Clone)]
pub struct Deployment(pub(super) DeploymentView);

impl Deployment {
    /// Returns the names of the jobs that run the migrations. The cluster removes them, with their
    /// logs, when the rollout has converged.
    pub fn jobs(&self) -> Vec<String> {
        self.0.jobs.iter().map(ToString::to_string).collect()
    }

    /// Whether the stack replaces containers of Docker Compose. All of that is one step to watch.
    pub fn is_takeover(&self) -> bool {
        self.0.is_takeover
    }

    /// Whether it has a migration, or has not begun its rollout.
    pub fn has_work_while_stopped(&self) -> bool {
        !self.0.jobs.is_empty() || self.0.has_first_step && self.0.revisions.is_empty()
    }

    /// Whether both describe the same deployment of a stack, perhaps at different times.
    pub fn is_same(&self, other: &Deployment) -> bool {
        self.0.stack == other.0.stack && self.0.number == other.0.number
    }

    /// Returns the first step to wait for, if the deployment has migrations.
    pub fn migration(&self) -> Option<Watched> {
        if !self.0.has_first_step || self.is_takeover() {
            return None;
        }
        Some(Watched::deployment(self.step()))
    }

    /// Returns the last step to wait for. A stack without services has none.
    pub fn rollout(&self) -> Option<Watched> {
        if self.0.has_first_step || self.is_takeover() {
            let rollout = v1::WatchedDeployment {
                is_rollout: true,
                ..self.step()
            };
            Some(Watched::deployment(rollout))
        } else if self.0.revisions.is_empty() {
            None
        } else {
            Some(Watched::revisions(&self.0.revisions))
        }
    }

    fn step(&self) -> v1::WatchedDeployment {
        v1::WatchedDeployment {
            stack: self.0.stack.to_string(),
            number: self.0.number,
            is_rollout: false,
        }
    }
}

impl Client {
    /// Returns the latest deployment of a stack, whichever client has started it.
    pub async fn deployment(&self, stack: &Name) -> Result<Deployment, Error> {
        let response = self
            .control()
            .await?
            .read_deployment(request(stack))
            .await?;
        Ok(Deployment(self.read(response).try_into()?))
    }

    /// Waits until the migrations and the rollout are complete, and ignores their progress.
    pub async fn finish_deployment(&self, deployment: &Deployment) -> Result<(), Error> {
        for step in [deployment.migration(), deployment.rollout()]
            .into_iter()
            .flatten()
        {
            self.watch(step).finish().await?;
        }
        Ok(())
    }

    /// Ends a deployment before its rollout. The jobs of the result have started already. They are
    /// not stopped, because a migration may be half done.
    pub async fn cancel_deployment(&self, stack: &Name) -> Result<Deployment, Error> {
        let stack = stack.clone();
        let command = Command::CancelDeployment { stack };
        let Reply::Cancelled(deployment) = self.execute(&command, Risks::Refuse).await? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(Deployment(deployment))
    }
}

pub(super) fn request(stack: &Name) -> v1::DeploymentRequest {
    v1::DeploymentRequest {
        stack: stack.to_string(),
    }
}
