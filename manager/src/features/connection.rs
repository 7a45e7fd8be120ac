//! Connects to a server outside the cluster: the receiver of alerts, a CA or a DNS provider.

use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use runtime::net::http::Stream;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

/// Debian and Alpine have their authorities in the first file, and Fedora in the second.
const SYSTEM_ROOTS: [&str; 2] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
];

const FETCH_LIMIT: Duration = Duration::from_secs(20);
const FETCHED_BYTES_MAX: usize = 1 << 20;

pub(super) type BoxedError = Box<dyn std::error::Error + Send + Sync>;

/// Why a connection to a server outside the cluster has failed. No message contains the URL,
/// because it may have a password or a token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    #[error(transparent)]
    TlsConfig(#[from] rustls::Error),
    #[error(transparent)]
    HostName(#[from] rustls::pki_types::InvalidDnsNameError),
    #[error("TLS has failed: {0}")]
    TlsHandshake(#[source] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

pub(super) type Connection = Box<dyn Stream>;

/// The user and the password in a URL.
pub(super) struct Login {
    pub(super) user: String,
    pub(super) password: String,
}

impl Login {
    pub(super) fn of(url: &Url) -> Option<Login> {
        let user = url.username();
        let password = url.password().unwrap_or_default();
        if user.is_empty() && password.is_empty() {
            return None;
        }

        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Some(Login {
            user: decode(user),
            password: decode(password),
        })
    }
}

pub(super) async fn connect(url: &Url, port: u16) -> Result<Connection, ConnectionError> {
    let stream = TcpStream::connect((host(url), port)).await;
    Ok(Box::new(stream.map_err(ConnectionError::Connect)?))
}

/// Trusts the system's authorities, and those in `roots_pem`.
async fn start_tls(
    url: &Url,
    connection: Connection,
    roots_pem: &str,
) -> Result<Connection, ConnectionError> {
    let mut roots = system_roots();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(roots_pem.as_bytes()).flatten());

    let provider = Arc::new(runtime::tls::crypto_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));

    let name = ServerName::try_from(host(url).to_owned())?;
    let stream = connector.connect(name, connection).await;
    Ok(Box::new(stream.map_err(ConnectionError::TlsHandshake)?))
}

/// Sends a request on a connection of its own, which stays open while `read` has the response.
pub(super) async fn exchange<B, F: Future>(
    url: &Url,
    roots_pem: &str,
    request: Request<B>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, ConnectionError>
where
    B: Body<Data: Send, Error: std::error::Error + Send + Sync> + 'static,
{
    let port = url.port_or_known_default().unwrap_or_default();
    let mut stream = connect(url, port).await?;
    if url.scheme() == "https" {
        stream = start_tls(url, stream, roots_pem).await?;
    }

    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let drive_connection = async {
        // The response has the error too.
        drop(connection.await);
        std::future::pending().await
    };
    let send = async {
        let response = sender.send_request(request).await?;
        Ok(read(response).await)
    };

    tokio::select! {
        result = send => result,
        () = drive_connection => unreachable!("it is pending"),
    }
}

/// Sends a request that has a whole URL, and reads a small response.
pub(super) async fn fetch<B>(
    mut request: Request<B>,
    roots_pem: &str,
) -> Result<Response<Bytes>, BoxedError>
where
    B: Body<Data: Send, Error: std::error::Error + Send + Sync> + 'static,
{
    let url = Url::parse(&request.uri().to_string())?;
    let host = HeaderValue::from_str(&url[Position::BeforeHost..Position::AfterPort])?;
    request.headers_mut().entry(header::HOST).or_insert(host);
    *request.uri_mut() = url[Position::BeforePath..Position::AfterQuery].parse()?;

    timeout(
        FETCH_LIMIT,
        Box::pin(exchange(&url, roots_pem, request, read_body)),
    )
    .await??
}

async fn read_body(response: Response<Incoming>) -> Result<Response<Bytes>, BoxedError> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, FETCHED_BYTES_MAX).collect().await?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

/// Reads the system's authorities each time, so that they use no memory in between.
fn system_roots() -> RootCertStore {
    let configured = std::env::var("SSL_CERT_FILE").ok();

    let mut roots = RootCertStore::empty();
    for file in configured.as_deref().into_iter().chain(SYSTEM_ROOTS) {
        if let Ok(certificates) = CertificateDer::pem_file_iter(file) {
            roots.add_parsable_certificates(certificates.flatten());
        }
    }
    roots
}

/// Returns the host without the brackets of an IPv6 address.
fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}
