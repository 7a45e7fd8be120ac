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
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use time::Duration;
use x509_parser::extensions::GeneralName;

/// Certificates begin so long ago, because the clocks of visitors may be behind.
const BACKDATING: Duration = Duration::days(1);
const LOCAL_VALIDITY: Duration = Duration::days(365);
const AUTHORITY_VALIDITY: Duration = Duration::days(20 * 365);
const BEGIN: &str = "-----BEGIN ";
const VALID: &str = "skep has made the parameters and the keys";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadCertificate {
    #[error("it has no certificate in PEM format")]
    NoCertificate,
    #[error("it has no key in PEM format, or one with a passphrase")]
    NoKey,
    #[error("its key is not that of its first certificate, or is of an unsupported kind")]
    OtherKey,
    #[error("its certificate is not for {0}")]
    OtherName(DomainName),
}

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
    read(name, signed.pem(), secret(&key), Issuer::LocalCa).expect(VALID)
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

/// Reads a user's file, which has a chain and its key.
pub(super) fn import(
    name: &DomainName,
    pem: &Secret,
    issuer: Issuer,
) -> Result<Certificate, BadCertificate> {
    let text = String::from_utf8_lossy(pem.reveal());
    let is_certificate = |block: &&str| block.starts_with("CERTIFICATE-----");
    let (chain, others): (Vec<&str>, Vec<&str>) =
        text.split(BEGIN).skip(1).partition(is_certificate);
    let join = |blocks: Vec<&str>| blocks.iter().flat_map(|it| [BEGIN, it]).collect::<String>();

    read(
        name,
        join(chain),
        Secret::new(join(others).into_bytes()),
        issuer,
    )
}

/// Fails unless the chain begins with a certificate for this name and this key.
pub(super) fn read(
    name: &DomainName,
    chain_pem: String,
    key_pem: Secret,
    issuer: Issuer,
) -> Result<Certificate, BadCertificate> {
    let chain = CertificateDer::pem_slice_iter(chain_pem.as_bytes());
    let chain: Vec<_> = chain.collect::<Result<_, _>>().unwrap_or_default();
    let first = chain
        .first()
        .and_then(|it| x509_parser::parse_x509_certificate(it).ok());
    let (_, first) = first.ok_or(BadCertificate::NoCertificate)?;

    let key = PrivateKeyDer::from_pem_slice(key_pem.reveal()).map_err(|_| BadCertificate::NoKey)?;
    let provider = runtime::tls::crypto_provider();
    rustls::sign::CertifiedKey::from_der(chain.clone(), key, &provider)
        .map_err(|_| BadCertificate::OtherKey)?;

    let names = first.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|it| &it.value.general_names);
    let covers = |it: &str| it.parse::<DomainName>().is_ok_and(|it| it.covers(name));
    if !names.any(|it| matches!(it, GeneralName::DNSName(it) if covers(it))) {
        return Err(BadCertificate::OtherName(name.clone()));
    }

    let time = |it: x509_parser::time::ASN1Time| {
        WallTime(u64::try_from(it.timestamp()).unwrap_or(0) * 1_000)
    };
    Ok(Certificate {
        begins: time(first.validity().not_before),
        expires: time(first.validity().not_after),
        suggested_renewal: None,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_own_certificate_must_fit_its_name_and_its_key() {
        let key = new_key();
        let params = CertificateParams::new(["*.example.com".to_owned()]).unwrap();
        let chain = params.self_signed(&key).unwrap().pem();
        let check = |name: &str, parts: &[&str]| {
            let pem = Secret::new(parts.concat().into_bytes());
            import(&name.parse().unwrap(), &pem, Issuer::LocalCa).map(|it| it.key.chain_pem)
        };

        let key = key.serialize_pem();
        assert_eq!(check("a.example.com", &[&key, &chain]), Ok(chain.clone()));
        assert_eq!(
            check("a.example.com", &[&chain]),
            Err(BadCertificate::NoKey)
        );
        assert_eq!(
            check("a.example.com", &[&key]),
            Err(BadCertificate::NoCertificate)
        );

        let other_key = new_key().serialize_pem();
        assert_eq!(
            check("a.example.com", &[&chain, &other_key]),
            Err(BadCertificate::OtherKey)
        );
        for name in ["example.com", "a.b.example.com"] {
            let refusal = BadCertificate::OtherName(name.parse().unwrap());
            assert_eq!(check(name, &[&chain, &key]), Err(refusal));
        }
    }
}
