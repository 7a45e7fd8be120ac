//! Serves the manager's port for other nodes.

use manager::grpc;
use manager::grpc::local_role::LocalRole;
use manager::raft::Feed;
use runtime::net::tls_incoming;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;

/// All nodes connect after an election. If the queue is full, TCP tries again only after a second.
const LISTEN_BACKLOG: u32 = 1_024;

pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };

    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

#[derive(Debug)]
pub(crate) struct ClusterPort {
    pub(crate) scope: Scope,
    pub(crate) credentials: Credentials,
    pub(crate) feed: Feed,
    pub(crate) local_role: watch::Receiver<LocalRole>,
}

impl ClusterPort {
    /// Accepts connections, and serves them until the manager stops.
    pub(crate) fn serve(&self, listener: TcpListener) {
        let feed = self.feed.clone();
        let is_node = move |address| feed.state().nodes().any(|it| it.address.ip() == address);
        let incoming = tls_incoming(&self.scope, listener, self.credentials.clone(), is_node);

        let server = runtime::net::server()
            .layer(grpc::middleware(self.local_role.clone()))
            .add_routes(grpc::cluster_routes(self.local_role.clone()));
        let token = self.scope.token();
        self.scope
            .spawn("cluster port", OnFailure::StopScope, async move {
                server
                    .serve_with_incoming_shutdown(incoming, token.cancelled())
                    .await
            });
    }
}
