//! Connects to the host in a receiver's URL, for both HTTP and SMTP.

use super::error::DeliveryError;
use percent_encoding::percent_decode_str;
use runtime::net::http::Stream;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::Url;

/// Debian and Alpine have their authorities in the first file, and Fedora in the second.
const SYSTEM_ROOTS: [&str; 2] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
];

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

pub(super) async fn connect(url: &Url, port: u16) -> Result<Connection, DeliveryError> {
    let stream = TcpStream::connect((host(url), port)).await;
    Ok(Box::new(stream.map_err(DeliveryError::Connect)?))
}

pub(super) async fn start_tls(
    url: &Url,
    connection: Connection,
) -> Result<Connection, DeliveryError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(system_roots())
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));

    let name = ServerName::try_from(host(url).to_owned())?;
    let stream = connector.connect(name, connection).await;
    Ok(Box::new(stream.map_err(DeliveryError::TlsHandshake)?))
}

/// Reads the system's authorities each time, so that they use no memory between alerts.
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
