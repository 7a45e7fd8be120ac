//! The calls that pages need, with validated results.

use crate::Calls;
use common::Stamp;
use common::cluster::event::ClusterEvent;
use common::node::load::Load;
use common::service::Service;
use common::status::{ServiceStatus, TaskView};
use proto::convert::Malformed;
use proto::v1::{self, control_client::ControlClient, read_load_history_request::Of};
use tonic::Status;

const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(crate) type Reply<T> = Result<T, Status>;
pub(crate) type Services = Vec<(Service, ServiceStatus)>;

#[derive(Debug, Clone)]
pub(crate) struct Api(Calls);

impl Api {
    pub(crate) fn new(calls: Calls) -> Api {
        Api(calls)
    }

    pub(crate) fn control(&self) -> ControlClient<Calls> {
        ControlClient::new(self.0.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub(crate) async fn problems(&self) -> Reply<v1::ListProblemsResponse> {
        Ok(self
            .control()
            .list_problems(v1::Empty {})
            .await?
            .into_inner())
    }

    /// All services, or the one with this name and its history. Also returns the time.
    pub(crate) async fn services(&self, name: Option<&str>) -> Reply<(Services, Stamp)> {
        let services = name.map(str::to_owned).into_iter().collect();
        let request = v1::ListServicesRequest {
            services,
            with_history: name.is_some(),
        };
        let answer = self.control().list_services(request).await?.into_inner();
        let read = |it: v1::ServiceView| {
            Ok((
                it.service.unwrap_or_default().try_into()?,
                it.status.unwrap_or_default().try_into()?,
            ))
        };
        let services = answer
            .services
            .into_iter()
            .map(read)
            .collect::<Reply<_>>()?;
        Ok((services, answer.now.map(Stamp::from).unwrap_or_default()))
    }

    pub(crate) async fn service(&self, name: &str) -> Reply<(Service, ServiceStatus, Stamp)> {
        let (mut found, now) = self.services(Some(name)).await?;
        let (service, status) = found
            .pop()
            .ok_or_else(|| Status::not_found("no such service"))?;
        Ok((service, status, now))
    }

    pub(crate) async fn tasks(&self, request: v1::ListTasksRequest) -> Reply<Vec<TaskView>> {
        convert(self.control().list_tasks(request).await?.into_inner().tasks)
    }

    /// All nodes, or the one with this name. Also returns the time.
    pub(crate) async fn nodes(&self, name: Option<&str>) -> Reply<(Vec<v1::NodeView>, Stamp)> {
        let nodes = name.map(str::to_owned).into_iter().collect();
        let answer = self
            .control()
            .list_nodes(v1::ListNodesRequest { nodes })
            .await?
            .into_inner();
        Ok((
            answer.nodes,
            answer.now.map(Stamp::from).unwrap_or_default(),
        ))
    }

    pub(crate) async fn events(&self) -> Reply<Vec<ClusterEvent>> {
        let answer = self
            .control()
            .list_events(v1::ListEventsRequest::default())
            .await?;
        convert(answer.into_inner().events)
    }

    /// The newest first. Empty without a leader: the rest of a page is still useful then.
    pub(crate) async fn history(&self, of: Of) -> Vec<Load> {
        let request = v1::ReadLoadHistoryRequest { of: Some(of) };
        let answer = self.control().read_load_history(request).await;
        answer
            .and_then(|it| convert(it.into_inner().loads))
            .unwrap_or_default()
    }
}

fn convert<W, T: TryFrom<W, Error = Malformed>>(wire: Vec<W>) -> Reply<Vec<T>> {
    Ok(wire
        .into_iter()
        .map(T::try_from)
        .collect::<Result<_, _>>()?)
}
