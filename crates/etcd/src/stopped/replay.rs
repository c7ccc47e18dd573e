//! Applies the entries that a database lacks to a store, as etcd does after a restart.
//!
//! etcd 3.4 does not save its consistent index with a lease, a compaction or an alarm, so its
//! database may already contain such entries of the tail. etcd applies them again, and so does this
//! module. See `ahead` for the effect on the other entries.
//!
//! The files tell the minor version of etcd, but not its patch release. Where patch releases
//! disagree about a request, the request is applied on trial, and the replay fails if that changes
//! anything.

use std::collections::BTreeMap;

use bytes::Bytes;
use paxosd_core::kv::users::Table;
use paxosd_core::kv::{
    Attach, Compare, Grant, LeaseId, NamedQuota, Op, Put, Refusal, Request, Store, Txn, TxnLimits,
};
use paxosd_core::types::Revision;
use prost::Message as _;

use super::ahead::{Ahead, EXACT_INDEX_FROM};
use super::database::{Alarms, DatabaseState};
use super::log::{RaftLog, Shortfall};
use super::permissions::{Permissions, TxnCheck};
use super::raft::Entry;
use super::request::{Caller, ClusterRequest, LeaseCheckpoints, LoggedRequest, Operation};
use super::users::UserChange;
use super::{Inexact, StoppedError};
use crate::messages::{
    AlarmAction, AlarmRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RequestOp,
    TxnRequest,
};
use crate::snapshot::StoredUsers;

/// The quota that a store must have during the replay, so that it neither refuses a write nor
/// compacts its history.
pub const UNLIMITED_QUOTA: NamedQuota =
    NamedQuota { max_bytes: Some(u64::MAX / 2), history_ms: Some(u64::MAX) };

const UNLIMITED_TXN: TxnLimits = TxnLimits::new(u64::MAX, u64::MAX);

/// etcd raises a shorter time to live to this many seconds, with its default election timeout.
const TTL_SECONDS_MIN: u64 = 2;

/// The entries that a database lacks, with the state that decides their outcome.
#[derive(Debug)]
pub struct Tail {
    entries: Vec<Entry>,
    database: DatabaseState,
    /// The minor version of the cluster.
    minor_version: u64,
    /// The index after which the cluster has only one member, if it has only one in the end.
    alone_after: Option<u64>,
    ahead: Ahead,
    /// Set if the database is ahead of the log. Confirmed entries may then follow in other logs.
    lagging_log: Option<Shortfall>,
    /// Whether leases go on with the remaining times of their checkpoints. Set this only if etcd
    /// makes checkpoints. Otherwise a renewal has not cleared the checkpoint of an earlier run.
    pub uses_lease_checkpoints: bool,
}

/// The state of a replay in progress.
struct Replay<'a> {
    store: &'a mut Store,
    users: StoredUsers,
    alarms: Alarms,
    /// The remaining time to live at the last checkpoint of each lease, in seconds.
    remaining_ttls: BTreeMap<i64, i64>,
    /// etcd's compacted revision, or -1 before the first compaction. The store's compacted revision
    /// is higher if the history was left out.
    compacted: i64,
    minor_version: u64,
    /// Before 3.6, etcd checks no permissions from the entry that raises NOSPACE until that alarm
    /// is cleared or etcd restarts.
    skips_permissions: bool,
    /// Whether the cluster has only one member at the current entry.
    is_alone: bool,
    /// The index of the current entry.
    index: u64,
    /// What the database may contain of the later entries. It is `None` once a key has changed.
    ahead: Option<&'a Ahead>,
}

impl Tail {
    pub(super) fn new(
        mut log: RaftLog,
        mut database: DatabaseState,
        minor_version: u64,
        alone_after: Option<u64>,
        lagging_log: Option<Shortfall>,
    ) -> Self {
        let mut entries = std::mem::take(&mut log.tail);
        entries.retain(|entry| entry.index > database.consistent_index);
        let ahead = if minor_version < EXACT_INDEX_FROM {
            let earlier = log.alarm_changes_until(database.consistent_index);
            Ahead::new(&entries, &earlier, &mut database.alarms)
        } else {
            Ahead::default()
        };
        // etcd begins to count the changes of users at 1.
        database.users.revision = database.users.revision.max(1);
        Self {
            entries,
            database,
            minor_version,
            alone_after,
            ahead,
            lagging_log,
            uses_lease_checkpoints: false,
        }
    }

    /// Returns the size of the largest request, in bytes.
    #[must_use]
    pub fn request_bytes_max(&self) -> usize {
        self.entries.iter().map(|entry| entry.data.len()).max().unwrap_or(0)
    }

    /// Applies all entries to `store`, and returns the users and roles after them. `store` must
    /// have the keys and leases of the database, and [`UNLIMITED_QUOTA`].
    ///
    /// # Errors
    /// When the outcome of an entry is not certain, the alarm CORRUPT is active, or the log ends
    /// before the database. The store must then be discarded.
    pub fn replay(&self, store: &mut Store) -> Result<Table, StoppedError> {
        if let Some(shortfall) = &self.lagging_log {
            return Err(shortfall.error());
        }
        let compacted = i64::try_from(self.database.compacted).ok().filter(|it| *it > 0);
        let mut replay = Replay {
            store,
            users: self.database.users.clone(),
            alarms: self.database.alarms.clone(),
            remaining_ttls: self.database.remaining_ttls.clone(),
            compacted: compacted.unwrap_or(-1),
            minor_version: self.minor_version,
            skips_permissions: false,
            is_alone: false,
            index: 0,
            ahead: Some(&self.ahead),
        };
        // Continue after an error, because a later entry may raise or clear the alarm CORRUPT.
        let mut applied = Ok(());
        for entry in &self.entries {
            replay.index = entry.index;
            replay.is_alone = self.alone_after.is_some_and(|index| index < entry.index);
            let result = replay.apply_entry(&entry.data);
            applied = applied.and(result.map_err(|reason| reason.at(entry.index)));
        }
        if let Some(member_id) = replay.alarms.corrupt.first() {
            return Err(StoppedError::CorruptAlarm { member_id: *member_id });
        }
        // A renewal has cleared the checkpoint with a remaining time of 0.
        for (id, remaining) in
            replay.remaining_ttls.into_iter().filter(|_| self.uses_lease_checkpoints)
        {
            if let (Some(lease), Ok(seconds @ 1..)) = (LeaseId::new(id), u64::try_from(remaining)) {
                replay.store.shorten_imported_lease(lease, seconds);
            }
        }
        applied.map(|()| replay.users.into_table())
    }
}

impl Replay<'_> {
    fn apply_entry(&mut self, data: &Bytes) -> Result<(), Inexact> {
        if data.is_empty() || ClusterRequest::of_entry(data).is_some_and(|it| it.is_v2()) {
            return Ok(());
        }
        let request = LoggedRequest::decode(data.clone()).map_err(|_| Inexact::Unknown)?;
        let caller = &request.caller.unwrap_or_default();
        let operation = request.operation.ok_or(Inexact::Unknown)?;
        // How the two alarms interact differs between versions, so do not replay past CORRUPT.
        if !self.alarms.corrupt.is_empty() && !matches!(operation, Operation::Alarm(_)) {
            return Err(Inexact::DuringCorruptAlarm);
        }
        match operation {
            Operation::Put(put) => self.put(caller, put)?,
            Operation::Delete(delete) => self.delete(caller, delete)?,
            Operation::Txn(txn) => self.txn(caller, txn)?,
            Operation::Compact(compaction) => self.compact(compaction.revision)?,
            Operation::Grant(grant) => self.grant(&grant)?,
            Operation::Revoke(revoke) => self.revoke(caller, revoke.ID)?,
            Operation::Alarm(alarm) => self.alarm(&alarm),
            Operation::EnableAuth(())
            | Operation::DisableAuth(())
            | Operation::AddUser(_)
            | Operation::DeleteUser(_)
            | Operation::ChangePassword(_)
            | Operation::GrantRole(_)
            | Operation::RevokeRole(_)
            | Operation::AddRole(_)
            | Operation::DeleteRole(_)
            | Operation::GrantPermission(_)
            | Operation::RevokePermission(_) => self.change_users(caller, operation)?,
            Operation::Checkpoint(LeaseCheckpoints { leases }) => {
                self.remaining_ttls.extend(leases.iter().map(|it| (it.id, it.remaining_ttl)));
            }
            Operation::Range(_)
            | Operation::Authenticate(_)
            | Operation::AuthStatus(_)
            | Operation::GetUser(_)
            | Operation::ListUsers(_)
            | Operation::ListRoles(_)
            | Operation::GetRole(_)
            | Operation::SetClusterVersion(_)
            | Operation::SetMemberAttributes(_)
            | Operation::SetDowngrade(_) => {}
        }
        Ok(())
    }

    fn put(&mut self, caller: &Caller, put: PutRequest) -> Result<(), Inexact> {
        if self.is_out_of_space() || !self.permissions(caller).may_put(&put) {
            return Ok(());
        }
        self.write(vec![put_op(put)?])
    }

    fn delete(&mut self, caller: &Caller, delete: DeleteRangeRequest) -> Result<(), Inexact> {
        if !self.permissions(caller).may_delete(&delete) {
            return Ok(());
        }
        self.write(vec![delete_op(delete)])
    }

    fn txn(&mut self, caller: &Caller, mut txn: TxnRequest) -> Result<(), Inexact> {
        let permissions = self.permissions(caller);
        let lenient = Permissions { permits_doubtful_ranges: true, ..permissions };
        let mut doubt = None;
        // Before 3.7, only the member at which the caller waits checks the outermost reads. The
        // other members drop those reads, and apply the rest of the transaction.
        if self.minor_version < 7
            && let Some(reads) = take_outermost_reads(&mut txn)
        {
            if !permissions.may_run(&reads, TxnCheck::Complete) {
                doubt = Some(Inexact::Permission);
            }
            if !lenient.may_run(&reads, TxnCheck::Complete)
                || !self.collect_writes(reads, &mut Vec::new())?
            {
                if self.is_alone {
                    return Ok(());
                }
                doubt = Some(Inexact::FailingRead);
            }
        }
        if !permissions.may_run(&txn, TxnCheck::Complete) {
            let check = if self.minor_version < 7 { TxnCheck::Shallow } else { TxnCheck::Complete };
            if !lenient.may_run(&txn, check) {
                return Ok(());
            }
            doubt = Some(Inexact::Permission);
        }
        if self.is_out_of_space() {
            if operations_of(&txn).any(|op| op.request_put.is_some()) {
                return Ok(());
            }
            // NOSPACE rejects a nested put only from 3.5.33, 3.6.14 and 3.7.1 on.
            if self.minor_version >= 5 && has_put(&txn) {
                doubt = Some(Inexact::NestedPutWithoutSpace);
            }
        }
        let revision_before = self.store.revision();
        let mut writes = Vec::new();
        if self.collect_writes(txn, &mut writes)? {
            self.write(writes)?;
        }
        doubt.filter(|_| self.store.revision() != revision_before).map_or(Ok(()), Err)
    }

    /// Appends the puts and deletes in the branches that `txn` takes to `writes`. Returns `false`
    /// if a read in those branches fails, which makes the whole transaction fail.
    fn collect_writes(&self, txn: TxnRequest, writes: &mut Vec<Op>) -> Result<bool, Inexact> {
        let mut succeeds = true;
        for compare in txn.compare {
            let compares = vec![Compare::try_from(compare).map_err(|_| Inexact::Unknown)?];
            let result = self.store.read(&Txn { compares, ..Txn::default() });
            succeeds &= result.map_err(|_| Inexact::Unknown)?.succeeded;
        }
        for op in if succeeds { txn.success } else { txn.failure } {
            if op.request_range.is_some_and(|range| !self.can_read_at(range.revision)) {
                return Ok(false);
            }
            writes.extend(op.request_put.map(put_op).transpose()?);
            writes.extend(op.request_delete_range.map(delete_op));
            if let Some(nested) = op.request_txn
                && !self.collect_writes(nested, writes)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn can_read_at(&self, revision: i64) -> bool {
        let is_future = u64::try_from(revision).is_ok_and(|it| it > self.store.revision().get());
        revision == 0 || revision >= self.compacted && !is_future
    }

    /// Applies `writes` in one revision, or not at all.
    fn write(&mut self, writes: Vec<Op>) -> Result<(), Inexact> {
        let has_doubtful_lease = self.ahead.is_some_and(|ahead| {
            let is_doubtful = |lease| ahead.is_lease_doubtful(self.index, lease, self.store);
            writes.iter().any(
                |op| matches!(op, Op::Put(Put { lease: Attach::To(id), .. }) if is_doubtful(*id)),
            )
        });
        let revision_before = self.store.revision();
        // The store lets a deletion follow a put of its key only from another nested transaction.
        let nested = writes.into_iter().map(|op| Op::Txn(Txn::of(vec![op])));
        let request = Request::LargeTxn(UNLIMITED_TXN, Txn::of(nested.collect()));
        self.apply(&request, &[Refusal::KeyNotFound, Refusal::LeaseNotFound])?;
        if has_doubtful_lease && self.store.revision() != revision_before {
            return Err(Inexact::BeforeGrant);
        }
        Ok(())
    }

    fn compact(&mut self, revision: i64) -> Result<(), Inexact> {
        let Ok(to) = u64::try_from(revision).map(Revision::new) else { return Ok(()) };
        if to > self.store.revision() {
            return Ok(());
        }
        self.compacted = self.compacted.max(revision);
        self.apply(&Request::Compact(to), &[Refusal::Compacted])
    }

    fn grant(&mut self, grant: &LeaseGrantRequest) -> Result<(), Inexact> {
        let Some(lease) = LeaseId::new(grant.ID).filter(|_| !self.is_out_of_space()) else {
            return Ok(());
        };
        let ttl = u64::try_from(grant.TTL).unwrap_or(0).max(TTL_SECONDS_MIN);
        if self.store.lease(lease).is_none() {
            // A checkpoint with this id is that of an earlier lease.
            self.remaining_ttls.remove(&grant.ID);
        }
        self.apply(
            &Request::Grant(Grant { lease, ttl }),
            &[Refusal::LeaseExists, Refusal::TtlTooLarge],
        )
    }

    fn revoke(&mut self, caller: &Caller, id: i64) -> Result<(), Inexact> {
        let Some(lease) = LeaseId::new(id) else { return Ok(()) };
        let permissions = self.permissions(caller);
        if !permissions.may_write_keys_of_lease(id) {
            if !permissions.is_admin() {
                return Ok(());
            }
            // An administrator with an old auth revision is permitted from 3.4.27 and 3.5.10 on.
            if self.minor_version < 6 {
                return Err(Inexact::Permission);
            }
        }
        self.apply(&Request::Revoke(lease), &[Refusal::LeaseNotFound])
    }

    fn alarm(&mut self, request: &AlarmRequest) {
        let Some(members) = self.alarms.members_with(request.alarm) else { return };
        let was_active = !members.is_empty();
        match request.action {
            AlarmAction::Activate => members.insert(request.memberID),
            AlarmAction::Deactivate => members.remove(&request.memberID),
            AlarmAction::Get | AlarmAction::Other(_) => return,
        };
        let is_active = !members.is_empty();
        if is_active != was_active && self.minor_version < 6 {
            self.skips_permissions = is_active;
        }
    }

    fn change_users(&mut self, caller: &Caller, operation: Operation) -> Result<(), Inexact> {
        if !self.permissions(caller).is_admin() {
            return Ok(());
        }
        let Self { users, minor_version, .. } = self;
        UserChange { users, minor_version: *minor_version, request_id: caller.request_id }
            .apply(operation)
    }

    /// Applies `request` to the store. `shared` lists the refusals that etcd has too.
    fn apply(&mut self, request: &Request, shared: &[Refusal]) -> Result<(), Inexact> {
        let revision_before = self.store.revision();
        match self.store.apply(request) {
            Ok(_) => {
                let changes_key = self.store.revision() != revision_before;
                let is_change = changes_key || matches!(request, Request::Grant(_));
                let ahead = self.ahead.filter(|_| is_change);
                self.ahead.take_if(|_| changes_key);
                ahead.map_or(Ok(()), |ahead| ahead.check_alarms(self.index))
            }
            Err(refusal) if shared.contains(&refusal) => Ok(()),
            Err(_) => Err(Inexact::Unknown),
        }
    }

    fn permissions<'a>(&'a self, caller: &'a Caller) -> Permissions<'a> {
        let is_enforced = self.users.is_enabled && !self.skips_permissions;
        Permissions {
            users: &self.users,
            caller,
            store: self.store,
            is_enforced,
            permits_doubtful_ranges: false,
        }
    }

    /// Returns whether the alarm NOSPACE is active. Without that alarm, etcd applies even a write
    /// that exceeds its quota.
    fn is_out_of_space(&self) -> bool {
        !self.alarms.no_space.is_empty()
    }
}

fn put_op(put: PutRequest) -> Result<Op, Inexact> {
    let put = Put::try_from(PutRequest { prev_kv: false, ..put });
    put.map(Op::Put).map_err(|_| Inexact::Unknown)
}

fn delete_op(delete: DeleteRangeRequest) -> Op {
    Op::Delete(DeleteRangeRequest { prev_kv: false, ..delete }.into())
}

/// Moves the outermost reads of `txn`, if it has any, to a transaction with the same compares.
fn take_outermost_reads(txn: &mut TxnRequest) -> Option<TxnRequest> {
    let [success, failure] = [&mut txn.success, &mut txn.failure]
        .map(|branch| branch.extract_if(.., |op| op.request_range.is_some()).collect::<Vec<_>>());
    let has_reads = !success.is_empty() || !failure.is_empty();
    has_reads.then(|| TxnRequest { compare: txn.compare.clone(), success, failure })
}

fn operations_of(txn: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    txn.success.iter().chain(&txn.failure)
}

/// Returns whether any branch of `txn` has a put, at any depth.
fn has_put(txn: &TxnRequest) -> bool {
    operations_of(txn)
        .any(|op| op.request_put.is_some() || op.request_txn.as_ref().is_some_and(has_put))
}
