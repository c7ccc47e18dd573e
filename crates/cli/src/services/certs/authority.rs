//! The CA in a directory, and the certificates that it signs.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use paxosd_http::tls::pem::Content;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::parse_x509_certificate;

use super::{CA_FILE, CA_KEY_FILE, CA_VALIDITY_DAYS, DAY, read_pem_file};
use crate::output::exit::{Exit, Failure};
use crate::services::files::{create_private_dir, ignore_secrets_in_git, write_private_file};

/// A CA that can sign certificates.
#[derive(Debug)]
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// When the CA's certificate expires.
    ends: SystemTime,
}

/// Writes a new key and a certificate with the common name `name`. The certificate is valid for
/// `days` days, or else as long as `ca`.
pub(super) fn issue_certificate(
    dir: &Path,
    name: &str,
    mut params: CertificateParams,
    days: Option<u32>,
    ca: &Authority,
) -> Result<(), Failure> {
    params.distinguished_name = distinguished_name(name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let now = SystemTime::now();
    set_validity(&mut params, days.map_or(ca.ends.max(now), |days| now + DAY * days));
    let key = new_key()?;
    let certificate =
        params.signed_by(&key, &ca.issuer).map_err(|error| certificate_error(&error))?;
    write_private_file(dir, &format!("{name}.key"), &key.serialize_pem())?;
    write_private_file(dir, &format!("{name}.crt"), &certificate.pem())
}

/// Whether `dir` has a CA, or a part of one.
pub(crate) fn has_ca_files(dir: &Path) -> bool {
    dir.join(CA_FILE).exists() || dir.join(CA_KEY_FILE).exists()
}

/// Loads the CA in `dir`, after creating it if there is none.
pub(crate) fn load_or_create_ca(dir: &Path, cluster: &str) -> Result<Authority, Failure> {
    create_private_dir(dir)?;
    ignore_secrets_in_git(dir)?;
    if !has_ca_files(dir) {
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(&format!("paxosd CA of {cluster}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, SystemTime::now() + DAY * CA_VALIDITY_DAYS);
        let key = new_key()?;
        let certificate = params.self_signed(&key).map_err(|error| certificate_error(&error))?;
        write_private_file(dir, CA_KEY_FILE, &key.serialize_pem())?;
        write_private_file(dir, CA_FILE, &certificate.pem())?;
    }
    let key = read_pem_file(dir, CA_KEY_FILE, Content::Key).map_err(|failure| {
        failure.hint(format!("renewing needs the {CA_KEY_FILE} that was made with {CA_FILE}"))
    })?;
    let key = KeyPair::from_pem(&key).map_err(|error| certificate_error(&error))?;
    let certificates = read_pem_file(dir, CA_FILE, Content::Certificates).map_err(|failure| {
        failure.hint(format!(
            "copy {CA_FILE} from a node; if this CA was never used, delete {CA_KEY_FILE}"
        ))
    })?;
    // While the CA is being replaced, the file contains the old and the new certificate.
    let found = CertificateDer::pem_slice_iter(certificates.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Failure::new(Exit::Error, format!("{CA_FILE} is damaged: {error}")))?;
    let of_key = found.iter().filter_map(|der| {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let is_of_key = *certificate.public_key().subject_public_key.data == *key.public_key_raw();
        is_of_key.then(|| (der, certificate.validity().not_after.timestamp()))
    });
    // A CA that was renewed with its old key has several certificates.
    let (certificate, ends_s) = of_key.max_by_key(|(_, ends_s)| *ends_s).ok_or_else(|| {
        let message = format!("{CA_KEY_FILE} belongs to no certificate in {CA_FILE}");
        Failure::new(Exit::Refused, message)
            .hint(format!("put the right {CA_KEY_FILE} into {}", dir.display()))
            .append_hint("with a new directory, `paxosd certs DIR` makes a new CA")
    })?;
    let issuer =
        Issuer::from_ca_cert_der(certificate, key).map_err(|error| certificate_error(&error))?;
    let ends = UNIX_EPOCH + Duration::from_secs(u64::try_from(ends_s).unwrap_or(0));
    Ok(Authority { issuer, ends })
}

/// Generates a P-256 key. Every client supports this curve, and with TLS 1.2 some clients refuse
/// other curves.
fn new_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| certificate_error(&error))
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Makes a certificate valid until `ends`. It is backdated by one day, to allow for clock skew.
fn set_validity(params: &mut CertificateParams, ends: SystemTime) {
    params.not_before = (SystemTime::now() - DAY).into();
    params.not_after = ends.into();
}

pub(super) fn certificate_error(error: &rcgen::Error) -> Failure {
    Failure::new(Exit::Error, format!("cannot make a certificate: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_ends_with_its_ca() {
        let dir = tempfile::tempdir().unwrap();
        let ends_s = 4_000_000_000;
        let ends = UNIX_EPOCH + Duration::from_secs(ends_s);
        let ca = Authority { ends, ..load_or_create_ca(dir.path(), "a").unwrap() };
        issue_certificate(dir.path(), "node", CertificateParams::default(), None, &ca).unwrap();
        let der = CertificateDer::from_pem_file(dir.path().join("node.crt")).unwrap();
        let (_, certificate) = parse_x509_certificate(&der).unwrap();
        assert_eq!(certificate.validity().not_after.timestamp().cast_unsigned(), ends_s);
    }
}
