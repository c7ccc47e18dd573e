//! Opens the connections of the client's pool.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use tower_service::Service;

use crate::Address;
use crate::resolver::Resolver;
use crate::stream::Stream;
use crate::tls::Tls;

/// Maps a node's address to another address that is dialled instead. The node's certificate must
/// still be valid for the original host.
pub(super) type Alias = Arc<dyn Fn(&Address) -> Option<Address> + Send + Sync>;

/// Opens connections, with TLS if there are certificates.
#[derive(Clone)]
pub(super) struct Connector {
    /// The current certificates of this process, if it uses TLS.
    pub(super) tls: Tls,
    /// Maps a node's address to the address that is dialled instead, if there is one.
    pub(super) alias: Alias,
    /// Looks up the host that is dialled.
    pub(super) resolver: &'static Resolver,
    /// The timeout for the TCP connection. With TLS, connecting and the handshake together get
    /// twice this time. The DNS lookup has no timeout.
    pub(super) timeout: Duration,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { tls, alias, resolver, timeout } = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let named = Address::new(host, uri.port_u16().unwrap_or_default());
            let to = alias(&named).unwrap_or(named);
            let found = resolver.resolve(&to.host, to.port).await?;
            let mut tcp = HttpConnector::new_with_resolver(PreResolvedAddresses(found));
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(timeout));
            let dialled: Uri = format!("http://{to}").parse().map_err(io::Error::other)?;
            let dial = async || {
                let stream = tcp.clone().call(dialled.clone()).await;
                stream.map(TokioIo::into_inner).map_err(io::Error::other)
            };
            let opening = tls.connect(host, dial);
            let opened = if tls.now().is_some() {
                tokio::time::timeout(2 * timeout, opening)
                    .await
                    .map_err(|_| io::ErrorKind::TimedOut)?
            } else {
                opening.await
            };
            opened.map(TokioIo::new)
        })
    }
}

/// A resolver for hyper that returns addresses which have already been looked up.
#[derive(Clone)]
struct PreResolvedAddresses(Vec<SocketAddr>);

impl Service<Name> for PreResolvedAddresses {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(self.0.clone().into_iter()))
    }
}
