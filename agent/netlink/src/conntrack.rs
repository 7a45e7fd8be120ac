//! The kernel's table of connections (`linux/netfilter/nfnetlink_conntrack.h`).

use crate::message::{Attributes, array, find, ipv4};
use crate::socket::{Result, Socket};
use nix::errno::Errno;
use nix::libc::NETLINK_NETFILTER;
use std::net::Ipv4Addr;

const GET: u16 = 1 << 8 | 1;
const DELETE: u16 = 1 << 8 | 2;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_FILTER: u16 = 25;
const CTA_STATUS_MASK: u16 = 26;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const TCP_ESTABLISHED: u8 = 3;
const TCP_TIME_WAIT: u8 = 7;
const TCP_CLOSE: u8 = 8;

/// Status bits of connections.
pub const SEEN_REPLY: u32 = 1 << 1;
pub const DST_NAT: u32 = 1 << 5;
pub const DYING: u32 = 1 << 9;

/// Selects IPv4 connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct Filter {
    /// The target after NAT.
    pub target: Option<Ipv4Addr>,
    /// IP protocol number.
    pub protocol: Option<u8>,
    /// The destination port before NAT. It needs the protocol too.
    pub port: Option<u16>,
    /// Status bits that the connections do not have.
    pub without: u32,
}

impl Filter {
    fn write(&self) -> Attributes {
        // These flags are from the kernel's `nf_internals.h`. They select the fields to compare.
        const COMPARE_SOURCE: u32 = 1 << 0;
        const COMPARE_PROTOCOL: u32 = 1 << 3;
        const COMPARE_PORT: u32 = 1 << 5;

        let reply_flags = if self.target.is_some() {
            COMPARE_SOURCE
        } else {
            0
        };
        let mut flags = 0;
        if self.protocol.is_some() {
            flags |= COMPARE_PROTOCOL;
        }
        if self.port.is_some() {
            flags |= COMPARE_PORT;
        }

        // With version 1, the kernel does not ignore the address family.
        let filter = Attributes::after(&[[2, 1, 0, 0]])
            .list(CTA_TUPLE_ORIG, self.protocol, |it, protocol| {
                it.nest(CTA_TUPLE_PROTO, |it| {
                    let it = it.put(CTA_PROTO_NUM, [protocol]);
                    it.put_some(CTA_PROTO_DST_PORT, self.port.map(u16::to_be_bytes))
                })
            })
            .list(CTA_TUPLE_REPLY, self.target, |it, target| {
                it.nest(CTA_TUPLE_IP, |it| it.put(CTA_IP_V4_SRC, target.octets()))
            })
            .nest(CTA_FILTER, |it| {
                it.put(1, flags.to_ne_bytes())
                    .put(2, reply_flags.to_ne_bytes())
            });
        if self.without == 0 {
            return filter;
        }

        filter
            .put(CTA_STATUS, [0; 4])
            .put(CTA_STATUS_MASK, self.without.to_be_bytes())
    }

    fn matches(&self, entry: &[u8]) -> bool {
        read(entry).is_some_and(|(connection, status)| {
            (self.target.is_none() || self.target == connection.target)
                && (self.protocol.is_none() || self.protocol == connection.protocol)
                && (self.port.is_none() || self.port == connection.port)
                && self.without & status == 0
        })
    }
}

/// Above this number of filters, it is faster to read all connections once: the kernel searches its
/// whole table for each filter.
const FILTERS_MAX: usize = 20;

/// Deletes all connections that match a filter. The next packet of each is handled like the first.
pub async fn delete(filters: &[Filter]) -> Result<()> {
    let socket = Socket::open(NETLINK_NETFILTER)?;
    if filters.len() <= FILTERS_MAX && delete_atomically(&socket, filters).await? {
        return Ok(());
    }

    for entry in socket.dump(GET, Attributes::after(&[[2, 0, 0, 0]])).await? {
        // A new connection may have replaced a closed one by now, and would be deleted instead.
        if tcp_state(&entry) != Some(TCP_TIME_WAIT) && filters.iter().any(|it| it.matches(&entry)) {
            // The connection may have expired in the meantime.
            socket
                .change(DELETE, 0, Attributes(entry), &[Errno::ENOENT])
                .await?;
        }
    }
    Ok(())
}

/// Deletes the connections that match, if all of them are closed and the kernel has filters.
pub async fn delete_if_closed(filter: Filter) -> Result<()> {
    let socket = Socket::open(NETLINK_NETFILTER)?;
    let mut entries = socket.dump(GET, filter.write()).await?;
    // Before Linux 5.8, the kernel returns all connections.
    entries.retain(|it| filter.matches(it));

    let mut states = entries.iter().map(|it| tcp_state(it));
    if !entries.is_empty() && states.all(|it| matches!(it, Some(TCP_TIME_WAIT | TCP_CLOSE))) {
        delete_atomically(&socket, &[filter]).await?;
    }
    Ok(())
}

/// Returns the source address of each established TCP connection that matches.
pub async fn established_clients(filter: Filter) -> Result<Vec<Ipv4Addr>> {
    let socket = Socket::open(NETLINK_NETFILTER)?;
    let mut entries = socket.dump(GET, filter.write()).await?;
    entries.retain(|it| filter.matches(it) && tcp_state(it) == Some(TCP_ESTABLISHED));

    let source = |entry: &Vec<u8>| {
        let addresses = find(find(entry.get(4..)?, CTA_TUPLE_ORIG)?, CTA_TUPLE_IP)?;
        ipv4(addresses, CTA_IP_V4_SRC)
    };
    Ok(entries.iter().filter_map(source).collect())
}

/// Returns `false` before Linux 6.12, where each connection has to be deleted separately.
async fn delete_atomically(socket: &Socket, filters: &[Filter]) -> Result<bool> {
    for filter in filters {
        match socket.change(DELETE, 0, filter.write(), &[]).await {
            Err(it) if matches!(it.errno, Errno::EINVAL | Errno::EOPNOTSUPP) => return Ok(false),
            deleted => deleted?,
        }
    }
    Ok(true)
}

fn tcp_state(entry: &[u8]) -> Option<u8> {
    let tcp = find(find(entry.get(4..)?, CTA_PROTOINFO)?, CTA_PROTOINFO_TCP)?;
    array::<1>(tcp, CTA_PROTOINFO_TCP_STATE).map(|[it]| it)
}

/// The filter for a connection, and its status bits.
fn read(entry: &[u8]) -> Option<(Filter, u32)> {
    let attributes = entry.get(4..)?;
    let protocol = find(find(attributes, CTA_TUPLE_ORIG)?, CTA_TUPLE_PROTO)?;
    let reply = find(find(attributes, CTA_TUPLE_REPLY)?, CTA_TUPLE_IP)?;
    let filter = Filter {
        target: ipv4(reply, CTA_IP_V4_SRC),
        protocol: array::<1>(protocol, CTA_PROTO_NUM).map(|[it]| it),
        port: array(protocol, CTA_PROTO_DST_PORT).map(u16::from_be_bytes),
        without: 0,
    };
    Some((filter, u32::from_be_bytes(array(attributes, CTA_STATUS)?)))
}
