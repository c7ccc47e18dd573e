//! The replicated state machine: turns chosen batches into values with indices and into changes of
//! the key-value store, and applies each command only once.
//!
//! Paxos only decides which batch each slot holds. Gateways retry, so the same command can be
//! chosen in several slots, and the state machine must recognize the duplicates. Its state depends
//! only on the chosen batches in slot order, never on a clock or a local setting. So every learner
//! gets the same indices, outcomes and hash, also after a restart.
//!
//! `sessions`, `idempotency`, `files` and `receipts` remember what was applied. `appends` adds
//! values to the list, and `list` counts and hashes them. The key-value [`Store`] is separate from
//! the list. `requests` changes the store, and `extras` changes both atomically. All changes go
//! through [`StateMachine::deliver`].

mod appends;
mod extras;
mod files;
mod gaps;
mod idempotency;
mod jump;
mod landmarks;
mod list;
mod outcome;
mod receipts;
mod requests;
mod sessions;
mod term;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::codec::record::{file_record_bytes, take_file_record};
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::{Hash128, xxh3_128};
use crate::types::{
    Ballot, Batch, Command, CommandId, Epoch, FileRecord, FormatVersion, Index, LogLimits, NodeId,
    Operation, Pass, Revision, Slot,
};

pub(super) use self::extras::THEN_SKIPPED;
use self::files::Files;
pub(super) use self::files::{FileId, FileProgress};
pub use self::gaps::{Gap, Gaps};
pub(super) use self::idempotency::IdempotencyKeyUse;
use self::idempotency::{AgingKey, IdempotencyKeys};
pub use self::jump::Jump;
pub(super) use self::landmarks::Landmarks;
use self::list::List;
pub use self::list::ListCheck;
pub use self::outcome::Outcome;
use self::receipts::Receipts;
use self::sessions::Sessions;
pub(super) use self::sessions::{LastUse, Session};
pub use self::term::Term;

use super::codec::command::DecodeError;
use super::codec::snapshot::{self, Snapshot, StateMachineBytes, StoreBytes};
use crate::kv::users::Table;
use crate::kv::{Changes, Limits, REVISIONS_SKIPPED, Refusal, Request, RequestResult, Store};

/// The outcome of one delivered command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The command's id.
    pub id: CommandId,
    /// The node that receives the outcome.
    pub origin: NodeId,
    /// The outcome.
    pub outcome: Outcome,
    /// The result from the key-value store, if the command was a key-value request and was applied.
    pub answer: Option<Box<RequestResult>>,
}

impl Delivery {
    /// Returns whether the command was a transaction that ran its `else` branch. This is known only
    /// for transactions with paxosd's extensions, such as values to append.
    fn ran_else_branch(&self) -> bool {
        let answer = self.answer.as_deref();
        matches!(answer, Some(RequestResult::WithReceipt(receipt, _)) if !receipt.succeeded)
            && !planted(Bug::StoreWrongBranch)
    }
}

/// The result of applying (delivering) one chosen slot to the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// The delivered slot.
    pub slot: Slot,
    /// The ballot at which it was chosen.
    pub ballot: Ballot,
    /// The index of the slot's first value. If the slot has no value, the next free index.
    pub first_index: Index,
    /// The highest index in the list of values after this slot.
    pub last_index: Index,
    /// The positions in the batch of the commands that appended no value. The highest bit changes
    /// the meaning: it marks a transaction that appended the values of its `else` branch instead of
    /// its `then` branch.
    pub skipped: Vec<u32>,
    /// The chosen batch.
    pub batch: Batch,
    /// The outcomes of the batch's commands. Internal commands, for which no caller waits, have
    /// none.
    pub deliveries: Vec<Delivery>,
    /// The cluster's active format version after this slot.
    pub format: FormatVersion,
    /// The epoch that begins after this slot, if the slot contains the command that ends the
    /// current epoch (a seal).
    pub begins: Option<Box<Epoch>>,
    /// The revisions that this slot has written to the key-value store, for the watches.
    pub changes: Vec<Changes>,
}

impl Delivered {
    /// Returns the indices that this slot skips, if any. They never get a value.
    #[must_use]
    pub fn gap(&self) -> Option<Gap> {
        // Detect a `Skip` command. It is the only command that advances the index without producing
        // an outcome.
        let is_control = self.deliveries.is_empty() && !self.skipped.is_empty();
        let from = self.first_index;
        let until = self.last_index.next();
        (is_control && from < until).then_some(Gap { from, until })
    }
}

/// A chosen batch needs a newer binary. This process must stop, because it cannot compute the state
/// after that slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableSlot {
    /// The batch contains an unknown operation.
    #[error("slot {slot} contains operation {operation}, which {NEEDS_NEWER_BINARY}")]
    Operation {
        /// The slot.
        slot: Slot,
        /// The number of the operation.
        operation: u8,
    },
    /// The batch activates a format version that this binary does not know.
    #[error("slot {slot} begins format version {version}, which {NEEDS_NEWER_BINARY}")]
    Format {
        /// The slot.
        slot: Slot,
        /// The version.
        version: FormatVersion,
    },
}

/// The common ending of the messages of [`UnreadableSlot`].
const NEEDS_NEWER_BINARY: &str =
    "this version of paxosd cannot read: run the version of the other nodes";

/// A learner's state after applying all delivered slots. It does not contain the appended values
/// themselves, which are on disk.
///
/// Create it with [`StateMachine::new`] or [`StateMachine::from_snapshot`], and pass each chosen
/// slot to [`StateMachine::deliver`], in order and without a gap. That is the only way to change
/// the state. Sessions and idempotency keys decide whether a command is applied. If so, it goes to
/// the list of values or to the key-value store.
///
/// A change to these rules must wait for a new format version. Otherwise learners that run
/// different binaries would diverge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachine {
    /// How long sessions and idempotency keys are remembered. The epoch fixes these limits for all
    /// learners.
    limits: LogLimits,
    /// The last delivered slot.
    slot: Slot,
    /// The gateways' sessions, which remember the outcomes of commands so that a retry is not
    /// applied twice.
    sessions: Sessions,
    /// The idempotency keys of recent writes to the list of values.
    idempotency: IdempotencyKeys,
    /// How far the most recent files were appended to the list of values.
    files: Files,
    /// The remembered outcomes of transactions with an idempotency key.
    receipts: Receipts,
    /// The length and the hash of the list of values.
    list: List,
    /// How many values were appended by transactions, and not by plain writes.
    txn_value_count: u64,
    /// The key-value store.
    store: Store,
    /// A hash over all changes of the key-value store; 0 if there was none.
    keys_hash: u128,
    /// How many requests to the key-value store were applied or refused.
    kv_request_count: u64,
    /// The time at which a restore last skipped revisions (see [`Jump`]), in milliseconds
    /// since 1970. 0 if none did.
    pub(crate) jumped_ms: u64,
    /// The cluster's active format version, which decides which features commands may use.
    format: FormatVersion,
    /// The log's record of which configuration file was last applied.
    file_record: Option<FileRecord>,
    /// The counter of leader changes that etcd's clients see as `raft_term`.
    term: Term,
    /// The digests of the slots near the recent changes of the leader.
    landmarks: Landmarks,
}

impl StateMachine {
    /// Creates the state before the first slot.
    #[must_use]
    pub fn new(limits: LogLimits) -> Self {
        Self {
            limits,
            slot: Slot::ZERO,
            sessions: Sessions::default(),
            idempotency: IdempotencyKeys::default(),
            files: Files::default(),
            receipts: Receipts::default(),
            list: List::default(),
            txn_value_count: 0,
            store: Store::default(),
            keys_hash: 0,
            kv_request_count: 0,
            jumped_ms: 0,
            format: FormatVersion::FIRST,
            file_record: None,
            term: Term::FIRST,
            landmarks: Landmarks::default(),
        }
    }

    /// Creates a state that contains the imported `store`, as if slot 1 had written it. No learner
    /// has that slot in its files, so the other learners get a snapshot instead.
    #[must_use]
    pub(crate) fn with_keys(limits: LogLimits, mut store: Store) -> Self {
        store.mark_imported_through(store.revision());
        let keys_hash = store.digest();
        let format = if store.has_repeated_changes() {
            FormatVersion::REPEATED_CHANGES
        } else if store.users().is_used() {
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

    /// The highest index in the list of values.
    #[must_use]
    pub fn index(&self) -> Index {
        self.list.index
    }

    /// How many values were delivered.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.list.gaps.values_through(self.list.index)
    }

    /// The key-value store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Whether any request to the key-value store was delivered.
    #[must_use]
    pub const fn has_requests(&self) -> bool {
        self.kv_request_count > 0
    }

    /// Returns a reduced copy of the state machine that answers lease renewals; see
    /// [`Store::for_renewals`]. The copy detects the same duplicate commands as the original,
    /// because sessions never depend on a result from the store.
    pub(super) fn for_renewals(&self) -> Self {
        Self {
            sessions: self.sessions.clone(),
            idempotency: self.idempotency.clone(),
            files: self.files.clone(),
            receipts: Receipts::default(),
            list: self.list.clone(),
            store: self.store.for_renewals(),
            landmarks: Landmarks::default(),
            ..*self
        }
    }

    /// Moves the key-value store out. The state machine must not be used afterwards.
    pub(super) fn take_store(&mut self) -> Store {
        std::mem::take(&mut self.store)
    }

    /// Frees the memory of compacted versions in the key-value store. `steps` limits the work, and
    /// each step takes about as long as one lookup. The logical state does not change.
    pub fn free(&mut self, steps: u64) {
        self.store.free(steps);
    }

    /// Returns a number that rises with each value and with each request to the key-value store.
    /// Learners at the same position have the same state.
    #[must_use]
    pub fn position(&self) -> Index {
        self.list.index.plus(self.kv_request_count)
    }

    /// The indices below [`StateMachine::index`] that have no value.
    #[must_use]
    pub fn gaps(&self) -> &Gaps {
        &self.list.gaps
    }

    /// Returns a hash over the list of values and the key-value store. All learners have the same
    /// hash after the same slot. It covers no ballots or times, because these differ between
    /// learners.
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

    /// Returns a hash over the index, command id and contents of every value in the list. All
    /// learners have the same hash at the same [`StateMachine::index`].
    #[must_use]
    pub fn list_hash(&self) -> u128 {
        self.list.hash
    }

    /// Returns a hash over all changes of the keys and users. Learners that have applied the same
    /// changes have the same hash.
    #[must_use]
    pub fn keys_hash(&self) -> u128 {
        self.keys_hash
    }

    /// The cluster's active format version.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        self.format
    }

    /// The log's record of which configuration file was last applied.
    #[must_use]
    pub const fn file(&self) -> Option<FileRecord> {
        self.file_record
    }

    /// The digests of the slots near the recent changes of the leader.
    pub(super) const fn landmarks(&self) -> &Landmarks {
        &self.landmarks
    }

    /// Applies the batch that was chosen for the next slot, and returns the outcomes of its
    /// commands.
    ///
    /// # Errors
    /// When the batch needs a newer binary. Part of the batch may have been applied, so the state
    /// machine must not be used afterwards.
    ///
    /// # Panics
    /// When `slot` is not the next slot. Only a bug can cause such a gap.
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
        let mut time_ms = None;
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
            // The next four operations are control commands. They belong to no gateway's session,
            // and have no outcome.
            if let Operation::RaiseFormat { version } = command.operation {
                if version > FormatVersion::NEWEST {
                    return Err(UnreadableSlot::Format { slot, version });
                }
                // A new leader normally begins its term (etcd's `raft_term`) with a special
                // command. But if a lagging learner has reported an outdated format version, the
                // leader proposes a plain `RaiseFormat` instead. So raising the format to a version
                // that is already active must begin a term too.
                let is_redundant = self.format.min(version) >= FormatVersion::TERMS;
                self.raise_format(version);
                if Term::is_begun_by(&command) || is_redundant && command.id.session.is_by_hand() {
                    self.begin_term(slot, &command);
                }
                skipped.push(position);
                continue;
            }
            self.record_config_file(&command.operation);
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
                let time_ms = *time_ms.get_or_insert_with(|| batch.stamp_ms().unwrap_or(0));
                let delivery =
                    self.apply_keys_request(&command, pass, request, time_ms, &mut changes);
                if self.index() == before {
                    skipped.push(position);
                } else if delivery.as_ref().is_some_and(Delivery::ran_else_branch) {
                    skipped.push(position | THEN_SKIPPED);
                }
                deliveries.extend(delivery);
                continue;
            }
            let outcome = self.apply_session_command(slot, &command, pass);
            if self.index() == before {
                skipped.push(position);
            }
            deliveries.push(Delivery {
                id: command.id,
                origin: command.origin,
                outcome,
                answer: None,
            });
        }
        self.finish_slot(slot, &batch);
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

    /// Returns the id with which to cancel `command`, if the gateway that submitted it has
    /// restarted. Such a command is never sent again, so only a cancellation can settle its
    /// outcome. Returns `None` if no restart is known.
    #[must_use]
    pub fn orphan(&self, command: CommandId) -> Option<CommandId> {
        self.sessions.id_to_cancel_if_orphaned(command)
    }

    /// The complete state, for a checkpoint.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let key = |(AgingKey { key, owner, value_count }, used)| {
            let txn_values = self.value_count_at_key_use(used).beyond(value_count);
            snapshot::encode_idempotency_key(key, owner, used, txn_values)
        };
        let log = StateMachineBytes {
            slot: self.slot.get(),
            index: self.list.index.get(),
            hash: Bytes::copy_from_slice(&self.list.hash.to_le_bytes()),
            sessions: self
                .sessions
                .iter()
                .map(|(id, session)| snapshot::encode_session(*id, session))
                .collect(),
            keys: self.idempotency.iter().map(key).collect(),
            files: self.files.iter().map(snapshot::encode_file).collect(),
            total_use_count: self.sessions.total_use_count(),
            format: if self.format == FormatVersion::FIRST { 0 } else { self.format.get() },
            gaps: self.list.gaps.iter().map(snapshot::encode_gap).collect(),
            store: (self.store != Store::default()).then(StoreBytes::default),
            requests: self.kv_request_count,
            jumped_ms: self.jumped_ms,
            file: self.file_record.map(file_record_bytes),
            txn_values: self.txn_value_count,
            receipts: self.receipts.to_bytes(),
            term: self.term.to_numbers(),
            landmark_slots: self.landmarks.slots(),
            landmark_digests: self.landmarks.digests(),
            imported_through: self.store.imported_through().get(),
            keys_hash: match self.keys_hash {
                0 => Bytes::new(),
                hash => Bytes::copy_from_slice(&hash.to_le_bytes()),
            },
        };
        Snapshot { log, store: self.store.clone() }
    }

    /// Restores the state from `snapshot`. Returns `None` if the snapshot is invalid, or needs a
    /// newer binary.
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
        log.list.gaps = Gaps::restore(snapshot.gaps.iter().map(snapshot::decode_gap))?;
        let sessions = snapshot.sessions.into_iter().filter(|_| !planted(Bug::ForgetSessions));
        log.sessions =
            Sessions::restore(snapshot.total_use_count, sessions.map(snapshot::decode_session))?;
        log.kv_request_count = snapshot.requests;
        log.store.mark_imported_through(Revision::new(snapshot.imported_through));
        log.jumped_ms = snapshot.jumped_ms;
        log.file_record =
            snapshot.file.map(|mut bytes| take_file_record(&mut bytes)).transpose().ok()?;
        if !snapshot.keys_hash.is_empty() {
            log.keys_hash = u128::from_le_bytes(snapshot.keys_hash.as_ref().try_into().ok()?);
        }
        for stored in snapshot.keys.iter().filter(|_| !planted(Bug::ForgetKeys)) {
            let (key, owner, used) = snapshot::decode_idempotency_key(stored)?;
            let non_txn_value_count =
                log.value_count_at_key_use(&used).get().checked_sub(stored.txn_values)?;
            log.idempotency.insert(key, owner, used, Index::new(non_txn_value_count));
        }
        for stored in snapshot.files.iter().filter(|_| !planted(Bug::ForgetFiles)) {
            let (id, progress) = snapshot::decode_file(stored)?;
            log.files.advance(id, progress);
        }
        log.txn_value_count = Some(snapshot.txn_values).filter(|count| *count <= log.count())?;
        log.receipts = Receipts::restore(&snapshot.receipts)?;
        log.term = Term::from_numbers(&snapshot.term)?;
        log.landmarks = Landmarks::restore(&snapshot.landmark_slots, &snapshot.landmark_digests)?;
        Some(log)
    }

    /// Activates the format `version`, and makes the one-time changes of each version that becomes
    /// active with it. The active version never decreases.
    fn raise_format(&mut self, version: FormatVersion) {
        let before = self.format;
        let begins = |format| before < format && version >= format;
        self.format = before.max(version);
        if begins(FormatVersion::KEYS) && !self.gaps().is_empty() {
            // Gaps in the list's indices show that the cluster was restored from a backup. That
            // backup had no key-value store, but the original cluster may have added one later. So
            // skip the revisions that callers may have seen there.
            let skip = Request::Skip(self.store.revision().plus(REVISIONS_SKIPPED));
            self.apply_to_store(&skip, None, &mut Vec::new()).ok();
        }
        // From `OWN_IDS` on, a new key-value store gets its own cluster id. An existing store keeps
        // its old id, because callers may already have seen it.
        let is_store_new = begins(FormatVersion::KEYS) || planted(Bug::ChangeClusterId);
        if is_store_new && begins(FormatVersion::OWN_IDS) {
            self.store.begin_with_own_id();
        }
        if begins(FormatVersion::MANY_KEYS) {
            self.apply_to_store(&Request::Limit(Limits::raised()), None, &mut Vec::new()).ok();
        }
        if begins(FormatVersion::QUOTAS) || planted(Bug::QuotaBeforeFormat) {
            self.store.begin_quota();
        }
    }

    /// Returns the logical time by which sessions expire: the number of delivered values and
    /// key-value requests. It is not real time, so all learners evict at the same point.
    ///
    /// Skipped indices add nothing, and a transaction adds one, even if it appends values. The
    /// idempotency keys of plain writes expire by [`Self::non_txn_value_count`] alone.
    fn logical_time(&self) -> Index {
        self.non_txn_value_count().plus(self.kv_request_count)
    }

    /// Returns how many values had been appended in total just after `used`, the first write with
    /// an idempotency key.
    fn value_count_at_key_use(&self, used: &IdempotencyKeyUse) -> Index {
        Index::new(self.list.gaps.values_through(used.last))
    }

    /// Replaces the users and roles of a restored state, and drops all logins. No slot records this
    /// change, so other learners must get the result as a snapshot.
    pub(crate) fn replace_users(&mut self, table: &Table) {
        self.store.replace_users(table);
        self.keys_hash = xxh3_128(&[&self.keys_hash.to_le_bytes(), &*table.to_bytes()].concat());
    }

    /// Remembers which configuration file was last applied, if `operation` records one.
    ///
    /// A `RecordFile` is valid only as the direct successor of the current record, because a
    /// deposed leader's record can be chosen after a newer one. A `Seal`, which ends the epoch,
    /// needs no such check, because it waits for all earlier slots.
    fn record_config_file(&mut self, operation: &Operation) {
        if let Operation::Seal { epoch } = operation
            && let Some(listing) = epoch.file()
        {
            self.file_record =
                Some(FileRecord::after(self.file_record, epoch.id().founded, listing));
        } else if let Operation::RecordFile { record } = *operation
            && record == FileRecord::after(self.file_record, record.founded, record.listing)
        {
            self.file_record = Some(record);
        }
    }

    /// Applies an `Open`, `Write` or `Cancel` command, unless it was delivered before. Returns its
    /// outcome.
    fn apply_session_command(
        &mut self,
        slot: Slot,
        command: &Command,
        pass: Option<Pass>,
    ) -> Outcome {
        if command.operation == Operation::Open {
            self.sessions.open(slot, command, self.logical_time());
            return Outcome::Opened;
        }
        if planted(Bug::ApplyForEvicted) {
            self.sessions.open(slot, command, self.logical_time());
        }
        if let Some(outcome) = self.sessions.known_outcome(command) {
            return outcome;
        }
        // This outcome is not recorded, so that a later attempt of the command can be applied.
        if self.is_out_of_order(command) {
            return Outcome::OutOfOrder;
        }
        let outcome = match &command.operation {
            Operation::Open => Outcome::Opened,
            Operation::Write { .. } if !self.are_credentials_valid(pass) => {
                Outcome::KeysRefused(Refusal::NotAdmitted)
            }
            Operation::Write { key, guards, values } => {
                self.append_unless_repeated(command.id, *key, guards.as_deref(), values)
            }
            Operation::Cancel { target } => self.sessions.cancel(*target),
            // `deliver` handles or unwraps these operations before it gets here.
            Operation::RaiseFormat { .. }
            | Operation::Seal { .. }
            | Operation::RecordFile { .. }
            | Operation::Skip { .. }
            | Operation::Keys { .. }
            | Operation::WithPass { .. } => Outcome::Refused,
        };
        self.sessions.record_outcome(command.id, outcome, self.logical_time());
        outcome
    }

    /// Makes `slot` the last delivered slot, after the commands of its `batch` were applied.
    fn finish_slot(&mut self, slot: Slot, batch: &Batch) {
        self.slot = slot;
        if self.format >= FormatVersion::LANDMARKS {
            self.landmarks.record(slot, batch, self.term.slot);
        }
        self.evict_expired();
    }

    /// Forgets expired sessions, idempotency keys and transaction outcomes. Runs after each slot.
    fn evict_expired(&mut self) {
        self.sessions.evict(self.logical_time(), self.limits);
        self.idempotency.evict(self.non_txn_value_count(), self.limits);
        self.receipts.evict(self.limits);
    }
}
