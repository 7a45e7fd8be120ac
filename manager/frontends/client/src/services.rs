//! Calls for services and their tasks. A name can also be an ID, or a prefix of an ID.

use crate::connection::{Answer, Client};
use crate::error::Error;
use crate::views::ServiceView;
use crate::watch::Watched;
use common::ServiceId;
use common::command::{Command, Replicas, Reply, Risks};
use common::image::ResolveImage;
use common::service::{Service, ServiceSpec};
use common::status::TaskView;
use proto::v1;
use std::sync::Arc;

/// A rollback of a service that the managers have begun.
#[derive(Debug, Clone)]
pub struct RolledBack {
    pub service: ServiceId,
    /// The number of the version that is restored.
    pub version: u32,
    pub watched: Watched,
}

impl Client {
    /// Lists all services, without their previous specs.
    pub async fn services(&self) -> Result<Answer<Vec<ServiceView>>, Error> {
        self.list_services(v1::ListServicesRequest::default()).await
    }

    /// Returns the services with these names, with their previous specs.
    pub async fn inspect_services(
        &self,
        names: &[String],
    ) -> Result<Answer<Vec<ServiceView>>, Error> {
        let request = v1::ListServicesRequest {
            services: names.to_vec(),
            with_history: true,
        };
        self.list_services(request).await
    }

    /// Returns one service, with its previous specs.
    pub async fn service(&self, name: &str) -> Result<Answer<ServiceView>, Error> {
        let found = self.inspect_services(&[name.to_owned()]).await?;
        let first = found.value.into_iter().next();

        Ok(Answer {
            value: first.ok_or(Error::NoServiceInResponse)?,
            now: found.now,
            is_stale: found.is_stale,
        })
    }

    async fn list_services(
        &self,
        request: v1::ListServicesRequest,
    ) -> Result<Answer<Vec<ServiceView>>, Error> {
        let response = self.control().await?.list_services(request).await?;
        self.read_list(response, |it| (it.services, it.now))
    }

    pub async fn create_service(
        &self,
        spec: &ServiceSpec,
        resolve_image: ResolveImage,
        risks: Risks,
    ) -> Result<ServiceId, Error> {
        let command = Command::CreateService {
            spec: Box::new(spec.clone()),
            resolve_image,
        };
        let Reply::Service(created) = self.execute(&command, risks).await? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(created.service)
    }

    /// Gives a service a new spec. It fails if the service has changed since the caller read it.
    pub async fn update_service(
        &self,
        service: &Service,
        spec: &ServiceSpec,
        resolve_image: ResolveImage,
        risks: Risks,
    ) -> Result<Watched, Error> {
        let command = Command::UpdateService {
            id: service.id,
            version: service.version,
            old: Box::new(service.spec.clone()),
            new: Box::new(spec.clone()),
            resolve_image,
        };
        let Reply::Service(revision) = self.execute(&command, risks).await? else {
            return Err(Error::UnexpectedReply);
        };

        // If only the replica count changes, the wait does not fail with an earlier update.
        if differ_only_in_mode(&service.spec, spec) {
            return Ok(Watched::replicas(service.id));
        }
        Ok(Watched::revisions(&[revision]))
    }

    /// Replaces all tasks of a service, and changes no setting.
    pub async fn restart_service(&self, service: &Service, risks: Risks) -> Result<Watched, Error> {
        let mut spec = service.spec.clone();
        Arc::make_mut(&mut spec.task).force += 1;

        self.update_service(service, &spec, ResolveImage::Never, risks)
            .await
    }

    /// Restores a version of a service. `None` means the previous version.
    pub async fn roll_back_service(
        &self,
        name: &str,
        version: Option<u32>,
        risks: Risks,
    ) -> Result<RolledBack, Error> {
        let command = Command::RollBackService {
            service: name.to_owned(),
            to: version,
        };
        let Reply::RolledBack { revision, to } = self.execute(&command, risks).await? else {
            return Err(Error::UnexpectedReply);
        };

        Ok(RolledBack {
            service: revision.service,
            version: to,
            watched: Watched::revisions(&[revision]),
        })
    }

    /// Scales all of the services or none. [`Watched::replicas`] waits for each of them.
    pub async fn scale_services(
        &self,
        replicas: &[Replicas],
        risks: Risks,
    ) -> Result<Vec<ServiceId>, Error> {
        let replicas = replicas.to_vec();
        let command = Command::ScaleServices { replicas };
        let Reply::Scaled { services } = self.execute(&command, risks).await? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(services)
    }

    /// Runs a scheduled job now, and returns the number of the run.
    pub async fn run_job(&self, name: &str) -> Result<u32, Error> {
        let job = name.to_owned();
        let Reply::Run(number) = self
            .execute(&Command::RunJob { job }, Risks::Refuse)
            .await?
        else {
            return Err(Error::UnexpectedReply);
        };
        Ok(number)
    }

    /// Lists the current and previous tasks of services. No names mean all services.
    pub async fn tasks(&self, services: &[String]) -> Result<Answer<Vec<TaskView>>, Error> {
        let request = v1::ListTasksRequest {
            services: services.to_vec(),
            ..Default::default()
        };
        self.list_tasks(request).await
    }

    /// Lists the current and previous tasks on nodes.
    pub async fn tasks_on_nodes(&self, nodes: &[String]) -> Result<Answer<Vec<TaskView>>, Error> {
        let request = v1::ListTasksRequest {
            nodes: nodes.to_vec(),
            ..Default::default()
        };
        self.list_tasks(request).await
    }

    async fn list_tasks(
        &self,
        request: v1::ListTasksRequest,
    ) -> Result<Answer<Vec<TaskView>>, Error> {
        let response = self.control().await?.list_tasks(request).await?;
        self.read_list(response, |it| (it.tasks, it.now))
    }
}

fn differ_only_in_mode(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let with_old_mode = ServiceSpec {
        mode: old.mode,
        ..new.clone()
    };
    new != old && with_old_mode == *old
}
