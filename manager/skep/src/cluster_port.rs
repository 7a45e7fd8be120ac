//! Serves the manager's port for other nodes.
//!
//! In a large cluster, the sessions of agents keep a thread busy, and Raft and the requests of
//! users would wait behind them. So a second thread accepts all further connections then.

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
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };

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

/// The runtime of the second thread. Dropping it ends its tasks in the background, because async
/// code must not wait for that.
struct SecondRuntime(Option<Runtime>);

impl Drop for SecondRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl ClusterPort {
    /// Accepts connections on this thread until the cluster is large, and then on a second one.
    pub(crate) fn start(self, listener: TcpListener) -> io::Result<()> {
        let listener = listener.into_std()?;
        let first_listener = TcpListener::from_std(listener.try_clone()?)?;
        self.serve(first_listener, self.clone().becomes_large());

        let scope = self.scope.clone();
        let second_thread = self.serve_on_second_thread(listener);
        scope.spawn("second thread", OnFailure::StopScope, second_thread);
        Ok(())
    }

    /// Waits until the cluster becomes large, and keeps the second thread until the manager stops.
    async fn serve_on_second_thread(self, listener: std::net::TcpListener) -> io::Result<()> {
        let token = self.scope.token();
        let became_large = token
            .run_until_cancelled(self.clone().becomes_large())
            .await;
        if became_large.is_none() {
            return Ok(());
        }

        let runtime = SecondRuntime(Some(runtime::threads::runtime()?));
        {
            // The listener and the tasks belong to the runtime that is entered when they are made.
            let _entered = runtime.0.as_ref().map(Runtime::enter);
            let listener = TcpListener::from_std(listener)?;
            self.serve(listener, std::future::pending());
        }

        token.cancelled().await;
        Ok(())
    }

    async fn becomes_large(self) {
        let mut states = self.feed.states();
        let is_large = states.wait_for(|it| it.node_count() > NODES_FOR_ONE_THREAD_MAX);
        // An error means that the manager has stopped.
        drop(is_large.await);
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
