//! The containers' servers: each returns its name and the client's address.

use super::namespace::Netns;
use common::network::Protocol;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

/// Too short for a TCP retry, which comes after 1 second.
const TIMEOUT: Duration = Duration::from_millis(700);
/// Long enough for two TCP retries.
const LONG_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the test ends.
pub(super) fn serve(name: &str, space: &Netns, at: SocketAddr) {
    let bind = || {
        (
            TcpListener::bind(at).expect("a port"),
            UdpSocket::bind(at).expect("a port"),
        )
    };
    let (listener, socket) = space.run(bind);
    let answer = |name: &str, client: SocketAddr| format!("{name} {}", client.ip());
    let own = name.to_owned();
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = listener.accept() {
            // The client may have disconnected.
            stream.write_all(answer(&own, client).as_bytes()).ok();
        }
    });
    let own = name.to_owned();
    std::thread::spawn(move || {
        while let Ok((_, client)) = socket.recv_from(&mut [0; 16]) {
            socket.send_to(answer(&own, client).as_bytes(), client).ok();
        }
    });
}

/// Returns the answer, `refused` or `timeout`.
pub(super) fn ask(protocol: Protocol, to: SocketAddr) -> String {
    let answer = match protocol {
        Protocol::Tcp => ask_tcp(to, TIMEOUT),
        Protocol::Udp => ask_udp(to),
        Protocol::Sctp => unreachable!("the tests do not use SCTP"),
    };
    describe(answer)
}

pub(super) fn describe(answer: std::io::Result<String>) -> String {
    answer.unwrap_or_else(|error| match error.kind() {
        ErrorKind::ConnectionRefused => "refused".to_owned(),
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "timeout".to_owned(),
        ErrorKind::NetworkUnreachable => "no route".to_owned(),
        _ => error.to_string(),
    })
}

/// Waits long enough for TCP retries.
pub(super) fn ask_with_retries(to: SocketAddr) -> String {
    describe(ask_tcp(to, LONG_TIMEOUT))
}

fn ask_tcp(to: SocketAddr, timeout: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&to, timeout)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn ask_udp(to: SocketAddr) -> std::io::Result<String> {
    exchange(&connected(to)?)
}

pub(super) fn connect_udp(to: &str) -> UdpSocket {
    connected(to.parse().expect("an address with a port")).expect("a socket")
}

fn connected(to: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(to)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

pub(super) fn exchange(socket: &UdpSocket) -> std::io::Result<String> {
    socket.send(b"who")?;
    let mut answer = [0; 64];
    let length = socket.recv(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}
