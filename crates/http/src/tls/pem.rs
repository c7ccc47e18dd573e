//! Explains to the user what is wrong with a certificate file or a key file.
//!
//! The TLS library decides whether the files work. This module only explains why they do not. No
//! message reveals any part of a key.

use std::net::IpAddr;

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::{Error as PemError, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

use super::expiry::{Position, issuer_path};

const PEM_BEGIN_MARKER: &str = "-----BEGIN ";

/// [`PEM_BEGIN_MARKER`] in base64, as Kubernetes shows a secret.
const PEM_BEGIN_MARKER_IN_BASE64: &str = "LS0tLS1CRUdJT";

/// What a file must contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// One or more certificates.
    Certificates,
    /// A private key.
    Key,
}

impl Content {
    /// If `bytes`, the content of `file`, are in a binary format, returns a message that explains
    /// how to convert them to PEM.
    #[must_use]
    pub fn binary_fault(self, file: &str, bytes: &[u8]) -> Option<String> {
        // DER and PKCS #12 are both ASN.1 sequences (0x30), with a small tag among their first
        // bytes, which text never has.
        let is_binary = bytes.first() == Some(&0x30) && bytes.iter().take(8).any(|byte| *byte < 7);
        let is_pkcs12 = bytes.windows(4).take(7).any(|window| window == [2, 1, 3, 0x30]);
        let (format, command) = match self {
            _ if !is_binary => return None,
            Self::Certificates if is_pkcs12 => ("PKCS #12", "pkcs12 -nokeys"),
            Self::Key if is_pkcs12 => ("PKCS #12", "pkcs12 -nocerts -nodes"),
            Self::Certificates => ("DER", "x509 -inform DER"),
            Self::Key => ("DER", "pkey -inform DER"),
        };
        Some(format!(
            "it is in the binary {format} format, not in PEM; {}",
            conversion_hint(command, file)
        ))
    }

    /// Returns why `text`, the content of `file`, cannot be used, or `None` if it can.
    #[must_use]
    pub fn fault(self, file: &str, text: &str) -> Option<String> {
        let error = match self {
            Self::Certificates => {
                let all = CertificateDer::pem_slice_iter(text.as_bytes());
                match all.collect::<Result<Vec<_>, _>>() {
                    Ok(all) if all.is_empty() => PemError::NoItemsFound,
                    Ok(all) => return (parse_der(&all).len() < all.len()).then(damaged_message),
                    Err(error) => error,
                }
            }
            Self::Key => match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
                Ok(_) => return public_key(text).is_none().then(unsupported_key_message),
                Err(error) => error,
            },
        };
        let has_password =
            text.contains("ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED");
        Some(if self == Self::Key && has_password {
            format!(
                "the key has a password, and paxosd cannot ask for one; remove it with `openssl \
                 pkey -in {file} -out plain.key`, and use that file"
            )
        } else if text
            .lines()
            .any(|line| line.contains(PEM_BEGIN_MARKER) && line.contains("-----END "))
        {
            "its line breaks were lost; copy the original file again".to_owned()
        } else if matches!(error, PemError::MissingSectionEnd { .. }) {
            "it ends before the line that begins with -----END; copy the whole file".to_owned()
        } else if matches!(error, PemError::NoItemsFound) {
            self.describe_other_content(file, text)
        } else {
            damaged_message()
        })
    }

    /// Describes what `text` contains instead of the expected certificate or key.
    fn describe_other_content(self, file: &str, text: &str) -> String {
        let wanted = if self == Self::Key { "private key" } else { "certificate" };
        let has = |label: &str| text.contains(&format!("{label}-----"));
        let is_indented =
            |line: &str| !line.starts_with(PEM_BEGIN_MARKER) && line.contains(PEM_BEGIN_MARKER);
        if text.trim().is_empty() {
            format!("it is empty; it must contain a {wanted} in the PEM format")
        } else if text.trim_start().starts_with(PEM_BEGIN_MARKER_IN_BASE64) {
            format!("it is encoded in base64; decode it with `base64 -d {file}`")
        } else if text.lines().any(is_indented) {
            "its lines are indented; each must begin in the first column".to_owned()
        } else if has("CERTIFICATE REQUEST") {
            format!(
                "it has a request for a certificate (CSR), but no {wanted}; name the right file"
            )
        } else if self == Self::Key && has("OPENSSH PRIVATE KEY") {
            "it has a key for SSH; name the key that was made with the certificate".to_owned()
        } else if self == Self::Key && has("CERTIFICATE") {
            "it has a certificate, but no private key; perhaps two files are swapped".to_owned()
        } else if has("PRIVATE KEY") && self == Self::Certificates {
            "it has a private key, but no certificate; perhaps two files are swapped".to_owned()
        } else if has("PUBLIC KEY") {
            format!("it has a public key, but no {wanted}; name the right file")
        } else if has("PKCS7") {
            format!("it is in the PKCS #7 format; {}", conversion_hint("pkcs7 -print_certs", file))
        } else if has("TRUSTED CERTIFICATE") {
            format!("it is in a format of OpenSSL alone; {}", conversion_hint("x509", file))
        } else {
            format!("it has no {wanted} in the PEM format, which begins with -----BEGIN")
        }
    }
}

/// Returns why the certificates in `chain` cannot be a node's, or `None` if they can. `key` is the
/// node's private key, if it could be read.
#[must_use]
pub fn chain_fault(chain: &str, key: Option<&str>) -> Option<String> {
    let chain = decode_pem(chain);
    let chain = parse_der(&chain);
    let first = chain.first()?;
    let key = key.and_then(public_key);
    let index_by_key =
        chain.iter().position(|certificate| key.as_deref() == Some(certificate.public_key().raw));
    let own_index =
        index_by_key.or_else(|| chain.iter().position(|certificate| !certificate.is_ca()));
    let subject = first.subject();
    if let Some(own_index @ 1..) = own_index {
        Some(format!(
            "the chain is in the wrong order: it begins with \"{subject}\", and the certificate \
             of the node is number {}; put that one first, and below each certificate its issuer",
            own_index + 1
        ))
    } else if first.is_ca() {
        Some(format!(
            "it has the certificate of a CA (\"{subject}\"), not that of a node; the CA belongs \
             in tls.ca_file, and `paxosd certs DIR` makes certificates for nodes"
        ))
    } else if matches!(first.subject_alternative_name(), Ok(None)) {
        Some(
            "the certificate has no subject alternative names, and its common name does not \
             count; it needs the name of the node, its host and 127.0.0.1"
                .to_owned(),
        )
    } else {
        None
    }
}

/// Returns whether `key` belongs to the first certificate of `chain`.
#[must_use]
pub fn is_key_of(key: &str, chain: &str) -> bool {
    let key = public_key(key);
    let chain = decode_pem(chain);
    parse_der(&chain).first().is_some_and(|leaf| key.as_deref() == Some(leaf.public_key().raw))
}

/// Returns why `chain` does not lead to one of the `authorities`, or `None` if it does.
#[must_use]
pub fn issuer_fault(chain: &str, authorities: &str) -> Option<String> {
    let chain = decode_pem(chain);
    let authorities = decode_pem(authorities);
    let chain = parse_der(&chain);
    let authorities = parse_der(&authorities);
    let issuer_path = issuer_path(&chain, &authorities);
    let (last, _) =
        issuer_path.last().filter(|(_, position)| !matches!(position, Position::Ca(_)))?;
    let issuer = last.issuer();
    Some(if !authorities.iter().any(|ca| ca.is_ca() || ca.subject() == ca.issuer()) {
        format!("that file has no certificate of a CA; it needs that of \"{issuer}\"")
    } else if authorities.iter().any(|ca| ca.subject() == issuer) {
        format!("that file has another CA that is also called \"{issuer}\"; add the right one")
    } else {
        format!(
            "its issuer \"{issuer}\" is in neither file; add a CA to tls.ca_file, or an \
             intermediate certificate to the end of tls.certificate_file"
        )
    })
}

/// Returns the DNS names and IP addresses for which the first certificate of `chain` is valid, in
/// the certificate's order.
#[must_use]
pub fn alternative_names(chain: &str) -> Vec<String> {
    let chain = decode_pem(chain);
    let chain = parse_der(&chain);
    let names = chain.first().and_then(|first| first.subject_alternative_name().ok()?);
    let text = |name: &GeneralName<'_>| {
        if let GeneralName::DNSName(name) = name {
            return Some((*name).to_owned());
        }
        let GeneralName::IPAddress(bytes) = name else { return None };
        let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
        let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
        Some(address.ok()?.to_string())
    };
    names.iter().flat_map(|names| &names.value.general_names).filter_map(text).collect()
}

/// Decodes the certificates of a PEM text into DER, up to the first error.
pub(super) fn decode_pem(text: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok).collect()
}

/// Parses DER `certificates`, and skips those that are malformed.
pub(super) fn parse_der<'c>(certificates: &'c [CertificateDer<'_>]) -> Vec<X509Certificate<'c>> {
    certificates.iter().filter_map(|der| Some(parse_x509_certificate(der).ok()?.1)).collect()
}

/// Returns the public key for the private key in the PEM `text`, encoded as in a certificate.
/// Returns `None` if TLS cannot use the key.
fn public_key(text: &str) -> Option<Vec<u8>> {
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).ok()?;
    let key = default_provider().key_provider.load_private_key(key).ok()?;
    Some(key.public_key()?.to_vec())
}

fn conversion_hint(command: &str, file: &str) -> String {
    format!("convert it with `openssl {command} -in {file} -out converted.pem`, and use that file")
}

fn damaged_message() -> String {
    "the text between -----BEGIN and -----END is damaged; copy the original file again".to_owned()
}

fn unsupported_key_message() -> String {
    "the key is damaged, or of a kind that paxosd cannot use; use RSA with at least 2048 bits, \
     ECDSA with P-256, P-384 or P-521, or Ed25519"
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Authority;

    #[test]
    fn each_common_mistake_in_a_file_has_its_own_message() {
        use Content::{Certificates, Key};
        let (certificate, key) = Authority::new().issue("node1", |_| {});
        let labelled = |label: &str| key.replace("PRIVATE KEY", label);
        let with_header = labelled("EC PRIVATE KEY").replacen(
            '\n',
            "\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n",
            1,
        );
        for (content, text, expected) in [
            (Key, labelled("ENCRYPTED PRIVATE KEY"), "has a password"),
            (Key, with_header, "`openssl pkey -in f -out plain.key`"),
            (Key, labelled("OPENSSH PRIVATE KEY"), "a key for SSH"),
            (Key, labelled("PUBLIC KEY"), "a public key, but no private key"),
            (Key, certificate.clone(), "a certificate, but no private key"),
            (Key, certificate.replace("CERTIFICATE", "PRIVATE KEY"), "at least 2048 bits"),
            (Key, "\n".to_owned(), "it is empty"),
            (Certificates, key.clone(), "a private key, but no certificate"),
            (Certificates, labelled("CERTIFICATE REQUEST"), "(CSR)"),
            (Certificates, labelled("PKCS7"), "`openssl pkcs7 -print_certs -in f "),
            (Certificates, labelled("TRUSTED CERTIFICATE"), "`openssl x509 -in f "),
            (Certificates, labelled("CERTIFICATE"), "is damaged"),
            (Certificates, certificate.replacen("\nM", "\n?", 1), "is damaged"),
            (Certificates, certificate[..100].to_owned(), "copy the whole file"),
            (Certificates, certificate.replace('\n', "\\n"), "line breaks were lost"),
            (Certificates, format!("  {}", certificate.replace('\n', "\n  ")), "indented"),
            (Certificates, "LS0tLS1CRUdJTiBDRVJU".to_owned(), "`base64 -d f`"),
            (Certificates, "<html>".to_owned(), "no certificate in the PEM format"),
        ] {
            let fault = content.fault("f", &text).unwrap_or_default();
            assert!(fault.contains(expected), "`{expected}` is not in `{fault}`");
            assert!(key.lines().all(|line| !fault.contains(line)), "{fault}");
        }
        let both = format!("A comment\r\n{}{key}", certificate.replace('\n', "\r\n"));
        assert_eq!((Key.fault("f", &both), Certificates.fault("f", &both)), (None, None));
    }

    #[test]
    fn binary_files_are_distinguished_from_text() {
        let (certificate, key) = Authority::new().issue("node1", |_| {});
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        for (content, bytes, expected) in [
            (
                Content::Certificates,
                &*decode_pem(&certificate)[0],
                "`openssl x509 -inform DER -in f ",
            ),
            (Content::Key, key.secret_der(), "`openssl pkey -inform DER -in f "),
            (Content::Key, &[0x30, 0x82, 4, 9, 2, 1, 3, 0x30, 0x82][..], "PKCS #12"),
        ] {
            assert!(content.binary_fault("f", bytes).unwrap().contains(expected), "{expected}");
        }
        assert_eq!(Content::Key.binary_fault("f", b"0: a comment\n"), None);
    }
}
