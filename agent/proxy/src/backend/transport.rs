//! Opens the connection to a backend, below HTTP.

use super::BackendKey;
use nix::sys::socket::{setsockopt, sockopt};
use std::io;
use tokio::net::{TcpSocket, TcpStream};

pub(super) async fn connect(key: &BackendKey) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;

    if let Some(source) = key.source {
        // Otherwise, the connections to all backends would share one range of ports.
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
        socket.bind((source, 0).into())?;
    }
    socket.connect(key.address).await
}
