//! Stacks: applications that are described by Compose files.
//!
//! A deployment has these steps:
//!
//! 1. [`Client::load_compose_files`] reads and checks the files.
//! 2. [`Client::due_builds`] lists the images to build, and [`Client::build_image`] builds each.
//! 3. [`Client::prepare_stack`] converts the files to specs, and encrypts the secrets.
//! 4. [`PreparedStack::deploy`] hands the specs to the cluster, which does the rest.
//! 5. [`Client::watch`] follows the steps of the [`Deployment`]. Any client can do that.

mod builds;
mod checkout;
mod compose_files;
mod deployment;
mod encrypted_files;
mod following;
mod git;
mod pasted;
mod prepared;

pub use builds::StackBuildOptions;
pub use checkout::Checkout;
pub use compose_files::ComposeFiles;
pub use deployment::Deployment;
pub use git::folder_for_keys;
pub use pasted::PastedFile;
pub use prepared::{Accepted, DeployOptions, PreparedStack, Purpose, StackPlan};

use crate::connection::{Answer, Client};
use crate::error::Error;
use crate::views::{ServiceView, convert_all};
use crate::watch::Watched;
use common::Name;
use common::command::{Command, Risks};
use common::stack::compose_project::ComposeProject;
use common::status::stack::{StackFile, StackVersionView, StackView};
use proto::v1;

/// What a rollback restores. Without a number, it is the one from before the last change.
#[derive(Debug, Clone, Copy)]
pub enum RollbackTarget {
    Version(Option<u32>),
    /// The data, and the version that has written it.
    WithData(Option<u32>),
}

impl Client {
    pub async fn stacks(&self) -> Result<Vec<StackView>, Error> {
        let response = self.control().await?.list_stacks(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).stacks)?)
    }

    /// Returns the projects that `docker compose` has on this machine, if it is a node.
    pub async fn compose_projects(&self) -> Result<Vec<ComposeProject>, Error> {
        let Some(node) = self.own_node().await? else {
            return Ok(Vec::new());
        };
        let request = v1::ListComposeProjectsRequest { node: node.0 };
        let response = self.control().await?.list_compose_projects(request).await?;
        Ok(convert_all(self.read(response).projects)?)
    }

    /// Returns the services of a stack, sorted by name. Without services, the stack does not exist.
    pub async fn stack_services(&self, stack: &Name) -> Result<Vec<ServiceView>, Error> {
        let mut services = self.services().await?.value;
        services.retain(|it| it.service.spec.stack.as_ref() == Some(stack));

        if services.is_empty() {
            return Err(Error::NoSuchStack(stack.clone()));
        }
        Ok(services)
    }

    /// Lists the versions of a stack, the oldest first.
    pub async fn stack_versions(
        &self,
        stack: &Name,
    ) -> Result<Answer<Vec<StackVersionView>>, Error> {
        let request = v1::ListStackVersionsRequest {
            stack: stack.to_string(),
        };
        let response = self.control().await?.list_stack_versions(request).await?;

        self.read_list(response, |it| (it.versions, it.now))
    }

    /// Returns the Compose file of the stack's current version.
    pub async fn stack_file(&self, stack: &Name) -> Result<StackFile, Error> {
        let request = deployment::request(stack);
        let response = self.control().await?.read_stack_file(request).await?;

        Ok(self.read(response).try_into()?)
    }

    /// Restores a version of a stack. `None` means the previous version.
    pub async fn roll_back_stack(
        &self,
        stack: &Name,
        target: RollbackTarget,
        risks: Risks,
    ) -> Result<Accepted, Error> {
        let stack = stack.clone();
        let command = match target {
            RollbackTarget::Version(to) => Command::RollBackStack { stack, to },
            RollbackTarget::WithData(to) => Command::RollBackStackWithData { stack, to },
        };

        Accepted::read(self.send(&command, risks).await?)
    }

    /// Ends the tasks of these services of a stack, or of all. Their addresses and data stay.
    pub async fn stop_stack(
        &self,
        stack: &Name,
        services: &[Name],
        risks: Risks,
    ) -> Result<Watched, Error> {
        let command = Command::StopStack {
            stack: stack.clone(),
            services: services.to_vec(),
        };
        self.execute(&command, risks).await?;

        self.watched_stack(stack, services).await
    }

    /// Starts these services of a stack with their dependencies, or all.
    pub async fn start_stack(&self, stack: &Name, services: &[Name]) -> Result<Watched, Error> {
        let command = Command::StartStack {
            stack: stack.clone(),
            services: services.to_vec(),
        };
        self.execute(&command, Risks::Refuse).await?;

        self.watched_stack(stack, services).await
    }

    async fn watched_stack(&self, stack: &Name, names: &[Name]) -> Result<Watched, Error> {
        let mut services = self.stack_services(stack).await?;
        services.retain(|it| names.is_empty() || names.contains(&it.service.spec.name));

        // The job of a failed migration never converges.
        if !services.iter().all(|it| it.service.spec.is_update_hook()) {
            services.retain(|it| !it.service.spec.is_update_hook());
        }
        let ids: Vec<String> = services
            .iter()
            .map(|it| it.service.id.to_string())
            .collect();
        Ok(Watched::replicas_of(&ids))
    }
}

/// Whether a stack is stopped. A stop leaves the job of a migration alone.
pub fn is_stopped<'a>(services: impl IntoIterator<Item = &'a ServiceView>) -> bool {
    let services = services.into_iter().map(|it| &it.service);
    let mut stoppable = services.filter(|it| !it.spec.is_update_hook()).peekable();

    stoppable.peek().is_some() && stoppable.all(|it| it.stop.is_stopped)
}
