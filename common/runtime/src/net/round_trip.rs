//! The shortest round trip of a TCP connection, as Linux has measured it.
//!
//! The kernel sends and times the acknowledgments itself, so a busy or slow processor does not make
//! a neighbor look distant. The duration of a TLS handshake would: it can be 90 ms in one room.

#[cfg(target_os = "linux")]
use nix::{getsockopt_impl, libc, sockopt_impl, sys::socket::getsockopt};
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;

/// The position of the round trip in `tcp_info`, counted in words of 32 bits.
#[cfg(target_os = "linux")]
const MIN_RTT: usize = std::mem::offset_of!(libc::tcp_info, tcpi_min_rtt) / size_of::<u32>();

#[cfg(target_os = "linux")]
sockopt_impl!(
    /// `tcp_info` up to the round trip. Older kernels do not have all the fields after it.
    TcpInfo,
    GetOnly,
    libc::IPPROTO_TCP,
    libc::TCP_INFO,
    [u32; MIN_RTT + 1]
);

/// Fails if the other end has not acknowledged anything yet.
#[cfg(target_os = "linux")]
pub(super) fn shortest(stream: &TcpStream) -> io::Result<Duration> {
    match getsockopt(stream, TcpInfo)?[MIN_RTT] {
        u32::MAX => Err(io::Error::other("no round trip was measured")),
        micros => Ok(Duration::from_micros(micros.into())),
    }
}

/// Only nodes need it, and they run on Linux.
#[cfg(not(target_os = "linux"))]
pub(super) fn shortest(_: &TcpStream) -> io::Result<Duration> {
    Err(io::ErrorKind::Unsupported.into())
}
