//! Serves the manager's port for other nodes.
//!
//! In a large cluster, the sessions of agents keep a thread busy, and the heartbeats of Raft would
//! wait behind them. So a second thread accepts all further connections then.

use futures_util::stream::{self, StreamExt as _};
use manager::grpc;
use manager::grpc::local_role::LocalRole;
use manager::raft::Feed;
use runtime::net::tls_incoming;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Runtime;
use tokio::sync::watch;

const NODES_FOR_ONE_THREAD_MAX: usize = 200;
/// All nodes connect after an election. If the queue is full, TCP tries again only after a second.
const LISTEN_BACKLOG: u32 = 1_024;

pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

#[derive(Debug, Clone)]
pub(crate) struct ClusterPort {
    pub(crate) scope: Scope,
    pub(crate) credentials: Credentials,
    pub(crate) feed: Feed,
    pub(crate) local_role: watch::Receiver<LocalRole>,
}

/// Its tasks are dropped with it. Async code must not wait for that.
struct SecondRuntime(Option<Runtime>);

impl Drop for SecondRuntime {
    fn drop(&mut self) {
        self.0
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

impl ClusterPort {
    pub(crate) fn start(self, listener: TcpListener) -> io::Result<()> {
        let listener = listener.into_std()?;
        self.serve(
            TcpListener::from_std(listener.try_clone()?)?,
            self.clone().becomes_large(),
        );
        let (scope, token) = (self.scope.clone(), self.scope.token());
        scope.spawn("second thread", OnFailure::StopScope, async move {
            if token
                .run_until_cancelled(self.clone().becomes_large())
                .await
                .is_some()
            {
                let runtime = SecondRuntime(Some(runtime::threads::runtime()?));
                {
                    let _entered = runtime.0.as_ref().map(Runtime::enter);
                    self.serve(TcpListener::from_std(listener)?, std::future::pending());
                }
                token.cancelled().await;
            }
            Ok::<(), io::Error>(())
        });
        Ok(())
    }

    async fn becomes_large(self) {
        let mut states = self.feed.states();
        // An error means that the manager has stopped.
        drop(
            states
                .wait_for(|it| it.node_count() > NODES_FOR_ONE_THREAD_MAX)
                .await,
        );
    }

    /// Accepts connections until `end`, and serves them until the manager stops.
    fn serve(&self, listener: TcpListener, end: impl Future<Output = ()> + Send + 'static) {
        let feed = self.feed.clone();
        let is_node = move |address| feed.state().nodes().any(|it| it.address.ip() == address);
        let incoming = tls_incoming(&self.scope, listener, self.credentials.clone(), is_node);
        let incoming = incoming.take_until(end).chain(stream::pending());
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
