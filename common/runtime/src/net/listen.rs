//! Incoming connections: TCP with TLS, and the daemon's Unix socket.

use super::quota::{Permit, Quota};
use super::send_buffer::PacedStream;
use super::set_socket_options;
use crate::identity::Certificate;
use crate::supervisor::{OnFailure, Scope};
use crate::tls::{Caller, Credentials, ServerIdentity, caller};
use common::NodeId;
use common::cluster::KeyDigest;
use futures_util::stream::unfold;
use rustls::pki_types::CertificateDer;
use std::fs::{DirBuilder, Permissions};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::{
    DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Sleep;
use tokio_rustls::TlsAcceptor;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);
/// Limits the handshakes of addresses that are not those of nodes. Nodes may exceed it, so that
/// other clients cannot keep them from connecting.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKES_PER_ADDRESS_MAX: usize = 32;
/// The number of connections without a certificate.
const ANONYMOUS_MAX: usize = 48;
const ANONYMOUS_PER_ADDRESS_MAX: usize = 12;
/// What a client without a certificate may send, and for how long. A join needs about 1 KiB.
const ANONYMOUS_BYTES_MAX: usize = 4 << 10;
const ANONYMOUS_LIMIT: Duration = Duration::from_secs(30);
const CONNECTIONS_PER_NODE_MAX: usize = 96;
/// Handshakes are throttled for each IP address, because they share a thread with Raft.
const HANDSHAKE_COST: Duration = Duration::from_millis(25);
const ACCEPTED_MAX: usize = 16;
/// The pause after a failed `accept`. It usually fails because there are no free file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// An accepted connection. Reads fail once the client has used up its allowance, or its CA is no
/// longer trusted.
#[derive(Debug)]
pub struct Connection<S> {
    stream: S,
    client: Client,
    _permit: Option<Permit>,
    anonymous: Option<Allowance>,
    /// The connection ends when the CA of this client certificate is replaced.
    trust: Option<(ServerIdentity, CertificateDer<'static>)>,
}

/// The other end of a connection. tonic adds it to each request.
#[derive(Debug, Clone)]
pub struct Client {
    pub caller: Caller,
    /// The key in its certificate.
    pub key: Option<KeyDigest>,
    /// The source address of a TCP connection.
    pub address: Option<IpAddr>,
    /// The user that has started a process on the Unix socket.
    pub user: Option<u32>,
}

impl Client {
    pub fn of(request: &tonic::Extensions) -> &Client {
        static UNKNOWN: Client = Client {
            caller: Caller::Unknown,
            key: None,
            address: None,
            user: None,
        };
        request.get().unwrap_or(&UNKNOWN)
    }
}

/// What remains for a client without a certificate.
#[derive(Debug)]
struct Allowance {
    bytes: usize,
    time: Pin<Box<Sleep>>,
    _slot: Permit,
}

#[derive(Clone)]
struct ConnectionLimits {
    of_node: Quota<NodeId>,
    anonymous: Quota<()>,
    anonymous_of_address: Quota<IpAddr>,
}

/// A TLS connection after the handshake. Clients without a certificate are `Caller::Unknown`.
pub type TlsConnection = Connection<tokio_rustls::server::TlsStream<PacedStream>>;
pub type UnixConnection = Connection<UnixStream>;

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("another skep daemon already listens on {0}: stop it, or choose another --socket")]
    InUse(PathBuf),
    #[error("{0} exists and is not a socket: remove it, or choose another --socket")]
    NotASocket(PathBuf),
    #[error("cannot create {path} ({source}): check the owner and permissions of its directory")]
    Files { path: PathBuf, source: io::Error },
}

/// Returns TLS connections after their handshakes. A failed handshake does not affect the others.
pub fn tls_incoming<F>(
    scope: &Scope,
    listener: TcpListener,
    credentials: Credentials,
    is_node: F,
) -> impl Stream<Item = io::Result<TlsConnection>> + use<F>
where
    F: Fn(IpAddr) -> bool + Send + 'static,
{
    let (ready, accepted) = mpsc::channel(ACCEPTED_MAX);
    let handshakes = scope.clone();
    let token = scope.token();

    scope.spawn("tls listener", OnFailure::StopScope, async move {
        tokio::select! {
            () = accept_tls(&handshakes, &listener, &credentials, is_node, &ready) => {}
            () = token.cancelled() => {}
            () = ready.closed() => {}
        }
        Ok::<(), !>(())
    });
    ReceiverStream::new(accepted)
}

async fn accept_tls(
    scope: &Scope,
    listener: &TcpListener,
    credentials: &Credentials,
    is_node: impl Fn(IpAddr) -> bool,
    ready: &mpsc::Sender<io::Result<TlsConnection>>,
) {
    let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let addresses = Quota::new(HANDSHAKES_PER_ADDRESS_MAX);
    let limits = ConnectionLimits {
        of_node: Quota::new(CONNECTIONS_PER_NODE_MAX),
        anonymous: Quota::new(ANONYMOUS_MAX),
        anonymous_of_address: Quota::new(ANONYMOUS_PER_ADDRESS_MAX),
    };

    loop {
        // After an election all nodes connect. Raft must not wait behind all their handshakes.
        tokio::task::yield_now().await;
        let (stream, peer) = accept(|| listener.accept()).await;

        let slot = Arc::clone(&slots).try_acquire_owned().ok();
        if slot.is_none() && !is_node(peer.ip().to_canonical()) {
            continue;
        }
        let Some(permit) = addresses.acquire(peer.ip()) else {
            continue;
        };

        let server = credentials.server();
        let ready = ready.clone();
        let token = scope.token();
        let limits = limits.clone();
        scope.spawn("tls handshake", OnFailure::Log, async move {
            let handshake = handshake(server, stream, permit, &limits);
            let handshake = tokio::time::timeout(HANDSHAKE_LIMIT, handshake);
            let finished = tokio::select! {
                finished = handshake => finished.unwrap_or_else(|late| Err(late.into())),
                () = token.cancelled() => return Ok::<(), !>(()),
            };

            match finished {
                // Fails only if the server has stopped.
                Ok(connection) => drop(ready.send(Ok(connection)).await),
                Err(error) => tracing::debug!(%peer, %error, "TLS handshake failed"),
            }
            // Released only now, so that connections do not pile up if the server is slow.
            drop(slot);
            Ok(())
        });
    }
}

async fn handshake(
    server: ServerIdentity,
    stream: TcpStream,
    permit: Permit,
    limits: &ConnectionLimits,
) -> io::Result<TlsConnection> {
    permit.throttle(HANDSHAKE_COST).await;
    set_socket_options(&stream);
    let address = stream.peer_addr()?.ip().to_canonical();
    let stream = PacedStream::new(stream)?;

    let mut stream = TlsAcceptor::from(server.config()).accept(stream).await?;
    let (tcp, session) = stream.get_mut();
    tcp.adapt_to_distance();

    let certificates = session.peer_certificates();
    let caller = caller(certificates, crate::clock::wall()).map_err(io::Error::other)?;
    let certificate = certificates.and_then(<[_]>::first);
    let key = certificate.and_then(|it| Some(Certificate::read(it).ok()?.key_digest()));
    let trust = certificate.map(|it| (server, it.clone()));

    let mut anonymous = None;
    let permit = match &caller {
        Caller::Member(member) | Caller::Expired(member) => limits.of_node.acquire(member.node),
        Caller::Local | Caller::Unknown => {
            let slot = limits
                .anonymous
                .acquire(())
                .ok_or(io::ErrorKind::QuotaExceeded)?;
            anonymous = Some(Allowance {
                bytes: ANONYMOUS_BYTES_MAX,
                time: Box::pin(tokio::time::sleep(ANONYMOUS_LIMIT)),
                _slot: slot,
            });
            limits.anonymous_of_address.acquire(address)
        }
    };
    let permit = permit.ok_or(io::ErrorKind::QuotaExceeded)?;

    let client = Client {
        caller,
        key,
        address: Some(address),
        user: None,
    };
    Ok(Connection {
        stream,
        client,
        _permit: Some(permit),
        anonymous,
        trust,
    })
}

/// Waits for the next connection. Logs the first of several consecutive errors.
async fn accept<T, F>(try_accept: impl Fn() -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    let mut is_logged = false;
    loop {
        match try_accept().await {
            Ok(accepted) => return accepted,
            Err(error) if !is_logged => tracing::warn!(%error, "cannot accept connections"),
            Err(_) => {}
        }
        is_logged = true;
        tokio::time::sleep(ACCEPT_RETRY).await;
    }
}

/// Listens on a Unix socket that only its owner can use. Replaces the socket of a killed daemon.
/// Dropping the stream deletes the socket file.
pub fn unix_incoming(
    path: &Path,
) -> Result<impl Stream<Item = io::Result<UnixConnection>> + use<>, ListenError> {
    let files = |source| ListenError::Files {
        path: path.to_owned(),
        source,
    };

    if let Some(folder) = path.parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(folder)
            .map_err(files)?;
    }

    match std::fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(ListenError::NotASocket(path.to_owned()));
        }
        Ok(_) => remove_stale(path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(files(error)),
    }

    let listener = UnixListener::bind(path).map_err(files)?;
    let file = SocketFile::new(path).map_err(files)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600)).map_err(files)?;

    Ok(unfold((listener, file), |(listener, file)| async move {
        let (stream, _) = accept(|| listener.accept()).await;
        let user = stream.peer_cred().ok().map(super::users::login_user);
        let connection = Connection {
            stream,
            client: Client {
                caller: Caller::Local,
                key: None,
                address: None,
                user,
            },
            _permit: None,
            anonymous: None,
            trust: None,
        };
        Some((Ok::<_, io::Error>(connection), (listener, file)))
    }))
}

fn remove_stale(path: &Path) -> Result<(), ListenError> {
    let files = |source| ListenError::Files {
        path: path.to_owned(),
        source,
    };
    match std::os::unix::net::UnixStream::connect(path) {
        Ok(_) => Err(ListenError::InUse(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path).map_err(files)
        }
        Err(error) => Err(files(error)),
    }
}

/// Deletes the socket file on drop, unless another daemon has replaced it.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl SocketFile {
    fn new(path: &Path) -> io::Result<SocketFile> {
        let metadata = std::fs::symlink_metadata(path)?;
        Ok(SocketFile {
            path: path.to_owned(),
            device: metadata.dev(),
            inode: metadata.ino(),
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let found = std::fs::symlink_metadata(&self.path);
        if found.is_ok_and(|it| (it.dev(), it.ino()) == (self.device, self.inode))
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::debug!(%error, path = %self.path.display(), "cannot delete the socket");
        }
    }
}

impl<S> Connected for Connection<S> {
    type ConnectInfo = Client;
    fn connect_info(&self) -> Client {
        self.client.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some((server, client)) = &mut self.trust
            && server.has_lost_trust_in(client)
        {
            return Poll::Ready(Err(io::ErrorKind::PermissionDenied.into()));
        }

        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);

        if let Some(Allowance { bytes, time, .. }) = &mut self.anonymous {
            *bytes = bytes.saturating_sub(buffer.filled().len() - before);
            if *bytes == 0 || time.as_mut().poll(context).is_ready() {
                buffer.set_filled(before);
                return Poll::Ready(Err(io::ErrorKind::QuotaExceeded.into()));
            }
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
