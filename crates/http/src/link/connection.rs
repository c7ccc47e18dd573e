//! An outbound connection, and the frames that wait for it.

use std::collections::VecDeque;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use paxosd_core::types::locks::Mutex;
use paxosd_core::types::{FormatVersion, NodeId};
use socket2::SockRef;
use tokio::sync::Notify;
use tracing::debug;

use super::LENGTH_BYTES;
use super::outbound::SendError;
use super::socket::LinkSocket;
use crate::budget::{MemoryBudget, OwnedPermit};
use crate::tls::Outdated;

/// The most frames in one write.
const FRAMES_PER_TURN_MAX: usize = 1024;

/// Bytes that may wait for one peer. A single frame may be longer.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Bytes that may wait for a peer even when the budget of all links is used up, so that a few slow
/// peers do not block the rest. A leader's batches in flight fit, with one more.
const QUEUE_BYTES_MIN: usize = 20 << 20;

/// Smaller frames are copied together into one write. Larger ones are written without a copy.
const COPY_BYTES_MAX: usize = 32 * 1024;

/// A write ends once it has this many copied bytes.
const WRITE_BYTES: usize = 256 * 1024;

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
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
    #[error("this node closed it")]
    Stopped,
}

/// A connection, and the frames that wait for it. Only one thread writes at a time: the link's
/// task, or one whose frames must not wait for that task.
pub(super) struct Connection {
    socket: LinkSocket,
    frames_max: usize,
    waiting: Mutex<Waiting>,
    /// Wakes the task when frames wait and nobody writes.
    pub(super) wake: Notify,
    /// The highest format version that the peer's program reads.
    pub(super) format: FormatVersion,
}

struct Waiting {
    batch: Batch,
    /// Covers all frames that were taken and not written yet, with their length fields.
    permit: OwnedPermit,
    /// How many frames are being written, while somebody writes.
    writing: Option<usize>,
    is_closed: bool,
}

impl Connection {
    /// All connections of a node share `budget`.
    pub(super) fn new(
        socket: LinkSocket,
        frames_max: usize,
        budget: &Arc<MemoryBudget>,
        format: FormatVersion,
    ) -> Self {
        let waiting = Mutex::new(Waiting::new(budget));
        Self { socket, frames_max, waiting, wake: Notify::new(), format }
    }

    /// Whether no more frames are taken.
    pub(super) fn is_closed(&self) -> bool {
        self.waiting.lock().is_closed
    }

    /// Takes no more frames from now on.
    pub(super) fn close(&self) {
        self.waiting.lock().is_closed = true;
    }

    /// Takes a frame. The task writes it, together with others that arrive before its turn.
    pub(super) fn push(&self, to: NodeId, frame: Bytes) -> Result<(), SendError> {
        let mut waiting = self.waiting.lock();
        waiting.push(to, frame, self.frames_max)?;
        if waiting.writing.is_none() {
            drop(waiting);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Takes frames and writes them at once, unless another thread is writing or the peer reads too
    /// slowly. Then the task writes the rest. Returns an error for each frame that was not taken.
    pub(super) fn push_now(&self, to: NodeId, frames: Vec<Bytes>) -> Vec<SendError> {
        let mut waiting = self.waiting.lock();
        let refused = frames
            .into_iter()
            .filter_map(|frame| waiting.push(to, frame, self.frames_max).err())
            .collect();
        // Once it is closed, only the task writes what is left.
        if waiting.is_closed {
            return refused;
        }
        let Some(mut batch) = waiting.take() else { return refused };
        drop(waiting);
        if let Err(error) = batch.try_write(&self.socket) {
            debug!(%to, %error, "cannot write; the link's task will get the same error");
        }
        self.end(batch);
        refused
    }

    /// Writes waiting frames, up to a limit. If there are more, it wakes the task again.
    pub(super) async fn write_batch(&self) -> io::Result<()> {
        let mut batch = self.waiting.lock().take();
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
            self.end(batch);
        }
        Ok(())
    }

    /// Returns a batch, completely written or not. The task writes what is left.
    fn end(&self, batch: Batch) {
        let is_more = self.waiting.lock().end(batch);
        if is_more || self.socket.has_unsent() {
            self.wake.notify_one();
        }
    }

    /// Writes all waiting frames, and closes the direction for writing.
    pub(super) async fn flush(&self) -> io::Result<()> {
        self.close();
        while !self.is_idle() {
            self.write_batch().await?;
            // Another thread may be writing now. It never waits, so it ends soon.
            tokio::task::yield_now().await;
        }
        self.socket.say_end();
        self.write_batch().await?;
        SockRef::from(self.socket.tcp()).shutdown(Shutdown::Write)
    }

    fn is_idle(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.writing.is_none() && waiting.batch.is_empty() && !self.socket.has_unsent()
    }

    /// Waits until the peer closes its direction, over which it sends nothing.
    pub(super) async fn ended(&self) -> End {
        loop {
            if let Err(error) = self.socket.tcp().readable().await {
                return End::Broken(error);
            }
            match self.socket.try_read(&mut [0]) {
                Ok(0) => return End::Closed,
                Ok(_) => return End::SentData,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return End::Broken(error),
            }
        }
    }
}

impl Waiting {
    fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self {
            batch: Batch::default(),
            permit: budget.empty_permit(),
            writing: None,
            is_closed: false,
        }
    }

    fn push(&mut self, to: NodeId, frame: Bytes, frames_max: usize) -> Result<(), SendError> {
        if self.is_closed {
            return Err(SendError::Down(to));
        }
        let more = LENGTH_BYTES + frame.len();
        if self.writing.unwrap_or(0) + self.batch.frames.len() >= frames_max
            || !has_room(&self.permit, more)
        {
            return Err(SendError::Full(to));
        }
        self.permit.grow(more);
        self.batch.frames.push_back(frame);
        Ok(())
    }

    /// The frames to write now, if there are any. Then the caller is the only one that writes,
    /// until [`Waiting::end`].
    fn take(&mut self) -> Option<Batch> {
        if self.writing.is_some() || self.batch.is_empty() {
            return None;
        }
        let mut batch = std::mem::take(&mut self.batch);
        let count = batch.frames.len().min(FRAMES_PER_TURN_MAX);
        self.batch.frames = batch.frames.split_off(count);
        self.writing = Some(count);
        Some(batch)
    }

    /// Takes back what was not written, and puts it before newer frames. Returns whether frames
    /// wait.
    fn end(&mut self, mut written: Batch) -> bool {
        self.writing = None;
        let bytes = std::mem::take(&mut written.written);
        self.permit.shrink_to(self.permit.bytes() - bytes);
        written.frames.append(&mut self.batch.frames);
        self.batch = written;
        !self.batch.is_empty()
    }
}

/// Whether `more` bytes may wait for a peer, besides those of `permit`.
pub(super) fn has_room(permit: &OwnedPermit, more: usize) -> bool {
    let bytes = permit.bytes().saturating_add(more);
    // Two links that check at the same moment may exceed the limit by a frame.
    let is_much = bytes > QUEUE_BYTES_MIN && more > permit.budget().free_bytes();
    permit.bytes() == 0 || bytes <= QUEUE_BYTES_MAX && !is_much
}

/// The next data to write. Small frames are copied together, large ones are written without a copy.
#[derive(Default)]
struct Batch {
    buffer: BytesMut,
    /// Written after `buffer`.
    large: Bytes,
    /// Written after `large`.
    frames: VecDeque<Bytes>,
    /// Bytes written since the batch was taken.
    written: usize,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.large.is_empty() && self.frames.is_empty()
    }

    /// The bytes to write next; `None` when all are written.
    fn next_write(&mut self) -> Option<&[u8]> {
        while self.large.is_empty()
            && self.buffer.len() < WRITE_BYTES
            && let Some(frame) = self.frames.pop_front()
        {
            // The length was checked when the frame was queued.
            let length = u32::try_from(frame.len()).unwrap_or(u32::MAX);
            self.buffer.reserve(LENGTH_BYTES + frame.len().min(COPY_BYTES_MAX));
            self.buffer.put_u32_le(length);
            if frame.len() <= COPY_BYTES_MAX {
                self.buffer.put_slice(&frame);
            } else {
                self.large = frame;
            }
        }
        let next = if self.buffer.is_empty() { &self.large[..] } else { &self.buffer[..] };
        (!next.is_empty()).then_some(next)
    }

    /// Writes as much as the socket takes without waiting.
    fn try_write(&mut self, socket: &LinkSocket) -> io::Result<()> {
        while let Some(bytes) = self.next_write() {
            let count = socket.try_write(bytes)?;
            self.written += count;
            if self.buffer.is_empty() {
                self.large.advance(count);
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

    /// How many frames of `bytes` the queue takes.
    fn fill(waiting: &mut Waiting, bytes: usize) -> usize {
        let frame = Bytes::from(vec![0; bytes]);
        (0..10_000).take_while(|_| waiting.push(peer(), frame.clone(), 10_000).is_ok()).count()
    }

    #[test]
    fn the_queue_of_a_peer_is_limited_in_bytes_and_one_frame_always_fits() {
        let all = Budgets::of_process().outbound_frames.create();
        let mut waiting = Waiting::new(&all);
        assert!(waiting.push(peer(), Bytes::from(vec![0; 100 << 20]), 10_000).is_ok());
        assert_eq!(waiting.push(peer(), Bytes::new(), 10_000), Err(SendError::Full(peer())));
        drop(waiting);
        assert_eq!(fill(&mut Waiting::new(&all), FRAME_BYTES), 7);
        assert_eq!(all.used_bytes(), 0);
    }

    #[test]
    fn slow_peers_stay_within_the_common_limit_and_do_not_block_the_rest() {
        let all = Budgets::of_process().outbound_frames.create();
        let mut slow: Vec<Waiting> = (0..4).map(|_| Waiting::new(&all)).collect();
        let taken: usize = slow.iter_mut().map(|waiting| fill(waiting, FRAME_BYTES)).sum();
        let bytes = taken * FRAME_BYTES;
        // Two of them reach the common limit. The others still get their minimum.
        assert!(
            (all.bytes_max() - 2 * FRAME_BYTES..=all.bytes_max() + 2 * QUEUE_BYTES_MIN)
                .contains(&bytes)
        );
        let mut quick = Waiting::new(&all);
        assert!(fill(&mut quick, 4000) * 4000 > QUEUE_BYTES_MIN - 100_000);
        let mut written = quick.take().unwrap();
        written.written = quick.permit.bytes();
        written.frames.clear();
        quick.end(written);
        assert_eq!(quick.push(peer(), Bytes::from(vec![0; FRAME_BYTES]), 10_000), Ok(()));
    }
}
