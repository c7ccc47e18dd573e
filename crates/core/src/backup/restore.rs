//! Writes a backup into the empty log of a learner, so that a new cluster can begin with it.
//!
//! The slots keep their numbers, and the first epoch of the new cluster begins after them (ADR
//! 0024). Clients of the old cluster may know indices and revisions that the backup does not have.
//! So the restore can append one more slot, which skips past them (ADR 0032).

use std::io::{Cursor, Read};

use uuid::Uuid;

use super::{Backup, BackupError, Contents, end_part};
use crate::kv::users::Edit;
use crate::kv::{RAISE_MAX, Request, Store};
use crate::paxos::journal::{JournalError, Storage, StorageError};
use crate::paxos::log_file::{Entry, Files, LogFile, Retention};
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

/// Says with which indices and revisions the new cluster continues after the restored state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Continuation {
    /// The index for the next value. `None` continues directly after the last restored index.
    pub skip_to: Option<Index>,
    /// Whether the keys continue with the next revision. Otherwise they continue far above it, and
    /// all earlier revisions are compacted.
    pub keeps_revisions: bool,
}

impl From<Option<Index>> for Continuation {
    fn from(skip_to: Option<Index>) -> Self {
        Self { skip_to, keeps_revisions: false }
    }
}

impl Continuation {
    /// Delivers one more slot to `state_machine`, which skips indices and revisions as configured,
    /// and invalidates all logins. Returns `None` if there is nothing to do.
    ///
    /// # Panics
    /// When this binary cannot decode the slot that it has encoded, which only a bug can cause.
    pub fn deliver(self, state_machine: &mut StateMachine, now_ms: u64) -> Option<Entry> {
        self.deliver_above(state_machine, Revision::ZERO, now_ms)
    }

    /// Delivers a slot like [`Continuation::deliver`], but the keys also continue above the
    /// revision `seen`. See [`Backup::continuing_above`].
    ///
    /// # Panics
    /// When this binary cannot decode the slot that it has encoded, which only a bug can cause.
    pub fn deliver_above(
        self,
        state_machine: &mut StateMachine,
        seen: Revision,
        now_ms: u64,
    ) -> Option<Entry> {
        // Raise the format version first, because older binaries cannot read the operations below.
        let needs =
            if self.keeps_revisions { FormatVersion::SNAPSHOTS } else { FormatVersion::KEYS };
        let mut operations =
            vec![Operation::RaiseFormat { version: state_machine.format().max(needs) }];
        operations.extend(self.skip_to.map(|to| Operation::Skip { to }));
        if !self.keeps_revisions {
            // Skip revisions even if the backup has no keys: clients may know revisions from after
            // the backup.
            let request = state_machine.skip_revisions_above(seen).to_bytes();
            operations.push(Operation::Keys { request });
        }
        if state_machine.store().has_logins() {
            let request = Request::Users(Box::new(Edit::ForgetLogins)).to_bytes();
            operations.push(Operation::Keys { request });
        }
        (operations.len() > 1).then(|| deliver_unproposed(state_machine, operations, now_ms))
    }
}

impl<R> Backup<R> {
    /// Makes the restored cluster continue with revisions above `seen`, unless
    /// `Continuation::keeps_revisions` is set. `seen` is capped at [`RAISE_MAX`], so that later
    /// restores can still raise the revision.
    #[must_use]
    pub fn continuing_above(self, seen: Revision) -> Self {
        Self {
            highest_revision_seen: self
                .highest_revision_seen
                .max(seen)
                .min(Revision::new(RAISE_MAX)),
            ..self
        }
    }

    /// Returns the highest revision that clients are known to have seen, according to an archive or
    /// the operator. A restored cluster continues above this revision. `None` if it is unknown.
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
    continuation: impl Into<Continuation>,
    now_ms: u64,
) -> Result<Store, LoadError> {
    let continuation = continuation.into();
    let mut epoch = restored_epoch(cluster, backup.contents(), continuation);
    let mut store = store.keep_epoch(epoch.clone())?;
    if backup.log().slot() > Slot::ZERO {
        let mut packer = store.packer();
        while let Some(entries) = backup.values()? {
            entries.iter().try_for_each(|entry| packer.add(files, entry))?;
        }
        store.expect_restore(packer.finish(files)?);
        store = store.restore(files, &backup.log().snapshot(), now_ms)?;
    }
    while let Some(entries) = backup.slots()? {
        (store, _) = store.append(&entries)?;
    }
    let mut state_machine = backup.log().clone();
    if let Some(entry) =
        continuation.deliver_above(&mut state_machine, backup.highest_revision_seen, now_ms)
    {
        (store, _) = store.append(&[entry])?;
    }
    // Store the new cluster's first epoch again, now with the last restored slot and revision. They
    // were not known when it was first stored.
    set_epoch_start(
        &mut epoch,
        state_machine.slot(),
        (!continuation.keeps_revisions).then(|| state_machine.jump()),
    );
    let mut store = store.keep_epoch(epoch)?;
    store.save(files, &state_machine.snapshot(), Retention::default(), now_ms)?;
    Ok(backup.log().store().clone())
}

/// Returns the new cluster's first epoch, still without members. It depends only on the backup and
/// the options, so all learners that restore the same backup compute the same epoch.
fn restored_epoch(cluster: &str, contents: &Contents, continuation: Continuation) -> Epoch {
    let Contents { epoch, slot, index, hash, .. } = contents;
    let mut digest = Hash64::default();
    digest.update(&hash.to_le_bytes());
    digest.update(&slot.get().to_le_bytes());
    // Add the index separately, because the state hash does not cover indices that were skipped
    // after the last value.
    digest.update(&index.get().to_le_bytes());
    digest.update(&continuation.skip_to.map_or(0, Index::get).to_le_bytes());
    let digest = EpochDigest(digest.digest());
    Epoch::restored(cluster.to_owned(), epoch.limits, digest, (*slot, placeholder_ballot()))
}

/// Makes the restored `epoch` begin after the slot `last`.
///
/// `jump` tells the first leader how far to raise the key revision, so that none is reused. It is
/// encoded in the field `succession.ballot`, which a restored epoch does not otherwise use.
fn set_epoch_start(epoch: &mut Epoch, last: Slot, jump: Option<Jump>) {
    let succession = epoch.succession.as_mut().expect("a restored epoch follows something");
    succession.seal = last;
    succession.ballot =
        jump.map_or(placeholder_ballot(), |jump| jump.in_ballot(placeholder_ballot()));
}

/// Delivers a slot after which the next value gets the index `to`. The slot skips revisions too.
///
/// # Panics
/// When this binary cannot decode the slot that it has encoded, which only a bug can cause.
pub fn skip(state_machine: &mut StateMachine, to: Index, now_ms: u64) -> Entry {
    Continuation::from(Some(to)).deliver(state_machine, now_ms).expect("it leaves out something")
}

/// Delivers `operations` as the next slot of `state_machine`. No proposer has proposed them, so the
/// commands have the nil session and a placeholder ballot.
fn deliver_unproposed(
    state_machine: &mut StateMachine,
    operations: Vec<Operation>,
    now_ms: u64,
) -> Entry {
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
