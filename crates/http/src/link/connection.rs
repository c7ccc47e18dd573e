//! An outbound link with its own connection, and the queue of frames that wait to be written. Links
//! to older releases use this, because those releases cannot share one connection among several
//! links.

use std::collections::VecDeque;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use paxosd_core::types::{FormatVersion, NodeId};
use socket2::SockRef;
use tokio::sync::Notify;
use tracing::debug;

use super::FRAME_LENGTH_FIELD_BYTES;
use super::outbound::SendError;
use super::socket::LinkSocket;
use crate::budget::{MemoryBudget, OwnedPermit};
use crate::tls::Outdated;

/// The maximum number of frames that a writer takes from the queue at once.
const BATCH_FRAMES_MAX: usize = 1024;

/// The maximum number of bytes queued for one peer. A single frame may be longer.
const PEER_QUEUE_BYTES_MAX: usize = 64 << 20;

/// The number of bytes that may be queued for a peer even when the shared budget of all links is
/// used up, so that a few slow peers do not block the rest. This is enough for all batches that a
/// leader has in flight, plus one.
const GUARANTEED_QUEUE_BYTES: usize = 20 << 20;

/// Frames up to this size are copied together into one write. Larger frames are written without a
/// copy.
const COPIED_FRAME_BYTES_MAX: usize = 32 * 1024;

/// No more frames are copied into a write once it has this many bytes.
const WRITE_BUFFER_TARGET_BYTES: usize = 256 * 1024;

/// Why an outbound link went down.
#[derive(Debug, thiserror::Error)]
pub(super) enum DownReason {
    #[error("the peer closed it")]
    Closed,
    #[error("the peer sent data over a link on which it must only read")]
    SentData,
    #[error(transparent)]
    Broken(#[from] io::Error),
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error("another process calls as the peer, and the linked one is not at its address any more")]
    Moved,
    #[error("the peer no longer shows that it is a node")]
    Untrusted,
    #[error("this node closed it")]
    Stopped,
}

/// A connection with its queue of frames. Only one thread writes at a time: either the link's task,
/// or a sender that calls [`Connection::push_and_write_now`] to avoid waiting for that task.
pub(super) struct Connection {
    /// The connection's socket, to which several threads may write in turn.
    socket: LinkSocket,
    /// The maximum number of frames that may be queued.
    frames_max: usize,
    /// The frames that wait to be written.
    queue: Mutex<SendQueue>,
    /// Wakes the link's task when frames are queued and no thread is writing.
    pub(super) wake_writer_task: Notify,
    /// The highest format version that the peer's binary can read.
    pub(super) format: FormatVersion,
}

/// The frames that are queued for a connection.
struct SendQueue {
    /// The data that is queued, and that no writer has taken yet.
    batch: WriteBatch,
    /// The memory permit for all frames that are queued and not yet written, including their length
    /// fields.
    permit: OwnedPermit,
    /// The number of frames that a writer has taken, or `None` if no thread is writing.
    frames_being_written: Option<usize>,
    /// Whether new frames are refused.
    is_closed: bool,
}

impl Connection {
    /// Creates a connection that queues at most `frames_max` frames. All connections of a node
    /// share `budget`.
    pub(super) fn new(
        socket: LinkSocket,
        frames_max: usize,
        budget: &Arc<MemoryBudget>,
        format: FormatVersion,
    ) -> Self {
        let queue = Mutex::new(SendQueue::new(budget));
        Self { socket, frames_max, queue, wake_writer_task: Notify::new(), format }
    }

    /// Returns whether the connection refuses new frames.
    pub(super) fn is_closed(&self) -> bool {
        self.queue.lock().is_closed
    }

    /// Refuses new frames from now on.
    pub(super) fn close(&self) {
        self.queue.lock().is_closed = true;
    }

    /// Queues a frame. The link's task writes it, together with other frames that are queued before
    /// the task runs.
    pub(super) fn push(&self, to: NodeId, frame: Bytes) -> Result<(), SendError> {
        let mut queue = self.queue.lock();
        queue.push(to, frame, self.frames_max)?;
        if queue.frames_being_written.is_none() {
            drop(queue);
            self.wake_writer_task.notify_one();
        }
        Ok(())
    }

    /// Queues frames and writes them immediately, without blocking. If another thread is writing or
    /// the socket is full, the link's task writes the rest. Returns an error for each frame that
    /// was not queued.
    pub(super) fn push_and_write_now(&self, to: NodeId, frames: Vec<Bytes>) -> Vec<SendError> {
        let mut queue = self.queue.lock();
        let refused = frames
            .into_iter()
            .filter_map(|frame| queue.push(to, frame, self.frames_max).err())
            .collect();
        // Once the connection is closed, only the link's task writes the remaining frames.
        if queue.is_closed {
            return refused;
        }
        let Some(mut batch) = queue.take() else { return refused };
        drop(queue);
        if let Err(error) = batch.try_write(&self.socket) {
            debug!(%to, %error, "cannot write; the link's task will get the same error");
        }
        self.finish_write(batch);
        refused
    }

    /// Writes one batch of queued frames, waiting for the socket as necessary. If more frames are
    /// queued afterwards, wakes the link's task again.
    pub(super) async fn write_batch(&self) -> io::Result<()> {
        let mut batch = self.queue.lock().take();
        while let Err(error) = match &mut batch {
            Some(batch) => batch.try_write(&self.socket),
            None => self.socket.try_flush(),
        } {
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(error);
            }
            self.socket.tcp().writable().await?;
        }
        if let Some(batch) = batch {
            self.finish_write(batch);
        }
        Ok(())
    }

    /// Returns `batch` to the queue after a write, so that any unwritten rest is kept. Wakes the
    /// link's task if anything is left to write.
    fn finish_write(&self, batch: WriteBatch) {
        let has_more = self.queue.lock().finish_write(batch);
        if has_more || self.socket.has_unsent_tls_data() {
            self.wake_writer_task.notify_one();
        }
    }

    /// Writes all queued frames, and then shuts down the writing side of the socket.
    pub(super) async fn flush(&self) -> io::Result<()> {
        self.close();
        while !self.is_idle() {
            self.write_batch().await?;
            // Another thread may be writing now. That thread never blocks, so it finishes soon.
            tokio::task::yield_now().await;
        }
        self.socket.send_close_notify();
        self.write_batch().await?;
        SockRef::from(self.socket.tcp()).shutdown(Shutdown::Write)
    }

    fn is_idle(&self) -> bool {
        let queue = self.queue.lock();
        queue.frames_being_written.is_none()
            && queue.batch.is_empty()
            && !self.socket.has_unsent_tls_data()
    }

    /// Waits until the peer closes the connection or the connection breaks. The peer must not send
    /// any data, so data ends the link too.
    pub(super) async fn until_closed(&self) -> DownReason {
        loop {
            if let Err(error) = self.socket.tcp().readable().await {
                return DownReason::Broken(error);
            }
            match self.socket.try_read(&mut [0]) {
                Ok(0) => return DownReason::Closed,
                Ok(_) => return DownReason::SentData,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return DownReason::Broken(error),
            }
        }
    }
}

impl SendQueue {
    fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self {
            batch: WriteBatch::default(),
            permit: budget.empty_permit(),
            frames_being_written: None,
            is_closed: false,
        }
    }

    /// Queues `frame`. Fails if the queue is closed, has `frames_max` frames, or has too many
    /// bytes.
    fn push(&mut self, to: NodeId, frame: Bytes, frames_max: usize) -> Result<(), SendError> {
        if self.is_closed {
            return Err(SendError::Down(to));
        }
        let frame_bytes = FRAME_LENGTH_FIELD_BYTES + frame.len();
        if self.frames_being_written.unwrap_or(0) + self.batch.frames.len() >= frames_max
            || !peer_queue_has_capacity(&self.permit, frame_bytes)
        {
            return Err(SendError::Full(to));
        }
        self.permit.grow(frame_bytes);
        self.batch.frames.push_back(frame);
        Ok(())
    }

    /// Takes the next batch to write. Returns `None` if nothing is queued or another thread is
    /// writing. Otherwise the caller is the only writer until it calls [`SendQueue::finish_write`].
    fn take(&mut self) -> Option<WriteBatch> {
        if self.frames_being_written.is_some() || self.batch.is_empty() {
            return None;
        }
        let mut batch = std::mem::take(&mut self.batch);
        let count = batch.frames.len().min(BATCH_FRAMES_MAX);
        self.batch.frames = batch.frames.split_off(count);
        self.frames_being_written = Some(count);
        Some(batch)
    }

    /// Finishes a write: releases the memory of the written bytes, and puts the unwritten rest back
    /// before newer frames. Returns whether frames are still queued.
    fn finish_write(&mut self, mut written: WriteBatch) -> bool {
        self.frames_being_written = None;
        let bytes = std::mem::take(&mut written.bytes_written);
        self.permit.shrink_to(self.permit.bytes() - bytes);
        written.frames.append(&mut self.batch.frames);
        self.batch = written;
        !self.batch.is_empty()
    }
}

/// Returns whether a peer's queue, which holds `permit`, can take `extra_bytes` more. An empty
/// queue accepts a frame of any size.
pub(super) fn peer_queue_has_capacity(permit: &OwnedPermit, extra_bytes: usize) -> bool {
    let bytes = permit.bytes().saturating_add(extra_bytes);
    // This check is not atomic, so two links that run it at the same moment may exceed the shared
    // budget by one frame.
    let exceeds_shared_budget =
        bytes > GUARANTEED_QUEUE_BYTES && extra_bytes > permit.budget().free_bytes();
    permit.bytes() == 0 || bytes <= PEER_QUEUE_BYTES_MAX && !exceeds_shared_budget
}

/// The next data to write. Small frames are copied together, large ones are written without a copy.
#[derive(Default)]
struct WriteBatch {
    /// Length fields and copies of small frames. These bytes are written first.
    buffer: BytesMut,
    /// A large frame, which is written after `buffer` without a copy.
    uncopied_large_frame: Bytes,
    /// The frames that are not encoded yet. They are written after `uncopied_large_frame`.
    frames: VecDeque<Bytes>,
    /// Bytes written since the batch was taken.
    bytes_written: usize,
}

impl WriteBatch {
    fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.uncopied_large_frame.is_empty() && self.frames.is_empty()
    }

    /// Returns the bytes to write next, or `None` when everything is written.
    fn next_bytes_to_write(&mut self) -> Option<&[u8]> {
        while self.uncopied_large_frame.is_empty()
            && self.buffer.len() < WRITE_BUFFER_TARGET_BYTES
            && let Some(frame) = self.frames.pop_front()
        {
            // The length was checked when the frame was queued.
            let length = u32::try_from(frame.len()).unwrap_or(u32::MAX);
            self.buffer.reserve(FRAME_LENGTH_FIELD_BYTES + frame.len().min(COPIED_FRAME_BYTES_MAX));
            self.buffer.put_u32_le(length);
            if frame.len() <= COPIED_FRAME_BYTES_MAX {
                self.buffer.put_slice(&frame);
            } else {
                self.uncopied_large_frame = frame;
            }
        }
        let next =
            if self.buffer.is_empty() { &self.uncopied_large_frame[..] } else { &self.buffer[..] };
        (!next.is_empty()).then_some(next)
    }

    /// Writes as much as the socket takes without waiting.
    fn try_write(&mut self, socket: &LinkSocket) -> io::Result<()> {
        while let Some(bytes) = self.next_bytes_to_write() {
            let count = socket.try_write(bytes)?;
            self.bytes_written += count;
            if self.buffer.is_empty() {
                self.uncopied_large_frame.advance(count);
            } else {
                self.buffer.advance(count);
            }
        }
        socket.try_flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budgets;

    const FRAME_BYTES: usize = 8 << 20;

    fn peer() -> NodeId {
        NodeId::new(1).unwrap()
    }

    /// Fills the queue with frames of `bytes` bytes each, and returns how many it accepted.
    fn fill(queue: &mut SendQueue, bytes: usize) -> usize {
        let frame = Bytes::from(vec![0; bytes]);
        (0..10_000).take_while(|_| queue.push(peer(), frame.clone(), 10_000).is_ok()).count()
    }

    #[test]
    fn the_queue_of_a_peer_is_limited_in_bytes_and_one_frame_always_fits() {
        let all = Budgets::of_process().outbound_frames.create();
        let mut queue = SendQueue::new(&all);
        assert!(queue.push(peer(), Bytes::from(vec![0; 100 << 20]), 10_000).is_ok());
        assert_eq!(queue.push(peer(), Bytes::new(), 10_000), Err(SendError::Full(peer())));
        drop(queue);
        assert_eq!(fill(&mut SendQueue::new(&all), FRAME_BYTES), 7);
        assert_eq!(all.used_bytes(), 0);
    }

    #[test]
    fn slow_peers_stay_within_the_common_limit_and_do_not_block_the_rest() {
        let all = Budgets::of_process().outbound_frames.create();
        let mut slow: Vec<SendQueue> = (0..4).map(|_| SendQueue::new(&all)).collect();
        let taken: usize = slow.iter_mut().map(|queue| fill(queue, FRAME_BYTES)).sum();
        let bytes = taken * FRAME_BYTES;
        // Two peers use up the shared budget. The other peers still get their minimum.
        assert!(
            (all.bytes_max() - 2 * FRAME_BYTES..=all.bytes_max() + 2 * GUARANTEED_QUEUE_BYTES)
                .contains(&bytes)
        );
        let mut quick = SendQueue::new(&all);
        assert!(fill(&mut quick, 4000) * 4000 > GUARANTEED_QUEUE_BYTES - 100_000);
        let mut written = quick.take().unwrap();
        written.bytes_written = quick.permit.bytes();
        written.frames.clear();
        quick.finish_write(written);
        assert_eq!(quick.push(peer(), Bytes::from(vec![0; FRAME_BYTES]), 10_000), Ok(()));
    }
}
