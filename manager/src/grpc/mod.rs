//! The gRPC services of a manager. A middleware checks access and forwards calls to the leader.

pub mod access;
pub(crate) mod handlers;
pub mod local_role;
pub mod middleware;

use crate::manager::Manager;
use crate::raft::channel_pool::MESSAGE_BYTES_MAX;
use local_role::LocalRole;
use middleware::MiddlewareLayer;
use proto::v1;
use tokio::sync::watch;
use tonic::Status;
use tonic::service::Routes;

const CA_BYTES_MAX: usize = 4 << 10;

pub(crate) type Reply<T> = Result<T, Status>;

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
        limits: middleware::rate_limits::RateLimits::new(),
    }
}

/// Implements all gRPC services.
#[derive(Debug, Clone)]
pub(crate) struct Services {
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
