//! Serves reads of the list: plans where the values are, and writes the response in pieces.
//!
//! [`tail`] holds the newest values in memory, and *marks* give the positions of older ones on
//! disk. [`text`] formats the values, and [`pieces`] bounds the memory of responses that are read
//! slowly. Short replies to gateways are sent over links ([`pages`]), and all others over HTTP.
//! [`forwards`] and [`backwards`] select events by their names, and [`omitted`] makes up for the
//! values that a page leaves out.

mod backwards;
mod entries;
mod forwards;
mod newest;
mod omitted;
mod pages;
mod pieces;
mod search;
mod tail;
mod text;
mod visit;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use paxosd_core::kv::Named;
use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::log_file::{LogReader as _, Mark, Search, StoredEntry, ValueAt};
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::types::Index;

pub use self::backwards::EarlierEvents;
use self::newest::NewestValuesSearch;
pub use self::newest::Wanted;
pub(super) use self::pages::PendingReadReplies;
use self::pieces::PiecePermit;
pub use self::pieces::{Caller, PieceBudget};
pub(super) use self::tail::Tail;
#[cfg(test)]
pub(super) use self::tail::tests::entry_of;
pub use self::text::{KeyField, Origin, PageEnd, Selection, Text};
pub(super) use self::visit::EntryVisitor;
use super::{Call, LearnerHandle};
use crate::inbox::Input;

/// The maximum size of a short response, which is produced at once and may be sent over a link
/// between nodes. A longer response needs memory from the [`PieceBudget`]. It is sent over HTTP,
/// because on a link it would delay the protocol's messages.
pub(super) const SHORT_RESPONSE_BYTES_MAX: usize = 16 << 10;

/// The range of values that a read returns, and where they are stored.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Whether the read includes every write that was confirmed before it.
    pub linearizable: bool,
    /// The first index to return. If there are no values to return, this may be beyond the last
    /// delivered index.
    pub from: Index,
    /// The index after the last one to return.
    pub until: Index,
    /// The highest index delivered.
    pub delivered: Index,
    /// The indices from the oldest value that the learner has, through its newest value.
    pub stored: Range<Index>,
    /// How far the read can go beyond `until`: to the end of the list, or to the next gap.
    pub until_max: Index,
    /// The gaps that the read passes.
    pub passed_gaps: Gaps,
    /// Where the first values of the range are stored.
    pub place: ValueSource,
}

/// Where the first values of a response are stored.
#[derive(Debug, Clone)]
pub enum ValueSource {
    /// The values are in these entries in memory. Holding the entries keeps their memory in use, so
    /// use them at once.
    Memory(Vec<Arc<StoredEntry>>),
    /// The values are on disk, from this position in the log up to but excluding this index.
    Disk(Mark, Index),
    /// The values were deleted. The field is the next index that is still stored.
    Deleted(Index),
}

/// Why a response cannot continue.
#[derive(Debug)]
pub enum Missing {
    /// The next value was deleted.
    Deleted {
        /// The index of the deleted value.
        from: Index,
        /// The next index that is still stored.
        oldest: Index,
    },
    /// The log cannot be read back as it was written.
    Unreadable(JournalError),
}

impl Plan {
    /// Returns all values of this read, if they are all in memory and small enough for a short
    /// response in the format of `text`. They are in their stored form.
    #[must_use]
    pub fn short(&self, text: &Text) -> Option<Vec<ValueAt>> {
        let (ValueSource::Memory(entries), false) = (&self.place, text.has_filter()) else {
            return None;
        };
        let mut values = Vec::new();
        let mut bytes = 0;
        for value in entries.iter().flat_map(|entry| entry.stored_in(self.from, self.until)) {
            bytes += text.estimated_text_bytes(value.value.len());
            if bytes > SHORT_RESPONSE_BYTES_MAX {
                return None;
            }
            values.push(value);
        }
        let count = u64::try_from(values.len()).unwrap_or(u64::MAX);
        (count == self.until.beyond(self.from)).then_some(values)
    }
}

impl LearnerHandle {
    /// Returns the next chunk of the response `text`, or `None` if the node is stopping. The values
    /// of `text` must already be delivered. Waits until `caller` has consumed the previous chunk,
    /// and until there is memory for this one.
    ///
    /// # Errors
    /// When the next value was deleted, or the log cannot be read.
    pub async fn piece(&self, caller: &Caller, text: &mut Text) -> Option<Result<Bytes, Missing>> {
        if text.has_filter() {
            return Box::pin(self.piece_of_events(caller, text)).await;
        }
        loop {
            if let Some(piece) = self.try_piece(caller, text).await? {
                return Some(piece);
            }
        }
    }

    /// One attempt of [`piece`](Self::piece). Returns `Some(None)` if the caller must try again:
    /// the values were moved after they were located, or the response leaves all of them out.
    async fn try_piece(
        &self,
        caller: &Caller,
        text: &mut Text,
    ) -> Option<Option<Result<Bytes, Missing>>> {
        let (from, until) = text.rest();
        let find = |reply| Call::Find(from, until, reply);
        let share = caller.wait_for_previous_piece().await;
        let plan = self.ask(find).await?;
        let mut piece = Vec::new();
        let share = if let Some(values) = plan.short(text) {
            text.write(&values, &mut piece, usize::MAX);
            share
        } else {
            // The plan pins values in memory, so drop it before waiting for memory.
            drop(plan);
            let share = caller.reserve_piece_memory(share).await;
            match self.ask(find).await?.place {
                ValueSource::Memory(entries) => {
                    entries.iter().all(|entry| text.write_entry(entry, &mut piece, share.bytes()));
                    share
                }
                ValueSource::Deleted(oldest) => {
                    return Some(Some(Err(Missing::Deleted { from, oldest })));
                }
                ValueSource::Disk(mark, until) => {
                    return self.piece_from_disk(share, text, mark, until).await;
                }
            }
        };
        if piece.is_empty() {
            // Without progress, the caller would loop forever. End the response instead.
            return (text.rest().0 != from).then_some(None);
        }
        Some(Some(Ok(share.attach_to_piece(piece))))
    }

    /// Like [`try_piece`](Self::try_piece), for values that are on disk from the position `mark` up
    /// to the index `until`.
    async fn piece_from_disk(
        &self,
        share: PiecePermit,
        text: &mut Text,
        mark: Mark,
        until: Index,
    ) -> Option<Option<Result<Bytes, Missing>>> {
        let mut rest = text.clone();
        let read = self.read_log_blocking(mark, move |learner| {
            let mut piece = Vec::new();
            learner.scan_values(mark, rest.rest().0, |entry| {
                rest.write_entry(&entry, &mut piece, share.bytes()) && rest.rest().0 < until
            })?;
            Ok((share.attach_to_piece(piece), rest))
        });
        Some(match read.await? {
            Ok(None) => None,
            Ok(Some((piece, rest))) if piece.is_empty() && rest.rest() == text.rest() => {
                Some(Err(Missing::Unreadable(missing_values_error(mark))))
            }
            Ok(Some((piece, rest))) => {
                *text = rest;
                (!piece.is_empty()).then_some(Ok(piece))
            }
            Err(error) => Some(Err(Missing::Unreadable(error))),
        })
    }

    /// Runs `read` on a thread that may block. Returns `Some(Ok(None))` if it failed because the
    /// log was deleted at `mark`, and `None` if the node is stopping.
    async fn read_log_blocking<T: Send + 'static>(
        &self,
        mark: Mark,
        read: impl FnOnce(&Self) -> Result<T, JournalError> + Send + 'static,
    ) -> Option<Result<Option<T>, JournalError>> {
        Some(match self.run_blocking_read(read).await? {
            Err(_) if self.is_deleted(mark) => Ok(None),
            read => read.map(Some),
        })
    }

    /// Runs `read` on a thread that may block, once it is its turn to read the disk. Returns `None`
    /// if the node is stopping.
    async fn run_blocking_read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.reading.clone().acquire_owned().await.ok()?;
        let learner = self.clone();
        let read = tokio::task::spawn_blocking(move || {
            // Hold the permit until the read ends, even if the caller has disconnected.
            let _permit = permit;
            read(&learner)
        });
        read.await.ok()
    }

    /// Whether the log was deleted at `mark`, so that it cannot be read there.
    pub(super) fn is_deleted(&self, mark: Mark) -> bool {
        self.progress.is_deleted(mark)
    }

    /// Calls `visit` for each log entry from the position `mark` on, until `visit` returns `false`.
    /// Entries before the value at `wanted` may be left out. Tells the learner the positions seen
    /// on the way, so that later scans can start there. Blocks.
    fn scan_values(
        &self,
        mark: Mark,
        wanted: Index,
        visit: impl FnMut(StoredEntry) -> bool,
    ) -> Result<(), JournalError> {
        self.report_passed_marks(self.reader.scan_for_index(mark, wanted, visit)?);
        Ok(())
    }

    /// Sends the log positions that a scan has seen to the learner's task, so that the next scan
    /// can begin closer to its target.
    fn report_passed_marks(&self, passed: Vec<Mark>) {
        if passed.len() > 1 && self.inbox.try_send(Input::Call(Call::Passed(passed))).is_err() {
            tracing::debug!("the learner's inbox is full; the marks of a scan are dropped");
        }
    }

    /// Returns the index at which the newest `count` values begin, up to and including `last`.
    #[must_use]
    pub fn start_of_last(&self, count: u64, last: Index) -> Index {
        self.gaps.borrow().start_of_last(count, last.next())
    }

    /// Returns the newest values that match `wanted`, oldest first, or `None` if the node is
    /// stopping.
    ///
    /// # Errors
    /// When the log cannot be read back as it was written.
    pub async fn newest(&self, wanted: Wanted) -> Option<Result<Vec<ValueAt>, JournalError>> {
        Some(self.newest_with_names(wanted).await?.map(without_names))
    }

    /// Like [`newest`](Self::newest), but the values are in their stored form, which includes their
    /// names.
    pub async fn newest_with_names(
        &self,
        wanted: Wanted,
    ) -> Option<Result<Vec<ValueAt>, JournalError>> {
        loop {
            // Retry if values were deleted, or moved from the log to a file of old values, during
            // the attempt.
            if let Some(values) = self.try_newest(wanted).await?.transpose() {
                return Some(values);
            }
        }
    }

    /// One attempt of [`newest`](Self::newest). Returns `Some(Ok(None))` if the log was deleted at
    /// a position that it had to read.
    async fn try_newest(
        &self,
        wanted: Wanted,
    ) -> Option<Result<Option<Vec<ValueAt>>, JournalError>> {
        let wanted = Wanted { from: wanted.from.max(*self.oldest.borrow()), ..wanted };
        let search = self.ask(|reply| Call::Search(wanted.from, reply)).await?;
        let mut newest = NewestValuesSearch::new(wanted);
        let disk_end = search.disk_end();
        let mut end = disk_end;
        for entry in search.tail.iter().rev() {
            if newest.has_reached_limit {
                break;
            }
            newest.add_older_section(|section| section.add_matching_values(entry));
        }
        // Skip the disk if the entries in memory begin at or before the first wanted index, because
        // no earlier slot has a wanted value. Besides, the slots just before those entries may not
        // be on disk yet.
        newest.has_reached_limit |=
            search.tail.first().is_some_and(|entry| entry.first_index <= wanted.from);
        let Search { marks, tail, .. } = search;
        drop(tail);
        for mark in marks.into_iter().rev().filter(|mark| mark.slot < disk_end) {
            if newest.has_reached_limit {
                break;
            }
            let read = self.read_log_blocking(mark, move |learner| {
                newest.add_older_section(|section| {
                    learner.reader.scan_before(mark, end, |entry| {
                        section.add_matching_values(&entry);
                        true
                    })
                })?;
                Ok(newest)
            });
            newest = match read.await? {
                Ok(Some(newest)) => newest,
                other => return Some(other.map(|_| None)),
            };
            end = mark.slot;
        }
        Some(Ok(Some(newest.values.into())))
    }
}

/// Replaces each value in its stored form by its JSON.
pub(crate) fn without_names(mut values: Vec<ValueAt>) -> Vec<ValueAt> {
    for stored in &mut values {
        stored.value = Named::json_of(std::mem::take(&mut stored.value));
    }
    values
}

/// Returns the error for a log in which the values that should follow `mark` are missing.
fn missing_values_error(Mark { position, index, .. }: Mark) -> JournalError {
    let reason = format!("values after index {index} are missing");
    JournalError::Damaged { segment: position.generation, offset: position.offset, reason }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::learner::Inquiry;
    use paxosd_core::paxos::log_file::{LogFile, Marks};
    use paxosd_core::paxos::state_machine::Outcome;
    use paxosd_core::reads::Filter;
    use paxosd_core::types::{CommandId, NodeId, Role, Sequence, SessionId, Slot};
    use paxosd_storage::{Directory, Identity, Reader, scan};
    use tempfile::TempDir;
    use tokio::sync::{Semaphore, mpsc, watch};

    use super::*;
    use crate::learner::{CONCURRENT_LOG_READS_MAX, NameIndex};

    /// A log on disk.
    struct TestLog {
        reader: Reader,
        marks: Vec<Mark>,
        dir: TempDir,
    }

    /// A log of one value in each slot, with three slots in each batch.
    fn write_log(values: &[Bytes]) -> TestLog {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::new(7).unwrap();
        let identity = Identity { cluster: "demo".to_owned(), node, role: Role::Learner };
        let directory = Directory::open(dir.path(), &identity).unwrap();
        let segments = directory.segments(1 << 20).unwrap();
        let reader = segments.reader();
        let (mut store, _) = LogFile::open(directory.storage_id(), segments, None).unwrap();
        let mut marks = Vec::new();
        let entries: Vec<_> =
            (1_u64..).zip(values).map(|(number, value)| entry_of(number, value.clone())).collect();
        for batch in entries.chunks(3) {
            let (next, more) = store.append(batch).unwrap();
            marks.extend(more);
            store = next;
        }
        TestLog { reader, marks, dir }
    }

    /// A learner that has delivered `values` and holds the last `in_memory` of them in memory.
    fn learner(values: &[Bytes], in_memory: usize) -> (LearnerHandle, TestLog) {
        let log = write_log(values);
        let count = u64::try_from(values.len()).unwrap();
        let mut tail = Tail::after(Index::new(count));
        for (number, value) in (1_u64..).zip(values).skip(values.len() - in_memory) {
            tail.push(&entry_of(number, value.clone()));
        }
        let mut marks = Marks::default();
        for &mark in &log.marks {
            marks.add(mark);
        }
        let (inbox, mut calls) = mpsc::channel(8);
        tokio::spawn(async move {
            while let Some(Input::Call(call)) = calls.recv().await {
                if let Call::Find(from, until, reply) = call {
                    reply.send(tail.find(marks.all(), from, until)).unwrap();
                } else if let Call::Search(from, reply) = call {
                    let tail = tail.from(from).cloned().collect();
                    let marks = marks.from(from).to_vec();
                    reply.send(Search { marks, durable: Slot::new(count), tail }).unwrap();
                }
            }
        });
        let learner = LearnerHandle {
            inbox,
            delivered: watch::channel(Index::new(count)).1,
            oldest: watch::channel(Index::FIRST).1,
            gaps: watch::Sender::default().subscribe(),
            deleted: watch::channel(Slot::ZERO).1,
            reader: log.reader.clone(),
            keys: watch::Sender::new(None),
            fault: watch::channel(None).1,
            room: PieceBudget::default(),
            caught_up: watch::channel(true).1,
            stranded: watch::channel(false).1,
            demands_users: watch::channel(false).1,
            loading: watch::channel(false).1,
            progress: Arc::default(),
            log_search_permit: Arc::new(Semaphore::new(1)),
            reading: Arc::new(Semaphore::new(CONCURRENT_LOG_READS_MAX)),
            watches: Arc::new(Semaphore::new(1)),
            page_counts: Arc::default(),
            names: Arc::new(NameIndex::new(log.dir.path())),
            backups: Arc::new(Semaphore::new(1)),
        };
        (learner, log)
    }

    /// Fifty values of 100 kB.
    fn long_values() -> Vec<Bytes> {
        (0..50).map(|number| format!("\"{number}{}\"", "x".repeat(100_000)).into()).collect()
    }

    #[tokio::test]
    async fn a_long_response_is_read_in_pieces() {
        let values = long_values();
        let (learner, _log) = learner(&values, 20);
        let plan = learner.ask(|reply| Call::Find(Index::FIRST, Index::new(51), reply));
        let mut text = Text::page(&plan.await.unwrap(), None, Filter::All);
        let caller = learner.room.caller();
        let mut all = Vec::new();
        let mut pieces = 0;
        while !text.is_whole() {
            let piece = learner.piece(&caller, &mut text).await.unwrap().unwrap();
            assert!(piece.len() < 1_100_000, "{} bytes at once", piece.len());
            all.extend_from_slice(&piece);
            pieces += 1;
        }
        assert!(pieces >= 5);
        let page: serde_json::Value = serde_json::from_slice(&all).unwrap();
        let read = page["values"].as_array().unwrap().iter().map(ToString::to_string);
        assert!(read.eq(values.iter().map(|value| String::from_utf8_lossy(value))));
        assert_eq!(page["next_index"], 51);
    }

    #[tokio::test]
    async fn the_newest_values_are_found_in_memory_and_on_disk() {
        let (learner, _log) = learner(&long_values(), 5);
        for (bytes_max, count) in [(250_000, 2), (1_250_000, 12), (99_000_000, 50)] {
            let from = Index::FIRST;
            let wanted = Wanted { from, origin: None, count_max: 100, bytes_max };
            let newest = learner.newest(wanted).await.unwrap().unwrap();
            let indices = newest.iter().map(|value| value.index.get());
            assert!(indices.eq(51 - count..=50), "{bytes_max}: {} values", newest.len());
        }
    }

    #[tokio::test]
    async fn a_missing_write_is_unknown_as_soon_as_the_log_writer_deletes_slots() {
        let (learner, _log) = learner(&vec![Bytes::from_static(b"0"); 6], 1);
        let Inquiry::NeedsSearch(undecided) = Inquiry::of((Outcome::Forgotten, None)) else {
            panic!("a forgotten command needs a search")
        };
        let outcome = async |sequence| {
            let session = SessionId(uuid::Uuid::nil());
            let id = CommandId { session, sequence: Sequence(sequence) };
            learner.decide(id, undecided).await.unwrap().unwrap().outcome
        };
        let index = Index::new(2);
        assert_eq!(outcome(2).await, Outcome::Applied { first: index, last: index });
        assert_eq!(outcome(9).await, Outcome::NotApplied);

        learner.progress.update(|log| log.start.cut.slot = Slot::FIRST);

        assert_eq!(outcome(9).await, Outcome::Unknown);
    }

    #[test]
    fn a_scan_for_an_index_leaves_out_earlier_entries_of_its_batch() {
        let TestLog { reader, marks, dir: _dir } = write_log(&vec![Bytes::from_static(b"0"); 12]);
        let mut seen = Vec::new();
        let scanned = reader.scan_for_index(marks[0], Index::new(5), |entry| {
            seen.push(entry.first_index.get());
            entry.slot < Slot::new(7)
        });
        assert_eq!(scanned.unwrap(), marks[..3]);
        // Only the next batch shows that the last entry of a batch ends before the index.
        assert_eq!(seen, [3, 5, 6, 7]);
    }

    #[test]
    fn a_scan_returns_the_marks_that_it_passed() {
        let TestLog { reader, marks, dir: _dir } = write_log(&vec![Bytes::from_static(b"0"); 12]);
        let mut seen = Vec::new();
        let passed = scan(&reader, marks[0], |entry| {
            seen.push(entry.slot.get());
            entry.slot < Slot::new(8)
        });
        assert_eq!(passed.unwrap(), marks[..3]);
        assert_eq!(seen, (1..=8).collect::<Vec<_>>());
        let passed = scan(&reader, marks[2], |entry| entry.slot < Slot::new(10));
        assert_eq!(passed.unwrap(), marks[2..]);
    }
}
