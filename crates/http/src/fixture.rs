//! Shared test helpers: a server on a free loopback port, a CA, and a raw connection.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::tls::Pem;
use super::{Address, Body, Certificates, ServerLimits, Service, TlsMode, bind, serve};

/// A generous timeout, which only a failing test reaches.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const LIMITS: ServerLimits = ServerLimits {
    connections_max: 100,
    header_read_timeout: Duration::from_secs(10),
    stall_timeout: Duration::from_secs(10),
    drain_timeout: Duration::from_secs(5),
};

/// A [`Service`] that handles each request by calling a closure.
pub(super) struct FnService<F>(pub(super) F);

impl<F, R> Service for FnService<F>
where
    F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
    R: Future<Output = Response<Body>> + Send,
{
    async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        (self.0)(request).await
    }
}

/// A server that runs until it is stopped.
pub(super) struct Server {
    pub(super) address: Address,
    pub(super) shutdown: CancellationToken,
    pub(super) tracker: TaskTracker,
}

impl Server {
    pub(super) async fn start(service: impl Service) -> Self {
        Self::start_with(LIMITS, service).await
    }

    pub(super) async fn start_with(limits: ServerLimits, service: impl Service) -> Self {
        let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        Self::start_on(listener, move || limits, service)
    }

    pub(super) fn start_on(
        listener: TcpListener,
        limits: impl Fn() -> ServerLimits + Send + 'static,
        service: impl Service,
    ) -> Self {
        let address = Address::from(listener.local_addr().unwrap());
        let shutdown = CancellationToken::new();
        let tracker = TaskTracker::new();
        let service = Arc::new(service);
        tracker.spawn(serve(listener, limits, service, shutdown.clone(), tracker.clone()));
        Self { address, shutdown, tracker }
    }

    pub(super) async fn stop(self) {
        self.shutdown.cancel();
        self.tracker.close();
        with_timeout(self.tracker.wait()).await;
    }
}

/// A certificate authority that one test creates for itself.
pub(super) struct Authority {
    pub(super) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(super) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    /// Issues a certificate for `name` and 127.0.0.1, and returns it with its key. `change` may
    /// adjust the parameters first.
    pub(super) fn issue(
        &self,
        name: &str,
        change: impl Fn(&mut CertificateParams),
    ) -> CertificateAndKey {
        let mut params =
            CertificateParams::new(vec![name.to_owned(), "127.0.0.1".to_owned()]).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Issues a certificate with this common name, these alternative names and these extended key
    /// usages.
    pub(super) fn issue_to(
        &self,
        common_name: &str,
        names: &[&str],
        usages: &[ExtendedKeyUsagePurpose],
    ) -> String {
        let (certificate, _) = self.issue("replaced", |params| {
            let names = names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
            *params = CertificateParams::new(names).unwrap();
            params.distinguished_name.push(DnType::CommonName, common_name);
            params.extended_key_usages = usages.to_vec();
        });
        certificate
    }

    /// Returns the TLS settings of a node with a certificate from this CA, which accepts client
    /// certificates from the CA `callers`.
    pub(super) fn certify_with_caller_ca(&self, callers: &Self) -> Certificates {
        let authorities = self.pem.clone();
        let client_authorities = Some(callers.pem.clone());
        let own = Some(self.issue("node", |_| {}));
        let pem = Pem { mode: TlsMode::Required, authorities, client_authorities, own };
        Certificates::read(pem).unwrap()
    }

    /// Returns a TLS client configuration that trusts this CA, and offers `protocols` through ALPN.
    pub(super) fn client(&self, protocols: Vec<Vec<u8>>) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.pem.as_bytes()).unwrap()).unwrap();
        let client = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let client = client.with_safe_default_protocol_versions().unwrap();
        let mut client = client.with_root_certificates(roots).with_no_client_auth();
        client.alpn_protocols = protocols;
        Arc::new(client)
    }

    /// Returns the TLS settings of a process that trusts this CA, and presents the certificate
    /// `own`.
    pub(super) fn certify(
        &self,
        mode: TlsMode,
        own: Option<CertificateAndKey>,
    ) -> Arc<Certificates> {
        let pem = Pem { mode, authorities: self.pem.clone(), client_authorities: None, own };
        Arc::new(Certificates::read(pem).unwrap())
    }
}

/// A certificate and its private key, both in PEM.
pub(super) type CertificateAndKey = (String, String);

/// A connection over which a test writes and reads raw bytes.
pub(super) struct RawConnection<S = TcpStream>(pub(super) S);

impl RawConnection {
    pub(super) async fn open(to: &Address) -> Self {
        Self(TcpStream::connect((to.host.as_str(), to.port)).await.unwrap())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RawConnection<S> {
    /// Writes bytes. If the server has already closed the connection, the test does not fail.
    pub(super) async fn write(&mut self, bytes: impl AsRef<[u8]>) {
        drop(self.0.write_all(bytes.as_ref()).await);
    }

    /// Reads one response with a `Content-Length`. Returns its head, and its body without the
    /// trailing newline.
    pub(super) async fn read_response(&mut self) -> (String, String) {
        let mut bytes = Vec::new();
        while !bytes.ends_with(b"\r\n\r\n") {
            bytes.push(with_timeout(self.0.read_u8()).await.unwrap());
        }
        let head = String::from_utf8(bytes).unwrap();
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))
            .map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        with_timeout(self.0.read_exact(&mut body)).await.unwrap();
        let body = String::from_utf8(body).unwrap();
        (head, body.strip_suffix('\n').unwrap_or(&body).to_owned())
    }

    /// Reads until the connection is closed or reset.
    pub(super) async fn read_to_end(&mut self) -> String {
        let mut bytes = Vec::new();
        drop(with_timeout(self.0.read_to_end(&mut bytes)).await);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// Awaits `future`, and panics if that takes longer than [`TIMEOUT`].
pub(super) async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("this takes too long")
}
