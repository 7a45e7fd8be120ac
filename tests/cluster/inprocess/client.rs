//! An async client for a daemon's socket, with the requests of the command line.

use common::command::{Command, NodeUpdate, Receipt, Replicas, Reply, Risks};
use common::container::ContainerSpec;
use common::image::ResolveImage;
use common::service::{Mode, ServiceSpec, TaskSpec};
use std::path::{Path, PathBuf};

use common::ConfigId;
use common::config::{ConfigKind, ConfigRef, NewConfig};
use common::secret::Secret;
use proto::metadata::STALE;
use proto::v1;
use proto::v1::control_client::ControlClient;
use proto::v1::local_client::LocalClient;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

pub type Answer<T> = Result<T, Status>;

/// A list, and why it may be out of date.
#[derive(Debug, Clone)]
pub struct Listed<T> {
    pub rows: Vec<T>,
    pub stale: Option<String>,
}

impl<T> Listed<T> {
    fn of<A>(answer: Response<A>, rows: impl FnOnce(A) -> Vec<T>) -> Listed<T> {
        let stale = answer.metadata().get(STALE);
        let stale = stale.map(|it| it.to_str().expect("the reason is ASCII text").to_owned());
        Listed {
            rows: rows(answer.into_inner()),
            stale,
        }
    }
}

/// Uses a new connection for each request, because tests restart daemons.
#[derive(Debug, Clone)]
pub struct Client {
    socket: PathBuf,
}

impl Client {
    pub fn of(socket: &Path) -> Client {
        Client {
            socket: socket.to_owned(),
        }
    }

    async fn connect(&self) -> Answer<Channel> {
        let channel = runtime::net::connect_local(&self.socket).await;
        channel.map_err(|error| Status::unavailable(error.to_string()))
    }

    pub async fn control(&self) -> Answer<ControlClient<Channel>> {
        self.connect().await.map(ControlClient::new)
    }

    pub async fn local(&self) -> Answer<LocalClient<Channel>> {
        self.connect().await.map(LocalClient::new)
    }

    pub async fn status(&self) -> Answer<v1::StatusResponse> {
        Ok(self.local().await?.status(v1::Empty {}).await?.into_inner())
    }

    pub async fn init(&self, request: v1::InitRequest) -> Answer<v1::InitResponse> {
        Ok(self.local().await?.init(request).await?.into_inner())
    }

    pub async fn join(&self, request: v1::LocalJoinRequest) -> Answer<v1::LocalJoinResponse> {
        Ok(self.local().await?.join(request).await?.into_inner())
    }

    pub async fn leave(&self, force: bool) -> Answer<()> {
        self.local()
            .await?
            .leave(v1::LeaveRequest { force })
            .await
            .map(drop)
    }

    pub async fn token(&self, role: v1::Role) -> Answer<String> {
        let request = v1::GetJoinTokenRequest { role: role.into() };
        let answer = self.control().await?.get_join_token(request).await?;
        Ok(answer.into_inner().token)
    }

    /// Replaces the join token. The old one becomes invalid.
    pub async fn rotated_token(&self, role: v1::Role) -> Answer<String> {
        let rotation = Command::RotateJoinToken {
            role: role.try_into()?,
        };
        self.execute(rotation).await?;

        self.token(role).await
    }

    /// Sends a command, and confirms no risk.
    pub async fn execute(&self, command: Command) -> Answer<Reply> {
        self.execute_with(&command, Risks::Refuse).await
    }

    pub async fn execute_with(&self, command: &Command, risks: Risks) -> Answer<Reply> {
        let request = v1::ExecuteRequest::new(command, risks);
        let answer = Box::pin(self.control().await?.execute(request)).await?;
        Ok(Receipt::try_from(answer.into_inner())?.reply)
    }

    pub async fn create(&self, service: &str, replicas: u32) -> Answer<u64> {
        self.create_service(service, replicas, &[]).await
    }

    /// Creates a service with one task, which uses these configs and secrets.
    pub async fn create_with_configs(
        &self,
        service: &str,
        config_refs: &[ConfigRef],
    ) -> Answer<u64> {
        self.create_service(service, 1, config_refs).await
    }

    async fn create_service(
        &self,
        name: &str,
        replicas: u32,
        config_refs: &[ConfigRef],
    ) -> Answer<u64> {
        let name = name.parse().expect("a valid name");
        let image = super::node::IMAGE.parse().expect("a valid image");
        let container = ContainerSpec {
            config_refs: config_refs.to_vec(),
            ..ContainerSpec::of_image(image)
        };
        let spec = ServiceSpec::new(
            name,
            Mode::Replicated { replicas },
            TaskSpec::of_container(container),
        );

        let command = Command::CreateService {
            spec: Box::new(spec),
            resolve_image: ResolveImage::Never,
        };
        let Reply::Service(created) = self.execute(command).await? else {
            panic!("the reply has no service");
        };
        Ok(created.service.0)
    }

    pub async fn remove_service(&self, service: &str) -> Answer<()> {
        let services = vec![service.to_owned()];
        self.execute(Command::RemoveServices { services })
            .await
            .map(drop)
    }

    pub async fn sealing_key(&self) -> Answer<Secret> {
        let answer = self.control().await?.get_sealing_key(v1::Empty {}).await?;
        Ok(Secret::new(answer.into_inner().key))
    }

    pub async fn create_config(&self, new: &NewConfig) -> Answer<ConfigId> {
        let config = new.clone();
        let Reply::Config(id) = self.execute(Command::CreateConfig { config }).await? else {
            panic!("the reply has no config");
        };
        Ok(id)
    }

    pub async fn configs(&self, kind: ConfigKind) -> Answer<Vec<v1::ConfigView>> {
        let kind = v1::ConfigKind::from(kind).into();
        let request = v1::ListConfigsRequest {
            kind,
            with_content: true,
            ..Default::default()
        };
        Ok(self
            .control()
            .await?
            .list_configs(request)
            .await?
            .into_inner()
            .configs)
    }

    pub async fn remove_config(&self, kind: ConfigKind, name: &str) -> Answer<()> {
        let configs = vec![name.to_owned()];
        self.execute(Command::RemoveConfigs { kind, configs })
            .await
            .map(drop)
    }

    pub async fn scale(&self, service: &str, count: u32) -> Answer<()> {
        let service = service.to_owned();
        let replicas = vec![Replicas { service, count }];
        self.execute(Command::ScaleServices { replicas })
            .await
            .map(drop)
    }

    pub async fn services(&self) -> Answer<Listed<v1::ServiceView>> {
        let request = v1::ListServicesRequest::default();
        let answer = self.control().await?.list_services(request).await?;
        Ok(Listed::of(answer, |it| it.services))
    }

    pub async fn watch(&self, request: v1::WatchRequest) -> Answer<Streaming<v1::WatchResponse>> {
        Ok(self.control().await?.watch(request).await?.into_inner())
    }

    pub async fn tasks(&self, service: &str) -> Answer<Listed<v1::TaskView>> {
        let request = v1::ListTasksRequest {
            services: vec![service.to_owned()],
            ..Default::default()
        };
        let answer = self.control().await?.list_tasks(request).await?;
        Ok(Listed::of(answer, |it| it.tasks))
    }

    pub async fn follow_logs(&self, service: &str) -> Answer<Streaming<v1::LogChunk>> {
        let targets = vec![service.to_owned()];
        let request = v1::ServiceLogsRequest {
            targets,
            follow: true,
            ..Default::default()
        };
        Ok(self
            .control()
            .await?
            .service_logs(request)
            .await?
            .into_inner())
    }

    pub async fn examine_nodes(&self) -> Answer<v1::ExamineNodesResponse> {
        Ok(self
            .control()
            .await?
            .examine_nodes(v1::Empty {})
            .await?
            .into_inner())
    }

    pub async fn nodes(&self) -> Answer<Listed<v1::NodeView>> {
        let request = v1::ListNodesRequest::default();
        let answer = self.control().await?.list_nodes(request).await?;
        Ok(Listed::of(answer, |it| it.nodes))
    }

    pub async fn set_role(&self, node: &str, role: v1::Role) -> Answer<()> {
        let update = NodeUpdate {
            role: Some(role.try_into()?),
            ..NodeUpdate::default()
        };
        self.update_node(node, update).await
    }

    pub async fn put_label(&self, node: &str, label: &str, value: &str) -> Answer<()> {
        let update = NodeUpdate {
            labels_put: [(label.to_owned(), value.to_owned())].into(),
            ..NodeUpdate::default()
        };
        self.update_node(node, update).await
    }

    pub async fn update_node(&self, node: &str, update: NodeUpdate) -> Answer<()> {
        let node = node.to_owned();
        self.execute(Command::UpdateNode { node, update })
            .await
            .map(drop)
    }

    pub async fn remove_node(&self, node: &str, force: bool) -> Answer<()> {
        let node = node.to_owned();
        self.execute(Command::RemoveNode { node, force })
            .await
            .map(drop)
    }
}
