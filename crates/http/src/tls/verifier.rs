//! Verifies client certificates as rustls does, but gives more exact reasons for a refusal. For
//! example, rustls reports a short key like a certificate from another CA.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey;

use super::refusal::is_about_time;

const RSA_BITS_MIN: usize = 2048;

/// The prefix of the object identifiers of all RSA signature algorithms.
const RSA: &str = "1.2.840.113549.1.1.";

/// Wraps a verifier, and replaces its misleading errors by a [`Flaw`]. It accepts exactly the same
/// certificates.
#[derive(Debug)]
pub(super) struct Explaining(pub(super) Arc<dyn ClientCertVerifier>);

/// A more exact reason for refusing a certificate than rustls gives.
#[derive(Debug, thiserror::Error)]
pub(super) enum Flaw {
    #[error("has an RSA key below {RSA_BITS_MIN} bits; create it again with a longer key")]
    ShortKey,
    #[error("is from a CA with an RSA key below {RSA_BITS_MIN} bits; use a CA with a longer key")]
    ShortKeyOfCa,
    #[error("has an intermediate certificate that has expired, or is not valid yet")]
    DatesOfCa,
}

impl ClientCertVerifier for Explaining {
    fn offer_client_auth(&self) -> bool {
        self.0.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(own, between, now);
        if let Err(Error::InvalidCertificate(wrong)) = &verified
            && is_about_time(wrong)
            && parse_x509_certificate(own).is_ok_and(|(_, leaf)| leaf.validity().is_valid())
        {
            return Err(CertificateError::Other(OtherError(Arc::new(Flaw::DatesOfCa))).into());
        }
        verified.map_err(|error| between.iter().fold(explained(error, own), explained))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, own, signed).map_err(|error| explained(error, own))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, own, signed).map_err(|error| explained(error, own))
    }
}

/// Replaces a `BadSignature` error by a more exact one if `certificate` involves a short RSA key.
fn explained(error: Error, certificate: &CertificateDer<'_>) -> Error {
    match short_key_in(certificate) {
        Some(short) if error == CertificateError::BadSignature.into() => {
            CertificateError::Other(OtherError(Arc::new(short))).into()
        }
        Some(_) | None => error,
    }
}

/// Checks whether `certificate`, or the CA that signed it, has an RSA key that is too short.
fn short_key_in(certificate: &CertificateDer<'_>) -> Option<Flaw> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    // An RSA signature is as long as the key that made it.
    let is_signed_by_rsa = parsed.signature_algorithm.algorithm.to_id_string().starts_with(RSA);
    if is_signed_by_rsa && parsed.signature_value.data.len() * 8 < RSA_BITS_MIN {
        return Some(Flaw::ShortKeyOfCa);
    }
    let PublicKey::RSA(key) = parsed.public_key().parsed().ok()? else { return None };
    (key.key_size() < RSA_BITS_MIN).then_some(Flaw::ShortKey)
}
