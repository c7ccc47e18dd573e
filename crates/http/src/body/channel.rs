//! The channel between the writer of a streamed body and its connection.
//!
//! `http_body_util` has such a channel too, but it can lose the last frame when the writer runs on
//! another thread, because it polls for a frame and then separately for the end of the body.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::BodyError;

/// Writes a body while it is being sent. Dropping the sender ends the body.
#[derive(Debug)]
pub struct BodySender {
    frames: mpsc::Sender<Frame<Bytes>>,
    /// The error that `abort` has set. The receiver reports it after the queued frames.
    abort_error: Arc<Mutex<Option<BodyError>>>,
}

/// The error for writing to a body that has been dropped, usually because its reader disconnected.
#[derive(Debug, thiserror::Error)]
#[error("the reader of the body has gone")]
pub struct ReaderGone;

/// The other end of a [`BodySender`].
#[derive(Debug)]
pub(super) struct BodyReceiver {
    frames: mpsc::Receiver<Frame<Bytes>>,
    /// The error with which the sender has aborted the body, if any.
    abort_error: Arc<Mutex<Option<BodyError>>>,
}

/// Creates a channel that queues at most `frames_max` frames.
pub(super) fn channel(frames_max: usize) -> (BodySender, BodyReceiver) {
    let (sender, frames) = mpsc::channel(frames_max);
    let error = Arc::default();
    (
        BodySender { frames: sender, abort_error: Arc::clone(&error) },
        BodyReceiver { frames, abort_error: error },
    )
}

impl BodySender {
    /// Sends a frame, waiting while the queue is full.
    ///
    /// # Errors
    /// When the reader has gone.
    pub async fn send(&mut self, frame: Frame<Bytes>) -> Result<(), ReaderGone> {
        self.frames.send(frame).await.map_err(|_| ReaderGone)
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// When the reader has gone.
    pub async fn send_data(&mut self, data: Bytes) -> Result<(), ReaderGone> {
        self.send(Frame::data(data)).await
    }

    /// Sends trailers.
    ///
    /// # Errors
    /// When the reader has gone.
    pub async fn send_trailers(&mut self, trailers: HeaderMap) -> Result<(), ReaderGone> {
        self.send(Frame::trailers(trailers)).await
    }

    /// Sends a frame without waiting.
    ///
    /// # Errors
    /// Returns the frame if the queue is full, or if the reader has gone.
    pub fn try_send(&mut self, frame: Frame<Bytes>) -> Result<(), Frame<Bytes>> {
        self.frames.try_send(frame).map_err(mpsc::error::TrySendError::into_inner)
    }

    /// Returns how many more frames the queue can take now.
    pub fn capacity(&mut self) -> usize {
        self.frames.capacity()
    }

    /// Returns the size of the queue, in frames.
    pub fn max_capacity(&mut self) -> usize {
        self.frames.max_capacity()
    }

    /// Ends the body with `error`, after the frames that are already queued.
    pub fn abort(self, error: BodyError) {
        *self.abort_error.lock() = Some(error);
    }
}

impl BodyReceiver {
    /// Polls for the next frame. The end of the body is signalled through the same queue, so it
    /// cannot overtake a frame.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Poll::Ready(match ready!(self.frames.poll_recv(cx)) {
            Some(frame) => Some(Ok(frame)),
            None => self.abort_error.lock().take().map(Err),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::pin::Pin;
    use std::task::Waker;
    use std::thread;

    use futures_util::FutureExt as _;
    use hyper::body::Body as _;

    use super::*;
    use crate::Body;

    #[test]
    fn the_end_never_overtakes_the_last_frame_of_another_thread() {
        let (senders, to_write) = std::sync::mpsc::sync_channel::<BodySender>(1);
        let writer = thread::spawn(move || {
            for mut to in to_write {
                to.send_data("last".into()).now_or_never().unwrap().unwrap();
            }
        });
        for round in 0..2000 {
            let (to, _reader_gone, mut body) = Body::channel(1);
            senders.send(to).unwrap();
            let mut cx = Context::from_waker(Waker::noop());
            let first = loop {
                match Pin::new(&mut body).poll_frame(&mut cx) {
                    Poll::Ready(first) => break first,
                    Poll::Pending => thread::yield_now(),
                }
            };
            assert!(first.is_some(), "round {round} has lost its frame");
        }
        drop(senders);
        writer.join().unwrap();
    }

    #[test]
    fn try_send_returns_the_frame_if_the_queue_is_full() {
        let (mut to, _from) = channel(1);
        to.try_send(Frame::data("first".into())).unwrap();
        assert_eq!((to.capacity(), to.max_capacity()), (0, 1));
        let refused = to.try_send(Frame::data("second".into())).unwrap_err();
        assert_eq!(refused.into_data().unwrap(), "second");
    }

    #[test]
    fn an_abort_comes_after_the_frames_that_wait() {
        let (mut to, mut from) = channel(1);
        to.send_data("first".into()).now_or_never().unwrap().unwrap();
        to.abort(BodyError::Late);
        let mut next = || from.poll_frame(&mut Context::from_waker(Waker::noop()));
        assert_matches!(next(), Poll::Ready(Some(Ok(_))));
        assert_matches!(next(), Poll::Ready(Some(Err(BodyError::Late))));
    }
}
