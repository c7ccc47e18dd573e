//! Queues the outgoing frames of a trunk (a connection that several links share), and schedules
//! them fairly among the links.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use paxosd_core::paxos::codec::frame::{Parts, is_heartbeat};

use super::frame_cache::{CacheUse, SentFrames};
use super::record::{PayloadCache, RECORD_BODY_BYTES_MAX, REPLAY_BODY_BYTES_MAX, encode_u32, kind};
use super::{Checks, LINK_WINDOW_BYTES, TrunkOptions, window_cost};
use crate::budget::{MemoryBudget, OwnedPermit};
use crate::link::connection::peer_queue_has_capacity;

/// How many bytes one link may add to a write before the next link gets its turn. A longer frame is
/// sent in pieces.
const LINK_BYTES_PER_WRITE_MAX: usize = 64 << 10;

/// The target time for sending one piece of a long frame. No other record can overtake a piece that
/// has begun, so the pieces shrink while the socket takes longer than this.
const PIECE_SEND_TIME_TARGET: Duration = Duration::from_millis(20);

/// How many times the size of a long frame's pieces may be halved on a slow connection. The
/// smallest piece has 4 KiB.
const PIECE_SIZE_HALVINGS_MAX: u32 = 5;

/// The send queues of all links that share one connection, without any I/O. [`Outbox::push`] queues
/// a frame, and [`Outbox::encode_next_write`] encodes the records of the next write.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// Whether the records get checksums.
    checks: Checks,
    /// The queue of each link, by link id.
    queues: BTreeMap<u32, LinkQueue>,
    /// The links that have queued frames, in round-robin order.
    links_with_queued_frames: VecDeque<u32>,
    /// Encoded control records and heartbeats, which are sent before all queued frames.
    urgent_records: BytesMut,
    /// The long frame that is currently being sent in pieces, if any.
    long_frame: Option<LongFrame>,
    /// The payloads that were sent recently, which later frames refer to instead of repeating them.
    payload_cache: PayloadCache,
    /// The short frames that were sent recently. `None` if the receiver has no frame cache.
    sent_frames: Option<SentFrames>,
    /// The positions in the frame cache that the next REPLAY record will have. Empty between
    /// writes.
    positions_to_replay: Vec<u8>,
    /// How many times the piece size for long frames has been halved, because the connection is
    /// slow.
    piece_size_halvings: u32,
}

/// The queued frames of one link.
#[derive(Debug)]
struct LinkQueue {
    frames: VecDeque<Parts>,
    /// Charges the `frames` to the node's memory budget.
    permit: OwnedPermit,
    /// The bytes of the link's flow-control window that are in use. Each frame adds its
    /// `window_cost` when sending begins, and the bytes are freed when the receiver reports that it
    /// has consumed the frame.
    window_bytes_used: usize,
}

/// A long frame that is being sent in pieces. A connection has at most one at a time.
#[derive(Debug)]
struct LongFrame {
    /// The id of the link that sends the frame.
    link: u32,
    /// The complete frame. Its payload is cached once the last piece has been sent.
    frame: Parts,
    /// The rest of the frame, which has not been sent yet.
    unsent_bytes: Bytes,
}

impl Outbox {
    pub(super) fn new(options: TrunkOptions) -> Self {
        let sent_frames = options.has_frame_cache.then(SentFrames::default);
        let mut outbox = Self { checks: options.checks, sent_frames, ..Self::default() };
        outbox.begin_period();
        outbox
    }

    /// Begins a keep-alive period, in which further frames may be added to the frame cache.
    pub(super) fn begin_period(&mut self) {
        if let Some(sent_frames) = &mut self.sent_frames {
            sent_frames.begin_period();
        }
    }

    pub(super) fn queue_keep_alive(&mut self) {
        self.checks.put_record(&mut self.urgent_records, kind::ALIVE, 0, &[]);
    }

    /// Adds a link, and queues an OPEN record with its handshake `headers`. `headers` is `None` for
    /// the first link of a connection, because the HTTP upgrade has already opened that link.
    pub(super) fn open(&mut self, link: u32, headers: Option<&[u8]>, budget: &Arc<MemoryBudget>) {
        let queue = LinkQueue {
            frames: VecDeque::new(),
            permit: budget.empty_permit(),
            window_bytes_used: 0,
        };
        self.queues.insert(link, queue);
        if let Some(headers) = headers {
            self.checks.put_record(&mut self.urgent_records, kind::OPEN, link, &[headers]);
        }
    }

    /// Removes a link, drops its queued frames, and queues a CLOSE record.
    pub(super) fn close(&mut self, link: u32) {
        if self.queues.remove(&link).is_some() {
            self.checks.put_record(&mut self.urgent_records, kind::CLOSE, link, &[]);
        }
    }

    /// Queues a frame. Returns `false` if the link's queue is full or the link is unknown.
    pub(super) fn push(&mut self, link: u32, frame: Parts, frames_max: usize) -> bool {
        let is_sending_long_frame = self.is_sending_long_frame(link);
        let Some(queue) = self.queues.get_mut(&link) else { return false };
        // A heartbeat overtakes the backlog of its own link, so that a busy link does not look
        // dead.
        if (is_sending_long_frame || queue.permit.bytes() > LINK_BYTES_PER_WRITE_MAX)
            && is_heartbeat(&frame.head)
        {
            queue.window_bytes_used += window_cost(&frame);
            self.checks.put_record(&mut self.urgent_records, kind::FRAME, link, &[&frame.head]);
            return true;
        }
        if queue.frames.len() >= frames_max
            || !peer_queue_has_capacity(&queue.permit, frame.bytes())
        {
            return false;
        }
        if queue.frames.is_empty() {
            self.links_with_queued_frames.push_back(link);
        }
        queue.permit.grow(frame.bytes());
        queue.frames.push_back(frame);
        true
    }

    /// Frees `bytes` of the link's flow-control window, after the receiver has reported that it
    /// consumed them.
    pub(super) fn add_window_credit(&mut self, link: u32, bytes: usize) {
        if let Some(queue) = self.queues.get_mut(&link) {
            queue.window_bytes_used = queue.window_bytes_used.saturating_sub(bytes);
        }
    }

    /// Adapts the size of a long frame's pieces to `wait`, the time until the socket was writable
    /// again. Returns the new size in bytes if it has changed.
    pub(super) fn adapt_piece_size_to_wait(&mut self, wait: Duration) -> Option<usize> {
        let before = self.piece_size_halvings;
        if wait > PIECE_SEND_TIME_TARGET {
            self.piece_size_halvings = PIECE_SIZE_HALVINGS_MAX.min(before + 1);
        } else if wait < PIECE_SEND_TIME_TARGET / 8 {
            self.piece_size_halvings = before.saturating_sub(1);
        }
        (self.piece_size_halvings != before).then(|| self.piece_bytes())
    }

    /// Returns the current size of the pieces in which a long frame is sent.
    const fn piece_bytes(&self) -> usize {
        RECORD_BODY_BYTES_MAX >> self.piece_size_halvings
    }

    /// Returns whether all frames of `link` have left the outbox.
    pub(super) fn is_drained(&self, link: u32) -> bool {
        !self.is_sending_long_frame(link) && !self.links_with_queued_frames.contains(&link)
    }

    /// Returns whether `link` cannot send because its flow-control window is full, rather than
    /// because the network is slow.
    pub(super) fn is_window_full(&self, link: u32) -> bool {
        !self.is_sending_long_frame(link)
            && self
                .queues
                .get(&link)
                .is_some_and(|queue| queue.window_bytes_used >= LINK_WINDOW_BYTES)
    }

    /// Appends the records of the next write to `out`; there are none if no link may send. If the
    /// last record is a piece of a long frame, its body is returned instead of being copied, and
    /// the caller must write it after `out`. Otherwise the result is empty.
    pub(super) fn encode_next_write(&mut self, out: &mut BytesMut) -> Bytes {
        out.extend_from_slice(&self.urgent_records);
        self.urgent_records.clear();
        let mut waiting = std::mem::take(&mut self.links_with_queued_frames);
        waiting.retain(|link| self.append_frames_of_link(*link, out));
        self.links_with_queued_frames = waiting;
        flush_replays(self.checks, &mut self.positions_to_replay, out);

        let piece_bytes = self.piece_bytes();
        let Some(LongFrame { link, unsent_bytes: rest, .. }) = &mut self.long_frame else {
            return Bytes::new();
        };
        let piece = rest.split_to(rest.len().min(piece_bytes));
        self.checks.put_head(out, kind::PIECE, *link, &[&piece]);
        if let Some(LongFrame { link, frame, .. }) =
            self.long_frame.take_if(|long| long.unsent_bytes.is_empty())
        {
            self.payload_cache.add(&frame);
            // Move this link to the back of the rotation, so that another link sends the next long
            // frame.
            let position =
                self.links_with_queued_frames.iter().position(|waiting| *waiting == link);
            self.links_with_queued_frames.rotate_left(position.map_or(0, |index| index + 1));
        }
        piece
    }

    /// Appends the frames of `link` to `out`, up to its share of one write. Returns whether the
    /// link still has queued frames.
    fn append_frames_of_link(&mut self, link: u32, out: &mut BytesMut) -> bool {
        let Some(queue) = self.queues.get_mut(&link) else { return false };
        let end = out.len() + LINK_BYTES_PER_WRITE_MAX;
        while let Some(frame) = queue.frames.front() {
            let is_sending_long_frame =
                self.long_frame.as_ref().is_some_and(|long| long.link == link);
            if is_sending_long_frame
                || out.len() >= end
                || queue.window_bytes_used >= LINK_WINDOW_BYTES
            {
                return true;
            }
            let cache_use =
                self.sent_frames.as_mut().map_or(CacheUse::Bypass, |sent| sent.choose(link, frame));
            // Consecutive replays share a record, which must precede any other record.
            if !matches!(cache_use, CacheUse::Replay(_))
                || self.positions_to_replay.len() == usize::from(REPLAY_BODY_BYTES_MAX)
            {
                flush_replays(self.checks, &mut self.positions_to_replay, out);
            }
            if let CacheUse::Replay(position) = cache_use {
                self.positions_to_replay.push(position);
            } else if cache_use == CacheUse::Add {
                self.checks.put_record(out, kind::FRAME_TO_CACHE, link, &[&frame.head]);
            } else if let Some((position, head)) = self.payload_cache.find(frame) {
                self.checks.put_record(out, kind::REPEAT, link, &[&encode_u32(position), head]);
            } else if frame.bytes() <= LINK_BYTES_PER_WRITE_MAX {
                self.checks.put_record(out, kind::FRAME, link, &[&frame.head, &frame.shared]);
                self.payload_cache.add(frame);
            } else if self.long_frame.is_none() {
                self.checks.put_record(
                    out,
                    kind::BEGIN_LONG_FRAME,
                    link,
                    &[&encode_u32(frame.bytes())],
                );
                let rest = if frame.shared.is_empty() {
                    frame.head.clone()
                } else {
                    self.checks.put_record(out, kind::PIECE, link, &[&frame.head]);
                    frame.shared.clone()
                };
                self.long_frame =
                    Some(LongFrame { link, frame: frame.clone(), unsent_bytes: rest });
            } else {
                // Another link's long frame is in progress, and a connection sends only one at a
                // time.
                return true;
            }
            queue.window_bytes_used += window_cost(frame);
            queue.permit.shrink_to(queue.permit.bytes() - frame.bytes());
            queue.frames.pop_front();
        }
        false
    }

    fn is_sending_long_frame(&self, link: u32) -> bool {
        self.long_frame.as_ref().is_some_and(|long| long.link == link)
    }
}

/// Moves `positions` into a REPLAY record at the end of `out`, unless there are none.
fn flush_replays(checks: Checks, positions: &mut Vec<u8>, out: &mut BytesMut) {
    if !positions.is_empty() {
        checks.put_replay(out, positions);
        positions.clear();
    }
}
