//! A run: a file with the names of all events in a range of list indices.
//!
//! The file has [blocks](super::block) of postings, sorted by name and then by index, and ends with
//! a trailer. The trailer has the fields of [`Run`], with the numbers as varints. Their length and
//! their CRC-32C follow in four little-endian bytes each.

use std::io::{self, Write};
use std::ops::Range;

use prost::encoding::encode_varint;

use super::TimeSpan;
use super::block::{BLOCK_BYTES, BlockBuilder, BlockReader, damaged, read_number, sort_key};
use crate::types::planted::{Bug, planted};
use crate::types::{EpochDigest, Index};

/// A part of every checksum. Raise it when the layout changes, and old files are rebuilt.
const LAYOUT_VERSION: u32 = 2;

/// The size of the length and the checksum with which a file ends.
const FOOTER_BYTES: u8 = 8;

/// One block in this many has a [`Fence`].
const BLOCKS_PER_FENCE: u64 = 4;

/// The beginning of the first name in a block, padded with zeros. The fences of a run stay in
/// memory, and spare a search most reads of its bisection. They take 0.2% of the run's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fence([u8; 32]);

/// The content of a run's file.
pub trait RunFile {
    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    /// When the disk fails.
    fn length(&self) -> io::Result<u64>;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// When the disk fails, or the file ends earlier.
    fn read_into(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

/// Describes a run. Its postings stay on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The history of the list. After a restore, the same indices can hold other events.
    history: EpochDigest,
    range: Range<Index>,
    /// The number of postings.
    pub(super) events: u64,
    blocks: u64,
    fences: Vec<Fence>,
    pub(super) times: Vec<TimeSpan>,
}

/// Writes a run. The postings must be pushed in their order.
pub(super) struct RunWriter<W> {
    run: Run,
    block: BlockBuilder,
    output: W,
}

/// Reads the postings of a run in their order.
pub(super) struct Postings<'a, F> {
    run: &'a Run,
    file: &'a F,
    block: BlockReader,
    next_block: u64,
}

impl Run {
    /// Reads the trailer of `file`.
    ///
    /// # Errors
    /// When the trailer is damaged or cannot be read, or the run indexes another history.
    pub fn read(file: &impl RunFile, history: EpochDigest) -> io::Result<Self> {
        let footer_offset = file.length()?.checked_sub(FOOTER_BYTES.into()).ok_or_else(damaged)?;
        let mut length = [0; 4];
        let mut checksum = [0; 4];
        file.read_into(&mut length, footer_offset)?;
        file.read_into(&mut checksum, footer_offset + 4)?;
        let length = u32::from_le_bytes(length);
        let trailer_offset = footer_offset.checked_sub(length.into()).ok_or_else(damaged)?;
        let mut trailer = vec![0; length.try_into().map_err(|_| damaged())?];
        file.read_into(&mut trailer, trailer_offset)?;
        if u32::from_le_bytes(checksum) != crc32c::crc32c_append(LAYOUT_VERSION, &trailer) {
            return Err(damaged());
        }
        let run = Self::decode(&trailer)?;
        let is_ours = run.history == history || planted(Bug::KeepNamesAfterRestore);
        if is_ours { Ok(run) } else { Err(damaged()) }
    }

    /// Writes one run with the postings of `parts`, whose ranges must follow each other.
    ///
    /// # Errors
    /// When a part is damaged, or the disk fails.
    ///
    /// # Panics
    /// When there are no parts, or their ranges do not follow each other.
    pub fn merge<F: RunFile>(parts: &[(&Self, F)], output: impl Write) -> io::Result<Self> {
        let (first, _) = parts.first().expect("a merge has parts");
        let mut range = first.range.start..first.range.start;
        let mut sources = Vec::new();
        for (run, file) in parts {
            assert!(run.range.start == range.end, "a run covers its whole range");
            range.end = run.range.end;
            let mut postings = Postings::new(run, file);
            if postings.advance()? {
                sources.push((sort_key(postings.name()), postings));
            }
        }
        let times = parts.iter().flat_map(|(run, _)| &run.times).copied().collect();
        let mut writer = RunWriter::new(first.history, range, times, output);
        // Among equal names, `min_by` takes the first source, which has the lowest indices.
        while let Some((place, (key, source))) =
            sources.iter_mut().enumerate().min_by(|(_, (a_key, a)), (_, (b_key, b))| {
                a_key.cmp(b_key).then_with(|| a.name().cmp(b.name()))
            })
        {
            writer.push(source.name(), source.index())?;
            if source.advance()? {
                *key = sort_key(source.name());
            } else {
                sources.remove(place);
            }
        }
        writer.finish()
    }

    /// Reads and checks all blocks of the run's `file`.
    ///
    /// # Errors
    /// When a block is damaged or cannot be read.
    pub fn check(&self, file: &impl RunFile) -> io::Result<()> {
        let mut postings = Postings::new(self, file);
        (0..self.blocks).try_for_each(|number| postings.load(number))
    }

    /// Returns the indices that the run covers.
    #[must_use]
    pub fn range(&self) -> Range<Index> {
        self.range.clone()
    }

    /// Returns the size of the run's blocks, which are nearly all of its file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.blocks * u64::from(BLOCK_BYTES)
    }

    fn encode(&self) -> Vec<u8> {
        let Range { start, end } = self.range;
        let fields = [self.history.0, start.get(), end.get(), self.events, self.blocks];
        let mut trailer = Vec::new();
        for number in fields {
            encode_varint(number, &mut trailer);
        }
        trailer.extend(self.fences.iter().flat_map(|fence| fence.0));
        for number in self.times.iter().flat_map(|span| [span.end.get(), span.newest_ms]) {
            encode_varint(number, &mut trailer);
        }
        trailer
    }

    fn decode(mut trailer: &[u8]) -> io::Result<Self> {
        let input = &mut trailer;
        let history = EpochDigest(read_number(input)?);
        let start = Index::new(read_number(input)?);
        let end = Index::new(read_number(input)?);
        let events = read_number(input)?;
        let blocks = read_number(input)?;
        let mut fences = Vec::new();
        for _ in 0..blocks.div_ceil(BLOCKS_PER_FENCE) {
            let (fence, rest) = input.split_first_chunk().ok_or_else(damaged)?;
            fences.push(Fence(*fence));
            *input = rest;
        }
        let mut times = Vec::new();
        while !input.is_empty() {
            let end = Index::new(read_number(input)?);
            times.push(TimeSpan { end, newest_ms: read_number(input)? });
        }
        Ok(Self { history, range: start..end, events, blocks, fences, times })
    }

    /// Returns the blocks that the fences leave for a search of `name`. The first of them begins
    /// below that name, unless it is the first of the run. All later blocks begin above it.
    fn blocks_around(&self, name: &[u8]) -> Range<u64> {
        let target = Fence::of(name);
        let block_at = |fence: usize| u64::try_from(fence).unwrap_or(0) * BLOCKS_PER_FENCE;
        let below = self.fences.partition_point(|fence| *fence < target);
        let not_above = self.fences.partition_point(|fence| *fence <= target);
        block_at(below.saturating_sub(1))..block_at(not_above).min(self.blocks)
    }

    /// Returns the value with which the checksum of the block with this number begins.
    fn checksum_seed(&self, block: u64) -> u32 {
        let place = [self.history.0, self.range.start.get(), self.range.end.get(), block];
        crc32c::crc32c_append(LAYOUT_VERSION, place.map(u64::to_le_bytes).as_flattened())
    }
}

impl Fence {
    /// Returns the fence of `name`. A lower fence always belongs to a lower name.
    fn of(name: &[u8]) -> Self {
        Self(std::array::from_fn(|position| name.get(position).copied().unwrap_or(0)))
    }
}

impl<W: Write> RunWriter<W> {
    pub(super) fn new(
        history: EpochDigest,
        range: Range<Index>,
        times: Vec<TimeSpan>,
        output: W,
    ) -> Self {
        let run = Run { history, range, events: 0, blocks: 0, fences: Vec::new(), times };
        Self { run, block: BlockBuilder::default(), output }
    }

    pub(super) fn push(&mut self, name: &[u8], index: Index) -> io::Result<()> {
        if !self.block.has_space_for(name) {
            self.write_block()?;
        }
        if self.block.is_empty() && self.run.blocks.is_multiple_of(BLOCKS_PER_FENCE) {
            self.run.fences.push(Fence::of(name));
        }
        self.block.push(name, index.beyond(self.run.range.start));
        self.run.events += 1;
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Run> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        let trailer = self.run.encode();
        let length = u32::try_from(trailer.len()).map_err(io::Error::other)?;
        let checksum = crc32c::crc32c_append(LAYOUT_VERSION, &trailer);
        self.output.write_all(&trailer)?;
        self.output.write_all([length, checksum].map(u32::to_le_bytes).as_flattened())?;
        self.output.flush()?;
        Ok(self.run)
    }

    fn write_block(&mut self) -> io::Result<()> {
        self.output.write_all(&self.block.finish(self.run.checksum_seed(self.run.blocks)))?;
        self.run.blocks += 1;
        Ok(())
    }
}

impl<'a, F: RunFile> Postings<'a, F> {
    /// Begins before the first posting of the run.
    fn new(run: &'a Run, file: &'a F) -> Self {
        Self { run, file, block: BlockReader::default(), next_block: 0 }
    }

    /// Begins at most one block before the first posting that does not sort below `target`.
    pub(super) fn near(run: &'a Run, file: &'a F, target: (&[u8], Index)) -> io::Result<Self> {
        let mut postings = Self::new(run, file);
        // Bisect for the last block that begins at or below the target.
        let Range { start: mut low, end: mut high } = run.blocks_around(target.0);
        while high - low > 1 {
            let middle = low.midpoint(high);
            postings.load(middle)?;
            postings.advance()?;
            if (postings.name(), postings.index()) <= target {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(Self { next_block: low, ..Self::new(run, file) })
    }

    /// Moves to the next posting. Returns `false` at the end of the run.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        while !self.block.advance()? {
            if self.next_block == self.run.blocks {
                return Ok(false);
            }
            self.load(self.next_block)?;
        }
        Ok(true)
    }

    pub(super) fn name(&self) -> &[u8] {
        &self.block.name
    }

    pub(super) const fn index(&self) -> Index {
        self.run.range.start.plus(self.block.position)
    }

    fn load(&mut self, number: u64) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES.into()];
        self.file.read_into(&mut block, number * u64::from(BLOCK_BYTES))?;
        self.next_block = number + 1;
        self.block.load(&block, self.run.checksum_seed(number))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A file in memory that counts its reads.
    struct CountingFile {
        bytes: Vec<u8>,
        reads: Cell<usize>,
    }

    impl RunFile for CountingFile {
        fn length(&self) -> io::Result<u64> {
            self.bytes.len().try_into().map_err(io::Error::other)
        }

        fn read_into(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
            self.reads.set(self.reads.get() + 1);
            let offset: usize = offset.try_into().map_err(io::Error::other)?;
            buffer.copy_from_slice(&self.bytes[offset..][..buffer.len()]);
            Ok(())
        }
    }

    #[test]
    fn a_search_reads_few_blocks_however_long_the_run_is() {
        assert!(most_reads_of_a_search(|number| format!("carts/{number:07}")) <= 5);
    }

    #[test]
    fn names_that_differ_only_beyond_their_fences_are_found() {
        let name_of = |number| format!("{}/{}/{number:07}", number / 40_000, "long".repeat(10));
        assert!(most_reads_of_a_search(name_of) <= 10);
    }

    /// Writes a run with 200,000 ascending names, and searches for some of them. Returns the
    /// highest number of reads that a search has needed.
    fn most_reads_of_a_search(name_of: impl Fn(u64) -> String) -> usize {
        const EVENTS: u64 = 200_000;
        let history = EpochDigest(7);
        let mut bytes = Vec::new();
        let range = Index::FIRST..Index::FIRST.plus(EVENTS);
        let mut writer = RunWriter::new(history, range, Vec::new(), &mut bytes);
        for number in 0..EVENTS {
            writer.push(name_of(number).as_bytes(), Index::FIRST.plus(number)).unwrap();
        }
        let written = writer.finish().unwrap();
        let file = CountingFile { bytes, reads: Cell::new(0) };
        let run = Run::read(&file, history).unwrap();
        assert_eq!(run, written);

        let reads_of_search = |number: u64| {
            file.reads.set(0);
            let name = name_of(number);
            let mut postings = Postings::near(&run, &file, (name.as_bytes(), Index::ZERO)).unwrap();
            while postings.advance().unwrap() && postings.name() < name.as_bytes() {}
            assert_eq!(postings.index(), Index::FIRST.plus(number), "{name}");
            file.reads.get()
        };
        (0..EVENTS).step_by(97).chain([EVENTS - 1]).map(reads_of_search).max().unwrap()
    }
}
