//! Mutual TLS between nodes.
//!
//! Only TLS 1.3 is used, with certificates from the cluster's own CA. Session resumption is
//! disabled: connections last for days, and session tickets use memory and outlive a certificate
//! renewal.

mod verify;

pub use crate::identity::{Member, node_name, role_name};
pub use verify::digest_of;
pub(crate) use verify::{ForeignAuthority, caller};

use crate::identity::{Identity, REMEDY, der};
use common::NodeId;
use common::node::Role;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;
use verify::{ClientVerifier, PinnedKeys, ServerVerifier, Trust};

const APPLICATION_PROTOCOL: &[u8] = b"h2";

/// Who is at the other end of an incoming connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// A client on the daemon's Unix socket.
    Local,
    /// A network client without a certificate.
    Unknown,
    Member(Member),
    /// A node with an expired certificate, for example after a long time offline. It may only
    /// request a new certificate.
    Expired(Member),
}

/// Prepares the certificate of a site for a server.
pub fn load_site_certificate(given: &common::domains::CertifiedKey) -> Option<CertifiedKey> {
    let chain = CertificateDer::pem_slice_iter(given.chain_pem.as_bytes());
    let chain = chain.collect::<Result<_, _>>().ok()?;

    let key = PrivateKeyDer::from_pem_slice(given.key_pem.reveal()).ok()?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).ok()?;
    Some(CertifiedKey::new(chain, key))
}

impl Caller {
    /// Returns the node in the certificate, even if the certificate has expired.
    pub fn member(&self) -> Option<&Member> {
        match self {
            Caller::Member(member) | Caller::Expired(member) => Some(member),
            Caller::Local | Caller::Unknown => None,
        }
    }
}

/// The server that a client expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    Manager,
    Node(NodeId),
    /// A manager of the cluster whose CA certificate has this SHA-256 digest. For nodes that join:
    /// they have no certificate yet.
    AuthorityDigest([u8; 32]),
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{what} of this node cannot be used ({detail}): {REMEDY}")]
    Unusable { what: &'static str, detail: String },
    #[error("the key of this node does not belong to its certificate: {REMEDY}")]
    KeyMismatch,
    #[error("this node is not a member of a cluster: join one first")]
    NotAMember,
}

fn unusable<T>(what: &'static str, read: Result<T, impl ToString>) -> Result<T, TlsError> {
    read.map_err(|error| TlsError::Unusable {
        what,
        detail: error.to_string(),
    })
}

/// The node's current identity and the TLS configuration for it. Clones share both.
#[derive(Clone)]
pub struct Credentials {
    identity: watch::Sender<Arc<Identity>>,
    tls: watch::Sender<Arc<TlsIdentity>>,
}

struct TlsIdentity {
    key: Arc<CertifiedKey>,
    authorities: Vec<CertificateDer<'static>>,
    pinned_keys: PinnedKeys,
    verifier: Arc<ClientVerifier>,
    server: Arc<ServerConfig>,
}

impl Credentials {
    pub fn new(identity: Identity) -> Result<Self, TlsError> {
        let tls = TlsIdentity::new(&identity)?;
        Ok(Self {
            identity: watch::Sender::new(Arc::new(identity)),
            tls: watch::Sender::new(Arc::new(tls)),
        })
    }

    /// Replaces the identity for all new connections. On an error, the old identity stays in use.
    pub fn replace(&self, identity: Identity) -> Result<(), TlsError> {
        let tls = TlsIdentity::new(&identity)?;
        // In this order, so that receivers of `changed` connect with the new identity.
        self.tls.send_replace(Arc::new(tls));
        self.identity.send_replace(Arc::new(identity));
        Ok(())
    }

    pub fn current(&self) -> Arc<Identity> {
        Arc::clone(&self.identity.borrow())
    }

    pub fn changed(&self) -> watch::Receiver<Arc<Identity>> {
        self.identity.subscribe()
    }

    pub(crate) fn server(&self) -> ServerIdentity {
        ServerIdentity(self.tls.subscribe())
    }

    fn tls(&self) -> Arc<TlsIdentity> {
        Arc::clone(&self.tls.borrow())
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials")
            .field(&self.current().node)
            .finish()
    }
}

/// This node's identity, for one incoming connection.
pub(crate) struct ServerIdentity(watch::Receiver<Arc<TlsIdentity>>);

impl ServerIdentity {
    pub(crate) fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.borrow().server)
    }

    /// Whether the client's certificate has a CA or a key that is no longer trusted.
    pub(crate) fn has_lost_trust_in(&mut self, client: &CertificateDer<'_>) -> bool {
        if !self.0.has_changed().unwrap_or_default() {
            return false;
        }

        let verifier = &self.0.borrow_and_update().verifier;
        verifier
            .verify_client_cert(client, &[], UnixTime::now())
            .is_err()
    }
}

impl fmt::Debug for ServerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerIdentity")
    }
}

impl TlsIdentity {
    fn new(identity: &Identity) -> Result<TlsIdentity, TlsError> {
        let own = unusable("the certificate", der(&identity.certificate_pem))?;
        let authorities = CertificateDer::pem_slice_iter(identity.authority_pem.as_bytes());
        let authorities: Vec<_> = unusable(
            "the cluster's certificate",
            authorities.collect::<Result<_, _>>(),
        )?;

        let key_der = PrivateKeyDer::from_pem_slice(identity.key_pem.reveal());
        let key_der = unusable("the key", key_der)?;
        let signing_key = provider().key_provider.load_private_key(key_der);
        let signing_key = unusable("the key", signing_key)?;

        // The chain includes the CA certificate, because joining nodes know only its digest.
        let chain = [vec![own], authorities.clone()].concat();
        let key = CertifiedKey::new(chain, signing_key);
        key.keys_match().map_err(|_| TlsError::KeyMismatch)?;
        let key = Arc::new(key);

        let pinned_keys = PinnedKeys(Arc::new(identity.pinned_keys.clone()));
        let verifier =
            ClientVerifier::new(&authorities, pinned_keys.clone(), identity.cluster).map(Arc::new);
        let verifier = unusable("the cluster's certificate", verifier)?;

        let mut server = tls13(ServerConfig::builder_with_provider(provider()))
            .with_client_cert_verifier(Arc::<ClientVerifier>::clone(&verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&key))));
        server.alpn_protocols = vec![APPLICATION_PROTOCOL.to_vec()];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        Ok(TlsIdentity {
            key,
            authorities,
            pinned_keys,
            verifier,
            server: Arc::new(server),
        })
    }
}

pub(crate) fn client_config(
    expect: Expect,
    credentials: Option<&Credentials>,
) -> Result<(ClientConfig, ServerName<'static>), TlsError> {
    let (name, digest) = match expect {
        Expect::Manager => (role_name(Role::Manager), None),
        Expect::Node(node) => (node_name(node), None),
        Expect::AuthorityDigest(digest) => (role_name(Role::Manager), Some(digest)),
    };

    // A node that joins presents no certificate, even if it has one.
    let identity = match digest {
        Some(_) => None,
        None => credentials.map(Credentials::tls),
    };
    let trust = match (digest, &identity) {
        (Some(digest), _) => Trust::Digest(digest),
        (None, Some(own)) => Trust::Authorities(own.authorities.clone()),
        (None, None) => return Err(TlsError::NotAMember),
    };

    let pinned_keys = identity.as_ref().map(|it| it.pinned_keys.clone());
    let verifier = Arc::new(ServerVerifier {
        trust,
        pinned_keys: pinned_keys.unwrap_or_default(),
        provider: provider(),
    });
    let builder = tls13(ClientConfig::builder_with_provider(provider()))
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match identity {
        Some(own) => {
            let key = SingleCertAndKey::from(Arc::clone(&own.key));
            builder.with_client_cert_resolver(Arc::new(key))
        }
        None => builder.with_no_client_auth(),
    };

    config.alpn_protocols = vec![APPLICATION_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;

    let name = ServerName::try_from(name).expect("IDs and roles make valid DNS names");
    Ok((config, name))
}

/// The cryptography for all TLS connections of skep.
///
/// rustls recommends AWS-LC, which has post-quantum key exchange. skep uses ring, which is much
/// smaller and quicker to build on a board.
pub fn crypto_provider() -> CryptoProvider {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    rustls::crypto::ring::default_provider()
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto_provider())
}

fn tls13<Side: rustls::ConfigSide>(
    builder: ConfigBuilder<Side, rustls::WantsVersions>,
) -> ConfigBuilder<Side, WantsVerifier> {
    builder
        .with_protocol_versions(&[&TLS13])
        .expect("ring supports TLS 1.3")
}
