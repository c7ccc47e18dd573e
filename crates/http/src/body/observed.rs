//! Tells an observer how many bytes of a streamed body are sent, and when the body ends.

use std::fmt;

use super::{Body, Kind};

/// Counts the bytes of a body. It is dropped when the body is sent, or its reader has disconnected.
pub trait BodyObserver: fmt::Debug + Send + Sync + 'static {
    /// Handles a chunk of `bytes` bytes, which the connection has taken.
    fn on_chunk(&self, bytes: usize);
}

impl Body {
    /// Returns a body that passes the size of each chunk to `observer`.
    #[must_use]
    pub fn observed_by(self, observer: impl BodyObserver) -> Self {
        Self(Kind::Observed(Box::new(self), Box::new(observer)))
    }
}
