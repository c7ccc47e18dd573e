//! Opens the connections of the client's pool.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tower_service::Service;

use crate::Address;
use crate::stream::Stream;
use crate::tls::Tls;

/// Gives the address to dial in place of another. The certificate must still fit the other.
pub(super) type Alias = Arc<dyn Fn(&Address) -> Option<Address> + Send + Sync>;

/// Opens connections, with TLS if there are certificates.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) tcp: HttpConnector,
    pub(super) tls: Tls,
    pub(super) alias: Alias,
    /// The timeout for connecting and the TLS handshake together. Without TLS, only `tcp` has a
    /// timeout.
    pub(super) timeout: Duration,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(cx).map_err(io::Error::other)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { tcp, tls, alias, timeout } = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let other = uri.port_u16().and_then(|port| alias(&Address::new(host, port)));
            let dialled = other.and_then(|it| format!("http://{it}").parse::<Uri>().ok());
            let dialled = dialled.unwrap_or_else(|| uri.clone());
            let dial = async || {
                let stream = tcp.clone().call(dialled.clone()).await;
                stream.map(TokioIo::into_inner).map_err(io::Error::other)
            };
            let opening = tls.connect(host, dial);
            let opened = if tls.now().is_some() {
                tokio::time::timeout(timeout, opening).await.map_err(|_| io::ErrorKind::TimedOut)?
            } else {
                opening.await
            };
            opened.map(TokioIo::new)
        })
    }
}
