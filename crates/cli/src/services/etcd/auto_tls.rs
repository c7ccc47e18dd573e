//! Makes the certificates for `--auto-tls` and `--peer-auto-tls` (ADR 0060).

use std::path::PathBuf;
use std::{fs, io};

use paxosd_config::MachineConfig;
use paxosd_http::access::hash;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::directory::write_if_changed;
use super::{DataDir, Flags};

/// The PKCS #8 header of an Ed25519 private key (RFC 8410). The 32 bytes of the key follow it.
const ED25519_PKCS8_HEADER: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Points the certificate flags at the files that `write_auto_certificates` will generate. As in
/// etcd, `--auto-tls` and `--peer-auto-tls` have no effect if a certificate is given, or if no
/// listen URL uses https.
pub(super) fn set_certificate_flags(flags: &mut Flags, dir: &DataDir) {
    for (switch, urls, files) in [
        ("auto-tls", "listen-client-urls", &["cert-file", "key-file"][..]),
        (
            "peer-auto-tls",
            "listen-peer-urls",
            &["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"],
        ),
    ] {
        let is_needed = flags.comma_separated_values(urls).iter().any(|it| it.starts_with("https"))
            && files.iter().all(|flag| flags.text(flag).is_none());
        if !is_needed {
            flags.override_value(switch, String::new());
        } else if flags.is_on(switch) {
            for name in files {
                flags
                    .override_value(name, generated_file_for_flag(dir, name).display().to_string());
            }
        }
    }
}

/// Generates and writes the certificates and private keys of the machine `own`. The file with the
/// shared node key must already exist, because the peer certificates are derived from it.
pub(super) fn write_auto_certificates(
    flags: &Flags,
    dir: &DataDir,
    own: &MachineConfig,
) -> io::Result<()> {
    let needs_keys = flags.is_on("peer-auto-tls");
    let keys = if needs_keys { fs::read_to_string(dir.node_key_file())? } else { String::new() };
    write_auto_certificates_for(&keys, flags, dir, own)
}

/// Like `write_auto_certificates`, with `keys` as the text of the file with the shared node key.
pub(super) fn write_auto_certificates_for(
    keys: &str,
    flags: &Flags,
    dir: &DataDir,
    own: &MachineConfig,
) -> io::Result<()> {
    if flags.is_on("auto-tls") && !generated_file_for_flag(dir, "cert-file").exists() {
        let urls = flags.urls("advertise-client-urls").unwrap_or_default();
        let usual = [&own.host, "localhost", "127.0.0.1"].map(str::to_owned);
        let hosts: Vec<String> = urls.into_iter().map(|url| url.host).chain(usual).collect();
        let made = rcgen::generate_simple_self_signed(hosts).map_err(io::Error::other)?;
        write_if_changed(
            &generated_file_for_flag(dir, "key-file"),
            &made.signing_key.serialize_pem(),
        )?;
        write_if_changed(&generated_file_for_flag(dir, "cert-file"), &made.cert.pem())?;
    }
    if flags.is_on("peer-auto-tls") {
        for (name, text) in derive_peer_files(keys, own).map_err(io::Error::other)? {
            write_if_changed(&generated_file_for_flag(dir, name), &text)?;
        }
    }
    Ok(())
}

/// Derives the CA certificates, the private key and the certificate for the peer port. Returns the
/// text of each file with the name of its flag.
///
/// Each line of `keys` is a shared node key, and yields one CA. The first CA signs. The derivation
/// is deterministic, so members with the same key trust each other.
fn derive_peer_files(
    keys: &str,
    own: &MachineConfig,
) -> Result<[(&'static str, String); 3], rcgen::Error> {
    let derive = |purpose: &str, key: &str| {
        KeyPair::try_from(
            [ED25519_PKCS8_HEADER, &hash(format!("{purpose} {key}").as_bytes())].concat(),
        )
    };
    let keys: Vec<&str> = keys.lines().map(str::trim).filter(|it| !it.is_empty()).collect();
    let mut authorities = Vec::new();
    for key in &keys {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "paxosd CA of the peers");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        authorities.push(CertifiedIssuer::self_signed(params, derive("the CA", key)?)?);
    }
    let (key, ca) =
        keys.first().zip(authorities.first()).ok_or(rcgen::Error::CouldNotParseKeyPair)?;
    let (key, mut params) = (derive(&own.name, key)?, CertificateParams::new([own.host.clone()])?);
    params.distinguished_name.push(DnType::CommonName, &own.name);
    Ok([
        ("peer-trusted-ca-file", authorities.iter().map(CertifiedIssuer::pem).collect()),
        ("peer-key-file", key.serialize_pem()),
        ("peer-cert-file", params.signed_by(&key, ca)?.pem()),
    ])
}

/// Returns the path of the generated file that is used for the flag `name`.
fn generated_file_for_flag(dir: &DataDir, name: &str) -> PathBuf {
    dir.path().join(format!("auto-{}.pem", name.trim_end_matches("-file")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_one_key_also_if_it_has_spaces() {
        let own = serde_yaml::from_str("{name: a, host: a}").unwrap();
        let [(_, trusted), ..] =
            derive_peer_files("a key of many short words\n\nanother-key\r\n", &own).unwrap();
        assert_eq!(trusted.matches("BEGIN CERTIFICATE").count(), 2);
    }
}
