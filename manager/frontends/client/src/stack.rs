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
use crate::views::{NodeView, ServiceView, convert_all};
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

    /// Describes the published ports that other programs use. A node checks only those of existing
    /// services, so a plan cannot show them.
    pub async fn port_conflicts(&self, stack: &Name) -> Result<Vec<String>, Error> {
        let services = self.stack_services(stack).await?;
        let nodes = self.nodes(&[]).await?.value;

        let mut conflicts = Vec::new();
        for ServiceView { service, .. } in &services {
            for (number, port) in service.ingress_ports() {
                let is_taken = |node: &&NodeView| {
                    node.description
                        .foreign_ports
                        .contains(&(port.protocol, number))
                };
                let names: Vec<&str> = nodes
                    .iter()
                    .filter(is_taken)
                    .map(|it| it.name.as_str())
                    .collect();

                if !names.is_empty() {
                    conflicts.push(format!(
                        "{} is not reachable at port {number} of {}, because another program uses it (see `ss -lnp` there)",
                        service.spec.name,
                        names.join(", ")
                    ));
                }
            }
        }
        Ok(conflicts)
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

    /// Ends the tasks of a stack. Its services, addresses and data stay.
    pub async fn stop_stack(&self, stack: &Name, risks: Risks) -> Result<Watched, Error> {
        let command = Command::StopStack {
            stack: stack.clone(),
        };
        self.execute(&command, risks).await?;

        self.watched_stack(stack).await
    }

    pub async fn start_stack(&self, stack: &Name) -> Result<Watched, Error> {
        let command = Command::StartStack {
            stack: stack.clone(),
        };
        self.execute(&command, Risks::Refuse).await?;

        self.watched_stack(stack).await
    }

    async fn watched_stack(&self, stack: &Name) -> Result<Watched, Error> {
        let mut services = self.stack_services(stack).await?;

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
