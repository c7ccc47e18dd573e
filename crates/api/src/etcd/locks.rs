//! Locks and elections: callers wait in a queue, and the first one holds the lock, or leads.
//!
//! Each caller has a key under the name of the lock. The key that was created first is first in the
//! queue, and every other caller watches the key before its own. Go clients do the same themselves,
//! with the same keys, so both kinds can share a queue.
//!
//! Several calls can have the same lease, and so the same key: a caller retries, or asks for a lock
//! that it holds. A cancelled call must leave the queue, but never release a lock that another call
//! has got. Three rules ensure that:
//!
//! 1. A call deletes the key only if nobody has written it after this call.
//! 2. A call that finds the key first in the queue never deletes it.
//! 3. A call gets the lock only after it has written the key when it was first, or as the last one.
//!    A later call need not write if its node knows that this has happened.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::{
    Answer, Attach, Compare, Content, Delete, Entry, KeyRange, LeaseId, Lookup, LookupContent, Op,
    OpAnswer, Put, Range, Refusal, Relation, Request as Change, Sort, SortBy, Target, Txn,
    TxnAnswer, Watch, Window,
};
use paxosd_core::types::Revision;
use paxosd_core::types::locks::Mutex;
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

use super::format::Answers;
use super::lease::stopped;
use super::{Etcd, unexpected};

/// How long the lease of a caller lasts if the caller has none, in seconds.
const TTL: i64 = 60;

/// How often a node tries to delete the key of a caller that has gone, and the pause between that.
const LEAVE_ATTEMPTS_MAX: usize = 300;
const LEAVE_PAUSE: Duration = Duration::from_secs(1);

/// The most waiters that [`GRANTED`] remembers.
const GRANTED_MAX: usize = 4096;

/// Waiters that got their lock through this process: the hash of the key, and the revision that
/// created it. It only saves a write, as etcd does not write for a caller that holds the lock.
static GRANTED: Mutex<BTreeMap<u128, Revision>> = Mutex::new(BTreeMap::new());

/// A waiter in a queue. If it is dropped while its caller waits, the caller has gone.
struct Waiter {
    etcd: Etcd,
    key: Bytes,
    lease: LeaseId,
    /// Whether the lease was made for this waiter alone.
    owns_lease: bool,
    /// The revision that created the key.
    since: Revision,
    /// The revision in which this call wrote the key, or found it.
    written: Revision,
    /// Whether nobody was ahead of it then.
    was_first: bool,
    /// Whether dropping it leaves the queue.
    leaves: bool,
}

impl Waiter {
    /// The caller gets the lock, and keeps its key.
    fn grant(&mut self) {
        self.leaves = false;
        let mut granted = granted();
        if granted.len() >= GRANTED_MAX {
            granted.pop_first();
        }
        granted.insert(xxh3_128(&self.key), self.since);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if !self.leaves {
            return;
        }
        let change = if self.owns_lease {
            Change::Revoke(self.lease)
        } else {
            let is_mine = is(&self.key, Target::Modified(long(self.written)));
            let then = vec![delete(self.key.clone())];
            Change::Txn(Txn { compares: vec![is_mine], then, or_else: Vec::new() })
        };
        let leaving = Origin::within(Origin::current(), self.etcd.clone().insist_on(change));
        self.etcd.service.shared.tracker.spawn(leaving);
    }
}

impl Etcd {
    pub(super) async fn lock(&self, request: LockRequest) -> Result<LockResponse, Error> {
        let (name, lease) = (Bytes::copy_from_slice(&request.name), request.lease);
        // Its bytes count as memory for requests, and the caller may wait for long.
        drop(request);
        let (waiter, now) = self.take_turn(&name, lease, None).await?;
        Ok(LockResponse { header: self.header(now), key: waiter.key.clone() })
    }

    pub(super) async fn unlock(&self, request: UnlockRequest) -> Result<UnlockResponse, Error> {
        let changed = self.change(Change::Txn(Txn::of(vec![delete(request.key)]))).await?;
        Ok(UnlockResponse { header: self.header(changed.after) })
    }

    pub(super) async fn campaign(
        &self,
        request: CampaignRequest,
    ) -> Result<CampaignResponse, Error> {
        let CampaignRequest { name: shared, lease, value } = request;
        let name = Bytes::copy_from_slice(&shared);
        // Its bytes count as memory for requests, and the caller may wait for long.
        drop(shared);
        let (waiter, now) = self.take_turn(&name, lease, Some(value)).await?;
        let (rev, lease) = (long(waiter.since), waiter.lease.get());
        let leader = Some(LeaderKey { name, key: waiter.key.clone(), rev, lease });
        Ok(CampaignResponse { header: self.header(now), leader })
    }

    pub(super) async fn proclaim(
        &self,
        request: ProclaimRequest,
    ) -> Result<ProclaimResponse, Error> {
        let leader = request.leader.ok_or_else(no_leader_field)?;
        let lease = LeaseId::new(leader.lease).map_or(Attach::None, Attach::To);
        let put = Put { lease, ..Put::new(leader.key.clone(), request.value) };
        let since = Revision::new(u64::try_from(leader.rev).unwrap_or(0));
        let (has_led, now) = self.change_waiter(leader.key, since, Op::Put(put)).await?;
        if !has_led {
            return Err(Error::new(Code::Unknown, "election: not leader"));
        }
        Ok(ProclaimResponse { header: self.header(now) })
    }

    pub(super) async fn resign(&self, request: ResignRequest) -> Result<ResignResponse, Error> {
        let leader = request.leader.ok_or_else(no_leader_field)?;
        let since = Revision::new(u64::try_from(leader.rev).unwrap_or(0));
        let (_, now) = self.change_waiter(leader.key.clone(), since, delete(leader.key)).await?;
        Ok(ResignResponse { header: self.header(now) })
    }

    pub(super) async fn leader(&self, request: &LeaderRequest) -> Result<LeaderResponse, Error> {
        let (leader, now) = self.first_of(first_in(&request.name)).await?;
        let leader = leader.ok_or_else(|| Error::new(Code::Unknown, "election: no leader"))?;
        Ok(LeaderResponse { header: self.header(now), kv: Some(KeyValue::from(&leader)) })
    }

    /// Tells who leads, and again whenever that or the leader's value changes.
    pub(super) async fn observe(self, request: LeaderRequest, mut answers: Answers) {
        let closing = self.service.shared.closing.clone();
        let observed = closing.run_until_cancelled(self.tell_leaders(&request.name, &mut answers));
        let observed = observed.await.unwrap_or_else(|| Err(stopped()));
        answers.end(self.audited(observed)).await;
    }

    async fn tell_leaders(&self, name: &Bytes, answers: &mut Answers) -> Result<(), Error> {
        let mut leader = None;
        loop {
            let (first, now) = self.first_of(first_in(name)).await?;
            self.tell_leader(&mut leader, first, now, answers).await;
            match self.follow_leaders(name, &mut leader, now, answers).await {
                // Nobody can tell the values of these revisions any more.
                Err(error) if error == Refusal::Compacted.into() => {}
                ended => return ended,
            }
        }
    }

    /// Tells every leader and every value after the revision `after`, until that fails.
    async fn follow_leaders(
        &self,
        name: &Bytes,
        leader: &mut Option<Entry>,
        after: Revision,
        answers: &mut Answers,
    ) -> Result<(), Error> {
        let queue = Watch::of(KeyRange::prefix(queue_prefix(name)));
        let mut revisions = self.service.kv.revisions(queue, after.next());
        loop {
            let changes = revisions.next().await?;
            let counts = |it: &&Entry| leader.as_ref().is_none_or(|its| its.key() == it.key());
            let Some(change) = changes.iter().map(|it| &it.entry).find(counts) else { continue };
            let at = change.modified();
            let first = if leader.is_some() && !change.is_deletion() {
                Some(change.clone())
            } else {
                self.first_of(Range { at: Some(at), ..first_in(name) }).await?.0
            };
            self.tell_leader(leader, first, at, answers).await;
        }
    }

    /// Notes that `first` leads at the revision `at`, and tells it unless it is `told` already.
    async fn tell_leader(
        &self,
        told: &mut Option<Entry>,
        first: Option<Entry>,
        at: Revision,
        answers: &mut Answers,
    ) {
        if first.is_some() && first != *told {
            let kv = first.as_ref().map(KeyValue::from);
            answers.send(&LeaderResponse { header: self.header(at), kv }).await;
        }
        *told = first;
    }

    /// Waits in the queue until the caller is first. Returns the revision at which that was so.
    /// Without a `value`, a key that is there already keeps its own.
    async fn take_turn(
        &self,
        name: &Bytes,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<(Waiter, Revision), Error> {
        // First, so that a refused caller gets no lease.
        let queue = KeyRange::prefix(queue_prefix(name));
        self.check_scope(&queue, |it, keys| it.check_write(keys).and(it.check_read(keys))).await?;
        // In a task of its own: if the caller goes meanwhile, the key is written all the same, and
        // somebody must delete it.
        let entering =
            Origin::within(Origin::current(), self.clone().enqueue(name.clone(), lease, value));
        let entered = self.service.shared.tracker.spawn(entering).await;
        let (mut waiter, mut now) = entered.map_err(|_| stopped())??;
        if !waiter.was_first {
            now = self.wait_for_turn(&waiter, name).await?;
        }
        waiter.grant();
        Ok((waiter, now))
    }

    /// Writes a key for the caller. If its lease has one already, that keeps its position.
    async fn enqueue(
        self,
        name: Bytes,
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<(Waiter, Revision), Error> {
        let owns_lease = lease == 0;
        let lease = if owns_lease {
            self.grant(&LeaseGrantRequest { TTL, ID: 0 }).await?.ID
        } else {
            lease
        };
        let lease = LeaseId::new(lease).ok_or(Refusal::LeaseNotFound)?;
        let key = key_of(&name, lease);
        let read = |range| Op::Range(Range { content: Content::Keys, ..range });
        let own = read(Range::of(KeyRange::One(key.clone())));
        let txn = Txn::of(vec![Op::Txn(entry(&key, lease, value)), own, read(first_in(&name))]);
        let changed = self.change(Change::Txn(txn)).await?;
        let Some(Answer::Txn(TxnAnswer { answers, .. })) = changed.answer else {
            return Err(Error::timed_out());
        };
        let [_, OpAnswer::Range(own), OpAnswer::Range(first)] = &answers[..] else {
            return Err(unexpected());
        };
        let own = own.entries.first().ok_or_else(unexpected)?;
        let was_first = first.entries.first().is_some_and(|first| first.key() == own.key());
        let (since, written) = (own.head().created, own.modified());
        let leaves = since > changed.before || !was_first;
        let waiter =
            Waiter { etcd: self, key, lease, owns_lease, since, written, was_first, leaves };
        Ok((waiter, changed.after))
    }

    /// Waits until nobody is ahead of `waiter`. Returns the revision at which that was so.
    async fn wait_for_turn(&self, waiter: &Waiter, name: &Bytes) -> Result<Revision, Error> {
        let closing = self.service.shared.closing.clone();
        let turn = async {
            loop {
                let before = Range {
                    limit: Some(1),
                    sort: Some(Sort { by: SortBy::Created, is_descending: true }),
                    created: Window { first: None, last: Some(waiter.since.previous()) },
                    content: Content::Keys,
                    ..Range::of(KeyRange::prefix(queue_prefix(name)))
                };
                let (before, now) = self.first_of(before).await?;
                let Some(before) = before else { return Ok(now) };
                let key = Bytes::copy_from_slice(before.key().as_bytes());
                let deletion = Watch { puts: false, ..Watch::of(KeyRange::One(key)) };
                self.wait_for_change(deletion, now).await?;
            }
        };
        let now = closing.run_until_cancelled(turn).await.unwrap_or_else(|| Err(stopped()))?;
        let own = Range { content: Content::Keys, ..Range::of(KeyRange::One(waiter.key.clone())) };
        let (own, _) = self.first_of(own).await?;
        let is_there = match own.filter(|own| own.head().created == waiter.since) {
            None => false,
            Some(own) if own.modified() == waiter.written => true,
            // A later call has written the key, and would delete it if it were given up.
            Some(_) => {
                let same =
                    Put { value: None, lease: Attach::Keep, ..Put::new(waiter.key.clone(), "") };
                self.change_waiter(waiter.key.clone(), waiter.since, Op::Put(same)).await?.0
            }
        };
        if is_there { Ok(now) } else { Err(Error::new(Code::Unknown, "mutex: session is expired")) }
    }

    /// Repeats a change that is safe to repeat until the cluster answers. A key that stays in the
    /// queue blocks all others for as long as its lease is renewed.
    async fn insist_on(self, change: Change) {
        let closing = &self.service.shared.closing;
        // With the pass of this node, because the caller may have been revoked since it entered.
        let change = self.caller.scope.with_lease_check(change);
        for _ in 0..LEAVE_ATTEMPTS_MAX {
            let changed = self.service.kv.change(change.clone(), self.timeout()).await;
            let has_failed = !matches!(changed, Ok(_) | Err(CallError::Refused(_)));
            if !has_failed || closing.run_until_cancelled(sleep(LEAVE_PAUSE)).await.is_none() {
                return;
            }
        }
    }

    /// The key that `range` finds, and the newest revision.
    async fn first_of(&self, range: Range) -> Result<(Option<Entry>, Revision), Error> {
        let found = self.look_up(Lookup::Range(range), true).await?;
        let LookupContent::Range(mut answer) = found.content else { return Err(unexpected()) };
        Ok((answer.entries.pop(), found.revision))
    }

    /// Waits for an event after the revision `after`. If that is compacted, there may have been
    /// one.
    async fn wait_for_change(&self, watch: Watch, after: Revision) -> Result<(), CallError> {
        match self.service.kv.revisions(watch, after.next()).next().await {
            Ok(_) | Err(CallError::Refused(Refusal::Compacted)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Does `op` if the key that was created in the revision `since` is still there. Returns
    /// whether it was, and the revision afterwards.
    async fn change_waiter(
        &self,
        key: Bytes,
        since: Revision,
        op: Op,
    ) -> Result<(bool, Revision), Error> {
        let is_there = is(&key, Target::Created(long(since)));
        let txn = Txn { compares: vec![is_there], then: vec![op], or_else: Vec::new() };
        let changed = self.change(Change::Txn(txn)).await?;
        // It changes something exactly if the key is there.
        Ok((changed.after > changed.before, changed.after))
    }
}

/// Creates the key of a waiter, or writes it again. It writes nothing if the waiter has got its
/// lock through this process, and keeps its value.
fn entry(key: &Bytes, lease: LeaseId, value: Option<Bytes>) -> Txn {
    let put = |value| {
        let lease = Attach::To(lease);
        vec![Op::Put(Put { key: key.clone(), value, lease, returns_previous: false })]
    };
    let write = if value.is_some() {
        Txn::of(put(value.clone()))
    } else {
        let compares = vec![is(key, Target::Created(0))];
        Txn { compares, then: put(Some(Bytes::new())), or_else: put(None) }
    };
    let Some(since) = granted().get(&xxh3_128(key)).copied() else { return write };
    let same = [Target::Created(long(since)), Target::Lease(lease.get())].into_iter();
    let compares = same.chain(value.map(Target::Value)).map(|it| is(key, it)).collect();
    Txn { compares, then: Vec::new(), or_else: vec![Op::Txn(write)] }
}

fn granted() -> MutexGuard<'static, BTreeMap<u128, Revision>> {
    GRANTED.lock()
}

/// Reads the key of a queue that was created first.
fn first_in(name: &Bytes) -> Range {
    Range {
        limit: Some(1),
        sort: Some(Sort { by: SortBy::Created, is_descending: false }),
        ..Range::of(KeyRange::prefix(queue_prefix(name)))
    }
}

/// The condition that `key` has this property.
fn is(key: &Bytes, target: Target) -> Compare {
    Compare { keys: KeyRange::One(key.clone()), relation: Relation::Equal, target }
}

fn delete(key: Bytes) -> Op {
    Op::Delete(Delete { keys: KeyRange::One(key), returns_previous: false })
}

fn no_leader_field() -> Error {
    Error::new(Code::Unknown, "\"leader\" field must be provided")
}

/// All keys of a queue begin with this.
fn queue_prefix(name: &Bytes) -> Bytes {
    [name, &b"/"[..]].concat().into()
}

/// The key of the one who has `lease`. Clients in Go write it in the same way.
fn key_of(name: &Bytes, lease: LeaseId) -> Bytes {
    let sign = if lease.get() < 0 { "-" } else { "" };
    let suffix = format!("{sign}{:x}", lease.get().unsigned_abs());
    [&queue_prefix(name), suffix.as_bytes()].concat().into()
}

fn long(revision: Revision) -> i64 {
    i64::try_from(revision.get()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_has_the_key_that_clients_in_go_give_it() {
        let key = |lease| key_of(&Bytes::from_static(b"lock"), LeaseId::new(lease).unwrap());
        assert_eq!(key(0x2040_a2a1_53d7_7119), "lock/2040a2a153d77119");
        assert_eq!(key(-255), "lock/-ff");
    }
}
