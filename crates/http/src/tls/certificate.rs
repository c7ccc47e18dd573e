//! What a certificate says about its owner, and which CAs vouch for it.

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

use super::{TlsError, certificates};

const LOCALHOST: &str = "localhost";

/// A certificate, and what counts of it.
#[derive(Clone)]
pub struct Certificate {
    /// The DNS names for which it is valid.
    names: Vec<String>,
    /// Empty if its subject has none.
    common_name: Arc<str>,
    /// Whether it is good for servers. That of a caller need not be.
    is_for_servers: bool,
    /// Whether it is valid for `localhost`, 127.0.0.1 and a further name.
    has_usual_names: bool,
    /// Whether only the CA of the callers vouches for it.
    pub(super) is_of_callers_ca: bool,
    /// When it ends.
    pub ends: SystemTime,
    /// The certificate itself, and those that lead to its authority.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// When it was shown.
    seen: UnixTime,
    /// The digest of the last [`Issuers`] that checked it, with their verdict in the lowest bit.
    /// So a connection pays for one check of signatures, and not for one with each request.
    verdict: Arc<AtomicU64>,
}

/// The names that the certificate of a listed node has at least. The node checks them when it
/// starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedNode {
    /// The name of the node.
    pub name: String,
    /// Its host, and the address at which it reaches itself.
    pub hosts: [String; 2],
}

/// What the certificate of a node must have besides its names. An empty list demands nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedPeers {
    #[doc(hidden)]
    pub common_names: Vec<String>,
    #[doc(hidden)]
    pub hostnames: Vec<String>,
}

impl AllowedPeers {
    #[doc(hidden)]
    #[must_use]
    pub fn include(&self, certificate: &Certificate) -> bool {
        let Self { common_names, hostnames } = self;
        (common_names.is_empty() || common_names.iter().any(|it| **it == *certificate.common_name))
            && (hostnames.is_empty() || hostnames.iter().any(|it| certificate.is_of(it)))
    }
}

/// CAs that vouch for the certificates of clients.
#[derive(Debug, Clone)]
pub struct Issuers {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// Of their certificates. The lowest bit is 0, and the digest is never 0.
    digest: u64,
}

impl Certificate {
    /// Reads the first certificate of `chain`.
    pub(crate) fn read(chain: &[CertificateDer<'static>]) -> Result<Self, TlsError> {
        let own = chain.first().ok_or(TlsError::Empty("certificate file"))?;
        let damaged = |error: String| TlsError::Damaged("certificate", error);
        let (_, parsed) =
            parse_x509_certificate(own).map_err(|error| damaged(error.to_string()))?;
        let all = parsed.subject_alternative_name().map_err(|error| damaged(error.to_string()))?;
        let all = all.as_ref().map_or(&[][..], |names| &names.value.general_names);
        let names = all.iter().filter_map(|name| {
            if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None }
        });
        let names: Vec<String> = names.collect();
        let is_localhost = |name: &String| name.eq_ignore_ascii_case(LOCALHOST);
        let has_usual_names = all.contains(&GeneralName::IPAddress(&Ipv4Addr::LOCALHOST.octets()))
            && names.iter().any(is_localhost)
            && !names.iter().all(is_localhost);
        let uses = parsed.extended_key_usage().map_err(|error| damaged(error.to_string()))?;
        let ends = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        Ok(Self {
            names,
            common_name: common_name(&parsed).unwrap_or_default().into(),
            is_for_servers: uses.is_none_or(|uses| uses.value.any || uses.value.server_auth),
            has_usual_names,
            is_of_callers_ca: false,
            ends: SystemTime::UNIX_EPOCH + Duration::from_secs(ends),
            chain: chain.to_vec(),
            seen: UnixTime::now(),
            verdict: Arc::default(),
        })
    }

    /// Whether it can be that of a node: it is from the nodes' CA, and good for servers. It must
    /// also [have the names](Self::has_names_of_a_node).
    #[must_use]
    pub const fn is_of_a_node(&self) -> bool {
        self.is_for_servers && !self.is_of_callers_ca
    }

    /// Whether it is the certificate of the node or the host `name`. A wildcard does not count.
    #[must_use]
    pub fn is_of(&self, name: &str) -> bool {
        let has_address = || name.parse::<IpAddr>().is_ok() && self.is_valid_for(name);
        self.is_of_a_node()
            && (self.names.iter().any(|it| it.eq_ignore_ascii_case(name)) || has_address())
    }

    /// Whether its owner is a node. Nobody knows the name and the host of a node that is not
    /// `listed`, so any name beside `localhost` and 127.0.0.1 is enough (ADR 0039).
    #[must_use]
    pub fn has_names_of_a_node(&self, listed: &[ListedNode]) -> bool {
        let is_its = |node: &ListedNode| {
            self.is_of(&node.name) && node.hosts.iter().all(|host| self.is_valid_for(host))
        };
        self.is_of_a_node() && (self.has_usual_names || listed.iter().any(is_its))
    }

    /// Its names that are like those of a machine's nodes, such as `acceptor3`, if it can be that
    /// of a node.
    pub(crate) fn machine_nodes(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str).filter(|name| {
            let role = name.trim_end_matches(|it: char| it.is_ascii_digit());
            self.is_of_a_node() && role != *name && role.parse::<Role>().is_ok()
        })
    }

    /// The common name of its subject, or an empty text. Of several, the last counts, as in etcd.
    #[must_use]
    pub const fn common_name(&self) -> &Arc<str> {
        &self.common_name
    }

    /// How long it is still valid; zero if it has ended.
    #[must_use]
    pub fn left(&self) -> Duration {
        self.ends.duration_since(SystemTime::now()).unwrap_or_default()
    }

    fn is_valid_for(&self, host: &str) -> bool {
        let parsed = self.chain.first().and_then(|own| ParsedCertificate::try_from(own).ok());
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
        f.write_str(if self.is_for_servers { "" } else { " for clients alone" })?;
        f.write_str(if self.is_of_callers_ca { " from the CA of the callers" } else { "" })
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl Issuers {
    /// The CAs in the PEM `texts`. They let in a client without a certificate too: what it may do
    /// is decided later.
    pub(super) fn read(texts: &[&str]) -> Result<Self, TlsError> {
        let roots = Arc::new(roots(texts)?);
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots, default_provider().into());
        let verifier = verifier.allow_unauthenticated().build();
        let verifier = verifier.map_err(|error| TlsError::Unusable(error.to_string()))?;
        Ok(Self { verifier, digest: xxh3_64(texts.concat().as_bytes()) << 2 | 2 })
    }

    /// Whether one of them vouches for `certificate`, as it was when it was shown. The connection
    /// ends when the certificate expires.
    #[must_use]
    pub fn issued(&self, certificate: &Certificate) -> bool {
        let known = certificate.verdict.load(Ordering::Relaxed);
        if known & !1 == self.digest {
            return known & 1 == 1;
        }
        let is_issued = certificate.chain.split_first().is_some_and(|(own, between)| {
            self.verifier.verify_client_cert(own, between, certificate.seen).is_ok()
        });
        certificate.verdict.store(self.digest | u64::from(is_issued), Ordering::Relaxed);
        is_issued
    }
}

impl PartialEq for Issuers {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for Issuers {}

/// The CAs in the PEM `texts`.
pub(super) fn roots(texts: &[&str]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for text in texts {
        for authority in certificates("CA file", text)? {
            let damaged = |error: rustls::Error| TlsError::Damaged("CA file", error.to_string());
            roots.add(authority).map_err(damaged)?;
        }
    }
    Ok(roots)
}

/// Whether a certificate in the PEM `text` is one of the `authorities`, or names one as its issuer.
#[must_use]
pub fn descends_from(text: &str, authorities: &str) -> bool {
    let [own, authorities] =
        [text, authorities].map(|it| certificates("CA file", it).unwrap_or_default());
    let [own, authorities] = [&own, &authorities].map(|all| {
        all.iter().filter_map(|it| Some(parse_x509_certificate(it).ok()?.1)).collect::<Vec<_>>()
    });
    let is_below = |it: &X509Certificate<'_>, ca: &X509Certificate<'_>| {
        // Two roots may have the same name.
        it.public_key().raw == ca.public_key().raw
            || it.issuer().as_raw() == ca.subject().as_raw() && it.issuer() != it.subject()
    };
    own.iter().any(|it| authorities.iter().any(|ca| is_below(it, ca)))
}

fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    certificate.subject().iter_common_name().last()?.as_str().ok()
}
