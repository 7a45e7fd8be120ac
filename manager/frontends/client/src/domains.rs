//! Domains, their certificates, and the settings of the proxies.

use crate::connection::Client;
use crate::error::Error;
use common::Name;
use common::domains::traffic::{LoggedRequest, Traffic};
use common::status::domains::DomainOverview;
use proto::v1;
use std::collections::BTreeMap;

/// The recent requests of all proxies.
#[derive(Debug, Default)]
pub struct RequestLog {
    /// The oldest comes first.
    pub requests: Vec<ServedRequest>,
    /// Why the requests of some nodes are missing.
    pub failures: Vec<String>,
}

/// An entry of a proxy's access log, with the names of its node and its task.
#[derive(Debug)]
pub struct ServedRequest {
    /// The node whose proxy has got the request.
    pub node: String,
    /// It is empty if the proxy has answered by itself.
    pub task_name: String,
    pub request: LoggedRequest,
}

impl Client {
    /// Returns the traffic of the last minute, by the name of each service with a domain.
    pub async fn traffic(&self) -> Result<BTreeMap<Name, Traffic>, Error> {
        Ok(self.domains().await?.traffic)
    }

    pub async fn request_log(&self) -> Result<RequestLog, Error> {
        let response = self
            .control()
            .await?
            .read_request_logs(v1::Empty {})
            .await?;
        let v1::ReadRequestLogsResponse { logs, task_names } = self.read(response);
        let mut merged = RequestLog::default();

        for log in logs {
            if !log.failure.is_empty() {
                let failure = format!("the requests of {} are missing: {}", log.node, log.failure);
                merged.failures.push(failure);
            }

            for request in log.requests {
                let request = LoggedRequest::try_from(request)?;
                let task_name = request.task.map(|task| {
                    let name = task_names.get(&task.0).cloned();
                    name.unwrap_or_else(|| task.to_string())
                });

                merged.requests.push(ServedRequest {
                    node: log.node.clone(),
                    task_name: task_name.unwrap_or_default(),
                    request,
                });
            }
        }

        merged.requests.sort_by_key(|it| it.request.answered_at);
        Ok(merged)
    }

    pub async fn domains(&self) -> Result<DomainOverview, Error> {
        let response = self.control().await?.list_domains(v1::Empty {}).await?;
        Ok(self.read(response).try_into()?)
    }
}
