//! Transfers data between nodes, with gRPC and mutual TLS on a port of its own.
//!
//! This module provides the connections and does not depend on what they carry. A feature gives
//! its gRPC service to [`Peers::serve`], and checks each call with [`Peers::member`]. It reaches
//! other nodes with [`Peers::connect`].

use crate::network::Networks;
use common::NodeId;
use common::network::ports;
use runtime::net::{Client, ConnectError};
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::{Caller, Credentials, Expect};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::{Request, service::Routes, transport::Channel};

pub(crate) const PORT: u16 = ports::TRANSFER;

/// The caller is checked only after its request was read, so requests must be small and few. Each
/// service must set this limit.
pub(crate) const REQUEST_BYTES_MAX: usize = 4 << 10;
const STREAMS_MAX: u32 = 16;
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
const BIND_RETRY: Duration = Duration::from_secs(5);

/// Connects to the other nodes of the cluster, and accepts their connections.
#[derive(Clone)]
pub(crate) struct Peers {
    credentials: Credentials,
    /// Has the network map, which lists the members.
    networks: Networks,
}

impl Peers {
    pub(crate) fn new(credentials: Credentials, networks: Networks) -> Peers {
        Peers {
            credentials,
            networks,
        }
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub(crate) fn is_distant(&self, node: NodeId) -> bool {
        self.networks.distant.borrow().contains(&node)
    }

    /// Fails unless the server at `address` has the certificate of `node`.
    pub(crate) async fn connect(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<Channel, ConnectError> {
        let credentials = Some(&self.credentials);
        runtime::net::connect(address, Expect::Node(node), credentials, CONNECT_LIMIT).await
    }

    /// Serves `routes` on all addresses of the family of `own_address`, until `scope` is stopped.
    pub(crate) fn serve(self, scope: &Scope, own_address: IpAddr, routes: Routes) {
        let any: IpAddr = match own_address {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };

        let server = self.run_server(scope.clone(), SocketAddr::new(any, PORT), routes);
        scope.spawn_until_cancelled("transfer server", OnFailure::Log, server);
    }

    /// Returns the calling node. A valid certificate is not enough: the node may have been removed,
    /// or have a newer one.
    pub(crate) fn member<T>(&self, request: &Request<T>) -> Option<NodeId> {
        match &Client::of(request.extensions()).caller {
            Caller::Member(member) => self.networks.is_member(member).then_some(member.node),
            Caller::Local | Caller::Unknown | Caller::Expired(_) => None,
        }
    }

    /// Returns the address of a member's transfer server.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        let address = self
            .networks
            .read_map(|it| Some(it.peers.get(&node)?.address))?;
        Some(SocketAddr::new(address, PORT).to_string())
    }

    async fn run_server(self, scope: Scope, address: SocketAddr, routes: Routes) {
        let listener = bind(address).await;
        let is_node = move |address| self.networks.is_member_address(address);
        let incoming = runtime::net::tls_incoming(&scope, listener, self.credentials, is_node);

        let mut server = runtime::net::server().max_concurrent_streams(STREAMS_MAX);
        let served = server
            .add_routes(routes)
            .serve_with_incoming(incoming)
            .await;
        if let Err(error) = served {
            tracing::warn!(%error, "this node no longer sends data to others");
        }
    }
}

/// Waits until the port is free. Only the first failure is logged.
async fn bind(address: SocketAddr) -> TcpListener {
    let mut is_logged = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) if !is_logged => {
                tracing::warn!(%error, %address, "cannot send data to other nodes; trying again");
                is_logged = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(BIND_RETRY).await;
    }
}
