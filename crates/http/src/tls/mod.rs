//! TLS: the certificate that this process presents, and the CAs that it trusts.
//!
//! - `certificate` determines whose certificate a peer has presented.
//! - `current` holds the certificates in use, which can be replaced at run time.
//! - `expiry` determines when a chain stops working.
//! - [`pem`] explains what is wrong with a file.
//! - `refusal` and `verifier` explain why a handshake has failed.

mod certificate;
mod current;
mod expiry;
pub mod pem;
mod refusal;
mod verifier;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::http::uri::Scheme;
use parking_lot::Mutex;
use paxosd_core::types::xxh3::xxh3_64;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::{CertificateError, ClientConfig, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::{debug, warn};

pub use self::certificate::descends_from;
use self::certificate::parse_root_store;
pub use self::certificate::{
    AllowedPeers, Certificate, Issuers, ListedNode, NODE_MARK, is_role_and_number,
};
pub use self::current::{Outdated, Tls};
pub use self::expiry::Renewal;
pub use self::expiry::{Expiry, Position, is_not_valid_yet};
pub(super) use self::refusal::is_certificate_error;
pub use self::refusal::why_refused;
use self::refusal::{describe_certificate_error, find_tls_error, is_validity_period_error};
use self::verifier::ExplainingVerifier;
use super::http2::{ALPN_HTTP2, ALPN_PROTOCOLS};
use super::stream::{Socket, Stream};

/// Whether connections must be encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// Callers may connect with or without TLS. This process uses TLS if the other side supports
    /// it.
    Optional,
    /// All requests must be encrypted, except health probes.
    Required,
}

/// The contents of the PEM files from which [`Certificates`] are built.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// Whether connections must be encrypted.
    pub mode: TlsMode,
    /// The certificates of the CAs that are trusted to certify nodes.
    pub authorities: String,
    /// The certificates of the CAs that are trusted to certify callers, if those are configured
    /// separately.
    pub client_authorities: Option<String>,
    /// The certificate chain of this process, and its private key. A process that only calls nodes
    /// needs neither.
    pub own: Option<(String, String)>,
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").field("mode", &self.mode).finish_non_exhaustive()
    }
}

/// Why certificates cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// The file has no certificate.
    #[error("there is no certificate in the {0}; it must be in the PEM format")]
    Empty(&'static str),
    /// The file cannot be parsed.
    #[error("the {0} is damaged: {1}")]
    Damaged(&'static str, String),
    /// The private key does not match the certificate, or the TLS library rejects the pair for
    /// another reason.
    #[error("the certificate and the key cannot be used: {0}")]
    Unusable(String),
    /// The other nodes would refuse the certificate.
    #[error("the certificate of this node {0}")]
    Refused(String),
}

/// The TLS details of a connection's peer. The server adds this extension to each request that
/// arrives over TLS.
#[derive(Debug, Clone)]
pub struct Secured {
    /// The certificate that the peer presented, if any. It was issued by the nodes' CA or by the
    /// callers' CA.
    pub certificate: Option<Arc<Certificate>>,
}

/// A request extension that marks an unencrypted request on a connection that was opened before TLS
/// became required. Such a request is still served, and its connection is then closed, so that no
/// request is lost when TLS becomes required.
#[derive(Debug, Clone, Copy)]
pub struct OpenedPlain;

/// How long a connection stays open after a failed handshake, so that the caller can read the
/// alert.
const FAILED_HANDSHAKE_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time between two identical warnings about refused connections.
const REPEATED_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of distinct warnings within [`REPEATED_WARNING_INTERVAL`].
const WARNINGS_PER_INTERVAL_MAX: usize = 16;

/// The TLS configurations of a process, built from its PEM files.
pub struct Certificates {
    /// The recent warnings about refused connections, each with the time when it was logged.
    recent_warnings: Mutex<BTreeMap<String, Instant>>,
    /// The contents of the PEM files from which the TLS configurations were built.
    pem: Pem,
    client_config: Arc<ClientConfig>,
    /// This process's own certificate and server configuration. `None` if the process has no
    /// certificate.
    node_tls: Option<NodeTls>,
    /// A made-up URI scheme that encodes the TLS mode and the trusted CAs. The HTTP client pools
    /// its connections by scheme, so it never reuses a connection that was opened under other TLS
    /// settings.
    pool_key_scheme: Scheme,
    /// Whether these certificates belong to a separate port for callers.
    is_for_callers_port: bool,
}

/// The TLS state that exists only if the process has its own certificate, as every node does.
struct NodeTls {
    server_config: Arc<ServerConfig>,
    /// The certificate that this process presents.
    own: Certificate,
    /// When each certificate of this process's chain, and each CA of callers, should be replaced.
    renewals: Vec<Renewal>,
    /// Verifies the certificates of the nodes that this node calls.
    server_verifier: Arc<dyn ServerCertVerifier>,
    /// The CAs that certify nodes.
    node_cas: Issuers,
    /// The CAs that certify callers.
    caller_cas: Issuers,
    /// The CAs of nodes and callers together, which the handshake accepts for client certificates.
    node_and_caller_cas: Issuers,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("own", &self.own()).finish_non_exhaustive()
    }
}

impl PartialEq for Certificates {
    fn eq(&self, other: &Self) -> bool {
        self.pem == other.pem
    }
}

impl Eq for Certificates {}

impl Certificates {
    /// Builds the TLS configurations from the contents of the PEM files.
    ///
    /// # Errors
    /// When a file is damaged, or the key belongs to another certificate.
    pub fn read(pem: Pem) -> Result<Self, TlsError> {
        Self::read_with(pem, &[])
    }

    /// Like [`Certificates::read`], but allows only these cipher `suites` for TLS 1.2, unless the
    /// list is empty.
    ///
    /// # Errors
    /// As [`Certificates::read`], and for an unknown suite.
    pub fn read_with(pem: Pem, suites: &[String]) -> Result<Self, TlsError> {
        Self::build(pem, suites, false)
    }

    /// Like `read_with`, for the separate port on which a node serves only external callers. That
    /// port requests client certificates only if `pem` has CAs for callers.
    ///
    /// # Errors
    /// As [`Certificates::read_with`].
    pub fn read_for_callers(pem: Pem, suites: &[String]) -> Result<Self, TlsError> {
        Self::build(pem, suites, true)
    }

    /// Builds the TLS client configuration from `pem`, and also the server configuration if `pem`
    /// has this process's own certificate.
    fn build(pem: Pem, suites: &[String], is_for_callers_port: bool) -> Result<Self, TlsError> {
        let unusable = |error: &dyn fmt::Display| TlsError::Unusable(error.to_string());
        let provider = Arc::new(crypto_provider_with_suites(suites));
        let roots = Arc::new(parse_root_store(&[&pem.authorities])?);
        let server_verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
        let server_verifier = server_verifier.build().map_err(|error| unusable(&error))?;
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .with_webpki_verifier(server_verifier.clone());
        let scheme = format!("https-{:?}-{:x}", pem.mode, xxh3_64(pem.authorities.as_bytes()));
        let scheme = Scheme::try_from(&*scheme).map_err(|error| unusable(&error))?;
        let Some((certificate, key)) = &pem.own else {
            let client = Arc::new(client.with_no_client_auth());
            return Ok(Self {
                recent_warnings: Mutex::default(),
                pem,
                client_config: client,
                node_tls: None,
                pool_key_scheme: scheme,
                is_for_callers_port,
            });
        };
        let node_cas = Issuers::read(&[&pem.authorities])?;
        let (caller_cas, client_cas) = match &pem.client_authorities {
            Some(caller_pem) if *caller_pem != pem.authorities => {
                (Issuers::read(&[caller_pem])?, Issuers::read(&[&pem.authorities, caller_pem])?)
            }
            Some(_) | None => (node_cas.clone(), node_cas.clone()),
        };
        let chain = decode_certificates("certificate file", certificate)?;
        let own = Certificate::read(&chain)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|error| TlsError::Damaged("key file", error.to_string()))?;
        let mut client = client
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(|error| unusable(&error))?;
        client.resumption = Resumption::disabled();
        let skips_client_auth = is_for_callers_port && pem.client_authorities.is_none();
        let verifier =
            if skips_client_auth { Arc::new(NoClientAuth) } else { client_cas.verifier.clone() };
        let server = build_server_config(provider, verifier, chain, key);
        let server = Arc::new(server.map_err(|error| unusable(&error))?);
        let mut renewals = Renewal::all(certificate, &pem.authorities);
        let callers = pem.client_authorities.as_deref().map_or_default(Renewal::of_authorities);
        renewals.extend(callers);
        let node = Some(NodeTls {
            server_config: server,
            own,
            renewals,
            server_verifier,
            node_cas,
            caller_cas,
            node_and_caller_cas: client_cas,
        });
        Ok(Self {
            recent_warnings: Mutex::default(),
            pem,
            client_config: Arc::new(client),
            node_tls: node,
            pool_key_scheme: scheme,
            is_for_callers_port,
        })
    }

    /// Verifies this node's own certificate in the same way as the other nodes will. `names` are
    /// the names by which they call this node.
    ///
    /// Expiry is not an error here, because rejecting the node's other credential files along with
    /// the certificate would not help.
    ///
    /// # Errors
    /// When the other nodes would refuse the certificate.
    pub fn check_own(&self, names: &[&str]) -> Result<(), TlsError> {
        let Some(NodeTls { own, server_verifier, node_cas, .. }) = &self.node_tls else {
            return Ok(());
        };
        let Some((own, intermediates)) = own.chain.split_first() else { return Ok(()) };
        let now = UnixTime::now();
        let check = |checked: Result<(), rustls::Error>| match checked {
            Ok(()) => Ok(()),
            Err(rustls::Error::InvalidCertificate(certificate_error))
                if is_validity_period_error(&certificate_error) =>
            {
                Ok(())
            }
            Err(rustls::Error::InvalidCertificate(certificate_error)) => {
                Err(TlsError::Refused(describe_certificate_error(&certificate_error)))
            }
            Err(other) => Err(TlsError::Refused(format!("cannot be checked: {other}"))),
        };
        check(node_cas.verifier.verify_client_cert(own, intermediates, now).map(drop))?;
        for name in names {
            let name = ServerName::try_from(*name)
                .map_err(|_| TlsError::Refused(format!("cannot have the name `{name}`")))?;
            check(
                server_verifier.verify_server_cert(own, intermediates, &name, &[], now).map(drop),
            )?;
        }
        Ok(())
    }

    /// Returns whether the CA of `certificate`, which an earlier handshake accepted, is still
    /// trusted. Expiry is ignored here.
    fn still_trusts_issuer_of(&self, certificate: &Certificate) -> bool {
        let Some(NodeTls { node_cas, node_and_caller_cas: client_cas, .. }) = &self.node_tls else {
            return true;
        };
        let issuers = if certificate.is_of_a_node() { node_cas } else { client_cas };
        let Some((own, intermediates)) = certificate.chain.split_first() else { return false };
        match issuers.verifier.verify_client_cert(own, intermediates, UnixTime::now()) {
            Ok(_) => true,
            // The check above is for client certificates, so a certificate that is valid only for
            // servers fails with a purpose error. That does not mean that its CA is distrusted.
            Err(rustls::Error::InvalidCertificate(certificate_error)) => {
                is_validity_period_error(&certificate_error)
                    || matches!(
                        certificate_error,
                        CertificateError::InvalidPurpose
                            | CertificateError::InvalidPurposeContext { .. }
                    )
            }
            Err(_) => false,
        }
    }

    /// Returns the CAs that certify callers. A caller with a certificate from one of them is
    /// identified by that certificate's common name.
    #[must_use]
    pub fn issuers(&self) -> Option<&Issuers> {
        self.node_tls.as_ref().map(|node| &node.caller_cas)
    }

    /// Returns the TLS details of the caller on a `stream` that these certificates accepted, or
    /// `None` without TLS. This also determines which CA issued the caller's certificate, which the
    /// handshake does not report.
    pub(super) fn caller_tls_details(&self, stream: &Stream) -> Option<Secured> {
        let Secured { certificate } = stream.secured()?;
        let certificate =
            certificate.map(|presented| self.mark_issuing_ca(Arc::unwrap_or_clone(presented)));
        Some(Secured { certificate })
    }

    /// Records in a caller's certificate whether only the callers' CA, and not the nodes' CA, has
    /// issued it.
    fn mark_issuing_ca(&self, mut presented: Certificate) -> Arc<Certificate> {
        let is_from_nodes_ca = |node: &NodeTls| {
            node.node_cas == node.node_and_caller_cas || node.node_cas.issued(&presented)
        };
        presented.is_from_callers_ca = !self.node_tls.as_ref().is_some_and(is_from_nodes_ca);
        Arc::new(presented)
    }

    /// Returns the request extension for a caller that presented the certificate in the PEM `text`.
    /// This is for tests: it does not verify the certificate.
    ///
    /// # Errors
    /// When `text` has no certificate.
    pub fn secured_by(&self, text: &str) -> Result<Secured, TlsError> {
        let presented = Certificate::read(&decode_certificates("", text)?)?;
        Ok(Secured { certificate: Some(self.mark_issuing_ca(presented)) })
    }

    /// Returns the made-up URI scheme that keeps the HTTP client from reusing pooled connections
    /// that were opened under other TLS settings.
    pub(super) const fn scheme(&self) -> &Scheme {
        &self.pool_key_scheme
    }

    /// Returns whether connections must be encrypted.
    #[must_use]
    pub const fn mode(&self) -> TlsMode {
        self.pem.mode
    }

    /// Returns the PEM texts from which these certificates were read.
    #[must_use]
    pub const fn pem(&self) -> &Pem {
        &self.pem
    }

    /// Returns the certificate that this process presents.
    #[must_use]
    pub fn own(&self) -> Option<&Certificate> {
        self.node_tls.as_ref().map(|node| &node.own)
    }

    /// Returns the earliest expiry among the certificates of this node's chain.
    #[must_use]
    pub fn expiry(&self) -> Option<&Expiry> {
        self.renewals().iter().map(|it| &it.expiry).min_by_key(|expiry| expiry.at_s)
    }

    /// Returns whether callers have their own CAs, and none of those is valid now.
    #[must_use]
    pub fn lacks_valid_ca_of_callers(&self) -> bool {
        self.pem.client_authorities.as_ref().is_some_and(|all| !expiry::is_any_valid(all))
    }

    /// Returns when each certificate of this node's chain, and each CA of callers, should be
    /// replaced.
    pub fn renewals(&self) -> &[Renewal] {
        self.node_tls.as_ref().map_or(&[], |node| &node.renewals)
    }

    /// Performs the server side of the TLS handshake within `timeout`. Returns `None` if the
    /// handshake fails or times out.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        timeout: Duration,
        takes_http2: bool,
    ) -> Option<Stream> {
        let from = stream.peer_addr().map_or_default(|from| from.ip().to_string());
        let mut server = self.node_tls.as_ref()?.server_config.clone();
        if !takes_http2 {
            Arc::make_mut(&mut server).alpn_protocols.retain(|protocol| protocol != ALPN_HTTP2);
        }
        let accepting = TlsAcceptor::from(server).accept(Socket::from(stream)).into_fallible();
        let (error, mut stream) = match tokio::time::timeout(timeout, accepting).await.ok()? {
            Ok(stream) => return Some(Stream::Tls(Box::new(TlsStream::Server(stream)))),
            Err(refused) => refused,
        };
        if let Some(why) = why_refused(&error) {
            let why = if self.is_for_callers_port {
                why.replace("(tls.ca_file)", "(callers.ca_file)")
            } else {
                why
            };
            let why = why + self.hint_for_callers(&error);
            self.warn(&format!("refused a TLS connection from {from}: {why}"));
        } else {
            debug!(from, %error, "a TLS connection did not open");
        }
        // Drain the connection before closing it. The caller may have sent its request already. If
        // that stayed unread, the kernel would reset the connection, and the caller would never see
        // the alert.
        let drain = async {
            stream.shutdown().await?;
            while stream.read(&mut [0; 1024]).await? > 0 {}
            io::Result::Ok(())
        };
        drop(tokio::time::timeout(FAILED_HANDSHAKE_DRAIN_TIMEOUT, drain).await);
        None
    }

    /// Returns a hint about the requirements for callers' certificates, which differ from those for
    /// nodes. The hint is appended to the warning about a refused handshake, and may be empty.
    fn hint_for_callers(&self, error: &io::Error) -> &'static str {
        use CertificateError::{
            BadSignature, InvalidPurpose, InvalidPurposeContext, UnknownIssuer,
        };
        let Some(rustls::Error::InvalidCertificate(certificate_error)) = find_tls_error(error)
        else {
            return "";
        };
        if matches!(certificate_error, InvalidPurpose | InvalidPurposeContext { .. }) {
            "; that of a caller needs only `clientAuth`, by that name"
        } else if *certificate_error == UnknownIssuer && self.is_for_callers_port {
            ", or the caller has left out an intermediate certificate"
        } else if matches!(certificate_error, UnknownIssuer | BadSignature)
            && self.pem().client_authorities.is_some()
            && !self.is_for_callers_port
        {
            "; a caller needs one from tls.client_ca_file, with its intermediate certificates"
        } else {
            ""
        }
    }

    /// Returns the warnings that were logged recently.
    #[cfg(test)]
    pub(super) fn warnings(&self) -> Vec<String> {
        self.recent_warnings.lock().keys().cloned().collect()
    }

    /// Logs a warning about a refused connection. Warnings are rate-limited, so that many callers
    /// with the same mistake do not fill the log.
    pub fn warn(&self, text: &str) {
        let mut recent_warnings = self.recent_warnings.lock();
        recent_warnings.retain(|_, at| at.elapsed() < REPEATED_WARNING_INTERVAL);
        if recent_warnings.len() < WARNINGS_PER_INTERVAL_MAX && !recent_warnings.contains_key(text)
        {
            recent_warnings.insert(text.to_owned(), Instant::now());
            warn!("{text}");
        }
    }

    /// Performs the client side of the TLS handshake. The server's certificate must be valid for
    /// `name`.
    async fn connect(&self, stream: TcpStream, name: &str) -> io::Result<Stream> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connecting =
            TlsConnector::from(self.client_config.clone()).connect(name, stream.into());
        let stream = connecting.await?;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }
}

/// Returns a crypto provider with all TLS 1.3 suites, and only these TLS 1.2 `suites` unless the
/// list is empty. A name may omit `_SHA256`, because Go does that for two suites.
fn crypto_provider_with_suites(suites: &[String]) -> CryptoProvider {
    let mut provider = default_provider();
    provider.cipher_suites.retain(|suite| {
        let name = suite.suite().as_str().unwrap_or_default();
        let matches_suite =
            |allowed: &String| matches!(name.strip_prefix(allowed), Some("" | "_SHA256"));
        suites.is_empty() || suite.tls13().is_some() || suites.iter().any(matches_suite)
    });
    provider
}

/// Builds the server configuration. Session resumption is disabled, because it would skip the check
/// of the caller's certificate.
fn build_server_config(
    provider: Arc<CryptoProvider>,
    caller_cas: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(ExplainingVerifier(caller_cas)))
        .with_single_cert(chain, key)?;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    server.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).into();
    Ok(server)
}

/// Decodes all certificates in the PEM `text`, of which there must be at least one. `file` names
/// the file in errors.
fn decode_certificates(
    file: &'static str,
    text: &str,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| TlsError::Damaged(file, error.to_string()))?;
    if found.is_empty() { Err(TlsError::Empty(file)) } else { Ok(found) }
}
