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

use super::refusal::is_validity_period_error;

const RSA_KEY_BITS_MIN: usize = 2048;

/// The prefix of the object identifiers of all RSA signature algorithms.
const RSA_SIGNATURE_OID_PREFIX: &str = "1.2.840.113549.1.1.";

/// Wraps a verifier, and replaces its misleading errors by a [`CertificateFlaw`]. It accepts
/// exactly the same certificates.
#[derive(Debug)]
pub(super) struct ExplainingVerifier(pub(super) Arc<dyn ClientCertVerifier>);

/// A more exact reason for refusing a certificate than rustls gives.
#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateFlaw {
    #[error("has an RSA key below {RSA_KEY_BITS_MIN} bits; create it again with a longer key")]
    ShortKey,
    #[error(
        "is from a CA with an RSA key below {RSA_KEY_BITS_MIN} bits; use a CA with a longer key"
    )]
    ShortKeyOfCa,
    #[error("has an intermediate certificate that has expired, or is not valid yet")]
    IntermediateOutsideValidity,
}

impl ClientCertVerifier for ExplainingVerifier {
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
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(leaf, intermediates, now);
        if let Err(Error::InvalidCertificate(certificate_error)) = &verified
            && is_validity_period_error(certificate_error)
            && parse_x509_certificate(leaf).is_ok_and(|(_, leaf)| leaf.validity().is_valid())
        {
            return Err(CertificateError::Other(OtherError(Arc::new(
                CertificateFlaw::IntermediateOutsideValidity,
            )))
            .into());
        }
        verified.map_err(|error| {
            intermediates.iter().fold(explain_short_key(error, leaf), explain_short_key)
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls12_signature(message, leaf, signed)
            .map_err(|error| explain_short_key(error, leaf))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls13_signature(message, leaf, signed)
            .map_err(|error| explain_short_key(error, leaf))
    }
}

/// Replaces a `BadSignature` error by a more exact one if `certificate` involves a short RSA key.
fn explain_short_key(error: Error, certificate: &CertificateDer<'_>) -> Error {
    match find_short_key(certificate) {
        Some(short) if error == CertificateError::BadSignature.into() => {
            CertificateError::Other(OtherError(Arc::new(short))).into()
        }
        Some(_) | None => error,
    }
}

/// Checks whether `certificate`, or the CA that signed it, has an RSA key that is too short.
fn find_short_key(certificate: &CertificateDer<'_>) -> Option<CertificateFlaw> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    // An RSA signature is as long as the key that made it.
    let is_signed_by_rsa =
        parsed.signature_algorithm.algorithm.to_id_string().starts_with(RSA_SIGNATURE_OID_PREFIX);
    if is_signed_by_rsa && parsed.signature_value.data.len() * 8 < RSA_KEY_BITS_MIN {
        return Some(CertificateFlaw::ShortKeyOfCa);
    }
    let PublicKey::RSA(key) = parsed.public_key().parsed().ok()? else {
        return None;
    };
    (key.key_size() < RSA_KEY_BITS_MIN).then_some(CertificateFlaw::ShortKey)
}
