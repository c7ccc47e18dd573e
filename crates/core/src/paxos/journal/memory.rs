//! An in-memory [`Storage`] for tests. A crash loses unsynced writes, and syncs can be made to
//! fail.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Extent, Generation, Storage, StorageError};

/// A segment: its synced bytes, and the writes since then.
#[derive(Debug, Clone, Default)]
pub(crate) struct Segment {
    /// The bytes that survive a crash.
    pub(crate) durable: Vec<u8>,
    /// The writes since the last sync, each as offset and bytes.
    pub(crate) unsynced: Vec<(usize, Vec<u8>)>,
}

impl Segment {
    /// Returns the bytes that a read sees before a crash, including the unsynced writes.
    fn visible_bytes(&self) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        for (offset, written) in &self.unsynced {
            bytes[*offset..*offset + written.len()].copy_from_slice(written);
        }
        bytes
    }
}

/// A journal's storage in memory, for tests. It can simulate crashes and failed syncs.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryStorage {
    pub(crate) segment_bytes: usize,
    pub(crate) segments: BTreeMap<Generation, Segment>,
    /// The contents of retired segments, which new segments reuse.
    pub(crate) retired_segments: Vec<Vec<u8>>,
    /// How many writes were made.
    pub(crate) write_count: usize,
    /// The segment, offset and bytes of the last write.
    pub(crate) last_write: Option<(Generation, usize, Vec<u8>)>,
    /// How many syncs were made.
    pub(crate) sync_count: usize,
    /// The segments that recovery has announced with `on_replay`, in order.
    pub(crate) replayed_segments: Vec<Generation>,
    /// How many more syncs succeed before one fails.
    pub(crate) syncs_left: Option<usize>,
}

impl MemoryStorage {
    pub(crate) fn new(segment_bytes: usize) -> Self {
        Self { segment_bytes, ..Self::default() }
    }

    /// Returns the storage as a crash would leave it, without the unsynced writes.
    pub(crate) fn crashed(&self) -> Self {
        let mut after = self.clone();
        after.syncs_left = None;
        after.segments.values_mut().for_each(|segment| segment.unsynced.clear());
        after
    }

    /// Simulates a crash in the middle of a write, and returns the resulting storage. `self` is the
    /// storage before that write, and `after` is the storage once the write is done. A byte of the
    /// write reaches the disk only if `kept` returns `true` for its offset within the write.
    pub(crate) fn with_torn_write(&self, after: &Self, kept: impl Fn(usize) -> bool) -> Self {
        let mut torn = self.crashed();
        let (generation, offset, written) = after.last_write.clone().unwrap();
        if !torn.segments.contains_key(&generation) {
            torn.create(generation).unwrap();
        }
        for (nth, byte) in written.into_iter().enumerate().filter(|(nth, _)| kept(*nth)) {
            torn.synced_bytes_mut(generation.get())[offset + nth] = byte;
        }
        torn
    }

    /// Returns the synced bytes of a segment, so that a test can damage them.
    pub(crate) fn synced_bytes_mut(&mut self, generation: u64) -> &mut Vec<u8> {
        &mut self.segments.get_mut(&Generation::new(generation)).unwrap().durable
    }

    fn segment(&mut self, generation: Generation) -> Result<&mut Segment, StorageError> {
        let gone = || StorageError::new(format!("no segment {generation}"));
        self.segments.get_mut(&generation).ok_or_else(gone)
    }
}

impl Storage for MemoryStorage {
    fn segments(&self) -> Vec<Generation> {
        self.segments.keys().copied().collect()
    }

    fn segment_bytes(&self) -> u64 {
        u64::try_from(self.segment_bytes).unwrap()
    }

    fn extent(&self, generation: Generation) -> Result<Extent, StorageError> {
        let gone = || StorageError::new(format!("no segment {generation}"));
        let bytes = self.segments.get(&generation).ok_or_else(gone)?.durable.len();
        let is_whole = bytes == self.segment_bytes;
        let bytes = u64::try_from(bytes).map_err(StorageError::new)?;
        Ok(if is_whole { Extent::Whole(bytes) } else { Extent::Cut(bytes) })
    }

    fn read(
        &self,
        generation: Generation,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageError> {
        let gone = || StorageError::new(format!("no segment {generation}"));
        let bytes = self.segments.get(&generation).ok_or_else(gone)?.visible_bytes();
        let from = usize::try_from(offset).map_or(bytes.len(), |from| from.min(bytes.len()));
        let until = from.saturating_add(length).min(bytes.len());
        Ok(Bytes::copy_from_slice(&bytes[from..until]))
    }

    fn on_replay(&mut self, generation: Generation) {
        self.replayed_segments.push(generation);
    }

    fn create(&mut self, generation: Generation) -> Result<(), StorageError> {
        let durable = self.retired_segments.pop().unwrap_or_else(|| vec![0; self.segment_bytes]);
        assert!(
            self.segments.insert(generation, Segment { durable, unsynced: vec![] }).is_none(),
            "a generation is used once"
        );
        Ok(())
    }

    fn write(
        &mut self,
        generation: Generation,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        self.write_count += 1;
        let offset = usize::try_from(offset).map_err(StorageError::new)?;
        let segment = self.segment(generation)?;
        assert!(offset + bytes.len() <= segment.durable.len(), "a write stays in its segment");
        segment.unsynced.push((offset, bytes.to_vec()));
        self.last_write = Some((generation, offset, bytes.to_vec()));
        Ok(())
    }

    fn sync(&mut self, generation: Generation) -> Result<(), StorageError> {
        match &mut self.syncs_left {
            Some(0) => return Err(StorageError::new("the disk is gone")),
            Some(left) => *left -= 1,
            None => {}
        }
        self.sync_count += 1;
        let segment = self.segment(generation)?;
        segment.durable = segment.visible_bytes();
        segment.unsynced.clear();
        Ok(())
    }

    fn retire(&mut self, generation: Generation) -> Result<(), StorageError> {
        assert_eq!(self.segments.keys().next(), Some(&generation), "the oldest goes first");
        let segment = self.segments.remove(&generation);
        self.retired_segments.extend(segment.map(|segment| segment.durable));
        Ok(())
    }
}
