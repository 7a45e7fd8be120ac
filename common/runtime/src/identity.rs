//! The node's identity on disk: its private key, its certificate and the CA certificate.
//!
//! All three are in one file that is replaced atomically. So a power cut during a renewal cannot
//! leave a key with the certificate of another key.

mod certificate;

pub use certificate::{
    BadCertificate, Member, has_expired, key_of, member_of, node_name, renewal_due, role_name,
    validity,
};
pub(crate) use certificate::{Certificate, der};

use crate::{autolock::KeyFiles, files};
use common::cluster::KeyDigest;
use common::node::Role;
use common::secret::Secret;
use common::{ClusterId, NodeId};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

pub(crate) const REMEDY: &str =
    "delete `identity` in the data directory, start skep and run `skep rejoin`";
const FILE_NAME: &str = "node.pem";
/// Each pinned key is a line with this prefix, after the PEM blocks.
const PINNED_KEY: &str = "Pinned-Key: ";
/// A key and three certificates are much smaller than this.
const BYTES_MAX: usize = 4_096;

/// The certificate and the private key of a node, with the CAs that it trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: Role,
    pub certificate_pem: String,
    pub key_pem: Secret,
    /// The trusted CAs: one, or two during a rotation.
    pub authority_pem: String,
    /// While a trusted CA is stolen, only certificates for these keys are accepted. At all other
    /// times there are none.
    pub pinned_keys: BTreeSet<KeyDigest>,
}

impl Identity {
    /// Returns the serial number of the certificate, or 0 if the certificate cannot be read.
    pub fn serial(&self) -> u64 {
        member_of(&self.certificate_pem).map_or(0, |it| it.serial)
    }

    /// Like [`request_certificate`], but for the present key.
    pub fn request_for_same_key(&self) -> Result<CertificateRequest, IdentityError> {
        let key = KeyPair::from_pem(&String::from_utf8_lossy(self.key_pem.reveal()))?;
        request_for(&key)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "{path} cannot be {verb} ({cause}): check its owner and permissions, and that the disk is \
         neither full nor read-only"
    )]
    Io {
        path: PathBuf,
        verb: &'static str,
        cause: io::Error,
    },
    #[error("this node's identity in {path} is damaged ({detail}): {REMEDY}")]
    Damaged { path: PathBuf, detail: String },
    #[error("no key can be made ({0}). This is a bug in skep: please report it")]
    NoKey(#[from] rcgen::Error),
    #[error("{0}: {REMEDY}")]
    Certificate(#[from] BadCertificate),
}

/// The directory of the identity file. Only its owner can access it.
#[derive(Debug, Clone)]
pub struct IdentityFolder {
    folder: PathBuf,
    keys: KeyFiles,
}

impl IdentityFolder {
    pub fn at(folder: PathBuf, keys: KeyFiles) -> Self {
        Self { folder, keys }
    }

    /// Returns `None` if this node is not a member of a cluster.
    pub fn load(&self) -> Result<Option<Identity>, IdentityError> {
        let path = self.file();
        let text = self
            .keys
            .read(&path)
            .and_then(|it| io::read_to_string(&it[..]));
        let text = match files::if_exists(text) {
            Ok(Some(text)) => text,
            Ok(None) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(self.damaged(Defect::NotText));
            }
            Err(cause) => return Err(self.io("read", cause)),
        };

        let identity = read(&text).map_err(|defect| self.damaged(defect))?;
        Ok(Some(identity))
    }

    pub fn save(&self, identity: &Identity) -> Result<(), IdentityError> {
        let blocks = [
            identity.key_pem.reveal(),
            identity.certificate_pem.as_bytes(),
            identity.authority_pem.as_bytes(),
        ];
        let mut text = Vec::new();
        for block in blocks {
            text.extend_from_slice(block.trim_ascii());
            text.push(b'\n');
        }
        for KeyDigest(key) in &identity.pinned_keys {
            text.extend_from_slice(format!("{PINNED_KEY}{key}\n").as_bytes());
        }

        let written = self
            .make_folder()
            .and_then(|()| self.keys.write(&self.file(), &text));
        written.map_err(|cause| self.io("written", cause))
    }

    /// Checks that an identity can be saved. Call this before the cluster issues a certificate.
    pub fn check_writable(&self) -> Result<(), IdentityError> {
        let made = self.make_folder();
        let written = made.and_then(|()| files::check_writable(&self.file(), BYTES_MAX));
        written.map_err(|cause| self.io("written", cause))
    }

    fn make_folder(&self) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)
    }

    /// Deletes the identity, after this node has left the cluster.
    pub fn erase(&self) -> Result<(), IdentityError> {
        files::erase(&self.file()).map_err(|cause| self.io("removed", cause))
    }

    fn file(&self) -> PathBuf {
        self.folder.join(FILE_NAME)
    }

    fn damaged(&self, defect: Defect) -> IdentityError {
        IdentityError::Damaged {
            path: self.file(),
            detail: defect.to_string(),
        }
    }

    fn io(&self, verb: &'static str, cause: io::Error) -> IdentityError {
        IdentityError::Io {
            path: self.file(),
            verb,
            cause,
        }
    }
}

/// What is wrong with the content of an identity file.
#[derive(Debug, thiserror::Error)]
enum Defect {
    #[error("it is not text")]
    NotText,
    #[error("a key, a certificate and the cluster's certificate are expected")]
    Blocks,
    #[error(transparent)]
    Certificate(#[from] BadCertificate),
    #[error(transparent)]
    Key(#[from] rcgen::Error),
    #[error("the key does not belong to the certificate")]
    KeyMismatch,
}

/// Parses an identity file: one key, the node's certificate, and at least one CA certificate.
fn read(text: &str) -> Result<Identity, Defect> {
    let keys = blocks(text, "PRIVATE KEY");
    let [key_pem] = &keys[..] else {
        return Err(Defect::Blocks);
    };
    let certificates = blocks(text, "CERTIFICATE");
    let [certificate_pem, authorities @ ..] = &certificates[..] else {
        return Err(Defect::Blocks);
    };
    if authorities.is_empty() {
        return Err(Defect::Blocks);
    }

    for authority in authorities {
        Certificate::read(&der(authority)?)?;
    }
    let certificate_der = der(certificate_pem)?;
    let certificate = Certificate::read(&certificate_der)?;
    let member = certificate.member()?;

    let key = KeyPair::from_pem(key_pem)?;
    if key.subject_public_key_info() != certificate.public_key() {
        return Err(Defect::KeyMismatch);
    }

    let pinned_keys = text.lines().filter_map(|it| it.strip_prefix(PINNED_KEY));
    Ok(Identity {
        node: member.node,
        cluster: member.cluster,
        role: member.role,
        certificate_pem: certificate_pem.clone(),
        key_pem: Secret::new(key_pem.clone().into_bytes()),
        authority_pem: authorities.concat(),
        pinned_keys: pinned_keys.map(|it| KeyDigest(it.to_owned())).collect(),
    })
}

/// Returns the PEM blocks that have this label.
fn blocks(text: &str, label: &str) -> Vec<String> {
    let begin = format!("-----BEGIN {label}-----");
    let end = format!("-----END {label}-----");

    let bodies = text
        .split(&begin)
        .skip(1)
        .filter_map(|it| it.split_once(&end));
    bodies
        .map(|(body, _)| format!("{begin}{body}{end}\n"))
        .collect()
}

/// A private key and its certificate signing request (CSR). The CA uses only the public key of
/// the CSR, because it already knows which node sent it.
#[derive(Debug)]
pub struct CertificateRequest {
    pub key_pem: Secret,
    pub csr_der: Vec<u8>,
}

pub fn request_certificate() -> Result<CertificateRequest, IdentityError> {
    request_for(&KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
}

fn request_for(key: &KeyPair) -> Result<CertificateRequest, IdentityError> {
    let request = CertificateParams::default().serialize_request(key)?;
    Ok(CertificateRequest {
        key_pem: Secret::new(key.serialize_pem().into_bytes()),
        csr_der: request.der().to_vec(),
    })
}
