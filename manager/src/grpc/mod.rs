//! The gRPC services of a manager. A middleware checks access and forwards calls to the leader.

pub mod access;
mod alerts;
mod autolock;
mod autoscaling;
mod builds;
mod ca;
mod ca_rotation;
mod configs;
mod control;
mod cut_off;
mod dashboard;
mod dispatcher;
mod dry_run;
mod events;
mod image_reports;
mod image_search;
mod image_updates;
pub(crate) mod image_versions;
mod images;
mod logs;
pub mod middleware;
mod network_checks;
mod networks;
mod operators;
mod raft;
mod rate_limits;
mod rebalancing;
mod redaction;
mod registries;
mod risks;
mod schedule;
mod stacks;
mod status;
mod status_stream;
mod task_access;
mod time_zones;
mod usage;
mod volumes;

use crate::local_role::LocalRole;
use crate::manager::Manager;
use crate::raft::channel_pool::MESSAGE_BYTES_MAX;
use middleware::MiddlewareLayer;
use proto::v1;
use tokio::sync::watch;
use tonic::Status;
use tonic::service::Routes;

const CA_BYTES_MAX: usize = 4 << 10;

type Reply<T> = Result<T, Status>;

/// All services on the cluster port, which uses TLS.
pub fn cluster_routes(roles: watch::Receiver<LocalRole>) -> Routes {
    let services = Services {
        roles: roles.clone(),
    };
    let raft = v1::raft_server::RaftServer::new(services.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let dispatcher = v1::dispatcher_server::DispatcherServer::new(services.clone())
        .max_decoding_message_size(proto::limits::AGENT_MESSAGE_BYTES_MAX);
    user_routes(Routes::default(), roles)
        .add_service(v1::ca_server::CaServer::new(services).max_decoding_message_size(CA_BYTES_MAX))
        .add_service(dispatcher)
        .add_service(raft)
}

/// The services for users. The daemon also serves them on its Unix socket.
pub fn user_routes(routes: Routes, roles: watch::Receiver<LocalRole>) -> Routes {
    routes.add_service(v1::control_server::ControlServer::new(Services { roles }))
}

pub fn middleware(roles: watch::Receiver<LocalRole>) -> MiddlewareLayer {
    MiddlewareLayer {
        roles,
        limits: rate_limits::RateLimits::new(),
    }
}

/// Implements all gRPC services.
#[derive(Debug, Clone)]
struct Services {
    roles: watch::Receiver<LocalRole>,
}

impl Services {
    /// The local manager. It may have lost its role after the middleware accepted the call.
    fn manager(&self) -> Reply<Manager> {
        match &*self.roles.borrow() {
            LocalRole::Manager(manager) => Ok(Manager::clone(manager)),
            LocalRole::Starting
            | LocalRole::None
            | LocalRole::Locked
            | LocalRole::Worker { .. }
            | LocalRole::FailedManager { .. } => Err(Status::unavailable(
                "this node is no longer a manager; try another manager",
            )),
        }
    }
}
