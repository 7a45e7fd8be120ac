//! Accepts the connections of clients, and holds the state that they share.

use crate::client::{Client, spawn_in_slot};
use crate::control::Report;
use crate::host_routes::HostRouteReader;
use crate::limits::{Limiter, Limits};
use crate::routing::Routing;
use crate::traffic::Recorder;
use crate::{connection, tls};
use agent_core::proxy::ProxyTable;
use common::network::connections::Origin;
use runtime::net::quota::Quota;
use runtime::net::relay::Relay;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;

const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The proxy's HTTP server, which accepts and serves the connections of clients.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    /// Each connection has a receiver, so the channel closes with the last one.
    is_stopping: watch::Sender<bool>,
}

/// What all connections use.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) scope: Scope,
    pub(crate) routing: watch::Sender<Arc<Routing>>,
    /// When the node has last given each floating address away.
    pub(crate) released_at: watch::Sender<BTreeMap<IpAddr, Instant>>,
    pub(crate) traffic: Recorder,
    pub(crate) wrong_passwords: Quota<IpAddr>,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) dashboard: Relay,
}

/// The task that accepts the connections on both ports.
struct Acceptor {
    shared: Arc<Shared>,
    http: TcpListener,
    https: TcpListener,
    tls: TlsAcceptor,
    host_routes: HostRouteReader,
    is_stopping: watch::Receiver<bool>,
}

impl Server {
    pub fn new(scope: &Scope, limits: Limits) -> Server {
        let traffic = Recorder::default();
        let limiter = Arc::new(Limiter::new(limits, traffic.clone()));
        let shared = Shared {
            scope: scope.clone(),
            routing: watch::Sender::default(),
            released_at: watch::Sender::default(),
            traffic,
            wrong_passwords: Quota::new(usize::MAX),
            limiter: Arc::clone(&limiter),
            dashboard: Relay::default(),
        };

        let free_memory = async move { limiter.free_memory().await };
        scope.spawn_until_cancelled("memory limit", OnFailure::Log, free_memory);

        Server {
            shared: Arc::new(shared),
            is_stopping: watch::Sender::new(false),
        }
    }

    pub fn set_table(&self, table: Arc<ProxyTable>) {
        self.shared.update_routing(|it| it.with_table(table));
    }

    /// The call can be cancelled without losing a report.
    pub async fn next_report(&self) -> Report {
        self.shared.traffic.next_report().await
    }

    pub fn accept(
        &self,
        http: std::net::TcpListener,
        https: std::net::TcpListener,
    ) -> io::Result<()> {
        http.set_nonblocking(true)?;
        https.set_nonblocking(true)?;

        let acceptor = Acceptor {
            shared: Arc::clone(&self.shared),
            http: TcpListener::from_std(http)?,
            https: TcpListener::from_std(https)?,
            tls: tls::acceptor(self.shared.routing.subscribe()),
            host_routes: HostRouteReader::open().map_err(io::Error::other)?,
            is_stopping: self.is_stopping.subscribe(),
        };
        self.shared
            .scope
            .spawn_until_cancelled("listeners", OnFailure::Log, acceptor.run());
        Ok(())
    }

    /// Makes the current clients of the address connect again, which leads them to its new holder.
    pub fn release(&self, address: IpAddr) {
        self.shared.released_at.send_modify(|it| {
            it.insert(address, Instant::now());
        });
    }

    /// Accepts no more connections, and waits until the others have ended.
    pub async fn drain(&self) {
        self.is_stopping.send_replace(true);
        self.is_stopping.closed().await;
    }
}

impl Shared {
    pub(crate) fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.routing.borrow())
    }

    fn update_routing(&self, next: impl FnOnce(&Routing) -> Routing) {
        self.routing.send_modify(|it| *it = Arc::new(next(it)));
    }

    /// The visitors of a trusted proxy must not use up the reserve of the local network.
    pub(crate) fn origin(&self, client: IpAddr, own: IpAddr) -> Origin {
        let table = &self.routing.borrow().table;
        let is_local = table.is_local(client, own) && !table.is_trusted(client);
        Origin::new(client, is_local)
    }
}

impl Acceptor {
    /// Returns when the proxy stops, but never while it has a connection that it must still serve.
    async fn run(mut self) {
        loop {
            let (accepted, tls) = tokio::select! {
                accepted = self.http.accept() => (accepted, None),
                accepted = self.https.accept() => (accepted, Some(self.tls.clone())),
                _ = self.is_stopping.wait_for(|it| *it) => return,
            };
            let Ok((stream, peer)) = accepted else {
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            };

            match self.host_routes.read_if_changed().await {
                Ok(None) => {}
                Ok(Some(routes)) => self.shared.update_routing(|it| it.with_host_routes(routes)),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the machine's routes; refusing a client");
                    continue;
                }
            }
            self.spawn_client(stream, peer, tls);
        }
    }

    fn spawn_client(&self, stream: TcpStream, peer: SocketAddr, tls: Option<TlsAcceptor>) {
        let shared = &self.shared;
        let Ok(own) = stream.local_addr() else {
            return;
        };
        let own = own.ip().to_canonical();
        let peer = shared.routing().table.cluster_clients.identify(peer);
        let client = Client::new(shared, peer, own, tls.is_some(), self.is_stopping.clone());

        let slot = Arc::clone(&client.slot);
        let serving = connection::serve(stream, client, tls);
        spawn_in_slot(shared, &slot, "client", serving);
    }
}
