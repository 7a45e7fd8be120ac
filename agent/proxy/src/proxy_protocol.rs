//! Reads the header of the PROXY protocol, with which another proxy names its client.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

const TEXT_START: &[u8] = b"PROXY ";
const TEXT_BYTES_MAX: usize = 107;
const BINARY_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const BINARY_HEAD_BYTES: usize = 16;
/// The version 2, and the command for a connection on behalf of a client.
const VERSION_2_PROXY: u8 = 0x21;
const TCP_OVER_IPV4: u8 = 0x11;
const TCP_OVER_IPV6: u8 = 0x21;
const PEEK_AGAIN_AFTER: Duration = Duration::from_millis(10);

/// Returns `None` if there is no header, or if it names no client, as in a health check.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let mut buffer = [0; BINARY_START.len()];

    loop {
        let length = stream.peek(&mut buffer).await?;
        let start = &buffer[..length];

        if start.starts_with(TEXT_START) {
            return read_text(stream).await;
        }
        if start == BINARY_START {
            return read_binary(stream).await;
        }
        if start.is_empty() || !(TEXT_START.starts_with(start) || BINARY_START.starts_with(start)) {
            return Ok(None);
        }
        tokio::time::sleep(PEEK_AGAIN_AFTER).await;
    }
}

/// Reads byte by byte, because what follows the line belongs to the client.
async fn read_text(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") {
        if line.len() == TEXT_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        line.push(stream.read_u8().await?);
    }

    let line = String::from_utf8_lossy(&line);
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "TCP4" | "TCP6", client, _, _, _] => client.parse().map(Some).map_err(io::Error::other),
        [_, "UNKNOWN", ..] => Ok(None),
        _ => Err(ErrorKind::InvalidData.into()),
    }
}

async fn read_binary(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let mut head = [0; BINARY_HEAD_BYTES];
    stream.read_exact(&mut head).await?;
    let [.., command, family, high, low] = head;

    let mut addresses = vec![0; u16::from_be_bytes([high, low]).into()];
    stream.read_exact(&mut addresses).await?;

    let client = match (command, family) {
        (VERSION_2_PROXY, TCP_OVER_IPV4) => {
            addresses.first_chunk::<4>().map(|it| IpAddr::from(*it))
        }
        (VERSION_2_PROXY, TCP_OVER_IPV6) => {
            addresses.first_chunk::<16>().map(|it| IpAddr::from(*it))
        }
        _ => return Ok(None),
    };
    client.map(Some).ok_or(ErrorKind::InvalidData.into())
}
