//! DNS over UDP, used for nearly all queries.

use crate::message::{Reply, Transport, reply, server_failure};
use crate::resolver::Resolver;
use common::IdGen;
use runtime::clock;
use runtime::supervisor::OnFailure;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UdpSocket;

/// Longer queries are truncated and therefore invalid.
const QUERY_BYTES_MAX: usize = 4_096;
/// Queries answered in one batch before other tasks run.
const BATCH_MAX: usize = 64;

pub(crate) async fn serve(resolver: Arc<Resolver>, socket: Arc<UdpSocket>) -> io::Result<()> {
    let token = resolver.scope.token();
    let mut random = IdGen::from_seed(clock::seed());
    let mut query = vec![0; QUERY_BYTES_MAX];

    loop {
        match token.run_until_cancelled(socket.readable()).await {
            Some(ready) => ready?,
            None => return Ok(()),
        }

        for _ in 0..BATCH_MAX {
            let (length, client) = match socket.try_recv_from(&mut query) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // An ICMP error for an earlier answer.
                Err(_) => continue,
            };

            let query = &query[..length];
            let seed = random.next_u64();
            match reply(&resolver.index(), client.ip(), query, Transport::Udp, seed) {
                Reply::Send(reply) => send(&socket, &reply, client),
                Reply::Forward => forward(&resolver, &socket, query, client),
                Reply::Ignore => {}
            }
        }
        tokio::task::yield_now().await;
    }
}

fn forward(resolver: &Arc<Resolver>, socket: &Arc<UdpSocket>, query: &[u8], client: SocketAddr) {
    let Some(permit) = resolver.upstream.permit(client.ip()) else {
        return send(socket, &server_failure(query), client);
    };

    let task = {
        let resolver = Arc::clone(resolver);
        let socket = Arc::clone(socket);
        let query = query.to_vec();
        async move {
            let answer = resolver.forward(client.ip(), &query, Transport::Udp).await;
            send(&socket, &answer, client);
            drop(permit);
            Ok::<(), !>(())
        }
    };
    resolver
        .scope
        .spawn("dns upstream query", OnFailure::Log, task);
}

/// If sending fails, the client retries.
fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.try_send_to(reply, client) {
        tracing::debug!(%client, %error, "cannot send a DNS answer");
    }
}
