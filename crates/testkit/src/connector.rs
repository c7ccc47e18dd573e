//! A pool of HTTP connections that a test can switch to TLS.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// How long TCP may take to connect, and then TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Shorter than a node's timeout for idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Idle connections that are kept for each node.
const IDLE_MAX: usize = 64;

type Pool = hyper_util::client::legacy::Client<Connector, Full<Bytes>>;

/// The connections of all callers of a cluster. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Client(Arc<Mutex<(Connector, Pool)>>);

impl Client {
    /// A client without TLS.
    pub(crate) fn new() -> Self {
        let connector = Connector(None);
        Self(Arc::new(Mutex::new((connector.clone(), connector.into_pool()))))
    }

    /// Uses only new connections from now on. They have TLS, and trust the CAs in `file`.
    pub(crate) fn encrypt(&self, file: &Path) {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_file_iter(file).unwrap() {
            roots.add(authority.unwrap()).unwrap();
        }
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = Connector(Some(Arc::new(config)));
        *self.0.lock().unwrap() = (connector.clone(), connector.into_pool());
    }

    pub(crate) fn connector(&self) -> Connector {
        self.0.lock().unwrap().0.clone()
    }

    pub(crate) fn pool(&self) -> Pool {
        self.0.lock().unwrap().1.clone()
    }
}

/// Opens connections, with TLS if it has the settings for it.
#[derive(Debug, Clone)]
pub(crate) struct Connector(Option<Arc<ClientConfig>>);

impl Connector {
    /// Begins TLS on `stream`, if this connector has it. The certificate must be valid for `host`.
    pub(crate) async fn wrap(&self, stream: TcpStream, host: &str) -> io::Result<Box<dyn Socket>> {
        let Some(config) = self.0.clone() else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(config).connect(name, stream).await?))
    }

    fn into_pool(self) -> Pool {
        hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX)
            .build(self)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Socket>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let (host, port) = (uri.host().unwrap(), uri.port_u16().unwrap());
            let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await??;
            stream.set_nodelay(true)?;
            timeout(CONNECT_TIMEOUT, connector.wrap(stream, host)).await?.map(TokioIo::new)
        })
    }
}

/// A connection with or without TLS.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

impl Connection for Box<dyn Socket> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
