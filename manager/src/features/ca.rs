//! The cluster's certificate authority: creates it and signs node certificates. Its key is in the
//! replicated state, so every manager can sign.

use common::cluster::{CertificateAuthority, KeyDigest};
use common::secret::Secret;
use common::{ClusterId, WallTime};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use runtime::tls::{digest_of, node_name, role_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use time::{Duration, OffsetDateTime};

const DAY: Duration = Duration::days(1);
const NODE_VALIDITY: Duration = Duration::days(90);
const AUTHORITY_VALIDITY: Duration = Duration::days(20 * 365);

#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error(
        "the clock of this machine is not set, and its certificates would expire as soon as it is \
         corrected: set the clock (`timedatectl` shows it), then try again"
    )]
    ClockNotSet,
    #[error(
        "the certificate request is invalid ({0}): does the same version of skep run on both \
         nodes?"
    )]
    Request(String),
    #[error("the cluster's certificate authority cannot be used ({0}): run `skep restore`")]
    Authority(String),
}

/// The node that a certificate identifies. The subject in the certificate request is ignored.
pub type Subject = runtime::tls::Member;

/// Creates an authority. Its certificate is valid from one day before `now`, because the clocks of
/// other nodes may be behind.
pub fn make_authority(cluster: ClusterId, now: WallTime) -> Result<CertificateAuthority, CaError> {
    if now < WallTime::PLAUSIBLE {
        return Err(CaError::ClockNotSet);
    }

    let mut params = CertificateParams::default();
    params.distinguished_name = name(&[
        (DnType::CommonName, "skep-ca".to_owned()),
        (DnType::OrganizationName, cluster.to_string()),
    ]);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params.not_before = date(now) - DAY;
    params.not_after = date(now) + AUTHORITY_VALIDITY;

    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("the algorithm is supported");
    let certificate = params.self_signed(&key).expect("the parameters are valid");
    Ok(CertificateAuthority {
        certificate_pem: certificate.pem(),
        key_pem: Secret::new(key.serialize_pem().into_bytes()),
    })
}

/// Signs a certificate for `subject`. Only the public key is taken from the request, which must
/// be signed with the matching private key.
pub fn sign(
    authority: &CertificateAuthority,
    csr_der: &[u8],
    subject: Subject,
    now: WallTime,
) -> Result<String, CaError> {
    let host_names = vec![node_name(subject.node), role_name(subject.role)];
    let unit = format!("skep-{}", subject.role);

    let mut params = CertificateParams::new(host_names).map_err(invalid_request)?;
    params.distinguished_name = name(&[
        (DnType::CommonName, subject.node.to_string()),
        (DnType::OrganizationName, subject.cluster.to_string()),
        (DnType::OrganizationalUnitName, unit),
    ]);
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    if subject.serial > 0 {
        params.serial_number = Some(subject.serial.into());
    }

    let key_pem = std::str::from_utf8(authority.key_pem.reveal()).map_err(unusable)?;
    let key = KeyPair::from_pem(key_pem).map_err(unusable)?;
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate_pem, key).map_err(unusable)?;

    let der = CertificateSigningRequestDer::from(csr_der.to_vec());
    let mut request = CertificateSigningRequestParams::from_der(&der).map_err(invalid_request)?;
    if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
        return Err(invalid_request("its key is not a P-256 key"));
    }

    let issued = date(now).max(creation_time(authority)?);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.not_before = issued - DAY;
    params.not_after = params.not_before + NODE_VALIDITY;

    // This replaces all that the request has asked for, and leaves only its public key.
    request.params = params;
    let certificate = request.signed_by(&issuer).map_err(invalid_request)?;
    Ok(certificate.pem())
}

fn invalid_request(reason: impl ToString) -> CaError {
    CaError::Request(reason.to_string())
}

fn unusable(reason: impl ToString) -> CaError {
    CaError::Authority(reason.to_string())
}

/// Returns the digest of the authority's certificate. Join tokens contain it.
pub fn digest(authority: &CertificateAuthority) -> [u8; 32] {
    let der = CertificateDer::from_pem_slice(authority.certificate_pem.as_bytes());
    digest_of(&der.expect("skep created this certificate"))
}

/// Returns the key in a certificate from [`sign`].
pub fn key_of_issued(certificate_pem: &str) -> KeyDigest {
    runtime::identity::key_of(certificate_pem).expect("skep created this certificate")
}

/// Returns when the authority was created. A clock that is earlier than this is wrong.
fn creation_time(authority: &CertificateAuthority) -> Result<OffsetDateTime, CaError> {
    let (from, _) = runtime::identity::validity(&authority.certificate_pem).map_err(unusable)?;
    Ok(date(from) + DAY)
}

fn name(parts: &[(DnType, String)]) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    for (kind, value) in parts {
        name.push(kind.clone(), value.clone());
    }
    name
}

pub(super) fn date(time: WallTime) -> OffsetDateTime {
    let seconds = i64::try_from(time.0 / 1_000).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::{NodeId, node::Role};
    use runtime::identity::{request_certificate, validity};
    use std::assert_matches;

    const CLUSTER: ClusterId = ClusterId(7);
    const NOW: WallTime = WallTime(1_800_000_000_000);
    const DAY_MS: u64 = 24 * 3_600 * 1_000;

    fn subject() -> Subject {
        Subject {
            node: NodeId(1),
            cluster: CLUSTER,
            role: Role::Worker,
            serial: 0,
        }
    }

    #[test]
    fn a_node_certificate_is_valid_for_90_days_from_the_day_before() {
        let authority = make_authority(CLUSTER, NOW).unwrap();
        let request = request_certificate().unwrap();
        let later = WallTime(NOW.0 + 400 * DAY_MS);
        // A clock before the authority's creation is wrong: the creation time counts instead.
        for (now, expected) in [(NOW, NOW), (later, later), (WallTime(0), NOW)] {
            let pem = sign(&authority, &request.csr_der, subject(), now).unwrap();
            let begin = WallTime(expected.0 - DAY_MS);
            let end = WallTime(begin.0 + 90 * DAY_MS);
            assert_eq!(validity(&pem).unwrap(), (begin, end), "signed at {now:?}");
        }
    }

    #[test]
    fn only_the_public_key_is_taken_from_a_request() {
        let authority = make_authority(CLUSTER, NOW).unwrap();
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let mut requested = CertificateParams::new(vec![role_name(Role::Manager)]).unwrap();
        requested
            .distinguished_name
            .push(DnType::OrganizationalUnitName, "skep-manager");
        requested.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let request = requested.serialize_request(&key).unwrap();
        let pem = sign(&authority, request.der(), subject(), NOW).unwrap();
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let (_, found) = x509_parser::parse_x509_certificate(&der).unwrap();
        assert!(!found.is_ca());
        assert!(!format!("{:?}", found.subject()).contains("manager"));
        let names = found.subject_alternative_name().unwrap().unwrap();
        assert!(!format!("{names:?}").contains("manager"));
        assert_eq!(
            found.public_key().raw,
            rcgen::PublicKeyData::subject_public_key_info(&key)
        );
    }

    #[test]
    fn invalid_requests_are_refused() {
        let authority = make_authority(CLUSTER, NOW).unwrap();
        let valid = request_certificate().unwrap().csr_der;
        let mut forged = valid.clone();
        *forged.last_mut().unwrap() ^= 1;
        let cut = valid[..valid.len() / 2].to_vec();
        let other_kind = {
            let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
            CertificateParams::default()
                .serialize_request(&key)
                .unwrap()
                .der()
                .to_vec()
        };
        for bytes in [forged, cut, Vec::new(), other_kind] {
            let signed = sign(&authority, &bytes, subject(), NOW);
            assert_matches!(signed, Err(CaError::Request(_)));
        }
    }

    #[test]
    fn no_authority_is_created_before_the_clock_is_set() {
        for now in [WallTime(0), WallTime(WallTime::PLAUSIBLE.0 - 1)] {
            assert_matches!(make_authority(CLUSTER, now), Err(CaError::ClockNotSet));
        }
    }
}
