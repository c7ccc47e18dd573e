//! Makes a transfer from the state in memory, part by part, so that another learner needs no slot
//! before it (ADR 0059).
//!
//! The values that are still in segments go as further volumes, which exist only in the transfer.
//! Its first part names all lengths, so the stream runs once to measure them. It keeps no bytes
//! that were sent.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};

use super::checkpoint::Encoder;
use super::{
    Cut, LogReader, LogStart, Mark, Packer, Search, StoredEntry, TransferSource, Volume,
    WrongMemory,
};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, StorageError};
use crate::paxos::scrub::FileId;
use crate::paxos::state_machine::ListCheck;
use crate::types::{Epoch, Slot};

/// A volume ends when so many bytes of slots were read for it. Few values among many keys would
/// otherwise make a part so slow that the other learner gives up.
const SCANNED_BYTES_MAX: usize = 8 << 20;

/// The bytes of a transfer with one state. Its work is slow, and can run on any thread.
#[derive(Debug)]
pub struct StateStream {
    origin: StreamInput,
    layout: Option<Layout>,
    pass: Pass,
    /// The bytes of `pass` from the part that was asked for last. It may be asked for again.
    window: VecDeque<Bytes>,
    /// How many bytes of `pass` come before them.
    passed: u64,
}

/// What a stream is made from.
#[derive(Debug)]
struct StreamInput {
    epoch: Epoch,
    state: Snapshot,
    start: LogStart,
    values: Search,
    bytes_max: usize,
}

#[derive(Debug, Clone)]
struct Layout {
    /// The start that the other learner gets.
    start: LogStart,
    /// Where the bytes begin that are in no file.
    made_at: u64,
    length: u64,
}

/// One run through the new volumes and the snapshot.
#[derive(Debug)]
struct Pass {
    /// Where each unread run of slots with values begins, and the slot before which it ends.
    on_disk: VecDeque<(Mark, Slot)>,
    in_memory: VecDeque<Arc<StoredEntry>>,
    packer: Packer,
    /// Bytes of the slots that were read for the next volume.
    scanned: usize,
    check: ListCheck,
    packed: VecDeque<(Volume, Vec<u8>)>,
    volumes: Vec<Volume>,
    snapshot: Encoder,
}

impl StateStream {
    /// The transfer of `state` from a log that begins at `start`, and has the later `values`.
    pub(in crate::paxos) fn new(
        (epoch, state): (Epoch, Snapshot),
        (start, values): (LogStart, Search),
        bytes_max: usize,
    ) -> Self {
        let origin = StreamInput { epoch, state, start, values, bytes_max };
        Self { pass: origin.pass(), origin, layout: None, window: VecDeque::new(), passed: 0 }
    }

    /// The length of the transfer, and its part at `offset`. `read_volume` reads up to so many
    /// bytes from an offset of a volume.
    ///
    /// # Errors
    /// When the log or the keys in memory are damaged, or the log has moved its values.
    pub fn part(
        &mut self,
        offset: u64,
        reader: &impl LogReader,
        read_volume: impl FnOnce(Generation, u64, usize) -> Result<Bytes, StorageError>,
    ) -> Result<(u64, Bytes), StorageError> {
        let layout = self.layout.take().map_or_else(|| self.origin.measure(reader), Ok)?;
        let Layout { start, made_at, length } = self.layout.insert(layout).clone();
        let most = self.origin.bytes_max;
        let bytes = match start.source_of(offset).0 {
            TransferSource::Start(bytes) => bytes.slice(..bytes.len().min(most)),
            TransferSource::Volume(volume, inside) if offset < made_at => {
                let read = read_volume(volume, inside, most).unwrap_or_default();
                if read.is_empty() {
                    reader.suspect(FileId::Log(volume));
                }
                read
            }
            // Each learner that is asked sends a first part, and only one is taken.
            TransferSource::Snapshot(_) if offset == 0 => {
                self.make(0, most.div_ceil(16), reader)?
            }
            TransferSource::Volume(..) | TransferSource::Snapshot(_) => {
                self.make(offset - made_at, most, reader)?
            }
        };
        if bytes.is_empty() {
            return Err(StorageError::new("a part of the transfer cannot be read"));
        }
        Ok((length, bytes))
    }

    /// Up to `most` bytes from this `offset` of a pass. They end with the first new volume.
    fn make(
        &mut self,
        offset: u64,
        most: usize,
        reader: &impl LogReader,
    ) -> Result<Bytes, StorageError> {
        if offset < self.passed {
            (self.pass, self.window, self.passed) = (self.origin.pass(), VecDeque::new(), 0);
        }
        let (mut part, mut kept) = (Vec::with_capacity(most), VecDeque::new());
        let volumes = self.pass.volumes.len();
        while part.is_empty() || part.len() < most && self.pass.volumes.len() == volumes {
            let known = self.window.pop_front().map(|it| Ok(Some(it)));
            let Some(mut bytes) = known.unwrap_or_else(|| self.pass.next(reader))? else { break };
            let skipped = length_of(&bytes).min(offset - self.passed);
            bytes.advance(usize::try_from(skipped).unwrap_or(bytes.len()));
            self.passed += skipped;
            part.extend_from_slice(&bytes.slice(..bytes.len().min(most - part.len())));
            kept.extend((!bytes.is_empty()).then_some(bytes));
        }
        kept.append(&mut self.window);
        self.window = kept;
        Ok(part.into())
    }
}

impl StreamInput {
    fn pass(&self) -> Pass {
        let Self { epoch, state, start, values, bytes_max } = self;
        let slots = start.cut.slot.next()..state.slot().next();
        let end = (values.disk_end().min(slots.end), state.index().next());
        let ends = values.marks.iter().skip(1).map(|it| (it.slot.min(end.0), it.index));
        let runs = values.marks.iter().zip(ends.chain([end]));
        let with_values = runs.filter_map(|(mark, (end, next_index))| {
            let has_values = (slots.start..end).contains(&mark.slot) && mark.index < next_index;
            has_values.then_some((*mark, end))
        });
        let last_volume = start.volumes.iter().map(|it| it.number).max().unwrap_or(0);
        Pass {
            on_disk: with_values.collect(),
            in_memory: values.tail.iter().filter(|it| slots.contains(&it.slot)).cloned().collect(),
            packer: Packer::new(last_volume + 1, u64::try_from(*bytes_max).unwrap_or(u64::MAX)),
            check: ListCheck::starting_at(start.cut.index.next(), state.gaps()),
            scanned: 0,
            packed: VecDeque::new(),
            volumes: Vec::new(),
            snapshot: Encoder::without_directory(epoch, state),
        }
    }

    fn measure(&self, reader: &impl LogReader) -> Result<Layout, StorageError> {
        if !self.state.store.is_intact() {
            return Err(StorageError::new(WrongMemory));
        }
        let (mut pass, mut made) = (self.pass(), 0);
        while let Some(bytes) = pass.next(reader)? {
            made += length_of(&bytes);
        }
        if !pass.check.ends_at(self.state.index()) {
            return Err(StorageError::new("the log lacks values"));
        }
        let cut = Cut { slot: self.state.slot(), index: self.state.index(), ..Cut::default() };
        let volumes = self.start.volumes.iter().chain(&pass.volumes).copied().collect();
        let start = LogStart { cut, volumes };
        let made_at = start.source_of(0).1 - pass.volumes.iter().map(|it| it.bytes).sum::<u64>();
        Ok(Layout { start, made_at, length: made_at + made })
    }
}

impl Pass {
    /// The next volume, or the next piece of the snapshot.
    fn next(&mut self, reader: &impl LogReader) -> Result<Option<Bytes>, StorageError> {
        while self.packed.is_empty() {
            if let Some((mark, end)) = self.on_disk.pop_front() {
                let read = reader.scan_before(mark, end, |entry| {
                    self.pack(&entry);
                    true
                });
                read.map_err(StorageError::new)?;
            } else if let Some(entry) = self.in_memory.pop_front() {
                self.pack(&entry);
            } else {
                break;
            }
        }
        let Some((volume, bytes)) = self.packed.pop_front().or_else(|| self.packer.take()) else {
            return Ok(self.snapshot.next().map(Bytes::from));
        };
        self.volumes.push(volume);
        Ok(Some(bytes.into()))
    }

    fn pack(&mut self, entry: &StoredEntry) {
        self.check.add(entry);
        self.scanned += entry.batch.len();
        if self.packer.fill(entry) || self.scanned >= SCANNED_BYTES_MAX {
            self.scanned = 0;
            self.packed.extend(self.packer.take());
        }
    }
}

pub(super) fn length_of(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
