//! A blocking client that sends the requests of the command line without starting a process.

use common::command::{Command, NodeUpdate, Replicas, Risks};
use common::container::ContainerSpec;
use common::image::ResolveImage;
use common::service::{Mode, ServiceSpec, TaskSpec};
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::metadata::STALE;
use proto::v1;
use proto::v1::control_client::ControlClient;
use proto::v1::local_client::LocalClient;
use tokio::runtime::{Builder, Runtime};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// A daemon that reaches a leader answers sooner.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// Why a request failed. A write may have been made nevertheless, except with `NotFound`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    NotFound(String),
    Other(String),
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (RequestError::NotFound(text) | RequestError::Other(text)) = self;
        formatter.write_str(text)
    }
}

/// A list, and whether it may be out of date.
#[derive(Debug, Clone)]
pub struct Listing<T> {
    pub rows: Vec<T>,
    pub is_stale: bool,
}

/// Uses a new connection for each request, like the command line, because daemons restart.
#[derive(Debug)]
pub struct Client {
    socket: PathBuf,
    runtime: Runtime,
}

impl Client {
    pub fn of(socket: &Path) -> Client {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime without threads can be created");
        Client {
            socket: socket.to_owned(),
            runtime,
        }
    }

    /// Sends a request and waits for the response.
    fn call<T>(
        &self,
        request: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<Response<T>, RequestError> {
        let response = async {
            let channel = runtime::net::connect_local(&self.socket).await;
            let channel = channel.map_err(|error| RequestError::Other(error.to_string()))?;
            request(channel).await.map_err(|status| {
                let text = status.message().to_owned();
                let is_missing = status.code() == Code::NotFound;
                if is_missing {
                    RequestError::NotFound(text)
                } else {
                    RequestError::Other(text)
                }
            })
        };
        let limited = async { tokio::time::timeout(ANSWER_LIMIT, response).await };
        let timed_out = || Err(RequestError::Other("the request timed out".to_owned()));
        self.runtime
            .block_on(limited)
            .unwrap_or_else(|_| timed_out())
    }

    pub fn init(&self, name: &str, address: &str) -> Result<(), RequestError> {
        let request = v1::InitRequest {
            advertise_addr: address.to_owned(),
            listen_addr: address.to_owned(),
            name: name.to_owned(),
            availability: v1::Availability::Drain.into(),
        };
        self.call(async |channel| LocalClient::new(channel).init(request).await)
            .map(drop)
    }

    pub fn join(
        &self,
        name: &str,
        address: &str,
        token: &str,
        manager: &str,
    ) -> Result<(), RequestError> {
        let request = v1::LocalJoinRequest {
            replace_state: false,
            token: token.to_owned(),
            manager: manager.to_owned(),
            advertise_addr: address.to_owned(),
            listen_addr: address.to_owned(),
            name: name.to_owned(),
            availability: v1::Availability::Drain.into(),
        };
        self.call(async |channel| LocalClient::new(channel).join(request).await)
            .map(drop)
    }

    pub fn manager_token(&self) -> Result<String, RequestError> {
        let request = v1::GetJoinTokenRequest {
            role: v1::Role::Manager.into(),
        };
        self.call(async |channel| ControlClient::new(channel).get_join_token(request).await)
            .map(|it| it.into_inner().token)
    }

    /// Creates a service with one task, which stays pending because all nodes are drained.
    pub fn create(&self, service: &str) -> Result<(), RequestError> {
        let name = service.parse().expect("a valid name");
        let container = ContainerSpec::of_image("box:1".parse().expect("a valid image"));
        let spec = ServiceSpec::new(
            name,
            Mode::Replicated { replicas: 1 },
            TaskSpec::of_container(container),
        );

        self.execute(&Command::CreateService {
            spec: Box::new(spec),
            resolve_image: ResolveImage::Never,
        })
    }

    pub fn scale(&self, service: &str, count: u32) -> Result<(), RequestError> {
        let service = service.to_owned();
        let replicas = vec![Replicas { service, count }];
        self.execute(&Command::ScaleServices { replicas })
    }

    pub fn remove(&self, service: &str) -> Result<(), RequestError> {
        let services = vec![service.to_owned()];
        self.execute(&Command::RemoveServices { services })
    }

    pub fn put_label(&self, node: &str, label: &str, value: u32) -> Result<(), RequestError> {
        let node = node.to_owned();
        let update = NodeUpdate {
            labels_put: [(label.to_owned(), value.to_string())].into(),
            ..NodeUpdate::default()
        };
        self.execute(&Command::UpdateNode { node, update })
    }

    fn execute(&self, command: &Command) -> Result<(), RequestError> {
        let request = v1::ExecuteRequest::new(command, Risks::Refuse);
        self.call(async |channel| Box::pin(ControlClient::new(channel).execute(request)).await)
            .map(drop)
    }

    pub fn nodes(&self) -> Result<Listing<v1::NodeView>, RequestError> {
        let answer = self.call(async |channel| {
            ControlClient::new(channel)
                .list_nodes(v1::ListNodesRequest::default())
                .await
        })?;
        let is_stale = answer.metadata().contains_key(STALE);
        Ok(Listing {
            rows: answer.into_inner().nodes,
            is_stale,
        })
    }

    /// The names of all services and their numbers of replicas.
    pub fn services(&self) -> Result<Listing<(String, u32)>, RequestError> {
        let request = v1::ListServicesRequest::default();
        let answer =
            self.call(async |channel| ControlClient::new(channel).list_services(request).await)?;
        let is_stale = answer.metadata().contains_key(STALE);
        let rows = answer.into_inner().services.into_iter().map(|view| {
            let spec = view
                .service
                .and_then(|it| it.spec)
                .expect("a service has a specification");
            let Some(v1::service_spec::Mode::Replicated(mode)) = spec.mode else {
                panic!("{} is not replicated", spec.name);
            };
            (spec.name, mode.replicas)
        });
        Ok(Listing {
            rows: rows.collect(),
            is_stale,
        })
    }
}
