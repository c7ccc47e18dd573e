//! Queues the outgoing frames of a trunk, and schedules them fairly among its links.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use paxosd_core::paxos::codec::frame::{Parts, is_heartbeat};

use super::record::{BODY_BYTES_MAX, PayloadCache, encode_u32, kind};
use super::{Checks, WINDOW_BYTES, window_cost};
use crate::budget::{MemoryBudget, OwnedPermit};
use crate::link::connection::has_capacity;

/// How many bytes one link may add to a write before the next link gets its turn. A longer frame is
/// sent in pieces.
const LINK_SHARE_BYTES: usize = 64 << 10;

/// The target time for sending one piece. No record can overtake a piece that has begun, so pieces
/// shrink while the socket takes longer than this.
const PIECE_TIME: Duration = Duration::from_millis(20);

/// How many times the piece size may be halved. The smallest piece has 4 KiB.
const HALVINGS_MAX: u32 = 5;

/// The outgoing side of a trunk, without any I/O. [`Outbox::push`] queues a frame, and
/// [`Outbox::fill`] encodes the records of the next write.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    checks: Checks,
    queues: BTreeMap<u32, Queue>,
    /// The links that have queued frames, in round-robin order.
    waiting: VecDeque<u32>,
    /// Encoded control records and heartbeats, which are sent before all queued frames.
    urgent: BytesMut,
    long: Option<LongFrame>,
    payload_cache: PayloadCache,
    /// How many times the size of the pieces of a long frame has been halved.
    halvings: u32,
}

/// The queued frames of one link.
#[derive(Debug)]
struct Queue {
    frames: VecDeque<Parts>,
    /// Charges the `frames` to the node's memory budget.
    permit: OwnedPermit,
    /// The bytes of the link's flow-control window that are in use: the `window_cost` of the frames
    /// that were sent, fully or in part, and that the receiver has not credited yet.
    in_window: usize,
}

/// The long frame that is being sent in pieces. A trunk has at most one at a time.
#[derive(Debug)]
struct LongFrame {
    link: u32,
    frame: Parts,
    rest: Bytes,
}

impl Outbox {
    pub(super) fn new(checks: Checks) -> Self {
        Self { checks, ..Self::default() }
    }

    pub(super) fn send_alive(&mut self) {
        self.checks.put_record(&mut self.urgent, kind::ALIVE, 0, &[]);
    }

    /// Adds a link, and queues an OPEN record with its `headers`. The first link has no headers
    /// here, because the HTTP upgrade has opened it.
    pub(super) fn open(&mut self, link: u32, headers: Option<&[u8]>, budget: &Arc<MemoryBudget>) {
        let queue = Queue { frames: VecDeque::new(), permit: budget.empty_permit(), in_window: 0 };
        self.queues.insert(link, queue);
        if let Some(headers) = headers {
            self.checks.put_record(&mut self.urgent, kind::OPEN, link, &[headers]);
        }
    }

    /// Removes a link, drops its queued frames, and queues a CLOSE record.
    pub(super) fn close(&mut self, link: u32) {
        if self.queues.remove(&link).is_some() {
            self.checks.put_record(&mut self.urgent, kind::CLOSE, link, &[]);
        }
    }

    /// Queues a frame. Returns `false` if the link's queue is full or the link is unknown.
    pub(super) fn push(&mut self, link: u32, frame: Parts, frames_max: usize) -> bool {
        let is_sending_long_frame = self.is_sending_long_frame(link);
        let Some(queue) = self.queues.get_mut(&link) else { return false };
        // A heartbeat overtakes the backlog of its own link, so that a busy link does not look
        // dead.
        if (is_sending_long_frame || queue.permit.bytes() > LINK_SHARE_BYTES)
            && is_heartbeat(&frame.head)
        {
            queue.in_window += window_cost(&frame);
            self.checks.put_record(&mut self.urgent, kind::FRAME, link, &[&frame.head]);
            return true;
        }
        if queue.frames.len() >= frames_max || !has_capacity(&queue.permit, frame.bytes()) {
            return false;
        }
        if queue.frames.is_empty() {
            self.waiting.push_back(link);
        }
        queue.permit.grow(frame.bytes());
        queue.frames.push_back(frame);
        true
    }

    /// Frees `bytes` of the link's window, after the receiver has returned credit for them.
    pub(super) fn credit(&mut self, link: u32, bytes: usize) {
        if let Some(queue) = self.queues.get_mut(&link) {
            queue.in_window = queue.in_window.saturating_sub(bytes);
        }
    }

    /// Adapts the piece size to `wait`, the time until the socket was writable again. Returns the
    /// new size in bytes if it has changed.
    pub(super) fn on_wait(&mut self, wait: Duration) -> Option<usize> {
        let before = self.halvings;
        if wait > PIECE_TIME {
            self.halvings = HALVINGS_MAX.min(before + 1);
        } else if wait < PIECE_TIME / 8 {
            self.halvings = before.saturating_sub(1);
        }
        (self.halvings != before).then(|| self.piece_bytes())
    }

    const fn piece_bytes(&self) -> usize {
        BODY_BYTES_MAX >> self.halvings
    }

    /// Returns whether all frames of `link` have left the outbox.
    pub(super) fn is_drained(&self, link: u32) -> bool {
        !self.is_sending_long_frame(link) && !self.waiting.contains(&link)
    }

    /// Returns whether `link` is blocked by its full window, rather than by the network.
    pub(super) fn is_stalled(&self, link: u32) -> bool {
        !self.is_sending_long_frame(link)
            && self.queues.get(&link).is_some_and(|queue| queue.in_window >= WINDOW_BYTES)
    }

    /// Appends the records of the next write to `out`; there are none if no link may send. If the
    /// last record is a piece of a long frame, its body is returned instead of being copied, and
    /// the caller must write it after `out`. Otherwise the result is empty.
    pub(super) fn fill(&mut self, out: &mut BytesMut) -> Bytes {
        out.extend_from_slice(&self.urgent);
        self.urgent.clear();
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|link| self.take_turn(*link, out));
        self.waiting = waiting;

        let piece_bytes = self.piece_bytes();
        let Some(LongFrame { link, rest, .. }) = &mut self.long else { return Bytes::new() };
        let piece = rest.split_to(rest.len().min(piece_bytes));
        self.checks.put_head(out, kind::MORE, *link, &[&piece]);
        if let Some(LongFrame { link, frame, .. }) = self.long.take_if(|long| long.rest.is_empty())
        {
            self.payload_cache.add(&frame);
            // Move this link to the back of the rotation, so that another link sends the next long
            // frame.
            let position = self.waiting.iter().position(|waiting| *waiting == link);
            self.waiting.rotate_left(position.map_or(0, |index| index + 1));
        }
        piece
    }

    /// Appends the frames of `link` to `out`, up to its share of one write. Returns whether the
    /// link still has queued frames.
    fn take_turn(&mut self, link: u32, out: &mut BytesMut) -> bool {
        let Some(queue) = self.queues.get_mut(&link) else { return false };
        let end = out.len() + LINK_SHARE_BYTES;
        while let Some(frame) = queue.frames.front() {
            let is_sending_long_frame = self.long.as_ref().is_some_and(|long| long.link == link);
            if is_sending_long_frame || out.len() >= end || queue.in_window >= WINDOW_BYTES {
                return true;
            }
            if let Some((position, head)) = self.payload_cache.find(frame) {
                self.checks.put_record(out, kind::REPEAT, link, &[&encode_u32(position), head]);
            } else if frame.bytes() <= LINK_SHARE_BYTES {
                self.checks.put_record(out, kind::FRAME, link, &[&frame.head, &frame.shared]);
                self.payload_cache.add(frame);
            } else if self.long.is_none() {
                self.checks.put_record(out, kind::BEGIN, link, &[&encode_u32(frame.bytes())]);
                let rest = if frame.shared.is_empty() {
                    frame.head.clone()
                } else {
                    self.checks.put_record(out, kind::MORE, link, &[&frame.head]);
                    frame.shared.clone()
                };
                self.long = Some(LongFrame { link, frame: frame.clone(), rest });
            } else {
                // Another link's long frame is in progress, and a trunk has only one at a time.
                return true;
            }
            queue.in_window += window_cost(frame);
            queue.permit.shrink_to(queue.permit.bytes() - frame.bytes());
            queue.frames.pop_front();
        }
        false
    }

    fn is_sending_long_frame(&self, link: u32) -> bool {
        self.long.as_ref().is_some_and(|long| long.link == link)
    }
}
