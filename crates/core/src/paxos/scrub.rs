//! Checks the files of an acceptor or a learner, so that damage is found while other copies exist.
//!
//! The owner of the files lists the [`Check`]s. Any thread can run them, and tells the owner which
//! ones have failed. The owner ignores a file that it has released meanwhile.

use std::fmt;

use super::codec::record::{Record, Summary};
use super::journal::{Generation, Salt, Salvaged, SegmentEnd, StorageError, is_whole_volume};
use super::log_file::{Cut, LogReader, LogStart, Unreadable, Volume};
use crate::types::StorageId;

/// A file in the directory of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileId {
    /// A segment, or a volume: see [`Volume::number_of`].
    Log(Generation),
    /// A segment or a volume that was set aside, until all its contents are safe.
    Aside(Generation),
    /// The snapshot at a cut.
    Snapshot(Cut),
    /// The checkpoint.
    Checkpoint,
    /// The start of the log.
    Start,
}

/// A file, and what it must contain.
#[derive(Debug, Clone)]
pub struct Check(pub(super) Expected);

#[derive(Debug, Clone)]
pub(super) enum Expected {
    Segment(SegmentEnd),
    Volume(Volume),
    /// A checkpoint or a snapshot.
    State(FileId),
    /// This start or a later one. `None` if the checkpoint has the start too.
    Start(Option<LogStart>),
}

impl Check {
    /// The file that it reads.
    #[must_use]
    pub const fn file(&self) -> FileId {
        match &self.0 {
            Expected::Segment(end) => FileId::Log(end.generation),
            Expected::Volume(volume) => FileId::Log(volume.generation()),
            Expected::State(file) => *file,
            Expected::Start(_) => FileId::Start,
        }
    }

    /// Reads the file, and returns whether it is sound. A missing file is not.
    ///
    /// # Errors
    /// When it cannot be read for another reason than damage.
    pub fn passes(&self, reader: &impl LogReader) -> Result<bool, StorageError> {
        let read = || reader.read_file(self.file());
        Ok(match &self.0 {
            Expected::Segment(end) => {
                reader.is_complete(self.file())? && read()?.is_some_and(|it| end.is_reached_by(&it))
            }
            Expected::Volume(volume) => {
                read()?.is_some_and(|it| is_whole_volume(&it, volume.generation(), volume.bytes))
            }
            Expected::State(file) => reader.is_complete(*file)?,
            Expected::Start(least) => read()?.map_or(least.is_none(), |bytes| {
                let is_new =
                    |found: LogStart| !least.as_ref().is_some_and(|it| found.is_before(it));
                LogStart::decode(&bytes).is_some_and(is_new)
            }),
        })
    }
}

impl FileId {
    /// The sound parts of a segment or a volume. A missing file has none.
    pub(super) fn salvage(
        self,
        reader: &impl LogReader,
        salt: Option<Salt>,
    ) -> Result<Salvaged, StorageError> {
        let (Self::Log(generation) | Self::Aside(generation)) = self else {
            return Ok(Salvaged::default());
        };
        let file = reader.read_file(self)?.unwrap_or_default();
        if Volume::number_of(generation).is_some() {
            return Ok(Salvaged { salt, ..Salvaged::of_volume(&file, generation) });
        }
        let found = Salvaged::of_segment(&file, generation, salt);
        if !found.records.is_empty() || file.is_empty() {
            return Ok(found);
        }
        // Its first header may be lost. The next file has the same salt.
        let next = generation.next();
        let neighbour =
            if matches!(self, Self::Log(_)) { Self::Log(next) } else { Self::Aside(next) };
        let its = reader.read_file(neighbour)?.and_then(|it| Salvaged::salt_in(&it, next));
        Ok(Salvaged::of_segment(&file, generation, its.or(salt)))
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(generation) | Self::Aside(generation) => match Volume::number_of(*generation)
            {
                Some(number) => write!(f, "volume {number}"),
                None => write!(f, "segment {generation}"),
            },
            Self::Snapshot(cut) => write!(f, "the snapshot at slot {}", cut.slot),
            Self::Checkpoint => f.write_str("the checkpoint"),
            Self::Start => f.write_str("the file `start`"),
        }
    }
}

/// Whether the directory `storage` may repair a journal with these ascending `segments`, which it
/// cannot open. The files of a newer program or of another directory are not damaged.
///
/// # Errors
/// When they cannot be read for another reason than damage.
pub fn may_repair(
    reader: &impl LogReader,
    segments: &[Generation],
    storage: StorageId,
) -> Result<bool, StorageError> {
    Ok(match newest_summary(reader, segments)? {
        Ok(Some(
            Summary::Acceptor { storage: its, .. } | Summary::Learner { storage: its, .. },
        )) => its == storage,
        Ok(None) => true,
        Err(Unreadable) => false,
    })
}

/// The newest sound summary in these ascending `segments`, unless a newer program wrote them.
///
/// # Errors
/// When they cannot be read for another reason than damage.
pub fn newest_summary(
    reader: &impl LogReader,
    segments: &[Generation],
) -> Result<Result<Option<Summary>, Unreadable>, StorageError> {
    for &generation in segments.iter().rev() {
        let found = FileId::Log(generation).salvage(reader, None)?;
        if found.is_newer {
            return Ok(Err(Unreadable));
        }
        if let Some(Record::Summary(summary)) = found.records.into_iter().next() {
            return Ok(Ok(Some(summary)));
        }
    }
    Ok(Ok(None))
}

/// The records that are sound in these ascending `segments`, for a recovery without a quorum.
///
/// # Errors
/// When they cannot be read for another reason than damage.
pub fn sound_records(
    reader: &impl LogReader,
    segments: &[Generation],
) -> Result<Vec<Record>, StorageError> {
    let (mut records, mut salt) = (Vec::new(), None);
    for &generation in segments {
        let found = FileId::Log(generation).salvage(reader, salt)?;
        records.extend(found.records);
        salt = found.salt;
    }
    Ok(records)
}
