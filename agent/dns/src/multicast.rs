//! Answers for names such as `wiki.local` with multicast DNS (RFC 6762), beside Avahi if that runs.

use crate::message::text;
use domain::base::iana::{Class, Opcode};
use domain::base::{Message, MessageBuilder, Rtype};
use domain::rdata::A;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use tokio::net::UdpSocket;

const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);
/// The address of a node that has failed must not stay in caches for long.
const TTL_SECONDS: u32 = 10;
/// Receivers ignore packets that have passed a router.
const HOPS: u32 = 255;
const QUERY_BYTES_MAX: usize = 1_500;
/// The highest bit of a question's class only asks for an answer by unicast.
const CLASS_MASK: u16 = 0x7fff;

/// The `.local` names that this node answers by multicast DNS, and their address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalNames {
    /// They are in lower case, without a dot at the end.
    pub names: BTreeSet<String>,
    /// The node's own address, which selects the network.
    pub own: Ipv4Addr,
    pub answer: Ipv4Addr,
}

pub async fn serve(names: &LocalNames) -> io::Result<!> {
    let socket = open(names.own)?;
    let mut query = vec![0; QUERY_BYTES_MAX];

    loop {
        let (length, client) = socket.recv_from(&mut query).await?;

        // A program such as `dig` asks from another port, and gets no multicast.
        let is_plain_client = client.port() != GROUP.port();
        if let Some(answer) = answer(names, &query[..length], is_plain_client) {
            let receiver = if is_plain_client {
                client
            } else {
                GROUP.into()
            };
            // The client asks again.
            drop(socket.send_to(&answer, receiver).await);
        }
    }
}

/// Bound to the group, the socket takes no unicast away from Avahi, and gets none from outside.
fn open(own: Ipv4Addr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::V4(GROUP).into())?;

    socket.set_multicast_all_v4(false)?;
    socket.join_multicast_v4(GROUP.ip(), &own)?;
    socket.set_multicast_if_v4(&own)?;
    socket.set_multicast_ttl_v4(HOPS)?;
    UdpSocket::from_std(socket.into())
}

fn answer(names: &LocalNames, query: &[u8], is_plain_client: bool) -> Option<Vec<u8>> {
    let query = Message::from_slice(query).ok()?;
    if query.header().qr() || query.header().opcode() != Opcode::QUERY {
        return None;
    }

    // Another machine probes for a name of its own. With an answer, it would give that up.
    if query.header_counts().nscount() > 0 {
        return None;
    }

    // Each name is answered once, so that no answer is much larger than its query.
    let mut answered = BTreeSet::new();
    let questions = query.question().map_while(Result::ok).filter(|question| {
        let name = text(question.qname()).to_ascii_lowercase();
        matches!(question.qtype(), Rtype::A | Rtype::ANY)
            && question.qclass().to_int() & CLASS_MASK == Class::IN.to_int()
            && names.names.contains(name.trim_end_matches('.'))
            && answered.insert(name)
    });
    let questions: Vec<_> = questions.collect();
    if questions.is_empty() {
        return None;
    }

    let mut message = MessageBuilder::new_vec().question();
    message.header_mut().set_qr(true);
    message.header_mut().set_aa(true);
    if is_plain_client {
        message.header_mut().set_id(query.header().id());
        questions.iter().try_for_each(|it| message.push(it)).ok()?;
    }

    let mut message = message.answer();
    for question in &questions {
        message
            .push((question.qname(), TTL_SECONDS, A::new(names.answer)))
            .ok()?;
    }
    Some(message.finish())
}
