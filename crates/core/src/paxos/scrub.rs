//! Checks the files of an acceptor or a learner, so that damage is found while other copies exist.
//!
//! The acceptor or learner that owns the files lists the [`Check`]s. Any thread can run them, and
//! then reports the failures to the owner. The owner ignores a failure if it has released the file
//! meanwhile.

use std::fmt;

use super::codec::record::{Record, Summary};
use super::journal::{Generation, Salt, Salvaged, SegmentEnd, StorageError, is_intact_value_file};
use super::log_file::{Cut, LogReader, LogStart, Unreadable, ValueFile};
use crate::types::StorageId;

/// A file in the directory of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileId {
    /// A journal segment, or a file with a learner's old values. [`ValueFile::number_of`]
    /// distinguishes them.
    Log(Generation),
    /// A damaged journal segment or value file that was moved into quarantine. It is kept until its
    /// contents are safe elsewhere.
    Aside(Generation),
    /// The snapshot of the state at a *cut*: a slot before which a learner may delete its log.
    Snapshot(Cut),
    /// The checkpoint of a learner's state.
    Checkpoint,
    /// The file `start`, which records where the log begins and which value files belong to it.
    Start,
}

/// An integrity check of one file: names the file, and what it must contain.
#[derive(Debug, Clone)]
pub struct Check(pub(super) ExpectedContents);

/// What a file must contain to pass its check.
#[derive(Debug, Clone)]
pub(super) enum ExpectedContents {
    /// The file must be a journal segment of full size, whose records are intact up to this
    /// position.
    Segment(SegmentEnd),
    /// The file must be a complete value file.
    ValueFile(ValueFile),
    /// The file must be a checkpoint or a snapshot with a correct checksum.
    State(FileId),
    /// The file named `start`, which says where the log begins, must name this position or a later
    /// one. With `None`, that file may be missing, because the checkpoint records the same
    /// information.
    Start(Option<LogStart>),
}

impl Check {
    /// Returns the file that this check reads.
    #[must_use]
    pub const fn file(&self) -> FileId {
        match &self.0 {
            ExpectedContents::Segment(end) => FileId::Log(end.generation),
            ExpectedContents::ValueFile(value_file) => FileId::Log(value_file.generation()),
            ExpectedContents::State(file) => *file,
            ExpectedContents::Start(_) => FileId::Start,
        }
    }

    /// Reads the file, and returns whether it is intact. A missing file fails the check, unless it
    /// is an optional `start` file.
    ///
    /// # Errors
    /// When it cannot be read for another reason than damage.
    pub fn passes(&self, reader: &impl LogReader) -> Result<bool, StorageError> {
        let read = || reader.read_file(self.file());
        Ok(match &self.0 {
            ExpectedContents::Segment(end) => {
                reader.is_complete(self.file())?
                    && read()?.is_some_and(|file| end.is_intact_in(&file))
            }
            ExpectedContents::ValueFile(value_file) => read()?.is_some_and(|file| {
                is_intact_value_file(&file, value_file.generation(), value_file.bytes)
            }),
            ExpectedContents::State(file) => reader.is_complete(*file)?,
            ExpectedContents::Start(oldest) => read()?.map_or(oldest.is_none(), |bytes| {
                let is_recent =
                    |found: LogStart| !oldest.as_ref().is_some_and(|start| found.is_before(start));
                LogStart::decode(&bytes).is_some_and(is_recent)
            }),
        })
    }
}

impl FileId {
    /// Reads the intact records of a segment or a value file. A missing file has none.
    pub(super) fn salvage(
        self,
        reader: &impl LogReader,
        salt: Option<Salt>,
    ) -> Result<Salvaged, StorageError> {
        let (Self::Log(generation) | Self::Aside(generation)) = self else {
            return Ok(Salvaged::default());
        };
        let file = reader.read_file(self)?.unwrap_or_default();
        if ValueFile::number_of(generation).is_some() {
            return Ok(Salvaged { salt, ..Salvaged::of_value_file(&file, generation) });
        }
        let found = Salvaged::of_segment(&file, generation, salt);
        if !found.records.is_empty() || file.is_empty() {
            return Ok(found);
        }
        // No record was found, perhaps because the first header is damaged. That header has the
        // salt, a random number by which the journal's frames are recognized. The next segment has
        // the same salt, so try again with its copy.
        let next = generation.next();
        let neighbour =
            if matches!(self, Self::Log(_)) { Self::Log(next) } else { Self::Aside(next) };
        let next_salt =
            reader.read_file(neighbour)?.and_then(|bytes| Salvaged::read_salt(&bytes, next));
        Ok(Salvaged::of_segment(&file, generation, next_salt.or(salt)))
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(generation) | Self::Aside(generation) => {
                match ValueFile::number_of(*generation) {
                    Some(number) => write!(f, "volume {number}"),
                    None => write!(f, "segment {generation}"),
                }
            }
            Self::Snapshot(cut) => write!(f, "the snapshot at slot {}", cut.slot),
            Self::Checkpoint => f.write_str("the checkpoint"),
            Self::Start => f.write_str("the file `start`"),
        }
    }
}

/// Returns whether the node with the identity `storage` may repair a journal that it cannot open.
/// `segments` lists the journal's files in ascending order.
///
/// Returns `false` if a newer binary wrote the files, or if they belong to another directory. Such
/// files are not damaged.
///
/// # Errors
/// When a segment cannot be read for another reason than damage.
pub fn may_repair(
    reader: &impl LogReader,
    segments: &[Generation],
    storage: StorageId,
) -> Result<bool, StorageError> {
    Ok(match newest_summary(reader, segments)? {
        Ok(Some(
            Summary::Acceptor { storage: owner, .. } | Summary::Learner { storage: owner, .. },
        )) => owner == storage,
        Ok(None) => true,
        Err(Unreadable) => false,
    })
}

/// Returns the newest intact summary, which is the record of the node's state that begins each
/// journal segment. `segments` must be in ascending order. The inner result is an error if a newer
/// binary wrote the segments.
///
/// # Errors
/// When a segment cannot be read for another reason than damage.
pub fn newest_summary(
    reader: &impl LogReader,
    segments: &[Generation],
) -> Result<Result<Option<Summary>, Unreadable>, StorageError> {
    for &generation in segments.iter().rev() {
        let found = FileId::Log(generation).salvage(reader, None)?;
        if found.is_from_newer_binary {
            return Ok(Err(Unreadable));
        }
        if let Some(Record::Summary(summary)) = found.records.into_iter().next() {
            return Ok(Ok(Some(summary)));
        }
    }
    Ok(Ok(None))
}

/// Returns the intact records in the journal's `segments`, which must be in ascending order. These
/// records are used to recover a cluster that has lost its quorum.
///
/// # Errors
/// When a segment cannot be read for another reason than damage.
pub fn sound_records(
    reader: &impl LogReader,
    segments: &[Generation],
) -> Result<Vec<Record>, StorageError> {
    let mut records = Vec::new();
    let mut salt = None;
    for &generation in segments {
        let found = FileId::Log(generation).salvage(reader, salt)?;
        records.extend(found.records);
        salt = found.salt;
    }
    Ok(records)
}
