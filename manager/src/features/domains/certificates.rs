//! Makes and reads the keys and certificates of domains.

use crate::features::ca::date;
use common::cluster::CertificateAuthority;
use common::domains::name::LOCAL_DOMAINS;
use common::domains::{CertifiedKey, DomainName};
use common::secret::Secret;
use common::{ClusterId, WallTime};
use manager_core::state::domains::{Certificate, Issuer};
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
};
use time::Duration;

/// Certificates begin so long ago, because the clocks of visitors may be behind.
const BACKDATING: Duration = Duration::days(1);
const LOCAL_VALIDITY: Duration = Duration::days(365);
const AUTHORITY_VALIDITY: Duration = Duration::days(20 * 365);
const VALID: &str = "skep has made the parameters and the keys";

/// The CA can certify only local names. So a device that trusts it risks no other site.
pub(super) fn make_local_ca(cluster: ClusterId, now: WallTime) -> CertificateAuthority {
    let all_addresses = [
        CidrSubnet::V4([0; 4], [0; 4]),
        CidrSubnet::V6([0; 16], [0; 16]),
    ];
    let constraints = NameConstraints {
        permitted_subtrees: LOCAL_DOMAINS
            .map(|it| GeneralSubtree::DnsName(it.to_owned()))
            .into(),
        excluded_subtrees: all_addresses.map(GeneralSubtree::IpAddress).into(),
    };

    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("skep local CA {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.name_constraints = Some(constraints);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // A CA that begins in the future, after a wrong clock, could never be replaced unnoticed.
    params.not_before = date(WallTime::PLAUSIBLE);
    params.not_after = date(now) + AUTHORITY_VALIDITY;

    let key = new_key();
    CertificateAuthority {
        certificate_pem: params.self_signed(&key).expect(VALID).pem(),
        key_pem: secret(&key),
    }
}

pub(super) fn sign_locally(
    authority: &CertificateAuthority,
    name: &DomainName,
    now: WallTime,
) -> Certificate {
    let issuer =
        rcgen::Issuer::from_ca_cert_pem(&authority.certificate_pem, read_key(&authority.key_pem));

    let mut params = params_for(name);
    params
        .distinguished_name
        .push(DnType::OrganizationName, "skep");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    params.not_before = date(now) - BACKDATING;
    params.not_after = date(now) + LOCAL_VALIDITY;

    let key = new_key();
    let signed = params.signed_by(&key, &issuer.expect(VALID)).expect(VALID);
    read(signed.pem(), secret(&key), Issuer::LocalCa).expect(VALID)
}

/// Returns the answer to TLS-ALPN-01.
pub(super) fn make_challenge(name: &DomainName, digest: &[u8]) -> CertifiedKey {
    let mut params = params_for(name);
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];

    let key = new_key();
    CertifiedKey {
        chain_pem: params.self_signed(&key).expect(VALID).pem(),
        key_pem: secret(&key),
    }
}

pub(super) fn make_key() -> Secret {
    secret(&new_key())
}

/// Returns a certificate signing request in DER.
pub(super) fn make_request(name: &DomainName, key_pem: &Secret) -> Vec<u8> {
    let request = params_for(name).serialize_request(&read_key(key_pem));
    request.expect(VALID).der().to_vec()
}

/// Returns `None` unless the chain begins with a certificate for this key.
pub(super) fn read(chain_pem: String, key_pem: Secret, issuer: Issuer) -> Option<Certificate> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(chain_pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    if *certificate.public_key().subject_public_key.data != *read_key(&key_pem).public_key_raw() {
        return None;
    }

    let time = |it: x509_parser::time::ASN1Time| {
        Some(WallTime(u64::try_from(it.timestamp()).ok()? * 1_000))
    };
    Some(Certificate {
        begins: time(certificate.validity().not_before)?,
        expires: time(certificate.validity().not_after)?,
        key: CertifiedKey { chain_pem, key_pem },
        issuer,
    })
}

/// The subject is empty, because a name can be too long for it.
fn params_for(name: &DomainName) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_string()]).expect("a domain name is ASCII");
    params.distinguished_name = DistinguishedName::new();
    params
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("the algorithm is supported")
}

fn read_key(pem: &Secret) -> KeyPair {
    KeyPair::from_pem(&String::from_utf8_lossy(pem.reveal())).expect(VALID)
}

fn secret(key: &KeyPair) -> Secret {
    Secret::new(key.serialize_pem().into_bytes())
}
