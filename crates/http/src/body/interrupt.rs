//! Lets a task other than the writer end a streamed body, for example when the caller loses its
//! permissions.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body as _, Frame};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Body, BodyError, Kind};

/// A handle with which a task other than the writer ends a streamed body. The original body is then
/// dropped immediately, so its writer stops even if the caller is not reading.
#[derive(Debug)]
pub struct Interrupter(Arc<Mutex<InterruptibleState>>);

/// A body that an [`Interrupter`] can end.
#[derive(Debug)]
pub(super) struct Interruptible {
    /// The original body, or its ending once interrupted. Shared with the `Interrupter`.
    state: Arc<Mutex<InterruptibleState>>,
    /// Cancels the token that `Body::interrupter` has returned, when this body is dropped.
    _reader_gone: DropGuard,
}

/// Whether an interruptible body is still running, or has been ended.
#[derive(Debug)]
enum InterruptibleState {
    /// The original body, and the waker of the task that waits for its next frame.
    Running(Body, Waker),
    /// The body was interrupted. Holds the final trailers or error until the connection takes them.
    Ended(Option<Result<HeaderMap, BodyError>>),
}

impl Body {
    /// Returns whether the body is streamed, and so may last for a long time.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        !matches!(self.0, Kind::WithTrailers(..)) && self.size_hint().exact().is_none()
    }

    /// Makes this body interruptible. The token is cancelled when the body has been sent or its
    /// reader has disconnected.
    pub fn interrupter(&mut self) -> (Interrupter, CancellationToken) {
        let body = std::mem::replace(self, Self::empty());
        let state = Arc::new(Mutex::new(InterruptibleState::Running(body, Waker::noop().clone())));
        let reader_gone = CancellationToken::new();
        let body =
            Interruptible { state: state.clone(), _reader_gone: reader_gone.clone().drop_guard() };
        self.0 = Kind::Interruptible(body);
        (Interrupter(state), reader_gone)
    }
}

impl Interrupter {
    /// Ends the body with the trailers in `last`, or aborts it with the error. Queued frames are
    /// discarded.
    pub fn end(self, last: Result<HeaderMap, BodyError>) {
        let before = std::mem::replace(&mut *self.0.lock(), InterruptibleState::Ended(Some(last)));
        if let InterruptibleState::Running(_, reader) = before {
            reader.wake();
        }
    }
}

impl Interruptible {
    pub(super) fn poll_frame(
        &self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self.state.lock() {
            InterruptibleState::Running(body, reader) => {
                reader.clone_from(cx.waker());
                Pin::new(body).poll_frame(cx)
            }
            InterruptibleState::Ended(last) => {
                Poll::Ready(last.take().map(|last| last.map(Frame::trailers)))
            }
        }
    }
}

impl Drop for Interruptible {
    /// Drops the original body now, so that its writer stops even while the [`Interrupter`] still
    /// exists.
    fn drop(&mut self) {
        *self.state.lock() = InterruptibleState::Ended(None);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt as _;
    use http_body_util::BodyExt as _;

    use super::*;

    #[test]
    fn the_writer_stops_at_once_and_frames_that_wait_are_not_sent() {
        let (mut to, writer_may_stop, mut body) = Body::channel(2);
        let (interrupter, reader_gone) = body.interrupter();
        for text in ["first", "second"] {
            to.send_data(text.into()).now_or_never().unwrap().unwrap();
        }
        let mut next = || body.frame().now_or_never().unwrap();
        assert_eq!(next().unwrap().unwrap().into_data().unwrap(), "first");

        interrupter.end(Err(BodyError::Late));

        assert!(writer_may_stop.is_cancelled());
        assert_matches!(next(), Some(Err(BodyError::Late)));
        assert!(!reader_gone.is_cancelled());
        drop(body);
        assert!(reader_gone.is_cancelled());
    }
}
