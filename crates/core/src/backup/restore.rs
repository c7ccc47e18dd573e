//! Writes a backup into the empty log of a learner, so that a new cluster can begin with it.
//!
//! The slots keep their numbers, and the first epoch of the new cluster begins after them (ADR
//! 0024). A [`Plan`] says what changes between the backup and that epoch.

use std::io::{Cursor, Read};

use uuid::Uuid;

use super::{Backup, BackupError, Contents, Plan, end_part};
use crate::kv::users::Edit;
use crate::kv::{Request, Store};
use crate::paxos::journal::{JournalError, Storage, StorageError};
use crate::paxos::log_file::{Entry, Files, LogFile, Retention, StoredEntry};
use crate::paxos::state_machine::{Jump, StateMachine};
use crate::types::xxh3::Hash64;
use crate::types::{
    Ballot, Batch, Command, CommandId, Epoch, EpochDigest, FormatVersion, Incarnation, Index,
    LogLimits, NodeId, Operation, ProposerId, Revision, Sequence, SessionId, Slot,
};

/// Why a backup was not written into a log.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The backup cannot be used.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] JournalError),
    /// The checkpoint cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] StorageError),
}

impl Plan {
    /// Turns the restored `state_machine` into the state with which the new cluster begins, and
    /// returns that cluster's first epoch, still without members. `cluster` is its name.
    ///
    /// Also returns the slot that was delivered for this, if any. That slot does not record a
    /// replacement of the users, so such a state can only be stored as a snapshot.
    ///
    /// # Panics
    /// When this binary cannot decode the slot that it has encoded, which only a bug can cause.
    pub fn apply(
        &self,
        cluster: &str,
        contents: &Contents,
        state_machine: &mut StateMachine,
        now_ms: u64,
    ) -> (Epoch, Option<Entry>) {
        let mut operations = Vec::from_iter(self.skip_to.map(|to| Operation::Skip { to }));
        if state_machine.store().has_logins() {
            let request = Request::Users(Box::new(Edit::ForgetLogins)).to_bytes();
            operations.push(Operation::Keys { request });
        }
        for removals in self.removals.chunks() {
            let request = Request::Users(Box::new(Edit::RestoreRemovals(removals))).to_bytes();
            operations.push(Operation::Keys { request });
        }
        // The format version must cover these operations, the jump and the users, because older
        // binaries cannot read them.
        let for_jump =
            if self.skips_revisions() { FormatVersion::KEYS } else { FormatVersion::SNAPSHOTS };
        let format = self.users.as_ref().map_or(for_jump, |users| users.format().max(for_jump));
        let format = if self.removals.is_empty() {
            format
        } else {
            format.max(FormatVersion::REMOVED_TOKENS)
        };
        let has_changes = self.jump.is_some() || self.users.is_some() || !operations.is_empty();
        let entry =
            has_changes.then(|| deliver_unproposed(state_machine, format, operations, now_ms));
        if let Some(users) = &self.users {
            state_machine.replace_users(users);
        }
        (self.first_epoch(cluster, contents, state_machine.slot()), entry)
    }

    /// Returns the first epoch of the new cluster, which begins after the slot `last`. Apart from
    /// the jump, it is the same on all learners that restore the same state.
    fn first_epoch(&self, cluster: &str, contents: &Contents, last: Slot) -> Epoch {
        let Contents { epoch, slot, index, hash, .. } = contents;
        let mut digest = Hash64::default();
        digest.update(&hash.to_le_bytes());
        digest.update(&slot.get().to_le_bytes());
        // Add the index separately, because the state hash does not cover indices that were skipped
        // after the last value.
        digest.update(&index.get().to_le_bytes());
        digest.update(&self.skip_to.map_or(0, Index::get).to_le_bytes());
        if let Some(users) = &self.users {
            digest.update(b"u");
            digest.update(&users.to_bytes());
        }
        if !self.removals.is_empty() {
            digest.update(b"r");
            digest.update(&self.removals.to_bytes());
        }
        let ballot = self.jump.map_or_else(placeholder_ballot, Jump::to_ballot);
        let digest = EpochDigest(digest.digest());
        Epoch::restored(cluster.to_owned(), epoch.limits, digest, (last, ballot))
    }
}

impl<R> Backup<R> {
    /// Returns the highest revision that clients are known to have seen, according to an archive.
    /// A restored cluster continues above this revision. `None` if it is unknown.
    #[must_use]
    pub fn seen(&self) -> Option<Revision> {
        Some(self.highest_revision_seen).filter(|seen| *seen > Revision::ZERO)
    }
}

impl Backup<Cursor<Vec<u8>>> {
    /// Returns a backup of a cluster that has nothing but the keys in `store`. The keys are not
    /// copied.
    ///
    /// # Panics
    /// When this binary cannot decode the backup that it has encoded, which only a bug can cause.
    #[must_use]
    pub fn of_keys(store: Store, limits: LogLimits) -> Self {
        Self::of_state(StateMachine::with_keys(limits, store), limits)
    }

    /// Like [`Backup::of_keys`], but the cluster begins with the term `term`. That needs format
    /// version 10.
    #[must_use]
    pub fn of_keys_in_term(store: Store, limits: LogLimits, term: u64) -> Self {
        Self::of_state(StateMachine::with_keys(limits, store).in_term(term), limits)
    }

    fn of_state(state_machine: StateMachine, limits: LogLimits) -> Self {
        let slot = state_machine.slot();
        let epoch = Epoch::restored(
            "keys".to_owned(),
            limits,
            EpochDigest(0),
            (slot, placeholder_ballot()),
        );
        let file = [Contents::of(epoch, &state_machine).to_bytes(), end_part()].concat();
        let empty = Self::open(Cursor::new(file)).expect("this binary reads what it writes");
        Self { state_machine, ..empty }
    }
}

/// Writes everything that `backup` contains into the empty log `store`, and into the other `files`
/// of the learner. `cluster` is the name of the new cluster. Returns the keys as they are in the
/// backup.
///
/// # Errors
/// When the backup cannot be used, or the disk fails.
pub fn load<S: Storage, R: Read>(
    store: LogFile<S>,
    files: &mut impl Files,
    cluster: &str,
    mut backup: Backup<R>,
    plan: &Plan,
    now_ms: u64,
) -> Result<Store, LoadError> {
    let contents = backup.contents().clone();
    let mut store = store.keep_epoch(plan.first_epoch(cluster, &contents, contents.slot))?;
    let mut packer = store.packer();
    while let Some(entries) = backup.values()? {
        entries.iter().try_for_each(|entry| packer.add(files, entry))?;
    }
    // Other learners replay the slots after the snapshot, and would get the saved users from them.
    // So if the users are replaced, the snapshot comes after the last slot.
    let keeps_slots = plan.users.is_none();
    while !keeps_slots && let Some(entries) = backup.slots()? {
        entries.iter().try_for_each(|entry| packer.add(files, &StoredEntry::from(entry)))?;
    }
    let value_files = packer.finish(files)?;
    let apply_plan = |backup: &Backup<R>| {
        let mut state_machine = backup.log().clone();
        let (epoch, entry) = plan.apply(cluster, &contents, &mut state_machine, now_ms);
        (state_machine, epoch, entry)
    };
    let first =
        if keeps_slots { backup.log().snapshot() } else { apply_plan(&backup).0.snapshot() };
    if first.slot() > Slot::ZERO {
        store.expect_restore(value_files);
        store = store.restore(files, &first, now_ms)?;
    }
    drop(first);
    while keeps_slots && let Some(entries) = backup.slots()? {
        (store, _) = store.append(&entries)?;
    }
    let (state_machine, epoch, entry) = apply_plan(&backup);
    if let Some(entry) = entry.filter(|_| keeps_slots) {
        (store, _) = store.append(&[entry])?;
    }
    // Store the first epoch again, now with the last restored slot.
    let mut store = store.keep_epoch(epoch)?;
    store.save(files, &state_machine.snapshot(), Retention::default(), now_ms)?;
    Ok(backup.log().store().clone())
}

/// Delivers a slot after which the next value gets the index `to`.
pub(super) fn skip_indices(state_machine: &mut StateMachine, to: Index, now_ms: u64) -> Entry {
    let operations = vec![Operation::Skip { to }];
    deliver_unproposed(state_machine, FormatVersion::SNAPSHOTS, operations, now_ms)
}

/// Delivers the next slot of `state_machine`, which raises the format version to at least `format`
/// and then has the `operations`. No proposer has proposed them, so the commands have the nil
/// session and a placeholder ballot.
fn deliver_unproposed(
    state_machine: &mut StateMachine,
    format: FormatVersion,
    mut operations: Vec<Operation>,
    now_ms: u64,
) -> Entry {
    operations.insert(0, Operation::RaiseFormat { version: state_machine.format().max(format) });
    let command = |(sequence, operation)| Command {
        id: CommandId { session: SessionId(Uuid::nil()), sequence: Sequence(sequence) },
        lowest_open: Sequence(1),
        origin: placeholder_ballot().proposer.node(),
        operation,
    };
    let commands: Vec<Command> = (1..).zip(operations).map(command).collect();
    let delivered = state_machine.deliver(
        state_machine.slot().next(),
        placeholder_ballot(),
        Batch::of(&commands),
    );
    Entry { delivered: delivered.expect("this binary reads what it writes"), at_ms: now_ms }
}

/// Returns the placeholder ballot for slots that no proposer has proposed.
fn placeholder_ballot() -> Ballot {
    let node = NodeId::new(1).expect("it is a valid id");
    Ballot { round: 0, proposer: ProposerId(node), incarnation: Incarnation(0) }
}
