//! The frames that wait for a trunk, and the order in which they go.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use paxosd_core::paxos::codec::frame::{Parts, is_heartbeat};

use super::record::{BODY_BYTES_MAX, Recent, kind, number};
use super::{Checks, WINDOW_BYTES, cost};
use crate::budget::{MemoryBudget, OwnedPermit};
use crate::link::connection::has_room;

/// What one link may add to a write. A longer frame goes in pieces.
const SHARE_BYTES: usize = 64 << 10;

/// Nothing passes a piece that has begun. So pieces shrink while the socket takes longer for one.
const PIECE_TIME: Duration = Duration::from_millis(20);

/// The smallest piece has 4 KiB.
const HALVINGS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    checks: Checks,
    queues: BTreeMap<u32, Queue>,
    /// The links with waiting frames, in the order of their turns.
    waiting: VecDeque<u32>,
    /// Records that go before all waiting frames.
    urgent: BytesMut,
    long: Option<Long>,
    recent: Recent,
    /// How often the pieces were halved.
    halvings: u32,
}

#[derive(Debug)]
struct Queue {
    frames: VecDeque<Parts>,
    /// Covers the `frames`.
    permit: OwnedPermit,
    /// The cost of the frames that have begun, and that the receiver has not taken yet.
    in_window: usize,
}

/// The frame that goes in pieces.
#[derive(Debug)]
struct Long {
    link: u32,
    frame: Parts,
    rest: Bytes,
}

impl Outbox {
    pub(super) fn new(checks: Checks) -> Self {
        Self { checks, ..Self::default() }
    }

    pub(super) fn say_alive(&mut self) {
        self.checks.put(&mut self.urgent, kind::ALIVE, 0, &[]);
    }

    /// Adds a link. All but the first tell the receiver their `headers`.
    pub(super) fn open(&mut self, link: u32, headers: Option<&[u8]>, budget: &Arc<MemoryBudget>) {
        let queue = Queue { frames: VecDeque::new(), permit: budget.empty_permit(), in_window: 0 };
        self.queues.insert(link, queue);
        if let Some(headers) = headers {
            self.checks.put(&mut self.urgent, kind::OPEN, link, &[headers]);
        }
    }

    /// Ends a link, and drops its waiting frames.
    pub(super) fn close(&mut self, link: u32) {
        if self.queues.remove(&link).is_some() {
            self.checks.put(&mut self.urgent, kind::CLOSE, link, &[]);
        }
    }

    /// Takes a frame, unless too many wait. Returns whether it has.
    pub(super) fn push(&mut self, link: u32, frame: Parts, frames_max: usize) -> bool {
        let is_busy = self.is_in_pieces(link);
        let Some(queue) = self.queues.get_mut(&link) else { return false };
        if (is_busy || queue.permit.bytes() > SHARE_BYTES) && is_heartbeat(&frame.head) {
            queue.in_window += cost(&frame);
            self.checks.put(&mut self.urgent, kind::FRAME, link, &[&frame.head]);
            return true;
        }
        if queue.frames.len() >= frames_max || !has_room(&queue.permit, frame.bytes()) {
            return false;
        }
        if queue.frames.is_empty() {
            self.waiting.push_back(link);
        }
        queue.permit.grow(frame.bytes());
        queue.frames.push_back(frame);
        true
    }

    pub(super) fn credit(&mut self, link: u32, bytes: usize) {
        if let Some(queue) = self.queues.get_mut(&link) {
            queue.in_window = queue.in_window.saturating_sub(bytes);
        }
    }

    /// The socket takes bytes again after this `wait`. Returns the size of a piece, if it changes.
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

    /// Whether all frames of `link` have left the outbox.
    pub(super) fn is_drained(&self, link: u32) -> bool {
        !self.is_in_pieces(link) && !self.waiting.contains(&link)
    }

    /// Whether `link` waits for its receiver, and not for the network.
    pub(super) fn is_stalled(&self, link: u32) -> bool {
        !self.is_in_pieces(link)
            && self.queues.get(&link).is_some_and(|queue| queue.in_window >= WINDOW_BYTES)
    }

    /// Appends the records of the next write to `out`: none if no link may send. If the last one is
    /// a piece of a long frame, its body is not copied but returned.
    pub(super) fn fill(&mut self, out: &mut BytesMut) -> Bytes {
        out.extend_from_slice(&self.urgent);
        self.urgent.clear();
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|link| self.take_turn(*link, out));
        self.waiting = waiting;

        let piece_bytes = self.piece_bytes();
        let Some(Long { link, rest, .. }) = &mut self.long else { return Bytes::new() };
        let piece = rest.split_to(rest.len().min(piece_bytes));
        self.checks.put_head(out, kind::MORE, *link, &[&piece]);
        if let Some(Long { link, frame, .. }) = self.long.take_if(|it| it.rest.is_empty()) {
            self.recent.add(&frame);
            // The next long frame is that of another link.
            let position = self.waiting.iter().position(|it| *it == link);
            self.waiting.rotate_left(position.map_or(0, |it| it + 1));
        }
        piece
    }

    /// Appends the share of `link`. Returns whether frames of it still wait.
    fn take_turn(&mut self, link: u32, out: &mut BytesMut) -> bool {
        let Some(queue) = self.queues.get_mut(&link) else { return false };
        let end = out.len() + SHARE_BYTES;
        while let Some(frame) = queue.frames.front() {
            let is_busy = self.long.as_ref().is_some_and(|long| long.link == link);
            if is_busy || out.len() >= end || queue.in_window >= WINDOW_BYTES {
                return true;
            }
            if let Some((position, head)) = self.recent.find(frame) {
                self.checks.put(out, kind::REPEAT, link, &[&number(position), head]);
            } else if frame.bytes() <= SHARE_BYTES {
                self.checks.put(out, kind::FRAME, link, &[&frame.head, &frame.shared]);
                self.recent.add(frame);
            } else if self.long.is_none() {
                self.checks.put(out, kind::BEGIN, link, &[&number(frame.bytes())]);
                let rest = if frame.shared.is_empty() {
                    frame.head.clone()
                } else {
                    self.checks.put(out, kind::MORE, link, &[&frame.head]);
                    frame.shared.clone()
                };
                self.long = Some(Long { link, frame: frame.clone(), rest });
            } else {
                return true;
            }
            queue.in_window += cost(frame);
            queue.permit.shrink_to(queue.permit.bytes() - frame.bytes());
            queue.frames.pop_front();
        }
        false
    }

    fn is_in_pieces(&self, link: u32) -> bool {
        self.long.as_ref().is_some_and(|long| long.link == link)
    }
}
