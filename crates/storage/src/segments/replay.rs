//! Reads the next segment on a background thread while the journal replays the current one.

use std::thread::{self, JoinHandle};

use bytes::Bytes;
use paxosd_core::paxos::journal::Generation;

use crate::Reader;

/// Maximum number of bytes read ahead per segment. A segment of the default size (16 MiB) fits.
const READ_AHEAD_BYTES_MAX: usize = 17 << 20;

/// The prefetched bytes of the segment being replayed, and the pending read of the next segment.
///
/// Errors are ignored here. The journal then reads the file itself, and sees the error there.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The segment that is being replayed, and its prefetched bytes.
    current: Option<(Generation, Bytes)>,
    /// The thread that is reading the next segment.
    pending_read: Option<JoinHandle<Option<(Generation, Bytes)>>>,
}

impl ReadAhead {
    /// Waits for the pending read, makes its segment the current one, and starts reading `next`.
    pub(super) fn advance(&mut self, reader: &Reader, next: Option<Generation>) {
        self.current = self.wait_for_pending_read();
        self.pending_read = next.and_then(|next| {
            let reader = reader.clone();
            let read = move || Some((next, reader.bytes(next, 0, READ_AHEAD_BYTES_MAX).ok()?));
            thread::Builder::new().name("replay".into()).spawn(read).ok()
        });
    }

    /// Serves a read from the prefetched bytes. Returns `None` if they do not cover the range, in
    /// which case the caller must read the file.
    pub(super) fn get(&self, generation: Generation, offset: u64, length: usize) -> Option<Bytes> {
        let (_, bytes) =
            self.current.as_ref().filter(|(prefetched, _)| *prefetched == generation)?;
        let start = usize::try_from(offset).ok()?;
        let end = start.saturating_add(length);
        let available = bytes.len();
        let is_entire_segment = available < READ_AHEAD_BYTES_MAX;
        (is_entire_segment || end <= available)
            .then(|| bytes.slice(start.min(available)..end.min(available)))
    }

    fn wait_for_pending_read(&mut self) -> Option<(Generation, Bytes)> {
        self.pending_read.take()?.join().ok()?
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        // Join the thread. After a failed replay, it must not open a file that a repair is about to
        // replace.
        self.wait_for_pending_read();
    }
}
