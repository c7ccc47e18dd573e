//! Verifies the snapshot in a transfer from another learner while its parts arrive.
//!
//! A receiver with few keys of its own also loads the snapshot as it arrives, and so writes it only
//! once, as its checkpoint. Any other receiver stores the snapshot on disk and loads it later,
//! because the old and the new state may not fit into memory together.

use std::ops::Range;

use bytes::Bytes;

use super::start::HEADER_BYTES;
use super::stream::length_of;
use super::transfer::reader_of;
use super::{Decoder, LogStart, ReadAt, Transfer};
use crate::types::Slot;

/// If the receiver's current key-value store is no larger than this, the receiver loads the
/// incoming store while it arrives, and holds both in memory.
const OWN_KEYS_BYTES_MAX: u64 = 16 << 20;

/// The receiving end of a transfer. Call [`Reception::add`] with each part in order, and then
/// [`Reception::check`].
#[derive(Debug)]
pub struct Reception {
    /// Buffers the first bytes of the transfer, until they are enough to compute `layout`.
    head: Vec<u8>,
    /// The offsets of the value files and of the snapshot, once they are known.
    layout: Option<Transfer>,
    /// The number of bytes that have arrived.
    received: u64,
    /// The decoder of the snapshot. `None` once the transfer has turned out to be damaged.
    snapshot: Option<Decoder>,
    loads_keys: bool,
}

impl Reception {
    /// Begins a reception for a learner whose own keys, with their history, take `keys_bytes`.
    #[must_use]
    pub fn beside(keys_bytes: u64) -> Self {
        let loads_keys = keys_bytes <= OWN_KEYS_BYTES_MAX;
        let snapshot = Some(if loads_keys { Decoder::default() } else { Decoder::without_keys() });
        Self { head: Vec::new(), layout: None, received: 0, snapshot, loads_keys }
    }

    /// Processes the next part of the transfer. Returns whether the caller must store the part on
    /// disk.
    pub fn add(&mut self, part: &[u8]) -> bool {
        let offset = self.received;
        self.received += length_of(part);
        if let Some(layout) = &self.layout {
            let is_loaded = self.loads_keys && offset >= layout.snapshot_at;
            self.decode(offset, part);
            return !is_loaded;
        }
        if self.snapshot.is_some() {
            self.head.extend_from_slice(part);
        }
        if self.head.len() >= LogStart::length_of(&self.head).unwrap_or(HEADER_BYTES) {
            let head = Bytes::from(std::mem::take(&mut self.head));
            self.layout = Transfer::read_layout(&reader_of(&head));
            self.decode(0, &head);
        }
        true
    }

    /// Returns the number of bytes that have arrived.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.received
    }

    /// Verifies the transfer after its last part, like [`Transfer::check`], but reads back only the
    /// value files. A value file that begins in the byte range `dropped`, which the host did not
    /// store, becomes a hole.
    #[must_use]
    pub fn check(self, slot: Slot, read: &impl ReadAt, dropped: &Range<u64>) -> Option<Transfer> {
        let state = self.snapshot?.finish()?;
        let mut transfer = self.layout?.with_holes_in(dropped).verify(slot, &state.log, read)?;
        transfer.loaded = self.loads_keys.then(|| Box::new(state));
        Some(transfer)
    }

    /// Passes to the decoder those of `bytes` that belong to the snapshot. `bytes` begin at
    /// `offset` in the transfer.
    fn decode(&mut self, offset: u64, bytes: &[u8]) {
        self.snapshot = self.snapshot.take().and_then(|mut snapshot| {
            let before = self.layout.as_ref()?.snapshot_at.saturating_sub(offset);
            let inside = usize::try_from(before).ok().and_then(|before| bytes.get(before..));
            snapshot.add(inside.unwrap_or_default()).ok().map(|()| snapshot)
        });
    }
}
