//! Turns the errors of failed TLS handshakes into explanations for the user.

use std::error::Error as StdError;
use std::io;

use rustls::{AlertDescription, CertificateError};

use super::verifier::CertificateFlaw;

/// Returns whether a certificate was refused only because it has expired or is not valid yet.
pub(super) fn is_validity_period_error(certificate_error: &CertificateError) -> bool {
    matches!(
        certificate_error,
        CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
    )
}

/// Returns whether `error` suggests that the peer does not speak TLS, and did not understand the
/// first handshake message.
pub(super) fn is_peer_without_tls(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
        || matches!(find_tls_error(error), Some(rustls::Error::InvalidMessage(_)))
}

/// Finds the rustls error in the chain of causes of `error`.
pub(super) fn find_tls_error<'e>(error: &'e (dyn StdError + 'static)) -> Option<&'e rustls::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        // `io::Error::source` skips the error that it wraps, so get that error directly.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match wrapped {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        };
    }
    None
}

/// Explains which certificate was refused and why, or that the peer does not speak TLS. Returns
/// `None` for other errors.
#[must_use]
#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors are not about certificates")]
pub fn why_refused(error: &(dyn StdError + 'static)) -> Option<String> {
    let text = match find_tls_error(error)? {
        rustls::Error::InvalidCertificate(certificate_error) => {
            return Some(format!(
                "its certificate {}",
                describe_certificate_error(certificate_error)
            ));
        }
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateExpired => {
                "it says that our certificate has expired, or is not valid yet"
            }
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                "it does not trust the CA of our certificate (its tls.ca_file)"
            }
            AlertDescription::BadCertificate => {
                "it refuses our certificate, which is not valid for the name that it called"
            }
            AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied => "it refuses our certificate",
            _ => return None,
        },
        rustls::Error::InvalidMessage(_) => "it does not speak TLS",
        _ => return None,
    };
    Some(text.to_owned())
}

/// Returns whether `error` means that one side has refused the certificate of the other.
pub(crate) fn is_certificate_error(error: &(dyn StdError + 'static)) -> bool {
    why_refused(error).is_some()
        && !matches!(find_tls_error(error), Some(rustls::Error::InvalidMessage(_)))
}

/// Certificate errors that can be recognized only by the names in their `Debug` output, each with
/// its explanation.
const EXPLANATIONS_BY_ERROR_NAME: [(&str, &str); 7] = [
    (
        "CaUsedAsEndEntity",
        "is self-signed or that of a CA; let a trusted CA (tls.ca_file) sign one with `CA:FALSE`",
    ),
    (
        "UnsupportedCertVersion",
        "is not of X.509 version 3; sign it again with an extension: give `openssl x509` an \
         -extfile with the line `basicConstraints=CA:FALSE`",
    ),
    (
        "UnsupportedSignatureAlgorithm",
        "has a signature that this node does not take, such as SHA-1; sign it again with SHA-256",
    ),
    (
        "CriticalExtension",
        "has an unknown critical extension, or critical policies; sign it again without that",
    ),
    ("EndEntityUsedAsCa", "is signed by a certificate without `CA:TRUE`; let a CA sign it"),
    ("ConstraintViolat", "has a name or a chain that its CA forbids; let another CA sign it"),
    ("BadEncoding", "is malformed; create a new one"),
];

/// Describes what is wrong with a certificate, as the end of a sentence that begins with "the
/// certificate".
#[expect(clippy::wildcard_enum_match_arm, reason = "the library describes the others")]
pub(super) fn describe_certificate_error(certificate_error: &CertificateError) -> String {
    let text = match certificate_error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; compare the clocks"
        }
        // Two CAs may have the same name, and then an unknown issuer shows as a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not from a CA that this node trusts (tls.ca_file)"
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let expected = expected.to_str();
            // rustls formats each name as `DnsName("node1")` or `IpAddress(10.0.0.1)`.
            let name = |text: &String| {
                let name = text.split_once('(').map_or(&**text, |(_, name)| name);
                name.trim_end_matches(')').trim_matches('"').to_owned()
            };
            let presented: Vec<String> = presented.iter().map(name).collect();
            return format!("is not valid for {expected}, but for {}", presented.join(", "));
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not made for both servers and clients (extended key usage)"
        }
        CertificateError::Other(other) if other.0.is::<CertificateFlaw>() => {
            return other.to_string();
        }
        other => {
            let name = format!("{other:?}");
            let known = EXPLANATIONS_BY_ERROR_NAME.iter().find(|(part, _)| name.contains(part));
            let Some((_, text)) = known else { return format!("cannot be used: {other}") };
            text
        }
    };
    text.to_owned()
}
