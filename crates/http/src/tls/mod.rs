//! TLS: the certificate that this process shows, and whom it trusts.
//!
//! - `certificate` finds out whose certificate a peer has shown.
//! - `current` has the certificates that count now.
//! - `expiry` finds out when a chain stops working.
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
use paxosd_core::types::locks::Mutex;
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

#[doc(hidden)]
pub use self::certificate::descends_from;
use self::certificate::roots;
pub use self::certificate::{AllowedPeers, Certificate, Issuers, ListedNode};
pub use self::current::{Outdated, Tls};
#[doc(hidden)]
pub use self::expiry::Renewal;
pub use self::expiry::{Expiry, Position, is_not_valid_yet};
pub(super) use self::refusal::is_about_certificate;
pub use self::refusal::why_refused;
use self::refusal::{cause, fault, is_about_time};
use self::verifier::Explaining;
use super::http2::{HTTP2, PROTOCOLS};
use super::stream::{Socket, Stream};

/// What is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// What callers encrypt. This process encrypts if the other side can.
    Optional,
    /// Everything but probes.
    Required,
}

/// The texts of the files that make up a [`Certificates`].
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// What is encrypted.
    pub mode: TlsMode,
    /// The certificates of the authorities whose nodes are trusted.
    pub authorities: String,
    /// The certificates of the authorities that vouch for callers, if they are set apart.
    pub client_authorities: Option<String>,
    /// The certificate of this process with those that lead to its authority, and its key. A caller
    /// needs none.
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
    /// It cannot be read.
    #[error("the {0} is damaged: {1}")]
    Damaged(&'static str, String),
    /// The key belongs to another certificate, or something else is wrong with both.
    #[error("the certificate and the key cannot be used: {0}")]
    Unusable(String),
    /// The other nodes would refuse the certificate.
    #[error("the certificate of this node {0}")]
    Refused(String),
}

/// How a request came over TLS. A request without TLS does not have it.
#[derive(Debug, Clone)]
pub struct Secured {
    /// The certificate that the caller has shown, if any. It is from the CA of the nodes, or from
    /// that of the callers.
    pub certificate: Option<Arc<Certificate>>,
}

/// Marks a request without TLS whose connection was opened while that was allowed. It is answered,
/// and then the connection ends. So nobody loses a request when TLS becomes required.
#[derive(Debug, Clone, Copy)]
pub struct OpenedPlain;

/// How long a refused caller may take to read why.
const FAREWELL: Duration = Duration::from_secs(1);

/// Between two equal warnings about refused connections.
const QUIET: Duration = Duration::from_secs(10);

/// Different warnings in this time.
const WARNINGS_MAX: usize = 16;

/// Certificates, ready for use.
pub struct Certificates {
    /// The warnings about refused connections that were written of late.
    warned: Mutex<BTreeMap<String, Instant>>,
    pem: Pem,
    client: Arc<ClientConfig>,
    node: Option<Node>,
    /// Keeps apart the connections that were opened in another mode, or while other authorities
    /// were trusted.
    scheme: Scheme,
    /// Whether they are those of a separate port for callers.
    are_for_callers: bool,
}

/// What a node has, and other callers need not.
struct Node {
    server: Arc<ServerConfig>,
    own: Certificate,
    renewals: Vec<Renewal>,
    /// How this node checks the nodes that it calls.
    servers: Arc<dyn ServerCertVerifier>,
    /// The CAs of the nodes, those of the callers, and both together.
    nodes: Issuers,
    callers: Issuers,
    clients: Issuers,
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
    /// Reads the texts of the files.
    ///
    /// # Errors
    /// When one is damaged, or the key belongs to another certificate.
    pub fn read(pem: Pem) -> Result<Self, TlsError> {
        Self::read_with(pem, &[])
    }

    /// The same with only these `suites` for TLS 1.2, unless the list is empty.
    #[doc(hidden)]
    pub fn read_with(pem: Pem, suites: &[String]) -> Result<Self, TlsError> {
        Self::read_for(pem, suites, false)
    }

    /// The same for a separate port for callers. It asks for their certificates only if `pem` has
    /// authorities for them.
    #[doc(hidden)]
    pub fn read_for_callers(pem: Pem, suites: &[String]) -> Result<Self, TlsError> {
        Self::read_for(pem, suites, true)
    }

    fn read_for(pem: Pem, suites: &[String], are_for_callers: bool) -> Result<Self, TlsError> {
        let unusable = |error: &dyn fmt::Display| TlsError::Unusable(error.to_string());
        let provider = Arc::new(provider_with(suites));
        let roots = Arc::new(roots(&[&pem.authorities])?);
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
        let servers = servers.build().map_err(|error| unusable(&error))?;
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .with_webpki_verifier(servers.clone());
        let scheme = format!("https-{:?}-{:x}", pem.mode, xxh3_64(pem.authorities.as_bytes()));
        let scheme = Scheme::try_from(&*scheme).map_err(|error| unusable(&error))?;
        let Some((certificate, key)) = &pem.own else {
            let client = Arc::new(client.with_no_client_auth());
            return Ok(Self {
                warned: Mutex::default(),
                pem,
                client,
                node: None,
                scheme,
                are_for_callers,
            });
        };
        let nodes = Issuers::read(&[&pem.authorities])?;
        let (callers, clients) = match &pem.client_authorities {
            Some(theirs) if *theirs != pem.authorities => {
                (Issuers::read(&[theirs])?, Issuers::read(&[&pem.authorities, theirs])?)
            }
            Some(_) | None => (nodes.clone(), nodes.clone()),
        };
        let chain = certificates("certificate file", certificate)?;
        let own = Certificate::read(&chain)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|error| TlsError::Damaged("key file", error.to_string()))?;
        let mut client = client
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(|error| unusable(&error))?;
        client.resumption = Resumption::disabled();
        let asks_nothing = are_for_callers && pem.client_authorities.is_none();
        let verifier = if asks_nothing { Arc::new(NoClientAuth) } else { clients.verifier.clone() };
        let server = server(provider, verifier, chain, key);
        let server = Arc::new(server.map_err(|error| unusable(&error))?);
        let renewals = Renewal::all(certificate, &pem.authorities);
        let node = Some(Node { server, own, renewals, servers, nodes, callers, clients });
        Ok(Self {
            warned: Mutex::default(),
            pem,
            client: Arc::new(client),
            node,
            scheme,
            are_for_callers,
        })
    }

    /// Checks the own certificate as the other nodes will, who call this one by these `names`. One
    /// that has ended passes: it would not help if the node refused its other files, too.
    ///
    /// # Errors
    /// When they would refuse it.
    pub fn check_own(&self, names: &[&str]) -> Result<(), TlsError> {
        let Some(Node { own, servers, nodes, .. }) = &self.node else {
            return Ok(());
        };
        let Some((own, between)) = own.chain.split_first() else { return Ok(()) };
        let now = UnixTime::now();
        let check = |checked: Result<(), rustls::Error>| match checked {
            Ok(()) => Ok(()),
            Err(rustls::Error::InvalidCertificate(wrong)) if is_about_time(&wrong) => Ok(()),
            Err(rustls::Error::InvalidCertificate(wrong)) => Err(TlsError::Refused(fault(&wrong))),
            Err(other) => Err(TlsError::Refused(format!("cannot be checked: {other}"))),
        };
        check(nodes.verifier.verify_client_cert(own, between, now).map(drop))?;
        for name in names {
            let name = ServerName::try_from(*name)
                .map_err(|_| TlsError::Refused(format!("cannot have the name `{name}`")))?;
            check(servers.verify_server_cert(own, between, &name, &[], now).map(drop))?;
        }
        Ok(())
    }

    /// Whether the authority of `certificate`, which was accepted before, is still trusted.
    fn trusts(&self, certificate: &Certificate) -> bool {
        let Some(Node { nodes, clients, .. }) = &self.node else { return true };
        let issuers = if certificate.is_of_a_node() { nodes } else { clients };
        let Some((own, between)) = certificate.chain.split_first() else { return false };
        match issuers.verifier.verify_client_cert(own, between, UnixTime::now()) {
            Ok(_) => true,
            // It may be one for servers alone.
            Err(rustls::Error::InvalidCertificate(wrong)) => {
                is_about_time(&wrong)
                    || matches!(
                        wrong,
                        CertificateError::InvalidPurpose
                            | CertificateError::InvalidPurposeContext { .. }
                    )
            }
            Err(_) => false,
        }
    }

    /// The CAs that vouch for the common names of callers.
    #[must_use]
    pub fn issuers(&self) -> Option<&Issuers> {
        self.node.as_ref().map(|node| &node.callers)
    }

    /// What is known about the caller on a `stream` that these certificates have accepted. The
    /// handshake does not tell which CA vouches for it.
    pub(super) fn caller_on(&self, stream: &Stream) -> Option<Secured> {
        let Secured { certificate } = stream.secured()?;
        let certificate = certificate.map(|shown| self.classified(Arc::unwrap_or_clone(shown)));
        Some(Secured { certificate })
    }

    /// Notes whether the CA of the nodes vouches for a certificate that a caller has shown.
    fn classified(&self, mut shown: Certificate) -> Arc<Certificate> {
        let is_of_nodes = |node: &Node| node.nodes == node.clients || node.nodes.issued(&shown);
        shown.is_of_callers_ca = !self.node.as_ref().is_some_and(is_of_nodes);
        Arc::new(shown)
    }

    /// What a request has whose caller has shown the certificate in the PEM `text`. This is for
    /// tests: it does not verify the certificate.
    #[doc(hidden)]
    pub fn secured_by(&self, text: &str) -> Result<Secured, TlsError> {
        let shown = Certificate::read(&certificates("", text)?)?;
        Ok(Secured { certificate: Some(self.classified(shown)) })
    }

    /// The scheme of the addresses that are called with these certificates.
    pub(super) const fn scheme(&self) -> &Scheme {
        &self.scheme
    }

    /// What is encrypted.
    #[must_use]
    pub const fn mode(&self) -> TlsMode {
        self.pem.mode
    }

    /// The texts from which they were read.
    #[must_use]
    pub const fn pem(&self) -> &Pem {
        &self.pem
    }

    /// The certificate that this process shows.
    #[must_use]
    pub fn own(&self) -> Option<&Certificate> {
        self.node.as_ref().map(|node| &node.own)
    }

    /// When the first certificate of this node's chain expires.
    #[must_use]
    pub fn expiry(&self) -> Option<&Expiry> {
        self.renewals().iter().map(|it| &it.expiry).min_by_key(|expiry| expiry.at_s)
    }

    /// When each certificate of this node's chain should be replaced.
    #[doc(hidden)]
    pub fn renewals(&self) -> &[Renewal] {
        self.node.as_ref().map_or(&[], |node| &node.renewals)
    }

    /// Answers a caller who begins with TLS, and has so long for it. `None` if it is refused.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        timeout: Duration,
        takes_http2: bool,
    ) -> Option<Stream> {
        let from = stream.peer_addr().map(|from| from.ip().to_string()).unwrap_or_default();
        let mut server = self.node.as_ref()?.server.clone();
        if !takes_http2 {
            Arc::make_mut(&mut server).alpn_protocols.retain(|it| it != HTTP2);
        }
        let accepting = TlsAcceptor::from(server).accept(Socket::from(stream)).into_fallible();
        let (error, mut stream) = match tokio::time::timeout(timeout, accepting).await.ok()? {
            Ok(stream) => return Some(Stream::Tls(Box::new(TlsStream::Server(stream)))),
            Err(refused) => refused,
        };
        if let Some(why) = why_refused(&error) {
            let why = if self.are_for_callers {
                why.replace("(tls.ca_file)", "(callers.ca_file)")
            } else {
                why
            };
            let why = why + self.cure_for_callers(&error);
            self.warn(&format!("refused a TLS connection from {from}: {why}"));
        } else {
            debug!(from, %error, "a TLS connection did not open");
        }
        // The caller may have sent its request already. If that stayed unread, the kernel would
        // reset the connection, and the caller would not learn why.
        let farewell = async {
            stream.shutdown().await?;
            while stream.read(&mut [0; 1024]).await? > 0 {}
            io::Result::Ok(())
        };
        drop(tokio::time::timeout(FAREWELL, farewell).await);
        None
    }

    /// What to add to the reason of a refusal, because callers have other rules than nodes.
    fn cure_for_callers(&self, error: &io::Error) -> &'static str {
        use CertificateError::{
            BadSignature, InvalidPurpose, InvalidPurposeContext, UnknownIssuer,
        };
        let Some(rustls::Error::InvalidCertificate(wrong)) = cause(error) else { return "" };
        if matches!(wrong, InvalidPurpose | InvalidPurposeContext { .. }) {
            "; that of a caller needs only `clientAuth`, by that name"
        } else if *wrong == UnknownIssuer && self.are_for_callers {
            ", or the caller has left out an intermediate certificate"
        } else if matches!(wrong, UnknownIssuer | BadSignature)
            && self.pem().client_authorities.is_some()
            && !self.are_for_callers
        {
            "; a caller needs one from tls.client_ca_file, with its intermediate certificates"
        } else {
            ""
        }
    }

    /// The warnings that were written of late.
    #[cfg(test)]
    pub(super) fn warnings(&self) -> Vec<String> {
        self.warned.lock().keys().cloned().collect()
    }

    /// Logs why somebody was refused. Many callers with the same mistake do not fill the log.
    pub fn warn(&self, text: &str) {
        let mut warned = self.warned.lock();
        warned.retain(|_, at| at.elapsed() < QUIET);
        if warned.len() < WARNINGS_MAX && !warned.contains_key(text) {
            warned.insert(text.to_owned(), Instant::now());
            warn!("{text}");
        }
    }

    async fn connect(&self, stream: TcpStream, name: &str) -> io::Result<Stream> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connecting = TlsConnector::from(self.client.clone()).connect(name, stream.into());
        let stream = connecting.await?;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }
}

/// Go leaves out the hash at the end of two names.
fn provider_with(suites: &[String]) -> CryptoProvider {
    let mut provider = default_provider();
    provider.cipher_suites.retain(|suite| {
        let name = suite.suite().as_str().unwrap_or_default();
        let is_it = |it: &String| matches!(name.strip_prefix(it), Some("" | "_SHA256"));
        suites.is_empty() || suite.tls13().is_some() || suites.iter().any(is_it)
    });
    provider
}

/// Sessions are not resumed: that would skip the check of the caller's certificate.
fn server(
    provider: Arc<CryptoProvider>,
    callers: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(Explaining(callers)))
        .with_single_cert(chain, key)?;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    server.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
    Ok(server)
}

fn certificates(file: &'static str, text: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| TlsError::Damaged(file, error.to_string()))?;
    if found.is_empty() { Err(TlsError::Empty(file)) } else { Ok(found) }
}
