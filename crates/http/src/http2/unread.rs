//! Hands response bodies to an HTTP/2 connection in chunks, to detect responses that their callers
//! have stopped reading.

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

/// The maximum size of the chunks in which a response is handed to the connection. The connection
/// polls for the next chunk only when the caller reads, which reveals a caller that has stopped.
const PART_BYTES: usize = 64 << 10;

/// A response extension that allows the caller to stop reading for any length of time. It has an
/// effect only with HTTP/2. Without it, an unread response is cancelled after the server's
/// `stall_timeout`.
#[derive(Debug, Clone, Copy)]
pub struct MayWait;

/// The response chunks that were handed to one connection, and that the caller has not read yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Unread(Arc<Mutex<Slab<Part>>>);

#[derive(Debug)]
struct Part {
    /// When the chunk was handed to the connection.
    since: Instant,
    /// The task that serves the request.
    task: task::Id,
    may_wait: Option<MayWait>,
}

impl Unread {
    /// Returns the tasks whose response has been unread for longer than `timeout`, except responses
    /// that are marked with [`MayWait`].
    pub(super) fn stalled(&self, timeout: Duration) -> Vec<task::Id> {
        let must_end = |part: &&Part| part.may_wait.is_none() && part.since.elapsed() > timeout;
        self.parts().iter().map(|(_, part)| part).filter(must_end).map(|part| part.task).collect()
    }

    fn parts(&self) -> MutexGuard<'_, Slab<Part>> {
        self.0.lock()
    }
}

/// A response body that is split into chunks. The connection polls for the next chunk when the
/// caller can receive it.
#[derive(Debug)]
pub(super) struct Parts {
    body: Answering,
    may_wait: Option<MayWait>,
    /// The part of the current data frame that has not been handed out yet.
    rest: Bytes,
    /// The key of the latest chunk in `unread`, until the connection polls again.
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
        // This poll shows that the caller has read all earlier chunks, and some of the latest
        // chunk.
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
            // There is no signal for whether the caller reads all of the final chunk. So copy that
            // chunk, or it could keep the whole response in memory.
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
