//! Checks the snapshot in a transfer while its parts arrive.
//!
//! A learner with few keys also loads it meanwhile, and so writes it only once, as its checkpoint.
//! Any other learner keeps it on disk, because two states may not fit into its memory.

use std::ops::Range;

use bytes::Bytes;

use super::start::HEADER_BYTES;
use super::stream::length_of;
use super::transfer::reader_of;
use super::{Decoder, LogStart, ReadAt, Transfer};
use crate::types::Slot;

/// The most bytes of old keys that stay in memory beside the new ones.
const OWN_BYTES_MAX: u64 = 16 << 20;

/// A transfer of which some parts have arrived.
#[derive(Debug)]
pub struct Reception {
    /// The first bytes, until they tell where the snapshot begins.
    head: Vec<u8>,
    layout: Option<Transfer>,
    received: u64,
    /// Absent after damage.
    snapshot: Option<Decoder>,
    loads_keys: bool,
}

impl Reception {
    /// For a learner whose own keys and their history take `keys_bytes`.
    #[must_use]
    pub fn beside(keys_bytes: u64) -> Self {
        let loads_keys = keys_bytes <= OWN_BYTES_MAX;
        let snapshot = Some(if loads_keys { Decoder::default() } else { Decoder::without_keys() });
        Self { head: Vec::new(), layout: None, received: 0, snapshot, loads_keys }
    }

    /// Takes the next part. Returns whether the host must keep it.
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
            self.layout = Transfer::unchecked(&reader_of(&head));
            self.decode(0, &head);
        }
        true
    }

    /// How many bytes have arrived.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.received
    }

    /// As [`Transfer::check`], after the last part. It reads only the volumes. Those in the bytes
    /// that the host has `dropped` become holes.
    #[must_use]
    pub fn check(self, slot: Slot, read: &impl ReadAt, dropped: &Range<u64>) -> Option<Transfer> {
        let state = self.snapshot?.finish()?;
        let mut transfer = self.layout?.without(dropped).checked(slot, &state.log, read)?;
        transfer.loaded = self.loads_keys.then(|| Box::new(state));
        Some(transfer)
    }

    fn decode(&mut self, offset: u64, bytes: &[u8]) {
        self.snapshot = self.snapshot.take().and_then(|mut snapshot| {
            let before = self.layout.as_ref()?.snapshot_at.saturating_sub(offset);
            let inside = usize::try_from(before).ok().and_then(|before| bytes.get(before..));
            snapshot.add(inside.unwrap_or_default()).ok().map(|()| snapshot)
        });
    }
}
