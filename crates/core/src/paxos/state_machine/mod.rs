//! The log: turns chosen batches into values with indices, and applies each command only once.
//!
//! It depends only on the chosen batches in slot order. So every learner gets the same indices,
//! outcomes and hash, also after a restart.
//!
//! `sessions`, `idempotency` and `receipts` remember what was applied. `list` counts and hashes the
//! values. Beside the list stands the [`Store`] of the keys, and `extras` changes both at once.
//! [`StateMachine::deliver`] is the one entrance to all of them.

mod extras;
mod gaps;
mod idempotency;
mod jump;
mod list;
mod outcome;
mod receipts;
mod sessions;
mod term;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::codec::record::{file_record_bytes, take_file_record};
use crate::types::xxh3::{Hash128, xxh3_128};
use crate::types::{
    Ballot, Batch, Bug, Command, CommandId, Epoch, FileRecord, FormatVersion, IdempotencyKey,
    Index, LogLimits, NodeId, Operation, Pass, Revision, Slot, planted,
};

pub(super) use self::extras::THEN_SKIPPED;
pub use self::gaps::{Gap, Gaps};
use self::idempotency::IdempotencyKeys;
pub(super) use self::idempotency::KeyUse;
pub use self::jump::Jump;
use self::list::List;
pub use self::list::ListCheck;
pub use self::outcome::Outcome;
use self::receipts::Receipts;
use self::sessions::Sessions;
pub(super) use self::sessions::{Session, Touch};
#[doc(hidden)]
pub use self::term::Term;

use super::codec::command::DecodeError;
use super::codec::snapshot::{self, LogBytes, Snapshot, StoreBytes};
use crate::kv::{Answer, Changes, Limits, REVISIONS_SKIPPED, Refusal, Request, Store};

/// The outcome of one delivered command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The command's id.
    pub id: CommandId,
    /// The node that receives the outcome.
    pub origin: NodeId,
    /// The outcome.
    pub outcome: Outcome,
    /// The answer of the keys, if it was a request to them that was applied.
    pub answer: Option<Box<Answer>>,
}

impl Delivery {
    fn has_run_else(&self) -> bool {
        matches!(self.answer.as_deref(), Some(Answer::WithReceipt(it, _)) if !it.succeeded)
            && !planted(Bug::StoreWrongBranch)
    }
}

/// The result of one delivered slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// The delivered slot.
    pub slot: Slot,
    /// The ballot at which it was chosen.
    pub ballot: Ballot,
    /// The index of the slot's first value. If the slot has no value, the next free index.
    pub first_index: Index,
    /// The highest index after this slot.
    pub last_index: Index,
    /// The positions of the commands in the batch that added no value. With its highest bit set, a
    /// position stands for a transaction that added the values of its second branch.
    pub skipped: Vec<u32>,
    /// The chosen batch.
    pub batch: Batch,
    /// The outcomes of its commands.
    pub deliveries: Vec<Delivery>,
    /// The format version in force after it.
    pub format: FormatVersion,
    /// The epoch that begins after it, if it is a seal.
    pub begins: Option<Box<Epoch>>,
    /// The revisions of the keys that it has written, for the hub of the watches.
    pub changes: Vec<Changes>,
}

impl Delivered {
    /// The indices that it leaves without a value.
    #[must_use]
    pub fn gap(&self) -> Option<Gap> {
        // Only a command that skips indices moves the list without an outcome.
        let is_control = self.deliveries.is_empty() && !self.skipped.is_empty();
        let (from, until) = (self.first_index, self.last_index.next());
        (is_control && from < until).then_some(Gap { from, until })
    }
}

/// A chosen batch needs a newer program. This one must stop: it cannot know the indices after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableSlot {
    /// It contains an unknown operation.
    #[error("slot {slot} contains operation {operation}, which {NEWER}")]
    Operation {
        /// The slot.
        slot: Slot,
        /// The number of the operation.
        operation: u8,
    },
    /// It puts a format version in force that this program does not know.
    #[error("slot {slot} begins format version {version}, which {NEWER}")]
    Format {
        /// The slot.
        slot: Slot,
        /// The version.
        version: FormatVersion,
    },
}

const NEWER: &str = "this version of paxosd cannot read: run the version of the other nodes";

/// The state after all delivered slots, without the values. These are on disk.
///
/// [`StateMachine::deliver`] is the only way to change it. Sessions and idempotency keys decide
/// whether a command is applied. Then the list of values applies it, or the store of the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachine {
    limits: LogLimits,
    slot: Slot,
    sessions: Sessions,
    idempotency: IdempotencyKeys,
    receipts: Receipts,
    list: List,
    /// How many values of the list were appended by transactions.
    txn_values: u64,
    store: Store,
    /// A hash over all changes of the keys; 0 if there was none.
    keys_hash: u128,
    /// How many requests to the keys were applied or refused.
    requests: u64,
    /// The time that the last [`Jump`] has counted, in milliseconds since 1970, or else 0.
    pub(crate) jumped_ms: u64,
    format: FormatVersion,
    /// The last record of the configuration file.
    file: Option<FileRecord>,
    term: Term,
}

impl StateMachine {
    /// A log without any delivered slot.
    #[must_use]
    pub fn new(limits: LogLimits) -> Self {
        Self {
            limits,
            slot: Slot::ZERO,
            sessions: Sessions::default(),
            idempotency: IdempotencyKeys::default(),
            receipts: Receipts::default(),
            list: List::default(),
            txn_values: 0,
            store: Store::default(),
            keys_hash: 0,
            requests: 0,
            jumped_ms: 0,
            format: FormatVersion::FIRST,
            file: None,
            term: Term::FIRST,
        }
    }

    /// A log whose first slot has brought the keys of another store. That slot is in no learner's
    /// files, so the other learners get a snapshot.
    #[must_use]
    pub(crate) fn with_keys(limits: LogLimits, store: Store) -> Self {
        let keys_hash = store.digest();
        let format = if store.users().is_used() {
            FormatVersion::USERS
        } else if store.has_own_id() {
            FormatVersion::OWN_IDS
        } else {
            FormatVersion::JUMPS
        };
        Self { slot: Slot::FIRST, store, keys_hash, format, ..Self::new(limits) }
    }

    /// The last delivered slot.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// The highest delivered index.
    #[must_use]
    pub fn index(&self) -> Index {
        self.list.index
    }

    /// How many values were delivered.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.list.gaps.values_through(self.list.index)
    }

    /// The keys.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Whether any request to the keys was delivered.
    #[must_use]
    pub const fn has_requests(&self) -> bool {
        self.requests > 0
    }

    /// A copy whose store [only renews leases](Store::for_renewals). Its sessions admit the same
    /// commands as these, because no outcome of the keys decides that.
    pub(super) fn for_renewals(&self) -> Self {
        Self {
            sessions: self.sessions.clone(),
            idempotency: self.idempotency.clone(),
            receipts: Receipts::default(),
            list: self.list.clone(),
            store: self.store.for_renewals(),
            ..*self
        }
    }

    /// Takes the keys out. The state is of no use afterwards.
    pub(super) fn take_store(&mut self) -> Store {
        std::mem::take(&mut self.store)
    }

    /// Frees the memory of compacted versions of the keys. The state stays the same.
    pub fn free(&mut self, steps: u64) {
        self.store.free(steps);
    }

    /// A number that rises with each value and with each request to the keys. At the same position,
    /// all learners have the same state.
    #[must_use]
    pub fn position(&self) -> Index {
        self.list.index.plus(self.requests)
    }

    /// The indices below [`StateMachine::index`] that have no value.
    #[must_use]
    pub fn gaps(&self) -> &Gaps {
        &self.list.gaps
    }

    /// A hash over everything delivered: the list and the keys. It contains no ballots or times,
    /// because these differ between learners. Two logs have the same one after the same slot.
    #[must_use]
    pub fn hash(&self) -> u128 {
        if self.keys_hash == 0 {
            return self.list.hash;
        }
        let mut hash = Hash128::default();
        hash.update(&self.list.hash.to_le_bytes());
        hash.update(&self.keys_hash.to_le_bytes());
        hash.digest()
    }

    /// A hash over index, command id and value of everything in the list. Two logs at the same
    /// [`StateMachine::index`] have the same one.
    #[must_use]
    pub fn list_hash(&self) -> u128 {
        self.list.hash
    }

    /// A hash over all changes of the keys and users. Two logs that have applied the same changes
    /// have the same one.
    #[must_use]
    pub fn keys_hash(&self) -> u128 {
        self.keys_hash
    }

    /// The format version in force.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        self.format
    }

    /// The last record of the configuration file.
    #[must_use]
    pub const fn file(&self) -> Option<FileRecord> {
        self.file
    }

    /// Delivers the batch that was chosen for the next slot.
    ///
    /// # Errors
    /// When it needs a newer program. The log is of no use then.
    ///
    /// # Panics
    /// When `slot` is not the next one. Only a bug can cause such a gap.
    pub fn deliver(
        &mut self,
        slot: Slot,
        ballot: Ballot,
        batch: Batch,
    ) -> Result<Delivered, UnreadableSlot> {
        assert!(slot == self.slot.next(), "slots are delivered in order, without a gap");
        let first_index = self.index().next();
        let mut skipped = Vec::new();
        let mut deliveries = Vec::new();
        let mut begins = None;
        let mut changes = Vec::new();
        for (position, command) in (0_u32..).zip(batch.commands()) {
            let command = match command {
                Ok(command) => command,
                Err(DecodeError::Operation(operation)) => {
                    return Err(UnreadableSlot::Operation { slot, operation });
                }
                // Every learner reads the same bytes, so all stop at the same invalid command.
                Err(_) => break,
            };
            let (pass, operation) = command.operation.split();
            let command = Command { operation, ..command };
            if let Operation::RaiseFormat { version } = command.operation {
                if version > FormatVersion::NEWEST {
                    return Err(UnreadableSlot::Format { slot, version });
                }
                // A new leader may have heard of an older format from a learner that lags.
                let is_needless = self.format.min(version) >= FormatVersion::TERMS;
                self.raise_format(version);
                if Term::is_begun_by(&command) || is_needless && command.id.session.is_by_hand() {
                    self.begin_term(slot, &command);
                }
                skipped.push(position);
                continue;
            }
            self.record_file(&command.operation);
            if let Operation::RecordFile { .. } = command.operation {
                skipped.push(position);
                continue;
            }
            if let Operation::Seal { epoch } = command.operation {
                begins = Some(Box::new(epoch));
                skipped.push(position);
                continue;
            }
            if let Operation::Skip { to } = command.operation {
                self.list.skip_to(to);
                skipped.push(position);
                continue;
            }
            let before = self.index();
            if let Operation::Keys { request } = &command.operation {
                let delivery = self.request(&command, pass, request, &mut changes);
                if self.index() == before {
                    skipped.push(position);
                } else if delivery.as_ref().is_some_and(Delivery::has_run_else) {
                    skipped.push(position | THEN_SKIPPED);
                }
                deliveries.extend(delivery);
                continue;
            }
            let outcome = self.apply(slot, &command, pass);
            if self.index() == before {
                skipped.push(position);
            }
            let (id, origin) = (command.id, command.origin);
            deliveries.push(Delivery { id, origin, outcome, answer: None });
        }
        self.slot = slot;
        self.evict();
        let last_index = self.index();
        let format = self.format;
        Ok(Delivered {
            slot,
            ballot,
            first_index,
            last_index,
            skipped,
            batch,
            deliveries,
            format,
            begins,
            changes,
        })
    }

    /// Looks up a command by the id that its caller knows. The gateway may have sent the command in
    /// any of its sessions since it started.
    ///
    /// Returns `Pending` if the command was not delivered and its session is open, `Forgotten` if
    /// its gateway has received the outcome, and `Unknown` if the session was never opened or is
    /// forgotten.
    #[must_use]
    pub fn look_up(&self, command: CommandId) -> Outcome {
        self.sessions.look_up(command)
    }

    /// Returns an id if the gateway of a pending command has restarted, so that nobody will send
    /// the command again. A cancellation with this id settles its outcome.
    #[must_use]
    pub fn orphan(&self, command: CommandId) -> Option<CommandId> {
        self.sessions.orphan(command)
    }

    /// The complete state, for a checkpoint.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let key = |(key, used, plain)| snapshot::key(key, used, self.values_at(used).beyond(plain));
        let log = LogBytes {
            slot: self.slot.get(),
            index: self.list.index.get(),
            hash: Bytes::copy_from_slice(&self.list.hash.to_le_bytes()),
            sessions: self.sessions.iter().map(|(id, it)| snapshot::session(*id, it)).collect(),
            keys: self.idempotency.iter().map(key).collect(),
            touches: self.sessions.touches(),
            format: if self.format == FormatVersion::FIRST { 0 } else { self.format.get() },
            gaps: self.list.gaps.iter().map(snapshot::gap).collect(),
            store: (self.store != Store::default()).then(StoreBytes::default),
            requests: self.requests,
            jumped_ms: self.jumped_ms,
            file: self.file.map(file_record_bytes),
            txn_values: self.txn_values,
            receipts: self.receipts.to_bytes(),
            term: self.term.to_numbers(),
            keys_hash: match self.keys_hash {
                0 => Bytes::new(),
                hash => Bytes::copy_from_slice(&hash.to_le_bytes()),
            },
        };
        Snapshot { log, store: self.store.clone() }
    }

    /// Restores the log from `snapshot`. Returns `None` if this version cannot read it.
    #[must_use]
    pub fn from_snapshot(limits: LogLimits, snapshot: Snapshot) -> Option<Self> {
        let Snapshot { log: snapshot, store } = snapshot;
        let mut log = Self { store, ..Self::new(limits) };
        log.format = FormatVersion::new(snapshot.format);
        if log.format > FormatVersion::NEWEST {
            return None;
        }
        log.slot = Slot::new(snapshot.slot);
        log.list.index = Index::new(snapshot.index);
        log.list.hash = u128::from_le_bytes(snapshot.hash.as_ref().try_into().ok()?);
        log.list.gaps = Gaps::restore(snapshot.gaps.iter().map(snapshot::read_gap))?;
        let sessions = snapshot.sessions.into_iter().filter(|_| !planted(Bug::ForgetSessions));
        log.sessions = Sessions::restore(snapshot.touches, sessions.map(snapshot::read_session))?;
        log.requests = snapshot.requests;
        log.jumped_ms = snapshot.jumped_ms;
        log.file = snapshot.file.map(|mut it| take_file_record(&mut it)).transpose().ok()?;
        if !snapshot.keys_hash.is_empty() {
            log.keys_hash = u128::from_le_bytes(snapshot.keys_hash.as_ref().try_into().ok()?);
        }
        for stored in snapshot.keys.iter().filter(|_| !planted(Bug::ForgetKeys)) {
            let (key, used) = snapshot::read_key(stored)?;
            let plain = log.values_at(&used).get().checked_sub(stored.txn_values)?;
            log.idempotency.insert(key, used, Index::new(plain));
        }
        log.txn_values = Some(snapshot.txn_values).filter(|it| *it <= log.count())?;
        log.receipts = Receipts::restore(&snapshot.receipts)?;
        log.term = Term::of_numbers(&snapshot.term)?;
        Some(log)
    }

    fn raise_format(&mut self, version: FormatVersion) {
        let before = self.format;
        let begins = |format| before < format && version >= format;
        self.format = before.max(version);
        if begins(FormatVersion::KEYS) && !self.gaps().is_empty() {
            // The cluster was restored from a backup without keys. It may have had some.
            self.change(&self.skip_revisions(), &mut Vec::new()).ok();
        }
        let is_unseen = begins(FormatVersion::KEYS) || planted(Bug::ChangeClusterId);
        if is_unseen && begins(FormatVersion::OWN_IDS) {
            self.store.begin_with_own_id();
        }
        if begins(FormatVersion::MANY_KEYS) {
            self.change(&Request::Limit(Limits::raised()), &mut Vec::new()).ok();
        }
        if begins(FormatVersion::QUOTAS) || planted(Bug::QuotaBeforeFormat) {
            self.store.begin_quota();
        }
    }

    /// The age by which sessions are forgotten. It counts delivered values and requests to the
    /// keys, not time, so all learners forget at the same point. A gap does not count, and a
    /// transaction counts once. The list's idempotency keys are forgotten by its values alone.
    fn age(&self) -> Index {
        self.plain_values().plus(self.requests)
    }

    /// How many values there were when an idempotency key was used.
    fn values_at(&self, used: &KeyUse) -> Index {
        Index::new(self.list.gaps.values_through(used.last))
    }

    /// Applies a request to the keys, unless it was delivered before. Returns `None` if nobody
    /// waits for the outcome.
    fn request(
        &mut self,
        command: &Command,
        pass: Option<Pass>,
        request: &Bytes,
        changes: &mut Vec<Changes>,
    ) -> Option<Delivery> {
        let deliver = |outcome, answer: Option<Answer>| {
            let (id, origin, answer) = (command.id, command.origin, answer.map(Box::new));
            Some(Delivery { id, origin, outcome, answer })
        };
        let request = Request::decode(request.clone()).ok().filter(|it| self.is_in_force(it));
        if let Some(request) = &request
            && !request.has_session()
        {
            // Learners have no session. If such a request comes twice, the second one does nothing.
            self.change(request, changes).ok();
            self.jumped_ms = Jump::counted_by(command.id).unwrap_or(self.jumped_ms);
            return None;
        }
        let repeats = |known: &Outcome| known.is_of_keys() && planted(Bug::RepeatRequest);
        if let Some(outcome) = self.sessions.known(command).filter(|known| !repeats(known)) {
            let answer = match (outcome, &request) {
                (Outcome::Keys { .. }, Some(Request::WithExtras(_, txn))) => {
                    self.sessions.receipt(command.id).map(|receipt| self.recall(txn, receipt))
                }
                (Outcome::Keys { before, .. }, Some(request)) => self.store.recall(request, before),
                (Outcome::KeyReused, request) => self.first_outcome(request.as_ref()),
                _ => None,
            };
            return deliver(outcome, answer);
        }
        self.requests += 1;
        let before = self.store.revision();
        let applied = match &request {
            Some(_) if !self.admits(pass) => Err(Outcome::KeysRefused(Refusal::NotAdmitted)),
            Some(whole @ Request::WithExtras(extras, txn)) => whole
                .check()
                .map_err(Outcome::KeysRefused)
                .and_then(|()| self.transact(command.id, (extras, txn), changes)),
            Some(request) => self.change(request, changes).map_err(Outcome::KeysRefused),
            None => Err(Outcome::KeysRefused(Refusal::Malformed)),
        };
        let outcome = match &applied {
            Ok(Answer::WithReceipt(receipt, _)) => {
                self.sessions.keep_receipt(command.id, **receipt);
                Outcome::Keys { before: receipt.before, after: receipt.after }
            }
            Ok(_) => Outcome::Keys { before, after: self.store.revision() },
            Err(outcome) => *outcome,
        };
        self.sessions.settle(command.id, outcome, self.age());
        if matches!(outcome, Outcome::KeyReused) {
            return deliver(outcome, self.first_outcome(request.as_ref()));
        }
        deliver(outcome, applied.ok())
    }

    /// The request after which no revision repeats that a caller may know and the log does not.
    #[must_use]
    pub fn skip_revisions(&self) -> Request {
        self.skip_revisions_above(Revision::ZERO)
    }

    /// The same, if callers are known to have seen revisions up to `seen`.
    pub(crate) fn skip_revisions_above(&self, seen: Revision) -> Request {
        Request::Skip(self.store.revision().max(seen).plus(REVISIONS_SKIPPED))
    }

    /// The jump with which a new cluster begins after this log.
    #[must_use]
    pub fn jump(&self) -> Jump {
        Jump::after(self.store.revision(), self.jumped_ms)
    }

    /// Whether all learners know `request`. An older program refuses an unknown one as malformed,
    /// so this one must do the same.
    fn is_in_force(&self, request: &Request) -> bool {
        if let Request::Users(edit) = request {
            return self.format >= edit.format();
        }
        if let Request::WithExtras(extras, _) = request {
            if extras.has_names() && !planted(Bug::NameBeforeFormat) {
                return self.format >= FormatVersion::EVENTS;
            }
            return self.format >= FormatVersion::TXN_EXTRAS || planted(Bug::ExtrasBeforeFormat);
        }
        let inner = if let Request::Within(_, inner) = request { inner } else { request };
        if let Request::LargeTxn(..) = inner {
            return self.format >= FormatVersion::LARGE_TXNS || planted(Bug::LargeTxnBeforeFormat);
        }
        let needed = if let Request::Raise(_) = request {
            FormatVersion::JUMPS
        } else if let Request::Resize { .. } | Request::Expire(_) = request {
            FormatVersion::QUOTAS
        } else if let Request::Within(..) = request {
            FormatVersion::SCOPES
        } else {
            return true;
        };
        self.format >= needed || planted(Bug::RaiseBeforeFormat)
    }

    /// Only for a new command. A repeated one keeps its outcome, or its gateway would send a write
    /// again that was applied.
    fn admits(&self, pass: Option<Pass>) -> bool {
        self.store.admits(pass) || planted(Bug::ApplyOldVersion)
    }

    fn change(&mut self, request: &Request, changes: &mut Vec<Changes>) -> Result<Answer, Refusal> {
        let before = self.store.revision();
        let answer = self.store.apply_recording(request, changes)?;
        self.keys_hash = self.store.chain(self.keys_hash, before);
        if let Answer::Txn(_) = answer {
            self.receipts.count();
        } else if let Request::Users(_) = request {
            self.keys_hash =
                xxh3_128(&[&self.keys_hash.to_le_bytes(), &*request.to_bytes()].concat());
        }
        Ok(answer)
    }

    /// Keeps the record of the file in `operation`, if it has the next one. The record of a deposed
    /// leader can be chosen after a newer one. A seal cannot, because it waits for all other slots.
    fn record_file(&mut self, operation: &Operation) {
        if let Operation::Seal { epoch } = operation
            && let Some(listing) = epoch.file()
        {
            self.file = Some(FileRecord::after(self.file, epoch.id().founded, listing));
        } else if let Operation::RecordFile { record } = *operation
            && record == FileRecord::after(self.file, record.founded, record.listing)
        {
            self.file = Some(record);
        }
    }

    fn apply(&mut self, slot: Slot, command: &Command, pass: Option<Pass>) -> Outcome {
        if command.operation == Operation::Open {
            self.sessions.open(slot, command, self.age());
            return Outcome::Opened;
        }
        if planted(Bug::ApplyForEvicted) {
            self.sessions.open(slot, command, self.age());
        }
        if let Some(outcome) = self.sessions.known(command) {
            return outcome;
        }
        let outcome = match &command.operation {
            Operation::Open => Outcome::Opened,
            Operation::Write { .. } if !self.admits(pass) => {
                Outcome::KeysRefused(Refusal::NotAdmitted)
            }
            Operation::Write { key, values } => self.write(command.id, *key, values),
            Operation::Cancel { target } => self.sessions.cancel(*target),
            Operation::RaiseFormat { .. }
            | Operation::Seal { .. }
            | Operation::RecordFile { .. }
            | Operation::Skip { .. }
            | Operation::Keys { .. }
            | Operation::WithPass { .. } => Outcome::Refused,
        };
        self.sessions.settle(command.id, outcome, self.age());
        outcome
    }

    fn write(
        &mut self,
        command: CommandId,
        key: Option<IdempotencyKey>,
        values: &[Bytes],
    ) -> Outcome {
        let Some(key) = key else {
            let (first, last) = self.list.append(command, values);
            return Outcome::Applied { first, last };
        };
        let digest = Operation::value_digest(values);
        if let Some(outcome) = self.idempotency.known(key, digest) {
            return outcome;
        }
        let (first, last) = self.list.append(command, values);
        self.idempotency.insert(key, KeyUse { digest, first, last }, self.plain_values());
        Outcome::Applied { first, last }
    }

    /// Forgets old sessions and keys.
    fn evict(&mut self) {
        self.sessions.evict(self.age(), self.limits);
        self.idempotency.evict(self.plain_values(), self.limits);
        self.receipts.evict(self.limits);
    }
}
