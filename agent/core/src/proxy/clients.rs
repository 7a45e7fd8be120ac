//! Who has sent a request, and whether a site admits them.

use super::{ProxyTable, Refusal, RequestFacts};
use common::domains::AllowedClients;
use std::net::IpAddr;

/// All devices of a home share so many bits of their public IPv6 addresses.
const IPV6_NETWORK_BITS: u32 = 64;

impl ProxyTable {
    pub fn is_trusted(&self, peer: IpAddr) -> bool {
        let trusted = &self.config.settings.trusted_proxies;
        trusted
            .iter()
            .any(|it| self.cluster_clients.is_meant(*it, peer))
    }

    pub fn is_local(&self, client: IpAddr, own: IpAddr) -> bool {
        is_local(client, own) && !self.cluster_clients.contains(client)
    }

    /// Whether the request comes from outside of the local network and the cluster.
    pub fn is_from_stranger(&self, request: RequestFacts<'_>) -> bool {
        let clients = [AllowedClients::Local, AllowedClients::Cluster];
        self.admit(&clients, request).is_err()
    }

    /// Follows the entries of `X-Forwarded-For` from the last one back, for as long as a trusted
    /// proxy has written them. Returns `None` if such an entry is no address.
    pub fn client<'a>(
        &self,
        peer: IpAddr,
        mut forwarded_for: impl DoubleEndedIterator<Item = &'a str>,
    ) -> Option<IpAddr> {
        let mut client = peer;

        while self.is_trusted(client)
            && let Some(entry) = forwarded_for.next_back()
        {
            client = entry.trim().parse::<IpAddr>().ok()?.to_canonical();
        }
        Some(client)
    }

    pub(super) fn admit(
        &self,
        clients: &[AllowedClients],
        request: RequestFacts<'_>,
    ) -> Result<(), Refusal> {
        let client = request.client;
        let cluster = &self.cluster_clients;
        let mut refusal = Refusal::NotAllowed;

        for allowed in clients {
            match allowed {
                AllowedClients::All => return Ok(()),
                AllowedClients::Subnet(subnet) if cluster.is_meant(*subnet, client) => {
                    return Ok(());
                }
                AllowedClients::Local if cluster.contains(client) => refusal = Refusal::FromCluster,
                AllowedClients::Local if !is_local(client, request.own) => {}
                AllowedClients::Cluster if !cluster.contains(client) => {}
                // A tunnel may bring visitors from anywhere.
                AllowedClients::Local | AllowedClients::Cluster if request.is_relayed => {
                    refusal = Refusal::UntrustedProxy;
                }
                AllowedClients::Local | AllowedClients::Cluster => return Ok(()),
                AllowedClients::Subnet(_) => {}
            }
        }
        Err(refusal)
    }
}

/// `own` is the address of the node to which the client has connected.
fn is_local(client: IpAddr, own: IpAddr) -> bool {
    if let (IpAddr::V6(client), IpAddr::V6(own)) = (client, own)
        && (client.to_bits() ^ own.to_bits()).leading_zeros() >= IPV6_NETWORK_BITS
    {
        return true;
    }
    is_private(client)
}

/// Whether the internet has no route to the address.
pub(super) fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => it.is_private() || it.is_loopback() || it.is_link_local(),
        IpAddr::V6(it) => it.is_unique_local() || it.is_loopback() || it.is_unicast_link_local(),
    }
}
