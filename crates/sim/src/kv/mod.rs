//! The callers of the keys: they send transactions, hold leases and locks, and watch. In one run of
//! three they are there beside the callers of the list.
//!
//! `judge` checks what they see, against the simple `model`. `authors` checks the time and the
//! caller of each version. `quotas` changes the size of the store.
//! `transfers` joins the keys to the list. The watchers here poll the history, as the
//! daemon does. `watches` runs the hubs and clients that are to replace that.

mod authors;
mod judge;
mod model;
mod quotas;
mod transfers;
mod watches;

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_core::kv::{
    Attach, Compare, Delete, Grant, KeyRange, LeaseId, LookupResult, Op, OpResult, Put, Range,
    Relation, Request, RequestResult, Scope, Sort, SortBy, Store, Target, Txn, Watch, told_ttl,
};
use paxosd_core::paxos::gateway;
use paxosd_core::paxos::state_machine::{Delivered, Outcome};
use paxosd_core::types::{CommandId, Instant, LogLimits, NodeId, Revision};
use rand::RngExt;

use self::judge::{Broken, Judge};
use self::quotas::QuotaFiles;
pub(crate) use self::watches::WatchStep;
use self::watches::Watches;
pub(crate) use self::watches::directed::{
    a_move_of_the_watches_ends_no_stream, progress_does_not_fall_at_a_failover,
    watches_move_to_a_faster_learner,
};
use crate::disk::journal_piece;
use crate::host::{Arrival, Host};
use crate::network::Route;
use crate::oracle::OperationId;
use crate::rng::{Of, SimRng};
use crate::trace::Kind;
use crate::world::{Happening, Liveness, World};

/// The keys that callers write.
const NAMES: [&str; 4] = ["a", "b", "dir/c", "dir/d"];

/// The keys of those who want the lock.
const LOCK: &str = "lock/";

/// Some holders notice the end of a lease so much later.
const NOTICED: Duration = Duration::from_secs(1);

/// Bytes of events in one answer to a watch: few, so that one answer is often not enough.
const EVENTS_BYTES: usize = 600;

/// What a caller has asked for.
#[derive(Debug)]
enum Asked {
    Txn,
    /// A lease, or its renewal.
    Lease(LeaseId),
    /// The lock, with this lease.
    Lock(LeaseId),
    Other,
}

#[derive(Debug)]
struct Call {
    gateway: NodeId,
    asked: Asked,
    sent: Instant,
    /// The highest revision that had been answered when it was sent.
    floor: Revision,
    name: Option<CommandId>,
}

/// A caller that watches keys.
#[derive(Debug)]
struct Watcher {
    watch: Watch,
    next: Revision,
    /// Whether an answer is on its way.
    waits: bool,
}

/// Everything about keys in one run.
#[derive(Debug)]
pub(crate) struct KvCallers {
    judge: Judge,
    calls: BTreeMap<OperationId, Call>,
    /// The lease that the callers of each gateway hold, as far as they know.
    held: BTreeMap<NodeId, LeaseId>,
    watchers: BTreeMap<NodeId, Watcher>,
    looks: u64,
    watches: Watches,
    quotas: QuotaFiles,
    /// The keys that every other request may reach.
    scope: Scope,
    has_transfers: bool,
}

impl KvCallers {
    /// The callers of this seed, if it has any.
    pub(crate) fn of(seed: u64, limits: LogLimits) -> Option<Self> {
        (seed % 3 == 1).then(|| Self {
            judge: Judge::new(limits),
            calls: BTreeMap::new(),
            held: BTreeMap::new(),
            watchers: BTreeMap::new(),
            looks: 0,
            watches: Watches::of(seed),
            quotas: QuotaFiles::of(seed),
            scope: scope_of(seed),
            has_transfers: seed / 3 % 11 >= 9,
        })
    }

    /// The highest revision that any caller was told of.
    pub(crate) fn answered(&self) -> Revision {
        self.judge.answered
    }

    /// Callers know `revision` from an earlier cluster.
    pub(crate) fn on_answered_elsewhere(&mut self, revision: Revision) {
        self.judge.answered = self.judge.answered.max(revision);
    }

    /// How many leases have ended by themselves.
    pub(crate) fn ended(&self) -> u64 {
        self.judge.ended
    }

    /// The watchers that have not seen everything.
    pub(crate) fn missing(&self) -> Vec<String> {
        let late = self.watchers.iter().filter(|(_, it)| !self.judge.has_seen_all(it.next));
        let late = late.map(|(gateway, it)| format!("changes from {} on at {gateway}", it.next));
        let late = late.chain(self.quotas.missing(self.judge.model.quota));
        late.chain(self.watches.missing(&self.judge)).collect()
    }
}

impl World {
    fn judge_keys(&mut self, judged: Result<(), Broken>) {
        if let Err((rule, detail)) = judged {
            self.oracle.accuse(rule, detail);
        }
    }

    /// A learner has delivered a slot.
    pub(crate) fn on_keys_delivered(&mut self, slot: &Delivered) {
        let now = self.now;
        if let Some(keys) = &mut self.keys {
            let judged = keys.judge.on_delivered(now, slot);
            self.judge_keys(judged);
        }
    }

    /// A caller does something with the keys. Returns false if it does not in this run, or not this
    /// time.
    pub(crate) fn ask_keys(&mut self, gateway: NodeId, number: u64, rng: &mut SimRng) -> bool {
        let Some(keys) = &mut self.keys else { return false };
        if rng.random_bool(0.5) {
            return false;
        }
        let (held, floor) = (keys.held.get(&gateway).copied(), keys.answered());
        let (asked, request) = match (rng.random_range(0..10_u32), held) {
            _ if keys.has_transfers && rng.random_bool(0.5) => {
                (Asked::Txn, keys.judge.next_transfer(number, rng))
            }
            (0..=3, Some(lease)) => (Asked::Lease(lease), Request::Renew(lease)),
            (0..=5, None) => {
                let lease = LeaseId::new(number.cast_signed()).expect("numbers begin with 1");
                let grant = Grant { lease, ttl: rng.random_range(1..=2) };
                (Asked::Lease(lease), Request::Grant(grant))
            }
            (4 | 5, Some(lease)) => (Asked::Lock(lease), Request::Txn(lock(lease))),
            (6, Some(lease)) if rng.random_bool(0.3) => (Asked::Other, Request::Revoke(lease)),
            (7, _) if rng.random_bool(0.3) => {
                let kept = if rng.random_bool(0.5) { 10 } else { 0 };
                (Asked::Other, Request::Compact(Revision::new(floor.get().saturating_sub(kept))))
            }
            // An import, of a file that is a little ahead or behind.
            (8, _) if rng.random_bool(0.1) => {
                let above = floor.plus(rng.random_range(0..=10)).get().saturating_sub(5);
                (Asked::Other, Request::Raise(Revision::new(above)))
            }
            _ => (Asked::Txn, Request::Txn(transaction(number, held, floor, rng))),
        };
        let deadline = self.now + rng.random_range(self.options.caller_timeout.clone());
        let id = OperationId(number);
        let Some(keys) = &mut self.keys else { return false };
        if let Request::Revoke(lease) = request {
            keys.held.remove(&gateway);
            keys.judge.on_given_up(lease);
        }
        // Callers with and without prefixes share the lease of their gateway.
        let confined = keys.scope.confine(request.clone()).ok();
        let request = confined.filter(|_| number.is_multiple_of(2)).unwrap_or(request);
        let signature = authors::signature_of(number, &request, keys.judge.log.format());
        let call = Call { gateway, asked, sent: self.now, floor, name: None };
        keys.calls.insert(id, call);
        self.on_begun(number);
        self.trace.note(self.now, Some(gateway), (Kind::Writes, &[number]), || {
            format!("is asked for operation {number}, {request:?}")
        });
        let request = request.to_signed_bytes(&signature);
        self.give(gateway, Arrival::Request { id, request, deadline });
        true
    }

    /// A gateway took a request under this name. Returns whether it is about keys.
    pub(crate) fn on_keys_named(&mut self, id: OperationId, name: CommandId) -> bool {
        let call = self.keys.as_mut().and_then(|keys| keys.calls.get_mut(&id));
        call.map(|call| call.name = Some(name)).is_some()
    }

    /// A gateway answers. Returns whether this is about keys.
    pub(crate) fn on_keys_done(&mut self, id: OperationId, answer: &gateway::WriteResult) -> bool {
        let now = self.now;
        let Some(keys) = &mut self.keys else { return false };
        let Some(Call { gateway, asked, sent, floor, name }) = keys.calls.get(&id) else {
            return false;
        };
        let (gateway, sent, floor) = (*gateway, *sent, *floor);
        let Some(name) = *name else { return true };
        let found = RequestResult::decode(answer.keys.clone()).ok();
        let mut judged = keys.judge.on_answer(name, floor, answer.outcome, found.as_ref());
        match (asked, found) {
            (Asked::Lease(lease), Some(RequestResult::Lease(0))) => {
                keys.held.remove(&gateway);
                keys.judge.on_given_up(*lease);
            }
            (Asked::Lease(lease), Some(RequestResult::Lease(ttl))) => {
                // Some gateways stall before they answer. A cut link rarely delays only the answer,
                // because the gateway takes a detour.
                let mut rng = self.rngs.of(Of::Operation(id.0)).fork(1);
                let stalls = rng.random_bool(0.05);
                let now = if stalls { now + rng.millis(0..=1_500) } else { now };
                if let Some(told) = told_ttl(ttl, now.since(sent)) {
                    let told = Duration::from_secs(told);
                    // The answer takes its time to the holder.
                    let arrives = now + *self.options.latency.end();
                    keys.judge.on_held(*lease, arrives + told + NOTICED, sent + told);
                    keys.held.insert(gateway, *lease);
                    // Some holders go on without another renewal, until the lease ends.
                    if stalls || id.0.is_multiple_of(6) {
                        keys.held.remove(&gateway);
                    }
                }
            }
            (Asked::Lock(lease), Some(RequestResult::Txn(txn))) => {
                let Some(OpResult::Range(first)) = txn.answers.last() else { return true };
                let owner = first.entries.first().and_then(|entry| entry.head().lease);
                if owner == Some(*lease) && judged.is_ok() {
                    judged = keys.judge.on_locked(now, *lease);
                }
            }
            _ => {}
        }
        if matches!(answer.outcome, Outcome::Keys { .. }) {
            self.counters.requests += 1;
        }
        self.judge_keys(judged);
        true
    }

    /// A linearizable read is answered by a learner that has these keys now.
    pub(crate) fn on_keys_read(&mut self, floor: Revision, store: &Store) {
        if let Some(keys) = &mut self.keys {
            let judged = keys.judge.on_read(floor, store);
            self.judge_keys(judged);
        }
    }

    /// The watcher of a gateway looks for changes now and then.
    pub(crate) fn on_look(&mut self, gateway: NodeId) {
        self.edit_quota();
        self.use_watches(gateway);
        let mut rng = self.look(gateway);
        self.schedule(rng.millis(40..=300), Happening::Look(gateway));
    }

    /// A watcher asks a learner for the next events, whichever it reaches.
    fn look(&mut self, gateway: NodeId) -> SimRng {
        let looks = self.keys.as_mut().map_or(0, |keys| {
            keys.looks += 1;
            keys.looks
        });
        let mut rng = self.rngs.of(Of::Look(looks));
        let Some(keys) = &mut self.keys else { return rng };
        let watcher = keys.watchers.entry(gateway).or_insert_with(|| {
            let prefix = if rng.random_bool(0.5) { "" } else { "dir/" };
            let watch = Watch::of(KeyRange::prefix(prefix.into()));
            Watcher { watch, next: Revision::FIRST.next(), waits: false }
        });
        let is_blocked = |from, to| self.network.is_blocked(Route { from, to });
        let learners = self.nodes.iter().filter_map(|(&id, node)| match &node.host {
            Some(Host::Learner(host))
                if node.liveness == Liveness::Up
                    && !is_blocked(gateway, id)
                    && !is_blocked(id, gateway) =>
            {
                Some((id, host.learner().log()?.store()))
            }
            _ => None,
        });
        let learners: BTreeMap<NodeId, &Store> = learners.collect();
        let learner = rng.any(learners.keys().copied());
        // One that fails answers nothing, and the watcher asks again.
        let store = learner.and_then(|id| learners.get(&id)).filter(|_| rng.random_bool(0.9));
        if let Some(store) = store.filter(|_| !watcher.waits) {
            watcher.waits = true;
            let found = Box::new(store.events_from(&watcher.watch, watcher.next, EVENTS_BYTES));
            let after = rng.random_range(self.options.latency.clone()) * 2;
            self.schedule(after, Happening::Watched { gateway, found });
        }
        rng
    }

    /// A watcher gets events.
    pub(crate) fn on_watched(&mut self, gateway: NodeId, found: &LookupResult) {
        let Some(keys) = &mut self.keys else { return };
        let Some(watcher) = keys.watchers.get_mut(&gateway) else { return };
        watcher.waits = false;
        let judged = keys.judge.on_watched(&watcher.watch, watcher.next, found);
        let judged = judged.map(|next| watcher.next = next);
        let has_more = watcher.next <= found.revision;
        self.judge_keys(judged);
        if has_more {
            self.look(gateway);
        }
    }
}

/// In one of five runs with keys, some callers are limited to prefixes.
fn scope_of(seed: u64) -> Scope {
    match seed % 10 {
        2 => Scope::of(&["dir/".into(), LOCK.into()], &[]),
        7 => Scope::of(&["a".into(), "dir/".into()], &[]),
        _ => Scope::ALL,
    }
}

/// Takes a place in the queue for the lock, and reads who has it: the key that was created first.
fn lock(lease: LeaseId) -> Txn {
    let key = format!("{LOCK}{lease}");
    let put = Put { lease: Attach::To(lease), ..Put::new(key.clone(), "") };
    let first = Op::Range(Range {
        limit: Some(1),
        sort: Some(Sort { by: SortBy::Created, is_descending: false }),
        ..Range::of(KeyRange::prefix(LOCK.into()))
    });
    let (relation, target) = (Relation::Equal, Target::Created(0));
    Txn {
        compares: vec![Compare { keys: KeyRange::One(key.into()), relation, target }],
        then: vec![Op::Put(put), first.clone()],
        or_else: vec![first],
    }
}

/// Any transaction that callers might make of a few keys.
fn transaction(number: u64, lease: Option<LeaseId>, newest: Revision, rng: &mut SimRng) -> Txn {
    let mut name = || NAMES.get(rng.random_range(0..NAMES.len())).copied().unwrap_or("a");
    let (first, second) = (name(), name());
    let lease = lease.filter(|_| rng.random_bool(0.3)).map_or(Attach::None, Attach::To);
    // Some values are too long for one piece of a watch.
    let width = if rng.random_bool(0.4) { rng.random_range(0..=600) } else { 0 };
    let mut value = format!("{number:.<width$}").into_bytes();
    if (1..200).contains(&width) {
        value.extend(journal_piece(30 + number / 100 % 30));
    }
    let put = |key: &'static str| {
        let put = Put::new(key, value.clone());
        Op::Put(Put { lease, returns_previous: true, ..put })
    };
    let all = Op::Range(Range::of(KeyRange::prefix("dir/".into())));
    let target = match rng.random_range(0..4_u32) {
        0 => Some(Target::Created(0)),
        1 => Some(Target::Modified(newest.get().cast_signed())),
        _ => None,
    };
    let relation = Relation::Equal;
    let compare = |target| Compare { keys: KeyRange::One(first.into()), relation, target };
    let then = match rng.random_range(0..4_u32) {
        0 if first != second => vec![put(first), put(second), all.clone()],
        1 => {
            let keys = KeyRange::prefix("dir/".into());
            vec![Op::Delete(Delete { keys, returns_previous: false })]
        }
        _ => vec![put(first)],
    };
    Txn { compares: target.map(compare).into_iter().collect(), then, or_else: vec![all] }
}
