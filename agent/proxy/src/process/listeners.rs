//! The listening sockets. Each proxy passes them to the next, so an upgrade refuses no connection.

use super::StartError;
use crate::control::{Identity, Instruction};
use runtime::child_process::json_line;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use socket2::{Domain, Socket, Type};
use std::io::{self, BufRead as _, BufReader, ErrorKind, IoSlice, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

const BACKLOG: i32 = 1_024;
const HAND_OVER_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct Listeners {
    pub(super) http: TcpListener,
    pub(super) https: TcpListener,
}

impl Listeners {
    /// Takes the sockets of the proxy at this path if there is one, and binds the others.
    pub(super) fn open(previous: &Path, ports: [u16; 2]) -> Result<Listeners, StartError> {
        // The previous proxy stops when it hands its sockets over, so the other ports come first.
        let previous_ports = identify(previous).map(|it| it.ports).unwrap_or_default();
        let mut listeners = Vec::new();
        let mut in_use = Vec::new();

        for port in ports.into_iter().filter(|it| !previous_ports.contains(it)) {
            match bind(port) {
                Ok(listener) => listeners.push(listener),
                Err(error) if error.kind() == ErrorKind::AddrInUse => in_use.push(port),
                Err(error) => return Err(error.into()),
            }
        }
        if !in_use.is_empty() {
            return Err(StartError::PortsInUse(in_use));
        }

        listeners.extend(take_over(previous).unwrap_or_default());
        let [http, https] = ports.map(|port| {
            let has_port = |it: &mut TcpListener| it.local_addr().is_ok_and(|it| it.port() == port);
            let found = listeners.extract_if(.., has_port).next();
            found.map_or_else(|| bind(port), Ok)
        });
        Ok(Listeners {
            http: http?,
            https: https?,
        })
    }

    pub(super) fn send(&self, stream: &impl AsFd) -> io::Result<()> {
        let sockets = [self.http.as_fd(), self.https.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut attached = SendAncillaryBuffer::new(&mut space);
        attached.push(SendAncillaryMessage::ScmRights(&sockets));

        sendmsg(
            stream,
            &[IoSlice::new(b"\n")],
            &mut attached,
            SendFlags::NOSIGNAL,
        )?;
        Ok(())
    }
}

fn instruct(previous: &Path, instruction: &Instruction) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(previous)?;
    stream.set_read_timeout(Some(HAND_OVER_LIMIT))?;
    stream.write_all(&json_line(instruction)?)?;
    Ok(stream)
}

fn identify(previous: &Path) -> io::Result<Identity> {
    let mut line = String::new();
    BufReader::new(instruct(previous, &Instruction::Identify)?).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn take_over(previous: &Path) -> io::Result<Vec<TcpListener>> {
    let stream = instruct(previous, &Instruction::HandOver)?;

    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut attached = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        &stream,
        &mut [IoSliceMut::new(&mut [0])],
        &mut attached,
        RecvFlags::CMSG_CLOEXEC,
    )?;

    let mut listeners = Vec::new();
    for message in attached.drain() {
        if let RecvAncillaryMessage::ScmRights(sockets) = message {
            listeners.extend(sockets.map(TcpListener::from));
        }
    }
    Ok(listeners)
}

/// Listens on all addresses of both families, or only on IPv4 if the kernel has no IPv6.
fn bind(port: u16) -> io::Result<TcpListener> {
    let (socket, address): (_, SocketAddr) = match Socket::new(Domain::IPV6, Type::STREAM, None) {
        Ok(socket) => {
            socket.set_only_v6(false)?;
            (socket, (Ipv6Addr::UNSPECIFIED, port).into())
        }
        Err(_) => {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            (socket, (Ipv4Addr::UNSPECIFIED, port).into())
        }
    };

    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
