//! Hands answers to an HTTP/2 connection in parts, and finds those that their callers do not read.

use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use paxosd_core::types::locks::Mutex;
use slab::Slab;
use tokio::task;

use crate::body::BodyError;
use crate::server::Answering;

/// An answer is handed to the connection in parts of this size, so that it shows when its caller
/// stops reading.
const PART_BYTES: usize = 64 << 10;

/// Among the extensions of an answer, it says that its caller may stop reading for any time. It
/// counts only with HTTP/2. Without it, the answer is cancelled after the server's `stall_timeout`.
#[derive(Debug, Clone, Copy)]
pub struct MayWait;

/// The parts of answers that the connection has and the caller has not taken.
#[derive(Debug, Clone, Default)]
pub(super) struct Unread(Arc<Mutex<Slab<Part>>>);

#[derive(Debug)]
struct Part {
    since: Instant,
    /// The task of its request.
    task: task::Id,
    may_wait: Option<MayWait>,
}

impl Unread {
    /// The tasks of the answers that are unread for longer than `timeout`, and may not wait.
    pub(super) fn stalled(&self, timeout: Duration) -> Vec<task::Id> {
        let must_end = |part: &&Part| part.may_wait.is_none() && part.since.elapsed() > timeout;
        self.parts().iter().map(|(_, part)| part).filter(must_end).map(|part| part.task).collect()
    }

    fn parts(&self) -> MutexGuard<'_, Slab<Part>> {
        self.0.lock()
    }
}

/// An answer in parts. The connection asks for the next one when the caller can take it.
#[derive(Debug)]
pub(super) struct Parts {
    body: Answering,
    may_wait: Option<MayWait>,
    rest: Bytes,
    /// Where its last part is in `unread`, until the caller has taken it.
    last: Option<usize>,
    unread: Unread,
}

impl Parts {
    pub(super) const fn new(body: Answering, may_wait: Option<MayWait>, unread: Unread) -> Self {
        Self { body, may_wait, rest: Bytes::new(), last: None, unread }
    }

    fn forget_last(&mut self) {
        if let Some(last) = self.last.take() {
            self.unread.parts().remove(last);
        }
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.forget_last();
    }
}

impl HttpBody for Parts {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        // The caller has taken all earlier parts, and some of the last one.
        this.forget_last();
        let is_continued = !this.rest.is_empty();
        if !is_continued {
            match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let part = if this.rest.len() > PART_BYTES {
            this.rest.split_to(PART_BYTES)
        } else if is_continued {
            // Nothing shows whether the caller takes all of the last part. So it is a copy, which
            // does not keep the whole answer in memory.
            Bytes::copy_from_slice(&std::mem::take(&mut this.rest))
        } else {
            std::mem::take(&mut this.rest)
        };
        let unread = Part { since: Instant::now(), task: task::id(), may_wait: this.may_wait };
        this.last = Some(this.unread.parts().insert(unread));
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.rest.is_empty() { self.body.size_hint() } else { SizeHint::default() }
    }
}
