//! DNS server for service names, used by the containers of this node. `agent_core::dns` computes
//! the answers. Queries for other names are forwarded to the host's name servers.

mod fd_store;
pub mod message;
pub mod multicast;
mod name_servers;
mod resolver;
mod sockets;
mod tcp;
mod udp;
mod upstream;

pub use fd_store::release;
pub use name_servers::{NameServers, engine_name_servers};
pub use sockets::{OpenError, Sockets, open};

use agent_core::network::LocalView;
use resolver::Resolver;
use runtime::supervisor::{OnFailure, Scope};
use runtime::threads;
use std::io;
use std::sync::Arc;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

/// Runs the DNS server until the scope ends. It has its own thread, because every new connection
/// waits for a DNS answer first.
///
/// Queries that arrive before the first network is known wait in the sockets: a late answer is
/// better than a wrong one. The scope should belong to this server alone, because a failure stops
/// the whole scope.
pub fn serve(
    scope: &Scope,
    sockets: Sockets,
    mut view: watch::Receiver<Arc<LocalView>>,
    name_servers: NameServers,
) {
    let tasks = scope.clone();
    threads::run_on_own_thread(scope, "dns", OnFailure::StopScope, async move {
        let token = tasks.token();
        let has_network = async {
            view.wait_for(|it| !it.map.segments.is_empty())
                .await
                .is_ok()
        };
        if token.run_until_cancelled(has_network).await != Some(true) {
            return Ok(());
        }

        let resolver = Arc::new(Resolver::new(tasks.clone(), view, name_servers));
        for socket in sockets.datagrams {
            let socket = Arc::new(UdpSocket::from_std(socket)?);
            let server = udp::serve(Arc::clone(&resolver), socket);
            tasks.spawn("dns udp", OnFailure::StopScope, server);
        }
        for listener in sockets.listeners {
            let listener = TcpListener::from_std(listener)?;
            let server = tcp::serve(Arc::clone(&resolver), listener);
            tasks.spawn("dns tcp", OnFailure::StopScope, server);
        }

        token.cancelled().await;
        Ok::<(), io::Error>(())
    });
}
