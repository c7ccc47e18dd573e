//! Reads the next segment on another thread, while the journal replays one.

use std::thread::{self, JoinHandle};

use bytes::Bytes;
use paxosd_core::paxos::journal::Generation;

use crate::Reader;

/// Only so much of a segment is read ahead. One of the default size ends before.
const AHEAD_BYTES_MAX: usize = 17 << 20;

/// The beginnings of two segments. If a read fails here, the journal reads for itself.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    current: Option<(Generation, Bytes)>,
    next: Option<JoinHandle<Option<(Generation, Bytes)>>>,
}

impl ReadAhead {
    /// Waits for the segment that is being read, and begins to read `next`.
    pub(super) fn advance(&mut self, reader: &Reader, next: Option<Generation>) {
        self.current = self.wait();
        self.next = next.and_then(|next| {
            let reader = reader.clone();
            let read = move || Some((next, reader.bytes(next, 0, AHEAD_BYTES_MAX).ok()?));
            thread::Builder::new().name("replay".into()).spawn(read).ok()
        });
    }

    /// What a read of the file would return, if all of that was read ahead.
    pub(super) fn get(&self, generation: Generation, offset: u64, length: usize) -> Option<Bytes> {
        let (_, bytes) = self.current.as_ref().filter(|(held, _)| *held == generation)?;
        let start = usize::try_from(offset).ok()?;
        let (end, held) = (start.saturating_add(length), bytes.len());
        let is_whole = held < AHEAD_BYTES_MAX;
        (is_whole || end <= held).then(|| bytes.slice(start.min(held)..end.min(held)))
    }

    fn wait(&mut self) -> Option<(Generation, Bytes)> {
        self.next.take()?.join().ok()?
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        // After a failed replay, the thread must not open a file that a repair then replaces.
        self.wait();
    }
}
