//! Checks the bytes of a segment or a volume, and reads what is sound in a damaged one.

use bytes::Bytes;

use super::frame::{ALIGNMENT, Behind, Due, Salt, Scanned, Sealed, WINDOW, Window};
use super::{Generation, StorageError};
use crate::paxos::codec::record::Record;

/// How far a segment was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentEnd {
    pub(crate) generation: Generation,
    pub(super) last_batch: u64,
    /// If not, more batches may follow by now.
    pub(super) is_closed: bool,
    pub(super) salt: Option<Salt>,
}

impl SegmentEnd {
    /// Whether `file` has all batches of the segment.
    pub(crate) fn is_reached_by(self, file: &Bytes) -> bool {
        let mut batches = batches_of(file, self.generation);
        batches
            .find(|batch| batch.stamp.sequence == self.last_batch)
            .filter(|last| last.stamp.salt.is_none() || last.stamp.salt == self.salt)
            .is_some_and(|last| {
                // A start would refuse anything bad after the last batch.
                !self.is_closed
                    || !matches!(window_of(file).examine(last.end), Ok(Scanned::Bad { .. }))
            })
    }
}

/// Whether `file` consists of sound batches of a volume with so many bytes.
pub(crate) fn is_whole_volume(file: &Bytes, generation: Generation, bytes: u64) -> bool {
    u64::try_from(file.len()) == Ok(bytes)
        && batches_of(file, generation).last().is_some_and(|last| last.end == bytes)
}

/// What is sound in a file.
#[derive(Debug, Default)]
pub(crate) struct Salvaged {
    /// In the order of the file. Others may be missing between them.
    pub(crate) records: Vec<Record>,
    /// Whether a sound batch has records that this program does not know.
    pub(crate) is_newer: bool,
    /// Whether damage shows before, between or directly after the records.
    pub(crate) has_gaps: bool,
    /// The salt of its journal, as far as it is known.
    pub(crate) salt: Option<Salt>,
}

impl Salvaged {
    /// Reads a segment. `salt` is that of its neighbours, in case its first header is lost. Without
    /// any salt, the bytes after a damaged header could be a caller's, and do not count.
    pub(crate) fn of_segment(file: &Bytes, generation: Generation, salt: Option<Salt>) -> Self {
        let claimed = window_of(file).stamp_at(0).ok().flatten().and_then(|stamp| stamp.salt);
        let found = Self::read(file, generation, salt.or(claimed), false);
        if found.records.is_empty() {
            Self::read(file, generation, claimed.or(salt), false)
        } else {
            found
        }
    }

    /// The salt in the first batch of a segment, if that is sound.
    pub(crate) fn salt_in(file: &Bytes, generation: Generation) -> Option<Salt> {
        batches_of(file, generation).next()?.stamp.salt
    }

    /// Reads a volume. It has only JSON, which cannot look like a batch.
    pub(crate) fn of_volume(file: &Bytes, generation: Generation) -> Self {
        Self::read(file, generation, None, true)
    }

    fn read(file: &Bytes, generation: Generation, salt: Option<Salt>, is_text: bool) -> Self {
        let (mut found, mut window) = (Self { salt, ..Self::default() }, window_of(file));
        let (mut offset, mut due) = (0, Due { generation, sequence: None, salt: None });
        loop {
            if let Ok(Scanned::Sealed(batch)) = window.examine(offset)
                && due.admits(batch.stamp, 0)
            {
                match batch.records() {
                    Ok(records) => found.records.extend(records),
                    Err(_) => found.is_newer = true,
                }
                (offset, due.salt) = (batch.end, batch.stamp.salt);
                found.salt = due.salt.or(found.salt);
                continue;
            }
            found.has_gaps |= !matches!(window.examine(offset), Ok(Scanned::Blank));
            if let Some(next) = window.step_over(offset, due) {
                offset = next;
                continue;
            }
            if found.salt.is_none() && !is_text {
                return found;
            }
            due.salt = found.salt;
            let after = offset + u64::try_from(ALIGNMENT).unwrap_or(1);
            let Ok((Some(Behind::Whole { offset: next }), _)) = window.search(after, due) else {
                return found;
            };
            (offset, found.has_gaps) = (next, true);
        }
    }
}

/// The batches of `file` up to the first damage.
fn batches_of(file: &Bytes, generation: Generation) -> impl Iterator<Item = Sealed> {
    let (mut window, mut offset) = (window_of(file), 0);
    std::iter::from_fn(move || {
        let Ok(Scanned::Sealed(batch)) = window.examine(offset) else { return None };
        offset = batch.end;
        (batch.stamp.generation == generation).then_some(batch)
    })
}

fn window_of(file: &Bytes) -> Window<impl FnMut(u64, usize) -> Result<Bytes, StorageError>> {
    let read = |offset, length: usize| {
        let from = usize::try_from(offset).map_or(file.len(), |from| from.min(file.len()));
        Ok(file.slice(from..from.saturating_add(length).min(file.len())))
    };
    Window::new(read, WINDOW)
}
