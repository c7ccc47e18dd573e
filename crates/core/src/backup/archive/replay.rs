//! Rebuilds the state at a target moment from one chain (a full backup and its increments), and
//! turns that state into an ordinary backup.
//!
//! The archive has the state hash only for the end of each increment. If the target lies inside an
//! increment, a copy of the state is therefore replayed to the end of that increment, so that the
//! slots before the target are verified too.
//!
//! A learner records when it applied each slot. After an outage, that is long after the write was
//! confirmed. So a slot counts from its leader's timestamp, which precedes the confirmation.

use std::io::{self, Cursor, Read, Write};

use super::objects::{BASE_RESPONSE_NUMBER, ObjectId, ResponseDownload, next_part, to_io_error};
use super::{ArchiveError, Bucket, Chain, Head, Target, is_unreachable};
use crate::backup::{
    Backup, BackupError, Contents, END_PART, HIGHEST_REVISION_PART, SLOTS_PART, encode_part,
    end_part, next_entry, snapshot_part, values_part,
};
use crate::paxos::log_file::{Entry, StoredEntry, snapshot_parts};
use crate::paxos::state_machine::{ListCheck, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{Batch, Command, Epoch, FormatVersion, Revision};

/// The state of a cluster at one moment, extracted from an archive.
#[derive(Debug)]
pub struct Extract<W> {
    /// The rebuilt state machine. The list of values is not in it, but in `values`.
    pub log: StateMachine,
    /// The time of the last replayed slot, or of the full backup if none was replayed, in
    /// milliseconds since 1970.
    pub at_ms: u64,
    /// The temporary file with the values of the list, encoded as parts of a backup. Rewind it
    /// before you make a backup.
    pub values: W,
    /// The epoch of the cluster at that moment.
    pub epoch: Epoch,
    /// Describes damage that was found in the archive, if the requested moment could be restored
    /// despite it.
    pub avoided: Option<String>,
    /// The highest revision in the archive, above which a restored cluster must continue.
    pub(super) highest_revision_seen: Revision,
}

impl<W: Read> Extract<W> {
    /// Writes the state as a backup.
    ///
    /// # Errors
    /// When `file` cannot be written, or the values cannot be read.
    pub fn write_to(mut self, file: &mut impl Write) -> io::Result<()> {
        file.write_all(&self.encode_backup_header())?;
        for piece in snapshot_parts(&self.epoch, &self.log.snapshot()) {
            file.write_all(&snapshot_part(&piece))?;
        }
        io::copy(&mut self.values, file)?;
        file.write_all(&end_part())
    }

    /// Returns the state as an opened backup. Unlike writing and reopening a file, this makes no
    /// second copy of the keys.
    ///
    /// # Errors
    /// When the values cannot be read.
    pub fn into_backup(self) -> Result<Backup<impl Read>, BackupError> {
        let file = Cursor::new(self.encode_backup_header())
            .chain(self.values)
            .chain(Cursor::new(end_part()));
        Ok(Backup {
            value_check: ListCheck::before(&self.log),
            state_machine: self.log,
            ..Backup::open(file)?
        })
    }

    fn encode_backup_header(&self) -> Vec<u8> {
        let contents = Contents::of(self.epoch.clone(), &self.log);
        [
            contents.to_bytes(),
            encode_part(HIGHEST_REVISION_PART, &self.highest_revision_seen.get().to_le_bytes()),
        ]
        .concat()
    }
}

/// Why a replay cannot continue.
enum ReplayError {
    /// An object cannot be read. The slots before it are intact.
    Object(io::Error),
    /// The replayed slots lead to another state hash than the learner recorded in the archive.
    HashMismatch,
    /// The temporary file for the values cannot be written.
    Write(io::Error),
}

impl From<io::Error> for ReplayError {
    fn from(error: io::Error) -> Self {
        Self::Object(error)
    }
}

/// A replay in progress.
struct Replay<W> {
    /// The moment at which the replay stops.
    target: Target,
    /// The state that was rebuilt so far.
    extract: Extract<W>,
    /// The header of the last full backup or increment whose state hash was verified.
    last_verified: Head,
    /// Each increment has a state hash only for its end. If the replay stops inside an increment,
    /// this copy of the state continues to that end, so that the hash can still be verified.
    state_past_target: Option<StateMachine>,
    /// For a target time: the slots after `extract` that have no timestamp, and that the learner
    /// applied after that time. They belong to the result if an earlier write follows them. `None`
    /// once no later slot can belong to the result, and for other targets.
    undecided: Option<Vec<StoredEntry>>,
}

/// Replays `chain` up to `target`, and writes the values of the list to `values`.
pub(super) fn replay<W: Write>(
    bucket: &impl Bucket,
    chain: &Chain,
    target: Target,
    values: W,
) -> Result<Extract<W>, ArchiveError> {
    let mut responses = chain.last_object_of_each_response();
    let Some(base) =
        responses.next().filter(|object_id| object_id.response_number == BASE_RESPONSE_NUMBER)
    else {
        let why = format!("the last object of the base of {} is missing", chain.name);
        return Err(ArchiveError::Broken(io::Error::other(why), None));
    };
    let places = chain.last_object_of_each_response().flat_map(|last| {
        chain.objects.range(ObjectId { number: 0, is_last: false, ..last }..=last)
    });
    bucket.fetch_ahead(
        places.map(|(object_id, size)| (object_id.name_in(&chain.name), *size)).collect(),
    );
    let mut download = ResponseDownload::new(bucket, &chain.name, base);
    let mut replay = Replay::from_base(&mut download, target, values)
        .map_err(|fault| fault.into_error(&download, None))?;
    for last in responses {
        if replay.state_past_target.is_some() && replay.undecided.is_none() {
            break;
        }
        let mut download = ResponseDownload::new(bucket, &chain.name, last);
        let has_revision = target == Target::Revision(replay.last_verified.revision);
        // The clock of that learner may have been ahead, so the replay goes on to a later write.
        let has_time = matches!(target, Target::Time(at_ms) if replay.last_verified.at_ms >= at_ms);
        match replay.replay_increment(&mut download) {
            Ok(()) => {}
            // The replay has already reached the requested time or revision. Without the unreadable
            // increment, the result lacks at most some values that were appended to the list at
            // that revision. So succeed, and just report the damage.
            Err(ReplayError::Object(error))
                if (has_revision || has_time) && !is_unreachable(&error)
                    || planted(Bug::SkipHole) =>
            {
                replay.extract.avoided = Some(download.with_object_name(&error).to_string());
                break;
            }
            Err(fault) => return Err(fault.into_error(&download, Some(replay.last_verified))),
        }
    }
    Ok(replay.extract)
}

impl<W: Write> Replay<W> {
    /// Starts a replay by loading the full backup `base`, and verifies the result against the hash
    /// in its header.
    fn from_base(base: &mut impl Read, target: Target, mut values: W) -> Result<Self, ReplayError> {
        let last_verified = Head::read(base)?;
        let mut backup = Backup::open(base).map_err(to_io_error)?;
        while let Some(entries) = backup.values().map_err(to_io_error)? {
            write_values(&mut values, &entries)?;
        }
        while let Some(entries) = backup.slots().map_err(to_io_error)? {
            write_values(&mut values, &entries.iter().map(StoredEntry::from).collect::<Vec<_>>())?;
        }
        let Backup { state_machine, contents: Contents { epoch, .. }, .. } = backup;
        verify_hash(&state_machine, &last_verified)?;
        let extract = Extract {
            log: state_machine,
            at_ms: last_verified.at_ms,
            values,
            epoch,
            avoided: None,
            highest_revision_seen: Revision::ZERO,
        };
        let undecided = matches!(target, Target::Time(_)).then(Vec::new);
        Ok(Self { target, extract, last_verified, state_past_target: None, undecided })
    }

    /// Replays one increment as far as the target allows, and verifies the whole increment.
    fn replay_increment(&mut self, increment: &mut impl Read) -> Result<(), ReplayError> {
        let head = Head::read(increment)?;
        while let Some(entries) = read_next_entries(increment)? {
            if let Target::Time(at_ms) = self.target {
                self.replay_until_time(at_ms, &entries)?;
                continue;
            }
            if self.state_past_target.is_none() && !self.target.is_below(head.revision) {
                self.apply_and_write_values(&entries)?;
                continue;
            }
            // The target may lie in these entries. Apply them to a copy of the state, to find the
            // first entry that lies beyond the target.
            let is_reached = self.state_past_target.is_some();
            let mut ahead =
                self.state_past_target.take().unwrap_or_else(|| self.extract.log.clone());
            let mut passing = None;
            for (position, entry) in entries.iter().enumerate() {
                deliver(&mut ahead, entry)?;
                let has_passed = self.target.is_below(ahead.store().revision());
                passing = passing.or(has_passed.then_some(position));
            }
            if !is_reached {
                let (before, rest) = entries.split_at(passing.unwrap_or(entries.len()));
                self.apply_and_write_values(before)?;
                self.apply_and_write_values(
                    rest.first().and_then(|entry| self.truncated_at_target(entry)).as_slice(),
                )?;
            }
            self.state_past_target = (is_reached || passing.is_some()).then_some(ahead);
        }
        verify_hash(self.state_past_target.as_ref().unwrap_or(&self.extract.log), &head)?;
        self.last_verified = head;
        Ok(())
    }

    /// Applies the next `entries` to the extracted state, through the last one that dates from
    /// `at_ms` or earlier. The others are applied only to the copy that verifies the increment.
    fn replay_until_time(
        &mut self,
        at_ms: u64,
        entries: &[StoredEntry],
    ) -> Result<(), ReplayError> {
        // From this format version on, every write has a timestamp. A slot without one, such as the
        // start of a leader's term, says nothing about the time of the writes that follow it.
        let are_writes_stamped = self.extract.log.format() >= FormatVersion::AUTHORS
            && !planted(Bug::StopAtUnstampedSlot);
        let is_later_write = |entry: &StoredEntry| {
            time_of(entry) > at_ms && (entry.batch.stamp_ms().is_some() || !are_writes_stamped)
        };
        let mut later = entries;
        if let Some(mut undecided) = self.undecided.take() {
            let end = entries.iter().position(is_later_write);
            let (candidates, _) = entries.split_at(end.unwrap_or(entries.len()));
            if let Some(last) = candidates.iter().rposition(|entry| time_of(entry) <= at_ms) {
                let earlier;
                (earlier, later) = entries.split_at(last + 1);
                self.state_past_target = None;
                undecided.extend_from_slice(earlier);
                self.apply_and_write_values(&undecided)?;
                undecided.clear();
            }
            if end.is_none() {
                undecided.extend_from_slice(later);
                self.undecided = Some(undecided);
            }
        }
        for entry in later {
            deliver(self.state_past_target.get_or_insert_with(|| self.extract.log.clone()), entry)?;
        }
        Ok(())
    }

    /// Applies `entries` to the extracted state, and writes their values to the temporary file.
    fn apply_and_write_values(&mut self, entries: &[StoredEntry]) -> Result<(), ReplayError> {
        let mut delivered = Vec::new();
        let result = entries.iter().try_for_each(|entry| {
            let next = deliver(&mut self.extract.log, entry)?;
            delivered.push(StoredEntry::from(&next));
            if let Some(epoch) = next.delivered.begins {
                self.extract.epoch = *epoch;
            }
            self.extract.at_ms = time_of(entry);
            Ok(())
        });
        write_values(&mut self.extract.values, &delivered).and(result)
    }

    /// Returns the next slot `entry` without its commands that lie beyond the target. `None` if
    /// even its first command lies beyond the target.
    fn truncated_at_target(&self, entry: &StoredEntry) -> Option<StoredEntry> {
        let commands: Vec<Command> = entry.batch.commands().map_while(Result::ok).collect();
        let first = |count| StoredEntry {
            batch: Batch::stamped(commands.split_at(count).0, entry.batch.stamp_ms()),
            ..entry.clone()
        };
        let fits = |count: &usize| {
            let mut state_machine = self.extract.log.clone();
            deliver(&mut state_machine, &first(*count)).is_ok()
                && !self.target.is_below(state_machine.store().revision())
        };
        let count = (1..commands.len()).collect::<Vec<_>>().partition_point(fits);
        let count = (count + usize::from(planted(Bug::StopOneCommandLate))).min(commands.len());
        (count > 0).then(|| first(count))
    }
}

impl Target {
    /// Returns whether this target is a revision below `revision`.
    fn is_below(self, revision: Revision) -> bool {
        matches!(self, Self::Revision(target) if target < revision)
    }
}

impl ReplayError {
    /// Converts `self` into an error that names the object that `download` was reading.
    /// `furthest_intact` describes the last state that was verified.
    fn into_error<B>(
        self,
        download: &ResponseDownload<'_, B>,
        furthest_intact: Option<Head>,
    ) -> ArchiveError {
        let error = match self {
            Self::Object(error) if is_unreachable(&error) => {
                return ArchiveError::Unreachable(error);
            }
            Self::Object(error) => error,
            Self::HashMismatch => {
                io::Error::other("it leads to another state than its learner had")
            }
            Self::Write(error) => return ArchiveError::Write(error),
        };
        ArchiveError::Broken(download.with_object_name(&error), furthest_intact.map(Box::new))
    }
}

/// Reads the entries in the next part of an increment. Returns `None` at the end of the increment.
pub(super) fn read_next_entries(increment: &mut impl Read) -> io::Result<Option<Vec<StoredEntry>>> {
    match next_part(increment)? {
        (END_PART, _) => Ok(None),
        (SLOTS_PART, mut payload) => {
            let next =
                || (!payload.is_empty()).then(|| next_entry(0, &mut payload).map_err(to_io_error));
            std::iter::from_fn(next).collect::<io::Result<_>>().map(Some)
        }
        _ => Err(to_io_error(BackupError::Foreign)),
    }
}

/// Returns the time of a slot, in milliseconds since 1970. It is the earlier of the leader's and
/// the learner's time, so that one clock that is ahead cannot move a write past the target.
fn time_of(entry: &StoredEntry) -> u64 {
    let stamp_ms = entry.batch.stamp_ms().filter(|_| !planted(Bug::DateByLearner));
    stamp_ms.map_or(entry.at_ms, |stamp_ms| stamp_ms.min(entry.at_ms))
}

/// Applies `entry` to `state_machine`. Fails unless the entry is for the next slot.
fn deliver(state_machine: &mut StateMachine, entry: &StoredEntry) -> io::Result<Entry> {
    if entry.slot != state_machine.slot().next() {
        let why =
            format!("an earlier object, with the slot {}, is missing", state_machine.slot().next());
        return Err(io::Error::other(why));
    }
    let delivered = state_machine.deliver(entry.slot, entry.ballot, entry.batch.clone());
    Ok(Entry { delivered: delivered.map_err(io::Error::other)?, at_ms: entry.at_ms })
}

/// Fails unless the replayed `state_machine` has the hash that the archive recorded in `head`.
fn verify_hash(state_machine: &StateMachine, head: &Head) -> Result<(), ReplayError> {
    let is_same = (state_machine.slot(), state_machine.hash()) == (head.tip.slot, head.tip.hash);
    if is_same { Ok(()) } else { Err(ReplayError::HashMismatch) }
}

fn write_values(values: &mut impl Write, entries: &[StoredEntry]) -> Result<(), ReplayError> {
    values.write_all(&values_part(entries)).map_err(ReplayError::Write)
}
