//! The routes and the middleware from which the daemon builds its servers.

use super::context::Services;
use super::local_role::LocalRole;
use super::middleware::MiddlewareLayer;
use super::rate_limits::NODE_REQUEST_BYTES_MAX;
use crate::raft::channel_pool::MESSAGE_BYTES_MAX;
use proto::limits::AGENT_MESSAGE_BYTES_MAX;
use proto::v1::ca_server::CaServer;
use proto::v1::control_server::ControlServer;
use proto::v1::dispatcher_server::DispatcherServer;
use proto::v1::raft_server::RaftServer;
use tokio::sync::watch;
use tonic::service::Routes;

/// Returns all services for the cluster port, which uses TLS.
pub fn cluster_routes(roles: watch::Receiver<LocalRole>) -> Routes {
    let services = Services {
        roles: roles.clone(),
    };

    let ca = CaServer::new(services.clone()).max_decoding_message_size(NODE_REQUEST_BYTES_MAX);
    let dispatcher =
        DispatcherServer::new(services.clone()).max_decoding_message_size(AGENT_MESSAGE_BYTES_MAX);
    let raft = RaftServer::new(services)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    user_routes(Routes::default(), roles)
        .add_service(ca)
        .add_service(dispatcher)
        .add_service(raft)
}

/// Adds the services for users. The daemon also serves them on its Unix socket.
pub fn user_routes(routes: Routes, roles: watch::Receiver<LocalRole>) -> Routes {
    routes.add_service(ControlServer::new(Services { roles }))
}

pub fn middleware(roles: watch::Receiver<LocalRole>) -> MiddlewareLayer {
    MiddlewareLayer::new(roles)
}
