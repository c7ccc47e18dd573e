//! Hands response bodies to an HTTP/2 connection in chunks, to detect responses that their callers
//! have stopped reading.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;
use tokio::task;

use crate::body::BodyError;
use crate::server::BusyBody;

/// The maximum size of the chunks in which a response is handed to the connection. The connection
/// polls for the next chunk only when the caller reads, which reveals a caller that has stopped.
const CHUNK_BYTES: usize = 64 << 10;

/// A response extension that allows the caller to stop reading for any length of time. It has an
/// effect only with HTTP/2. Without it, an unread response is cancelled after the server's
/// `stall_timeout`.
#[derive(Debug, Clone, Copy)]
pub struct MayWait;

/// The response chunks that were handed to one connection, and that the caller has not read yet.
#[derive(Debug, Clone, Default)]
pub(super) struct UnreadChunks(Arc<Mutex<Slab<UnreadChunk>>>);

/// A chunk of a response that was handed to the connection, and that the caller has not read yet.
#[derive(Debug)]
struct UnreadChunk {
    /// When the chunk was handed to the connection.
    handed_over_at: Instant,
    /// The task that serves the request.
    task: task::Id,
    /// Set if the caller may leave this response unread for any length of time.
    may_wait: Option<MayWait>,
}

impl UnreadChunks {
    /// Returns the tasks whose response has been unread for longer than `timeout`, except responses
    /// that are marked with [`MayWait`].
    pub(super) fn stalled_tasks(&self, timeout: Duration) -> Vec<task::Id> {
        let is_stalled = |chunk: &&UnreadChunk| {
            chunk.may_wait.is_none() && chunk.handed_over_at.elapsed() > timeout
        };
        self.chunks()
            .iter()
            .map(|(_, chunk)| chunk)
            .filter(is_stalled)
            .map(|chunk| chunk.task)
            .collect()
    }

    fn chunks(&self) -> MutexGuard<'_, Slab<UnreadChunk>> {
        self.0.lock()
    }
}

/// A response body that is split into chunks. The connection polls for the next chunk when the
/// caller can receive it.
#[derive(Debug)]
pub(super) struct ChunkedBody {
    /// The response body that is being split.
    body: BusyBody,
    /// Set if the caller may leave this response unread for any length of time.
    may_wait: Option<MayWait>,
    /// The part of the current data frame that has not been handed out yet.
    rest_of_frame: Bytes,
    /// The key in `unread_chunks` of the chunk that was handed out last. It is cleared when the
    /// connection polls again.
    latest_chunk_slab_key: Option<usize>,
    /// The unread chunks of all responses on this connection.
    unread_chunks: UnreadChunks,
}

impl ChunkedBody {
    pub(super) const fn new(
        body: BusyBody,
        may_wait: Option<MayWait>,
        unread: UnreadChunks,
    ) -> Self {
        Self {
            body,
            may_wait,
            rest_of_frame: Bytes::new(),
            latest_chunk_slab_key: None,
            unread_chunks: unread,
        }
    }

    fn mark_latest_chunk_read(&mut self) {
        if let Some(latest_chunk) = self.latest_chunk_slab_key.take() {
            self.unread_chunks.chunks().remove(latest_chunk);
        }
    }
}

impl Drop for ChunkedBody {
    fn drop(&mut self) {
        self.mark_latest_chunk_read();
    }
}

impl HttpBody for ChunkedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        // This poll shows that the caller has read all earlier chunks, and some of the latest
        // chunk.
        this.mark_latest_chunk_read();
        let is_continued = !this.rest_of_frame.is_empty();
        if !is_continued {
            match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.rest_of_frame = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let chunk = if this.rest_of_frame.len() > CHUNK_BYTES {
            this.rest_of_frame.split_to(CHUNK_BYTES)
        } else if is_continued {
            // There is no signal for whether the caller reads all of the final chunk. So copy that
            // chunk, or it could keep the whole response in memory.
            Bytes::copy_from_slice(&std::mem::take(&mut this.rest_of_frame))
        } else {
            std::mem::take(&mut this.rest_of_frame)
        };
        let unread = UnreadChunk {
            handed_over_at: Instant::now(),
            task: task::id(),
            may_wait: this.may_wait,
        };
        this.latest_chunk_slab_key = Some(this.unread_chunks.chunks().insert(unread));
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest_of_frame.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.rest_of_frame.is_empty() { self.body.size_hint() } else { SizeHint::default() }
    }
}
