//! Deletes conntrack entries: without that, established connections keep their NAT target even if
//! the task is gone.

use crate::error::{Context, KernelError};
use crate::firewall::protocol_number;
use agent_core::network::difference::{Changes, StaleConnections};
use agent_core::network::draining::{Clients, Drain};
use common::network::Protocol;
use netlink::conntrack::{self, DST_NAT, Filter, SEEN_REPLY};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::Instant;

/// Longer than a TCP handshake, and shorter than the time until its first retry.
const WITHDRAWN_DELAY: Duration = Duration::from_millis(250);

/// Tasks that have left load balancing, until their unanswered connections are deleted.
#[derive(Debug, Default)]
pub(crate) struct Withdrawn(Vec<WithdrawnTask>);

#[derive(Debug)]
struct WithdrawnTask {
    address: Ipv4Addr,
    due_at: Instant,
}

impl Withdrawn {
    /// Remembers the withdrawn tasks, and returns the entries to delete now.
    pub(crate) fn update(&mut self, changes: &Changes) -> BTreeSet<StaleConnections> {
        let now = Instant::now();

        // A task that is back in load balancing keeps its connections.
        let targets: BTreeSet<Ipv4Addr> = changes
            .frontends
            .values()
            .flat_map(|it| it.targets())
            .map(|it| it.address)
            .collect();
        self.0.retain(|it| !targets.contains(&it.address));

        for connections in &changes.stale_connections {
            if let StaleConnections::Withdrawn(address) = *connections {
                let due_at = now + WITHDRAWN_DELAY;
                self.0.push(WithdrawnTask { address, due_at });
            }
        }

        let due = self.0.extract_if(.., |it| it.due_at <= now);
        let mut stale = changes.stale_connections.clone();
        stale.extend(due.map(|it| StaleConnections::Unanswered(it.address)));
        stale
    }

    /// All tasks have the same delay, so the first one is due first.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.0.first().map(|it| it.due_at)
    }
}

/// Deletes the entries, so that the next packet of each connection is routed again.
pub(crate) async fn delete(which: &BTreeSet<StaleConnections>) -> Result<(), KernelError> {
    let filters: Vec<Filter> = which.iter().filter_map(filter).collect();
    if filters.is_empty() {
        return Ok(());
    }
    conntrack::delete(&filters)
        .await
        .context("delete conntrack entries")
}

/// Deletes the closed connections of a task that gets no new ones and is about to stop.
///
/// After the stop, Docker Engine lists the entries of the task, and deletes them one by one. If a
/// client uses the source port of a closed connection again in between, its new connection to
/// another task is cut. The kernel can only delete all entries at once, so open ones prevent this.
pub async fn forget_closed_connections(task: Ipv4Addr) -> Result<(), KernelError> {
    let protocol = Some(protocol_number(Protocol::Tcp));
    let filter = Filter {
        target: Some(task),
        protocol,
        ..Filter::default()
    };
    conntrack::delete_if_closed(filter)
        .await
        .context("delete conntrack entries")
}

pub async fn has_open_connections(drain: &Drain) -> Result<bool, KernelError> {
    let mut filter = Filter {
        target: Some(drain.address),
        protocol: Some(protocol_number(Protocol::Tcp)),
        ..Filter::default()
    };
    if let Clients::Proxies { port, .. } = drain.clients {
        filter.port = Some(port);
        filter.without = DST_NAT;
    }

    let connected = conntrack::established_clients(filter).await;
    let connected = connected.context("list conntrack entries")?;
    Ok(match &drain.clients {
        Clients::All => !connected.is_empty(),
        Clients::Proxies { sources, .. } => connected.iter().any(|it| sources.contains(it)),
    })
}

fn filter(which: &StaleConnections) -> Option<Filter> {
    let to = |address: &Ipv4Addr| Filter {
        target: Some(*address),
        ..Filter::default()
    };
    let udp = Some(protocol_number(Protocol::Udp));

    let filter = match which {
        StaleConnections::To(address) => to(address),
        StaleConnections::Unanswered(address) => Filter {
            without: SEEN_REPLY,
            ..to(address)
        },
        StaleConnections::Datagrams(address) => Filter {
            protocol: udp,
            ..to(address)
        },
        StaleConnections::Untranslated(Protocol::Udp, port) => Filter {
            target: None,
            protocol: udp,
            port: Some(*port),
            without: DST_NAT,
        },
        StaleConnections::DatagramsToPort(port) => Filter {
            protocol: udp,
            port: Some(*port),
            ..Filter::default()
        },
        StaleConnections::Withdrawn(_) => return None,
        // TCP and SCTP connections without an answer time out on their own.
        StaleConnections::Untranslated(Protocol::Tcp | Protocol::Sctp, _) => return None,
    };
    Some(filter)
}
