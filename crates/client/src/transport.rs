//! Sends one request to one node. Implement [`Transport`] to use your own HTTP client.

use bytes::Bytes;
pub use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
pub use http::{Request, Response};

use crate::Result;

/// The body of a response, as it arrives.
pub type Body = BoxStream<'static, Result<Bytes>>;

/// The way to one node. The client has all timeouts and retries, except the timeout for connecting.
pub trait Transport: Send + Sync + 'static {
    /// The URL of the node, for messages.
    fn url(&self) -> &str;

    /// The name of the node, for messages.
    fn name(&self) -> Option<&str> {
        None
    }

    /// Sends `request` at most once. Its URI has only the path and the query.
    ///
    /// An error counts as a request that may have arrived, unless it is [`crate::Error::not_sent`].
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>>>;
}

/// The address of `node`, with its name if it has one.
pub(crate) fn who(node: &dyn Transport) -> String {
    let address = node.url().split('/').nth(2).unwrap_or(node.url());
    node.name().map_or_else(|| address.to_owned(), |name| format!("{name} ({address})"))
}
