//! Sends one request to one node. Implement [`Transport`] to use your own HTTP client.

use bytes::Bytes;
pub use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
pub use http::{Request, Response};

use crate::Result;

/// The body of a response, as a stream of chunks.
pub type Body = BoxStream<'static, Result<Bytes>>;

/// Sends HTTP requests to one node. The client handles all retries and timeouts, so a transport
/// only needs a timeout for connecting.
pub trait Transport: Send + Sync + 'static {
    /// Returns the URL of the node, which is used in error messages.
    fn url(&self) -> &str;

    /// Returns the name of the node, if it has one, which is used in error messages.
    fn name(&self) -> Option<&str> {
        None
    }

    /// Sends `request` at most once, and must not retry it. The URI has only a path and a query.
    ///
    /// Return [`crate::Error::not_sent`] only if the request certainly did not reach the node,
    /// because the client may then send a write to another node. Otherwise return
    /// [`crate::Error::maybe_sent`].
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>>>;
}

/// Returns the address of `node`, with its name if it has one, for error messages.
pub(crate) fn describe_node(node: &dyn Transport) -> String {
    let address = node.url().split('/').nth(2).unwrap_or(node.url());
    node.name().map_or_else(|| address.to_owned(), |name| format!("{name} ({address})"))
}
