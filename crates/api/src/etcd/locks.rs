//! Serves etcd's locks and elections. Callers wait in a queue, and the first one holds the lock, or
//! is the leader.
//!
//! Each caller has a key below the name of the lock. The key that was created first is first in the
//! queue, and every other caller watches the key just before its own. Go clients run the same
//! algorithm themselves, with the same keys, so both kinds of caller can share a queue.
//!
//! Several calls can have the same lease, and so the same key: a caller retries, or requests a lock
//! that it already holds. A cancelled call must leave the queue, but must never release a lock that
//! another call has acquired. Three rules ensure that:
//!
//! 1. A call deletes the key only if no other call has written the key since this call did.
//! 2. A call that finds an existing key first in the queue never deletes it.
//! 3. A call acquires the lock only if it wrote the key while the key was first, or if it was the
//!    last call to write the key. A later call can skip the write if its node has recorded that an
//!    earlier call acquired the lock.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxosd_core::kv::{
    Attach, Compare, Content, Delete, Entry, KeyRange, LeaseId, Lookup, LookupContent, Op,
    OpResult, Put, Range, Refusal, Relation, Request as Change, RequestResult, Sort, SortBy,
    Target, Txn, TxnResult, Watch, Window,
};
use paxosd_core::types::Revision;
use paxosd_core::types::xxh3::xxh3_128;
use paxosd_etcd::messages::{
    CampaignRequest, CampaignResponse, KeyValue, LeaderKey, LeaderRequest, LeaderResponse,
    LeaseGrantRequest, LockRequest, LockResponse, ProclaimRequest, ProclaimResponse, ResignRequest,
    ResignResponse, UnlockRequest, UnlockResponse,
};
use paxosd_etcd::{Code, Error};
use paxosd_node::audit::Origin;
use paxosd_node::client::CallError;
use tokio::time::sleep;

use super::format::ResponseStream;
use super::lease::server_stopped_error;
use super::{EtcdCall, unexpected_result_error};

/// The TTL, in seconds, of the lease that is created for a caller that brings none.
const IMPLICIT_LEASE_TTL_S: i64 = 60;

/// How many times a node tries to delete the key of a caller that has disconnected.
const KEY_CLEANUP_ATTEMPTS_MAX: usize = 300;
/// The pause between two attempts to delete the key of a caller that has disconnected.
const KEY_CLEANUP_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The maximum number of entries in [`ACQUIRED_LOCKS`].
const ACQUIRED_LOCKS_CACHED_MAX: usize = 4096;

/// Caches which callers have acquired a lock through this process. Maps the hash of a caller's key
/// in the lock's queue to the revision that created that key.
///
/// The cache only saves a write: like etcd, a node does not write for a caller that already holds
/// the lock. So entries can be evicted at any time.
static ACQUIRED_LOCKS: Mutex<BTreeMap<u128, Revision>> = Mutex::new(BTreeMap::new());

/// One call's place in the queue of a lock. Dropping a waiter before `mark_acquired` means that its
/// caller has disconnected, and removes the key from the queue.
struct LockWaiter {
    /// The context of the waiting call, through which the key is deleted on drop.
    etcd: EtcdCall,
    /// Who has made the call. The waiter can be dropped outside the task that serves the call.
    origin: Option<Origin>,
    /// The key that represents this caller in the lock's queue.
    key: Bytes,
    /// The lease to which `key` is attached.
    lease: LeaseId,
    /// Whether the lease was created only for this waiter. Leaving then revokes the lease.
    owns_lease: bool,
    /// The revision that created the key, which determines its position in the queue.
    create_revision: Revision,
    /// The key's modification revision after this call had written or found it.
    last_seen_mod_revision: Revision,
    /// Whether the key was first in the queue when this call wrote or found it.
    was_first_in_queue: bool,
    /// Whether dropping the waiter removes its key from the queue.
    deletes_key_on_drop: bool,
}

impl LockWaiter {
    /// Records that the caller has acquired the lock, so that its key stays when the waiter is
    /// dropped.
    fn mark_acquired(&mut self) {
        self.deletes_key_on_drop = false;
        let mut granted = acquired_locks();
        if granted.len() >= ACQUIRED_LOCKS_CACHED_MAX {
            granted.pop_first();
        }
        granted.insert(xxh3_128(&self.key), self.create_revision);
    }
}

impl Drop for LockWaiter {
    fn drop(&mut self) {
        if !self.deletes_key_on_drop {
            return;
        }
        let change = if self.owns_lease {
            Change::Revoke(self.lease)
        } else {
            // Delete the key only if it is unchanged since this call wrote or found it. Another
            // call that has written the key may hold the lock (rule 1 of the module documentation).
            let is_unchanged = compare_equal(
                &self.key,
                Target::Modified(revision_to_i64(self.last_seen_mod_revision)),
            );
            let then = vec![delete_key_op(self.key.clone())];
            Change::Txn(Txn { compares: vec![is_unchanged], then, or_else: Vec::new() })
        };
        let leaving =
            Origin::within(self.origin.take(), self.etcd.clone().retry_until_applied(change));
        self.etcd.service.shared.tracker.spawn(leaving);
    }
}

impl EtcdCall {
    /// Handles `Lock`: waits until the caller holds the lock, and returns the caller's key.
    pub(super) async fn lock(&self, request: LockRequest) -> Result<LockResponse, Error> {
        let name = Bytes::copy_from_slice(&request.name);
        let lease = request.lease;
        // Release the request's permit of the memory budget, because the caller may wait a long
        // time.
        drop(request);
        let (waiter, now) = self.enqueue_and_wait_for_lock(&name, lease, None).await?;
        Ok(LockResponse { header: self.response_header(now), key: waiter.key.clone() })
    }

    /// Handles `Unlock`: deletes the key that holds the lock.
    pub(super) async fn unlock(&self, request: UnlockRequest) -> Result<UnlockResponse, Error> {
        let changed =
            self.apply_change(Change::Txn(Txn::of(vec![delete_key_op(request.key)]))).await?;
        Ok(UnlockResponse { header: self.response_header(changed.after) })
    }

    /// Handles `Campaign`: waits until the caller is the leader of the election.
    pub(super) async fn campaign(
        &self,
        request: CampaignRequest,
    ) -> Result<CampaignResponse, Error> {
        let CampaignRequest { name: borrowed_name, lease, value } = request;
        let name = Bytes::copy_from_slice(&borrowed_name);
        // The original name is a slice of the request body, and holds that body's permit of the
        // memory budget. Release the permit, because the caller may wait a long time.
        drop(borrowed_name);
        let (waiter, now) = self.enqueue_and_wait_for_lock(&name, lease, Some(value)).await?;
        let rev = revision_to_i64(waiter.create_revision);
        let lease = waiter.lease.get();
        let leader = Some(LeaderKey { name, key: waiter.key.clone(), rev, lease });
        Ok(CampaignResponse { header: self.response_header(now), leader })
    }

    /// Handles `Proclaim`: changes the leader's value, if the leader's key still exists.
    pub(super) async fn proclaim(
        &self,
        request: ProclaimRequest,
    ) -> Result<ProclaimResponse, Error> {
        let leader = request.leader.ok_or_else(missing_leader_error)?;
        let lease = LeaseId::new(leader.lease).map_or(Attach::None, Attach::To);
        let put = Put { lease, ..Put::new(leader.key.clone(), request.value) };
        let created = Revision::new(u64::try_from(leader.rev).unwrap_or(0));
        let (was_leader, now) = self.apply_if_created_at(leader.key, created, Op::Put(put)).await?;
        if !was_leader {
            return Err(Error::new(Code::Unknown, "election: not leader"));
        }
        Ok(ProclaimResponse { header: self.response_header(now) })
    }

    /// Handles `Resign`: deletes the leader's key, if it still has the creation revision in the
    /// request.
    pub(super) async fn resign(&self, request: ResignRequest) -> Result<ResignResponse, Error> {
        let leader = request.leader.ok_or_else(missing_leader_error)?;
        let created = Revision::new(u64::try_from(leader.rev).unwrap_or(0));
        let (_, now) = self
            .apply_if_created_at(leader.key.clone(), created, delete_key_op(leader.key))
            .await?;
        Ok(ResignResponse { header: self.response_header(now) })
    }

    /// Handles `Leader`: returns the key and the value of an election's current leader.
    pub(super) async fn leader(&self, request: &LeaderRequest) -> Result<LeaderResponse, Error> {
        let (leader, now) = self.read_first_entry(oldest_key_range(&request.name)).await?;
        let leader = leader.ok_or_else(|| Error::new(Code::Unknown, "election: no leader"))?;
        Ok(LeaderResponse { header: self.response_header(now), kv: Some(KeyValue::from(&leader)) })
    }

    /// Handles `Observe`: sends the current leader, and then every change of the leader or its
    /// value.
    pub(super) async fn observe(self, request: LeaderRequest, mut responses: ResponseStream) {
        let closing = self.service.shared.closing.clone();
        let observed = closing.run_until_cancelled(
            self.send_current_leader_and_changes(&request.name, &mut responses),
        );
        let observed = observed.await.unwrap_or_else(|| Err(server_stopped_error()));
        responses.end(self.audit_if_denied(observed)).await;
    }

    async fn send_current_leader_and_changes(
        &self,
        name: &Bytes,
        responses: &mut ResponseStream,
    ) -> Result<(), Error> {
        let mut leader = None;
        loop {
            let (first, now) = self.read_first_entry(oldest_key_range(name)).await?;
            self.send_leader_if_changed(&mut leader, first, now, responses).await;
            match self.send_leader_changes(name, &mut leader, now, responses).await {
                // The watch has fallen behind a compaction, so those changes are lost. Start again
                // with the current leader.
                Err(error) if error == Refusal::Compacted.into() => {}
                ended => return ended,
            }
        }
    }

    /// Sends every change of the leader or its value after the revision `after`. Returns only with
    /// an error. `leader` is the leader that was seen last, and is kept up to date.
    async fn send_leader_changes(
        &self,
        name: &Bytes,
        leader: &mut Option<Entry>,
        after: Revision,
        responses: &mut ResponseStream,
    ) -> Result<(), Error> {
        let queue = Watch::of(KeyRange::prefix(queue_prefix(name)));
        let mut revisions = self.service.kv.revisions(queue, after.next());
        loop {
            let changes = revisions.next().await?;
            // While the election has a leader, only changes of the leader's own key matter.
            let is_relevant =
                |entry: &&Entry| leader.as_ref().is_none_or(|leader| leader.key() == entry.key());
            let Some(change) = changes.iter().map(|it| &it.entry).rfind(is_relevant) else {
                continue;
            };
            let at = change.modified();
            // A key that this revision has deleted and put again is at the back of the queue.
            let is_update = !change.is_deletion() && change.head().created < at;
            let first = if leader.is_some() && is_update {
                Some(change.clone())
            } else {
                self.read_first_entry(Range { at: Some(at), ..oldest_key_range(name) }).await?.0
            };
            self.send_leader_if_changed(leader, first, at, responses).await;
        }
    }

    /// Sends `first` to the caller, unless it is `None` or equals `last_seen`. `first` is the key
    /// of the election's leader at the revision `at`. Stores `first` in `last_seen`.
    async fn send_leader_if_changed(
        &self,
        last_seen: &mut Option<Entry>,
        first: Option<Entry>,
        at: Revision,
        responses: &mut ResponseStream,
    ) {
        if first.is_some() && first != *last_seen {
            let kv = first.as_ref().map(KeyValue::from);
            responses.send(&LeaderResponse { header: self.response_header(at), kv }).await;
        }
        *last_seen = first;
    }

    /// Joins the queue `name`, and waits until the caller is first. Returns the waiter, and a
    /// revision at which it was first. If `value` is `None`, an existing key keeps its value.
    async fn enqueue_and_wait_for_lock(
        &self,
        name: &Bytes,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<(LockWaiter, Revision), Error> {
        // Check the permissions first, so that no lease is created for a refused caller.
        let queue = KeyRange::prefix(queue_prefix(name));
        self.check_scope(&queue, |scope, keys| scope.check_write(keys).and(scope.check_read(keys)))
            .await?;
        // Enqueue in a separate task. If the caller disconnects meanwhile, the key is written all
        // the same, and the task must live to drop the `LockWaiter`, which deletes the key.
        let entering = Origin::within(
            Origin::current(),
            self.clone().enqueue_waiter(name.clone(), lease, value),
        );
        let entered = self.service.shared.tracker.spawn(entering).await;
        let (mut waiter, mut now) = entered.map_err(|_| server_stopped_error())??;
        if !waiter.was_first_in_queue {
            now = self.wait_for_turn(&waiter, name).await?;
        }
        waiter.mark_acquired();
        Ok((waiter, now))
    }

    /// Writes the caller's key into the queue, and creates a lease first if `lease` is 0. If the
    /// lease already has a key in the queue, that key keeps its position.
    async fn enqueue_waiter(
        self,
        name: Bytes,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<(LockWaiter, Revision), Error> {
        let owns_lease = lease == 0;
        let lease = if owns_lease {
            self.grant(&LeaseGrantRequest { TTL: IMPLICIT_LEASE_TTL_S, ID: 0 }).await?.ID
        } else {
            lease
        };
        let lease = LeaseId::new(lease).ok_or(Refusal::LeaseNotFound)?;
        let key = waiter_key(&name, lease);
        let read = |range| Op::Range(Range { content: Content::Keys, ..range });
        let own = read(Range::of(KeyRange::One(key.clone())));
        let txn = Txn::of(vec![
            Op::Txn(enqueue_txn(&key, lease, value)),
            own,
            read(oldest_key_range(&name)),
        ]);
        let changed = self.apply_change(Change::Txn(txn)).await?;
        let Some(RequestResult::Txn(TxnResult { answers, .. })) = changed.answer else {
            return Err(Error::timed_out());
        };
        let [_, OpResult::Range(own), OpResult::Range(first)] = &answers[..] else {
            return Err(unexpected_result_error());
        };
        let own = own.entries.first().ok_or_else(unexpected_result_error)?;
        let was_first_in_queue =
            first.entries.first().is_some_and(|first| first.key() == own.key());
        let created = own.head().created;
        let last_written = own.modified();
        // Never delete a key that already existed and is first in the queue, because it may hold
        // the lock for another call (rule 2 of the module documentation).
        let deletes_key_on_drop = created > changed.before || !was_first_in_queue;
        let waiter = LockWaiter {
            etcd: self,
            origin: Origin::current(),
            key,
            lease,
            owns_lease,
            create_revision: created,
            last_seen_mod_revision: last_written,
            was_first_in_queue,
            deletes_key_on_drop,
        };
        Ok((waiter, changed.after))
    }

    /// Waits until no key is ahead of `waiter`, and returns a revision at which that was so. Fails
    /// if the waiter's own key has been deleted meanwhile.
    async fn wait_for_turn(&self, waiter: &LockWaiter, name: &Bytes) -> Result<Revision, Error> {
        let closing = self.service.shared.closing.clone();
        let turn = async {
            loop {
                let predecessor = Range {
                    limit: Some(1),
                    sort: Some(Sort { by: SortBy::Created, is_descending: true }),
                    created: Window { first: None, last: Some(waiter.create_revision.previous()) },
                    content: Content::Keys,
                    ..Range::of(KeyRange::prefix(queue_prefix(name)))
                };
                let (predecessor, now) = self.read_first_entry(predecessor).await?;
                let Some(predecessor) = predecessor else { return Ok(now) };
                let key = Bytes::copy_from_slice(predecessor.key().as_bytes());
                let deletion = Watch { puts: false, ..Watch::of(KeyRange::One(key)) };
                self.wait_for_change(deletion, now).await?;
            }
        };
        let now = closing
            .run_until_cancelled(turn)
            .await
            .unwrap_or_else(|| Err(server_stopped_error()))?;
        let own = Range { content: Content::Keys, ..Range::of(KeyRange::One(waiter.key.clone())) };
        let (own, _) = self.read_first_entry(own).await?;
        let exists = match own.filter(|own| own.head().created == waiter.create_revision) {
            None => false,
            Some(own) if own.modified() == waiter.last_seen_mod_revision => true,
            // A later call has written the key, and would delete it if that call were cancelled.
            // Write the key again to prevent this (rule 3 of the module documentation).
            Some(_) => {
                let rewrite =
                    Put { value: None, lease: Attach::Keep, ..Put::new(waiter.key.clone(), "") };
                self.apply_if_created_at(
                    waiter.key.clone(),
                    waiter.create_revision,
                    Op::Put(rewrite),
                )
                .await?
                .0
            }
        };
        if exists { Ok(now) } else { Err(Error::new(Code::Unknown, "mutex: session is expired")) }
    }

    /// Retries an idempotent `change` until the cluster applies or refuses it, up to
    /// [`KEY_CLEANUP_ATTEMPTS_MAX`] times. A key that stays in the queue would block all other
    /// waiters for as long as its lease is renewed.
    async fn retry_until_applied(self, change: Change) {
        let closing = &self.service.shared.closing;
        // Write with this node's own permissions, because the caller may have lost its permissions
        // since it joined the lock's queue. The change still checks that the caller's key
        // permissions allow it to use the lease.
        let change = self.caller.scope.with_lease_check(change);
        for _ in 0..KEY_CLEANUP_ATTEMPTS_MAX {
            let changed = self.service.kv.change(change.clone(), self.timeout()).await;
            let has_failed = !matches!(changed, Ok(_) | Err(CallError::Refused(_)));
            if !has_failed
                || closing.run_until_cancelled(sleep(KEY_CLEANUP_RETRY_PAUSE)).await.is_none()
            {
                return;
            }
        }
    }

    /// Reads `range` linearizably. Returns the one entry that it selects, if any, and the store's
    /// revision.
    async fn read_first_entry(&self, range: Range) -> Result<(Option<Entry>, Revision), Error> {
        let found = self.look_up(Lookup::Range(range), true).await?;
        let LookupContent::Range(mut result) = found.content else {
            return Err(unexpected_result_error());
        };
        Ok((result.entries.pop(), found.revision))
    }

    /// Waits for an event of `watch` after the revision `after`. Also returns if that revision is
    /// compacted, because an event may have been missed.
    async fn wait_for_change(&self, watch: Watch, after: Revision) -> Result<(), CallError> {
        match self.service.kv.revisions(watch, after.next()).next().await {
            Ok(_) | Err(CallError::Refused(Refusal::Compacted)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Applies `op` if `key` still exists and was created in the revision `created`. Returns
    /// whether `op` was applied, and the revision afterwards.
    async fn apply_if_created_at(
        &self,
        key: Bytes,
        created: Revision,
        op: Op,
    ) -> Result<(bool, Revision), Error> {
        let is_same_key = compare_equal(&key, Target::Created(revision_to_i64(created)));
        let txn = Txn { compares: vec![is_same_key], then: vec![op], or_else: Vec::new() };
        let changed = self.apply_change(Change::Txn(txn)).await?;
        // `op` always changes the key, so the revision rises exactly if the condition held.
        Ok((changed.after > changed.before, changed.after))
    }
}

/// Returns the transaction that creates a waiter's key, or writes it again. The transaction writes
/// nothing if the waiter has already acquired the lock through this process, and its lease and
/// value stay the same.
fn enqueue_txn(key: &Bytes, lease: LeaseId, value: Option<Bytes>) -> Txn {
    let put = |value| {
        let lease = Attach::To(lease);
        vec![Op::Put(Put { key: key.clone(), value, lease, returns_previous: false })]
    };
    let write = if value.is_some() {
        Txn::of(put(value.clone()))
    } else {
        let compares = vec![compare_equal(key, Target::Created(0))];
        Txn { compares, then: put(Some(Bytes::new())), or_else: put(None) }
    };
    let Some(created) = acquired_locks().get(&xxh3_128(key)).copied() else { return write };
    let unchanged =
        [Target::Created(revision_to_i64(created)), Target::Lease(lease.get())].into_iter();
    let compares = unchanged
        .chain(value.map(Target::Value))
        .map(|target| compare_equal(key, target))
        .collect();
    Txn { compares, then: Vec::new(), or_else: vec![Op::Txn(write)] }
}

fn acquired_locks() -> MutexGuard<'static, BTreeMap<u128, Revision>> {
    ACQUIRED_LOCKS.lock()
}

/// Returns the range that reads the first key of the queue `name`, which is the oldest key.
fn oldest_key_range(name: &Bytes) -> Range {
    Range {
        limit: Some(1),
        sort: Some(Sort { by: SortBy::Created, is_descending: false }),
        ..Range::of(KeyRange::prefix(queue_prefix(name)))
    }
}

/// Returns the comparison that `key` has exactly the revision, lease or value in `target`.
fn compare_equal(key: &Bytes, target: Target) -> Compare {
    Compare { keys: KeyRange::One(key.clone()), relation: Relation::Equal, target }
}

fn delete_key_op(key: Bytes) -> Op {
    Op::Delete(Delete { keys: KeyRange::One(key), returns_previous: false })
}

fn missing_leader_error() -> Error {
    Error::new(Code::Unknown, "\"leader\" field must be provided")
}

/// Returns the prefix of all keys in the queue `name`.
fn queue_prefix(name: &Bytes) -> Bytes {
    [name, &b"/"[..]].concat().into()
}

/// Returns the key of the waiter with `lease`, in the same format that etcd's Go client uses.
fn waiter_key(name: &Bytes, lease: LeaseId) -> Bytes {
    let sign = if lease.get() < 0 { "-" } else { "" };
    let suffix = format!("{sign}{:x}", lease.get().unsigned_abs());
    [&queue_prefix(name), suffix.as_bytes()].concat().into()
}

fn revision_to_i64(revision: Revision) -> i64 {
    i64::try_from(revision.get()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_has_the_key_that_clients_in_go_give_it() {
        let key = |lease| waiter_key(&Bytes::from_static(b"lock"), LeaseId::new(lease).unwrap());
        assert_eq!(key(0x2040_a2a1_53d7_7119), "lock/2040a2a153d77119");
        assert_eq!(key(-255), "lock/-ff");
    }
}
