//! Determines whom a certificate identifies, and which CAs have issued it.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use paxosd_core::types::Role;
use paxosd_core::types::xxh3::xxh3_64;
use rustls::RootCertStore;
use rustls::client::verify_server_name;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

use super::{TlsError, decode_certificates};

const LOCALHOST: &str = "localhost";

/// A DNS name that marks a certificate as a node's, whatever the node is called. The domain
/// `invalid` is reserved, so no server has this name.
pub const NODE_MARK: &str = "node.paxosd.invalid";

/// A certificate chain, with the properties of its leaf that access control needs.
#[derive(Clone)]
pub struct Certificate {
    /// The DNS names for which the certificate is valid.
    names: Vec<String>,
    /// The common name of the subject, or an empty string if there is none.
    common_name: Arc<str>,
    /// Whether the extended key usage allows server authentication. A caller's certificate need not
    /// allow it.
    allows_server_auth: bool,
    /// Whether the certificate is valid for `localhost` and 127.0.0.1.
    has_loopback_names: bool,
    /// Whether only the callers' CA, and not the nodes' CA, has issued the certificate.
    pub(super) is_from_callers_ca: bool,
    /// When the certificate expires.
    pub ends: SystemTime,
    /// The certificate itself, followed by its intermediate certificates.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// When the certificate was presented.
    presented_at: UnixTime,
    /// A cache for [`Issuers::issued`]: the digest of the last set of CAs that checked this
    /// certificate, with the result in the lowest bit. With it, signatures are verified once for
    /// each connection instead of for each request.
    cached_issuer_verdict: Arc<AtomicU64>,
}

/// The names that a node's certificate must have, for a node that the configuration lists. Each
/// node checks its own certificate for these names when it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedNode {
    /// The name of the node.
    pub name: String,
    /// The node's host, and the address at which the node reaches itself.
    pub hosts: [String; 2],
}

/// Additional restrictions on node certificates: the allowed common names and host names. An empty
/// list allows any name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedPeers {
    /// The allowed common names.
    pub common_names: Vec<String>,
    /// The allowed DNS names and IP addresses.
    pub hostnames: Vec<String>,
}

impl AllowedPeers {
    /// Returns whether `certificate` has one of these names.
    #[must_use]
    pub fn include(&self, certificate: &Certificate) -> bool {
        self.allow_common_name(certificate)
            && (self.hostnames.is_empty()
                || self.hostnames.iter().any(|host| certificate.is_of(host)))
    }

    /// Explains why `certificate` is not allowed, and what to do about it. Returns `None` if the
    /// certificate is allowed. The text is for the refused caller, so it does not reveal the lists.
    #[must_use]
    pub fn refusal_of(&self, certificate: &Certificate) -> Option<String> {
        if self.include(certificate) {
            return None;
        }
        let name = certificate.common_name.escape_debug();
        Some(if self.allow_common_name(certificate) {
            format!(
                "the certificate of `{name}` has none of the host names in \
                 --peer-cert-allowed-hostname (tls.peer_hostnames) of the called member"
            )
        } else {
            format!(
                "the common name `{name}` is not in --peer-cert-allowed-cn \
                 (tls.peer_common_names) of the called member; if the caller is a member too, add \
                 `{name}` to that list on all members"
            )
        })
    }

    fn allow_common_name(&self, certificate: &Certificate) -> bool {
        self.common_names.is_empty()
            || self.common_names.iter().any(|name| **name == *certificate.common_name)
    }
}

/// A set of CAs against which client certificates are verified.
#[derive(Debug, Clone)]
pub struct Issuers {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// A digest of the CAs' certificates. A `Certificate` caches its last verification in one
    /// atomic, as this digest with the result in the lowest bit. So the digest's lowest bit is 0,
    /// and the digest is never 0.
    digest: u64,
}

impl Certificate {
    /// Parses the first certificate of `chain`.
    pub(crate) fn read(chain: &[CertificateDer<'static>]) -> Result<Self, TlsError> {
        let leaf = chain.first().ok_or(TlsError::Empty("certificate file"))?;
        let damaged = |error: String| TlsError::Damaged("certificate", error);
        let (_, parsed) =
            parse_x509_certificate(leaf).map_err(|error| damaged(error.to_string()))?;
        let alternative_names =
            parsed.subject_alternative_name().map_err(|error| damaged(error.to_string()))?;
        let alternative_names =
            alternative_names.as_ref().map_or(&[][..], |names| &names.value.general_names);
        let names = alternative_names.iter().filter_map(|name| {
            if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None }
        });
        let names: Vec<String> = names.collect();
        let is_localhost = |name: &String| name.eq_ignore_ascii_case(LOCALHOST);
        let has_loopback_names = alternative_names
            .contains(&GeneralName::IPAddress(&Ipv4Addr::LOCALHOST.octets()))
            && names.iter().any(is_localhost);
        let key_usage = parsed.extended_key_usage().map_err(|error| damaged(error.to_string()))?;
        let ends = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        Ok(Self {
            names,
            common_name: common_name(&parsed).unwrap_or_default().into(),
            allows_server_auth: key_usage
                .is_none_or(|key_usage| key_usage.value.any || key_usage.value.server_auth),
            has_loopback_names,
            is_from_callers_ca: false,
            ends: SystemTime::UNIX_EPOCH + Duration::from_secs(ends),
            chain: chain.to_vec(),
            presented_at: UnixTime::now(),
            cached_issuer_verdict: Arc::default(),
        })
    }

    /// Returns whether the certificate could belong to a node: it is from the nodes' CA, and valid
    /// for servers. A node's certificate must also [have the right
    /// names](Self::has_names_of_a_node).
    #[must_use]
    pub const fn is_of_a_node(&self) -> bool {
        self.allows_server_auth && !self.is_from_callers_ca
    }

    /// Returns whether this is a node certificate for the node name or host `name`. A wildcard name
    /// does not match.
    #[must_use]
    pub fn is_of(&self, name: &str) -> bool {
        let has_address = || name.parse::<IpAddr>().is_ok() && self.is_valid_for(name);
        self.is_of_a_node()
            && (self.names.iter().any(|dns_name| dns_name.eq_ignore_ascii_case(name))
                || has_address())
    }

    /// Returns whether the certificate identifies a node.
    ///
    /// The certificate of a node in `listed` has that node's name, and either its hosts or the
    /// loopback names. The certificate of any other node has the loopback names, and either a name
    /// such as `acceptor4` or the [`NODE_MARK`] (ADR 0039).
    #[must_use]
    pub fn has_names_of_a_node(&self, listed: &[ListedNode]) -> bool {
        let belongs_to = |node: &ListedNode| {
            self.is_of(&node.name)
                && (self.has_loopback_names
                    || node.hosts.iter().all(|host| self.is_valid_for(host)))
        };
        let names_any_node = || self.machine_node_names().next().is_some() || self.is_of(NODE_MARK);
        self.has_loopback_names && names_any_node() || listed.iter().any(belongs_to)
    }

    /// Returns the certificate's DNS names that consist of a role and a number, such as
    /// `acceptor3`. A machine that runs several roles names its nodes in this way. Returns no names
    /// unless the certificate could belong to a node.
    pub(crate) fn machine_node_names(&self) -> impl Iterator<Item = &str> {
        let names = self.names.iter().map(String::as_str);
        names.filter(|name| self.is_of_a_node() && is_role_and_number(name))
    }

    /// Returns the common name of the subject, or an empty string. If there are several, the last
    /// one is used, as in etcd.
    #[must_use]
    pub const fn common_name(&self) -> &Arc<str> {
        &self.common_name
    }

    /// Returns how long the certificate is still valid, or zero if it has expired.
    #[must_use]
    pub fn left(&self) -> Duration {
        self.ends.duration_since(SystemTime::now()).unwrap_or_default()
    }

    /// Returns whether a client accepts the certificate for `host`, apart from its CA and dates.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        let parsed = self.chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        let both = parsed.zip(ServerName::try_from(host).ok());
        both.is_some_and(|(parsed, host)| verify_server_name(&parsed, &host).is_ok())
    }
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.chain == other.chain
    }
}

impl Eq for Certificate {}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.names[..] {
            [] if self.common_name.is_empty() => f.write_str("a certificate without a name")?,
            [] => write!(f, "the certificate of {}", self.common_name.escape_debug())?,
            names => write!(f, "the certificate of {}", names.join(", "))?,
        }
        f.write_str(if self.allows_server_auth { "" } else { " for clients alone" })?;
        f.write_str(if self.is_from_callers_ca { " from the CA of the callers" } else { "" })
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl Issuers {
    /// Parses the CAs in the PEM `texts`. The verifier also accepts a client without a certificate,
    /// because the access check of each request decides what such a client may do.
    pub(super) fn read(texts: &[&str]) -> Result<Self, TlsError> {
        let roots = Arc::new(parse_root_store(texts)?);
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots, default_provider().into());
        let verifier = verifier.allow_unauthenticated().build();
        let verifier = verifier.map_err(|error| TlsError::Unusable(error.to_string()))?;
        Ok(Self { verifier, digest: xxh3_64(texts.concat().as_bytes()) << 2 | 2 })
    }

    /// Returns whether one of these CAs has issued `certificate`. Validity is checked as of the
    /// time when the certificate was presented, because its connection is closed anyway when it
    /// expires.
    #[must_use]
    pub fn issued(&self, certificate: &Certificate) -> bool {
        let cached = certificate.cached_issuer_verdict.load(Ordering::Relaxed);
        if cached & !1 == self.digest {
            return cached & 1 == 1;
        }
        let is_issued = certificate.chain.split_first().is_some_and(|(leaf, intermediates)| {
            self.verifier.verify_client_cert(leaf, intermediates, certificate.presented_at).is_ok()
        });
        certificate
            .cached_issuer_verdict
            .store(self.digest | u64::from(is_issued), Ordering::Relaxed);
        is_issued
    }
}

impl PartialEq for Issuers {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for Issuers {}

/// Returns whether `name` consists of a role and a number, such as `acceptor3`.
#[must_use]
pub fn is_role_and_number(name: &str) -> bool {
    let role = name.trim_end_matches(|character: char| character.is_ascii_digit());
    role != name && role.parse::<Role>().is_ok()
}

/// Parses the CAs in the PEM `texts` into a root store.
pub(super) fn parse_root_store(texts: &[&str]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for text in texts {
        for authority in decode_certificates("CA file", text)? {
            let damaged = |error: rustls::Error| TlsError::Damaged("CA file", error.to_string());
            roots.add(authority).map_err(damaged)?;
        }
    }
    Ok(roots)
}

/// Returns whether a certificate in the PEM `text` is one of the `authorities`, or names one of
/// them as its issuer. Signatures are not verified.
#[must_use]
pub fn descends_from(text: &str, authorities: &str) -> bool {
    let [chain, authorities] =
        [text, authorities].map(|pem| decode_certificates("CA file", pem).unwrap_or_default());
    let [chain, authorities] = [&chain, &authorities].map(|all| {
        all.iter().filter_map(|der| Some(parse_x509_certificate(der).ok()?.1)).collect::<Vec<_>>()
    });
    let descends = |certificate: &X509Certificate<'_>, ca: &X509Certificate<'_>| {
        // Two roots may have the same name, so a self-issued certificate must match by its key.
        certificate.public_key().raw == ca.public_key().raw
            || certificate.issuer().as_raw() == ca.subject().as_raw()
                && certificate.issuer() != certificate.subject()
    };
    chain.iter().any(|certificate| authorities.iter().any(|ca| descends(certificate, ca)))
}

fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    certificate.subject().iter_common_name().last()?.as_str().ok()
}
