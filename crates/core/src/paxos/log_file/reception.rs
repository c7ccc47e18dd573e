//! Verifies the snapshot in a transfer from another learner while its parts arrive.
//!
//! A receiver with few keys of its own also loads the snapshot as it arrives, and so writes it only
//! once, as its checkpoint. Any other receiver stores the snapshot on disk and loads it later,
//! because the old and the new state may not fit into memory together.

use std::ops::Range;

use bytes::Bytes;

use super::start::HEADER_BYTES;
use super::stream::len_as_u64;
use super::transfer::reader_of;
use super::{Decoder, LogStart, ReadAt, Transfer};
use crate::types::{NewerFormat, Slot};

/// If the receiver's current key-value store is no larger than this, the receiver loads the
/// incoming store while it arrives, and holds both in memory.
const OWN_KEYS_BYTES_MAX_FOR_DIRECT_LOAD: u64 = 16 << 20;

/// Receives the snapshot and the value files that another learner sends (a transfer). Call
/// [`Reception::add`] with each part in order, and then [`Reception::check`].
#[derive(Debug)]
pub struct Reception {
    /// Buffers the first bytes of the transfer, until they are enough to compute `layout`.
    header_bytes: Vec<u8>,
    /// The offsets of the value files and of the snapshot, once they are known.
    layout: Option<Transfer>,
    /// The number of bytes that have arrived.
    received_bytes: u64,
    /// The decoder of the snapshot. `None` once the transfer has turned out to be damaged.
    snapshot_decoder: Option<Decoder>,
    /// Whether the incoming keys are loaded into memory as they arrive, instead of later from disk.
    loads_keys_on_arrival: bool,
}

impl Reception {
    /// Begins to receive a snapshot. `keys_bytes` is the size of the receiver's own keys with their
    /// history. If that is small, the incoming keys are loaded as they arrive.
    #[must_use]
    pub fn beside(keys_bytes: u64) -> Self {
        let loads_keys_on_arrival = keys_bytes <= OWN_KEYS_BYTES_MAX_FOR_DIRECT_LOAD;
        let snapshot_decoder =
            Some(if loads_keys_on_arrival { Decoder::default() } else { Decoder::without_keys() });
        Self {
            header_bytes: Vec::new(),
            layout: None,
            received_bytes: 0,
            snapshot_decoder,
            loads_keys_on_arrival,
        }
    }

    /// Processes the next part of the transfer. Returns whether the caller must store the part on
    /// disk.
    pub fn add(&mut self, part: &[u8]) -> bool {
        let offset = self.received_bytes;
        self.received_bytes += len_as_u64(part);
        if let Some(layout) = &self.layout {
            let is_loaded = self.loads_keys_on_arrival && offset >= layout.snapshot_offset;
            self.decode_snapshot_bytes(offset, part);
            return !is_loaded;
        }
        if self.snapshot_decoder.is_some() {
            self.header_bytes.extend_from_slice(part);
        }
        if self.header_bytes.len()
            >= LogStart::length_of(&self.header_bytes).unwrap_or(HEADER_BYTES)
        {
            let header_bytes = Bytes::from(std::mem::take(&mut self.header_bytes));
            self.layout = Transfer::read_layout(&reader_of(&header_bytes));
            self.decode_snapshot_bytes(0, &header_bytes);
        }
        true
    }

    /// Returns the number of bytes that have arrived.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Returns the newer format, if the snapshot has arrived intact but a newer binary wrote it.
    #[must_use]
    pub fn newer_format(&self) -> Option<NewerFormat> {
        self.snapshot_decoder.as_ref()?.newer_format()
    }

    /// Verifies the transfer after its last part, like [`Transfer::check`], but reads back only the
    /// value files. `dropped` is the byte range that the caller did not store. A value file that
    /// begins in that range is recorded as missing (a hole).
    #[must_use]
    pub fn check(self, slot: Slot, read: &impl ReadAt, dropped: &Range<u64>) -> Option<Transfer> {
        let state = self.snapshot_decoder?.finish()?;
        let mut transfer =
            self.layout?.with_holes_in(dropped).verify(slot, &state.state_machine, read)?;
        transfer.loaded_state = self.loads_keys_on_arrival.then(|| Box::new(state));
        Some(transfer)
    }

    /// Passes to the decoder those of `bytes` that belong to the snapshot. `bytes` begin at
    /// `offset` in the transfer.
    fn decode_snapshot_bytes(&mut self, offset: u64, bytes: &[u8]) {
        self.snapshot_decoder = self.snapshot_decoder.take().and_then(|mut snapshot_decoder| {
            let before = self.layout.as_ref()?.snapshot_offset.saturating_sub(offset);
            let inside = usize::try_from(before).ok().and_then(|before| bytes.get(before..));
            snapshot_decoder.add(inside.unwrap_or_default()).ok().map(|()| snapshot_decoder)
        });
    }
}
