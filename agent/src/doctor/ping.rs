//! Ping: ICMP echo requests, which every kernel answers.

use rustix::net::{AddressFamily, SocketType, ipproto};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::{io, time::Duration};
use tokio::{net::UdpSocket, time::Instant};

const ROUNDS: usize = 3;
const ROUND_LIMIT: Duration = Duration::from_millis(400);
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;
const ICMP_HEADER_BYTES: usize = 8;
/// The kernel adds this header.
const IP_HEADER_BYTES: usize = 20;
const PACKET_BYTES_MAX: usize = 65_535;

#[derive(Debug, Clone, Copy)]
pub(super) struct Ping {
    pub(super) to: Ipv4Addr,
    /// The size of the whole packet, headers included.
    pub(super) bytes: usize,
}

/// Returns the round-trip time of each ping, in the same order. `None` means that no reply came.
pub(super) async fn all(probes: &[Ping]) -> io::Result<Vec<Option<Duration>>> {
    let socket = icmp_socket()?;
    // A raw socket also receives the replies to other programs. A random ID identifies ours.
    let [id_high, id_low, ..] = runtime::clock::seed().to_be_bytes();
    let id = [id_high, id_low];

    let mut times = vec![None; probes.len()];
    let mut bytes = vec![0; PACKET_BYTES_MAX];
    for _ in 0..ROUNDS {
        let sent = Instant::now();
        for (number, probe) in probes.iter().enumerate() {
            if times[number].is_some() {
                continue;
            }
            let packet = echo_request(id, number, probe.bytes);
            let target = SocketAddr::from((probe.to, 0));
            // A packet that is too large or has no route counts as one without a reply.
            drop(socket.send_to(&packet, target).await);
        }

        while times.iter().any(Option::is_none) {
            let received = socket.recv_from(&mut bytes);
            let Ok(received) = tokio::time::timeout_at(sent + ROUND_LIMIT, received).await else {
                break;
            };

            let (length, from) = received?;
            if let Some(number) = reply_number(&bytes[..length], id)
                && probes
                    .get(number)
                    .is_some_and(|it| IpAddr::V4(it.to) == from.ip())
            {
                times[number].get_or_insert(sent.elapsed());
            }
        }
    }
    Ok(times)
}

fn icmp_socket() -> io::Result<UdpSocket> {
    let raw = rustix::net::socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::ICMP))?;
    let socket = std::net::UdpSocket::from(raw);
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

fn echo_request(id: [u8; 2], number: usize, bytes: usize) -> Vec<u8> {
    let mut packet = vec![0; bytes.saturating_sub(IP_HEADER_BYTES).max(ICMP_HEADER_BYTES)];
    packet[0] = ECHO_REQUEST;
    packet[4..6].copy_from_slice(&id);
    packet[6..8].copy_from_slice(&(number as u16).to_be_bytes());

    let sum = checksum(&packet);
    packet[2..4].copy_from_slice(&sum.to_be_bytes());
    packet
}

/// Returns the number of the ping, if this is a reply to one of ours.
fn reply_number(packet: &[u8], id: [u8; 2]) -> Option<usize> {
    let ip_header_bytes = usize::from(packet.first()? & 0xf) * 4;
    let header = packet
        .get(ip_header_bytes..)?
        .first_chunk::<ICMP_HEADER_BYTES>()?;
    if header[0] != ECHO_REPLY || header[4..6] != id {
        return None;
    }

    let number = u16::from_be_bytes([header[6], header[7]]);
    Some(number.into())
}

/// Computes the Internet checksum of RFC 1071.
fn checksum(packet: &[u8]) -> u16 {
    let words = packet
        .chunks(2)
        .map(|it| u32::from(it[0]) << 8 | u32::from(*it.get(1).unwrap_or(&0)));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root for a raw socket: run deploy/test"]
    async fn loopback_replies_unless_a_packet_is_too_large() {
        let probe = |to: [u8; 4], bytes| Ping {
            to: to.into(),
            bytes,
        };
        let too_large = probe([127, 0, 0, 1], 70_000);
        let probes = [
            probe([127, 0, 0, 1], 64),
            probe([127, 0, 0, 9], 9_001),
            too_large,
        ];
        let times = all(&probes).await.expect("raw sockets need root");
        let answered: Vec<bool> = times.iter().map(Option::is_some).collect();
        assert_eq!(answered, [true, true, false]);
    }
}
