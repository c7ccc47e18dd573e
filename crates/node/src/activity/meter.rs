//! Measures one call: counts its operations, and logs it if it is slow.

use std::time::{Duration, Instant};

use bytes::Bytes;
use paxosd_core::kv::{
    Entry, Extras, KeyRange, Lookup, LookupContent, Named, Op, OpResult, RangeResult, Request, Txn,
    TxnResult,
};
use tracing::warn;

use super::open::Open;
use super::subject::{CallerId, LEASES, LIST, folder_of_range};
use super::table::Counts;
use super::tally::{one_write, tally};
use crate::Shared;
use crate::audit::{Origin, range_of};

/// A meter keeps this many bytes of a key. That is more than a folder or a log line needs.
const KEPT_KEY_BYTES_MAX: usize = 512;

/// What a call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The check of the caller's permissions, which may have to fetch the users.
    Permissions,
    /// The election of a leader.
    Leader,
    /// The leader, the acceptors' disks, and the learner that applies the write.
    Consensus,
    /// A learner, and the quorum with which it confirms a linearizable read.
    Read,
}

/// Measures one call of a caller. The call ends when this is dropped, so a call is also logged if
/// its caller gives up. The node's own work is not measured.
#[derive(Debug)]
pub struct Meter<'a> {
    shared: &'a Shared,
    call: Option<Call>,
}

#[derive(Debug)]
struct Call {
    caller: CallerId,
    route: &'static str,
    subject: Subject,
    /// What is counted in the folder of `subject` when the call ends: a read, and its result.
    pending: Counts,
    /// The branches of a transaction with conditions. One of them is counted when the call ends.
    branches: Option<Box<Branches>>,
    /// The current phase, and when it has begun. `None` if the call is not timed.
    phase: Option<(Phase, Instant)>,
    /// The time that the call has spent in each phase, in the order of [`Phase`].
    times: [Duration; 4],
}

/// What each branch of a transaction does, by folder.
#[derive(Debug)]
struct Branches {
    then: Vec<(String, Counts)>,
    or_else: Vec<(String, Counts)>,
    /// Whether the conditions have held. That is assumed if the call ends without a result.
    succeeded: bool,
}

/// What a call is about.
#[derive(Debug)]
enum Subject {
    /// These keys. For a transaction, they are those of its first operation.
    Keys(KeyRange),
    /// [`LIST`], [`LEASES`], or the top level for a call about the whole store.
    Area(&'static str),
}

impl<'a> Meter<'a> {
    /// Begins to measure the API call that this task serves.
    #[must_use]
    pub fn begin(shared: &'a Shared, phase: Phase) -> Self {
        Self::begin_for(shared, Origin::current(), phase)
    }

    /// Begins to measure a call of `origin`.
    #[must_use]
    pub fn begin_for(shared: &'a Shared, origin: Option<Origin>, phase: Phase) -> Self {
        let call = origin.map(|origin| Call {
            route: origin.route,
            caller: CallerId::of(origin),
            subject: Subject::Area(""),
            pending: Counts::default(),
            branches: None,
            phase: Some((phase, Instant::now())),
            times: [Duration::ZERO; 4],
        });
        Self { shared, call }
    }

    /// Ends the current phase, and begins `next`.
    pub fn enter(&mut self, next: Phase) {
        if let Some(call) = self.call.as_mut().filter(|call| call.phase.is_some()) {
            let now = Instant::now();
            call.end_phase(now);
            call.phase = Some((next, now));
        }
    }

    /// Never logs this call as slow, because it may wait for a new value on purpose.
    pub const fn stop_timing(&mut self) {
        if let Some(call) = &mut self.call {
            call.phase = None;
        }
    }

    /// Counts the call as one read of `keys`, or of the list if there are none.
    pub fn count_read(&mut self, keys: Option<&KeyRange>) {
        self.count_read_of(keys.map_or(Subject::Area(LIST), Subject::copy_of));
    }

    /// Records that the result of the read has `bytes` bytes.
    pub fn on_read_bytes(&mut self, bytes: u64) {
        if let Some(call) = &mut self.call {
            call.pending.read_bytes += bytes;
        }
    }

    /// Counts the response as an open stream, until the result is dropped.
    #[must_use]
    pub fn open_stream(&self) -> Option<Open> {
        let call = self.call.as_ref()?;
        Some(self.shared.activity.open_stream(&call.caller, call.subject.folder()))
    }

    /// Counts the appends of `values`, which are in their stored form.
    pub fn count_appends(&mut self, values: &[Bytes]) {
        let Some(call) = self.call.as_mut().filter(|_| !values.is_empty()) else { return };
        call.subject = Subject::of_values(values);
        let activity = &self.shared.activity;
        tally(&[], values, |folder, counts| activity.count(&call.caller, folder, counts));
    }

    /// Counts the operations of `change`, if it concerns keys or leases.
    pub(crate) fn count_change(&mut self, change: &Request, extras: Option<&Extras>) {
        if let Some(txn) = change.txn() {
            self.count_txn(txn, extras);
        } else if let Some(call) = &mut self.call
            && matches!(change, Request::Grant(_) | Request::Renew(_) | Request::Revoke(_))
        {
            call.subject = Subject::Area(LEASES);
            call.pending = one_write(0);
        }
    }

    /// Counts the reads of `lookup`, if it concerns keys or leases.
    pub(crate) fn count_lookup(&mut self, lookup: &Lookup) {
        match lookup {
            Lookup::Range(range) => self.count_read(Some(&range.keys)),
            Lookup::Txn(txn) | Lookup::LargeTxn(_, txn) => self.count_txn(txn, None),
            Lookup::Lease(_) | Lookup::Leases => self.count_read_of(Subject::Area(LEASES)),
            Lookup::Size | Lookup::Hash(_) | Lookup::Users(..) | Lookup::WithPass(..) => {}
        }
    }

    /// Records the size of a lookup's result.
    pub(crate) fn on_found(&mut self, found: &LookupContent) {
        if let LookupContent::Range(range) = found {
            self.on_range_read(range);
        } else if let LookupContent::Txn(txn) = found {
            self.on_txn_result(txn);
        }
    }

    /// Records which branch of a transaction has run, and the size of the ranges that it has read.
    pub(crate) fn on_txn_result(&mut self, result: &TxnResult) {
        if let Some(branches) = self.call.as_mut().and_then(|call| call.branches.as_mut()) {
            branches.succeeded = result.succeeded;
        }
        self.on_ranges_read(result);
    }

    fn on_ranges_read(&mut self, result: &TxnResult) {
        for answer in &result.answers {
            match answer {
                OpResult::Range(range) => self.on_range_read(range),
                OpResult::Txn(inner) => self.on_ranges_read(inner),
                OpResult::Put(_) | OpResult::Delete(_) => {}
            }
        }
    }

    /// Records the size of the keys and values in `result`.
    pub(crate) fn on_range_read(&mut self, result: &RangeResult) {
        let bytes_of = |entry: &Entry| entry.key().as_bytes().len() + entry.value().len();
        let bytes: usize = result.entries.iter().map(bytes_of).sum();
        self.on_read_bytes(bytes.try_into().unwrap_or_default());
    }

    /// Counts the operations of `txn` at once if it has no conditions, and otherwise when the call
    /// ends.
    fn count_txn(&mut self, txn: &Txn, extras: Option<&Extras>) {
        let Some(call) = &mut self.call else { return };
        let values = |succeeded| extras.map_or(&[][..], |extras| extras.values(succeeded));
        call.subject = Subject::of_txn(txn).unwrap_or_else(|| Subject::of_values(values(true)));
        if txn.compares.is_empty() && extras.is_none_or(|extras| extras.last_index.is_none()) {
            let activity = &self.shared.activity;
            let count = |folder: &str, counts| activity.count(&call.caller, folder, counts);
            return tally(&txn.then, values(true), count);
        }
        let branch = |operations, succeeded| {
            let mut folders = Vec::new();
            let keep = |folder: &str, counts| folders.push((folder.to_owned(), counts));
            tally(operations, values(succeeded), keep);
            folders
        };
        let then = branch(&txn.then, true);
        let or_else = branch(&txn.or_else, false);
        call.branches = Some(Box::new(Branches { then, or_else, succeeded: true }));
    }

    fn count_read_of(&mut self, subject: Subject) {
        if let Some(call) = &mut self.call {
            call.subject = subject;
            call.pending.reads = 1;
        }
    }
}

impl Drop for Meter<'_> {
    fn drop(&mut self) {
        let Some(call) = &mut self.call else { return };
        let activity = &self.shared.activity;
        if let Some(branches) = call.branches.take() {
            let folders = if branches.succeeded { branches.then } else { branches.or_else };
            // A transaction that has only compared keys counts as one read.
            call.pending.reads += u64::from(folders.is_empty());
            for (folder, counts) in folders {
                activity.count(&call.caller, &folder, counts);
            }
        }
        if call.pending != Counts::default() {
            activity.count(&call.caller, call.subject.folder(), call.pending);
        }
        call.end_phase(Instant::now());
        let took: Duration = call.times.iter().sum();
        // No threshold is lower, so most calls need not read the configuration.
        if took < Duration::from_millis(1) {
            return;
        }
        let threshold = Duration::from_millis(self.shared.config().slow_calls.threshold_ms);
        let is_slow = !threshold.is_zero() && took > threshold;
        if is_slow && activity.slow_calls.lock().count_and_should_log() {
            call.log_as_slow(took);
        }
    }
}

impl Call {
    fn end_phase(&mut self, now: Instant) {
        let Some((phase, began_at)) = self.phase.take() else { return };
        let [permissions, leader, consensus, read] = &mut self.times;
        let time = match phase {
            Phase::Permissions => permissions,
            Phase::Leader => leader,
            Phase::Consensus => consensus,
            Phase::Read => read,
        };
        *time += now.duration_since(began_at);
    }

    #[cold]
    fn log_as_slow(&self, took: Duration) {
        let ms = |time: Duration| u64::try_from(time.as_millis()).ok().filter(|ms| *ms > 0);
        let [permissions_ms, leader_wait_ms, consensus_ms, read_ms] = self.times.map(ms);
        let keys =
            if let Subject::Keys(keys) = &self.subject { Some(range_of(keys)) } else { None };
        warn!(
            caller = self.caller.name(),
            call = self.route,
            keys,
            took_ms = ms(took),
            permissions_ms,
            leader_wait_ms,
            consensus_ms,
            read_ms,
            "slow call"
        );
    }
}

impl Subject {
    /// Copies `keys`, so that the meter does not keep the buffer of the request alive.
    fn copy_of(keys: &KeyRange) -> Self {
        Self::Keys(match keys {
            KeyRange::One(key) => KeyRange::One(copy_of_key(key)),
            KeyRange::From(first) => KeyRange::From(copy_of_key(first)),
            KeyRange::Between(first, end) => {
                KeyRange::Between(copy_of_key(first), copy_of_key(end))
            }
        })
    }

    /// Returns `None` if `txn` names no key.
    fn of_txn(txn: &Txn) -> Option<Self> {
        match txn.then.first().or(txn.or_else.first()) {
            Some(Op::Range(range)) => Some(Self::copy_of(&range.keys)),
            Some(Op::Put(put)) => Some(Self::Keys(KeyRange::One(copy_of_key(&put.key)))),
            Some(Op::Delete(delete)) => Some(Self::copy_of(&delete.keys)),
            Some(Op::Txn(inner)) => Self::of_txn(inner),
            None => txn.compares.first().map(|compare| Self::copy_of(&compare.keys)),
        }
    }

    /// Returns the name of the first of `values` if it is an event, and otherwise the list.
    fn of_values(values: &[Bytes]) -> Self {
        let named = values.first().and_then(|value| Named::split(value));
        named.map_or(Self::Area(LIST), |(name, _)| Self::Keys(KeyRange::One(copy_of_key(name))))
    }

    fn folder(&self) -> &str {
        match self {
            Self::Keys(keys) => folder_of_range(keys),
            Self::Area(area) => area,
        }
    }
}

fn copy_of_key(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(key.get(..KEPT_KEY_BYTES_MAX).unwrap_or(key))
}
