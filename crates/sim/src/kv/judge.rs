//! The rules for keys, leases and locks. The judge applies each chosen slot to a log of its own. It
//! compares everything that callers see with the [`Model`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxosd_core::kv::{
    Changes, Events, KeyRange, LeaseId, LookupContent, LookupResult, NamedQuota, Quota, Range,
    Refusal, Request, RequestResult, Store, TxnResult, Watch,
};
use paxosd_core::paxos::state_machine::{Delivered, Outcome, StateMachine};
use paxosd_core::types::{
    Batch, CommandId, FormatVersion, Instant, LogLimits, Operation, Revision,
};

use super::authors::Authors;
use super::model::{Model, read};
use super::transfers::Ledger;

/// A rule that was broken, and how.
pub(super) type Broken = (&'static str, String);

/// A lease has so many ticks more than it lasts seconds, at least: two before its time begins, and
/// one for each second that it lasts longer than its holder may believe.
const MORE_TICKS: u64 = 4;

/// How far above the revision of its file an import continues.
const RAISED_BY: u64 = 1_000_000_000;

/// What a holder relies on.
#[derive(Debug, Clone, Copy, Default)]
struct Belief {
    /// Until when it may believe that it has the lease. It notices the end up to a second late.
    lease: Instant,
    /// Until when it does what only the holder of the lock may do.
    lock: Instant,
}

/// What the judge knows of a lease.
#[derive(Debug, Clone, Copy, Default)]
struct Life {
    ttl: u64,
    /// How many ticks had counted when it began, or was renewed last.
    begun_at: u64,
}

/// Judges the keys of one run.
#[derive(Debug)]
pub(super) struct Judge {
    pub(super) log: StateMachine,
    pub(super) limits: LogLimits,
    pub(super) model: Model,
    pub(super) ledger: Ledger,
    authors: Authors,
    /// What became of each request when it was applied first.
    pub(super) settled: BTreeMap<CommandId, Outcome>,
    /// What each transaction answered then.
    pub(super) answers: BTreeMap<CommandId, TxnResult>,
    /// Requests of which a caller knows that they were not applied.
    denied: BTreeSet<CommandId>,
    lives: BTreeMap<LeaseId, Life>,
    beliefs: BTreeMap<LeaseId, Belief>,
    /// Who has got the lock, and has not given it back.
    holders: BTreeSet<LeaseId>,
    /// Leases that their holders do not use any more. Late answers change nothing.
    given_up: BTreeSet<LeaseId>,
    /// The highest revision that any caller was told of.
    pub(super) answered: Revision,
    /// How many leases have ended by themselves.
    pub(super) ended: u64,
    /// What the configuration files have named so far.
    named: Vec<NamedQuota>,
    /// The shortest time for which the history was ever to be kept.
    shortest_history: Duration,
    /// When each revision was delivered first.
    delivered_at: BTreeMap<Revision, Instant>,
}

pub(super) fn check(
    holds: bool,
    rule: &'static str,
    detail: impl FnOnce() -> String,
) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err((rule, detail())) }
}

impl Judge {
    pub(super) fn new(limits: LogLimits) -> Self {
        Self {
            log: StateMachine::new(limits),
            limits,
            model: Model::new(),
            ledger: Ledger::default(),
            authors: Authors::default(),
            settled: BTreeMap::new(),
            answers: BTreeMap::new(),
            denied: BTreeSet::new(),
            lives: BTreeMap::new(),
            beliefs: BTreeMap::new(),
            holders: BTreeSet::new(),
            given_up: BTreeSet::new(),
            answered: Revision::FIRST,
            ended: 0,
            named: Vec::new(),
            shortest_history: Duration::from_millis(Quota::NEW.history_ms),
            delivered_at: BTreeMap::new(),
        }
    }

    /// A learner has delivered a slot. Only the first one matters: the others deliver the same.
    pub(super) fn on_delivered(&mut self, now: Instant, slot: &Delivered) -> Result<(), Broken> {
        if slot.slot != self.log.slot().next() {
            return Ok(());
        }
        let (mut ticks, mut after_ticks) =
            (self.log.store().ticks(), self.stores_after_ticks(slot));
        let Ok(mine) = self.log.deliver(slot.slot, slot.ballot, slot.batch.clone()) else {
            return Ok(());
        };
        let mut outcomes = mine.deliveries.iter();
        self.ledger.index = mine.first_index.previous();
        for command in slot.batch.commands().flatten() {
            let before = self.model.revision();
            match command.operation.clone() {
                Operation::Seal { .. } | Operation::RecordFile { .. } => {}
                Operation::RaiseFormat { version } => self.on_format(version),
                Operation::Skip { .. } => self.model.skip_to(self.log.store().revision()),
                Operation::Open
                | Operation::Write { .. }
                | Operation::Cancel { .. }
                | Operation::WithPass { .. } => {
                    if let Some(Outcome::Applied { last, .. }) =
                        outcomes.next().map(|it| it.outcome)
                    {
                        self.ledger.index = self.ledger.index.max(last);
                    }
                }
                Operation::Keys { request } => {
                    match Request::decode_signed(request).map(|(request, _)| request) {
                        Ok(Request::Tick(_)) => {
                            let store = after_ticks.next().expect("each tick has one");
                            ticks = store.ticks();
                            self.on_tick(now, &store, &mine.changes)?;
                        }
                        Ok(Request::Skip(to)) => self.model.skip_to(to),
                        Ok(Request::Resize { from, to }) => self.on_resize(from, to)?,
                        Ok(Request::Expire(to)) => self.on_expire(now, to)?,
                        Ok(ref request @ Request::WithExtras(ref extras, _)) => {
                            let delivery = outcomes.next().expect("it has a session");
                            self.on_transfer(delivery, (request, extras), ticks)?;
                        }
                        Ok(request) => {
                            let outcome = outcomes.next().map_or(Outcome::Refused, |it| it.outcome);
                            self.on_request(command.id.request_id(), &request, outcome, ticks)?;
                        }
                        Err(_) => {}
                    }
                }
            }
            if self.model.revision() > before && self.log.format() >= FormatVersion::AUTHORS {
                self.authors.on_written(before.next(), &slot.batch, &command.operation);
            }
            self.model.trim();
        }
        let written = mine.changes.iter().flat_map(|it| &it.events).map(|it| it.entry.clone());
        self.authors.compare(self.log.store(), written)?;
        self.delivered_at.extend(mine.changes.iter().map(|it| (it.revision, now)));
        self.compare(self.log.store())?;
        self.compare_history(self.log.store())?;
        self.compare_list(mine)
    }

    /// The store after each tick of the next slot, which may have other commands too.
    fn stores_after_ticks(&self, slot: &Delivered) -> std::vec::IntoIter<Store> {
        let (mut so_far, mut stores) = (Vec::new(), Vec::new());
        for command in slot.batch.commands().flatten() {
            let is_tick = Batch::of(std::slice::from_ref(&command)).has_only_ticks();
            so_far.push(command);
            if is_tick {
                let mut log = self.log.clone();
                drop(log.deliver(slot.slot, slot.ballot, Batch::of(&so_far)));
                stores.push(log.store().clone());
            }
        }
        stores.into_iter()
    }

    /// An edit of the configuration file names this quota.
    pub(super) fn on_named(&mut self, named: NamedQuota) {
        self.named.push(named);
    }

    fn on_format(&mut self, version: FormatVersion) {
        self.model.skip_to(self.log.store().revision());
        if version >= FormatVersion::QUOTAS {
            let is_new = self.model.revision() == Revision::FIRST;
            self.model.quota.get_or_insert(if is_new { Quota::NEW } else { Quota::UPGRADED });
        }
    }

    fn on_resize(&mut self, from: Quota, to: Quota) -> Result<(), Broken> {
        let is_named = self.named.iter().any(|named| named.over(from) == to);
        check(is_named, "only the file changes the quota", || {
            format!("{to:?} follows {from:?}, but the files have named {:?}", self.named)
        })?;
        if self.model.quota == Some(from) {
            self.model.quota = Some(to);
            self.shortest_history = self.shortest_history.min(Duration::from_millis(to.history_ms));
        }
        Ok(())
    }

    fn on_expire(&mut self, now: Instant, to: Revision) -> Result<(), Broken> {
        let age = self.delivered_at.get(&to).map_or(Duration::MAX, |at| now.since(*at));
        check(age >= self.shortest_history, "only old history expires", || {
            format!("revision {to} is {age:?} old; history lasts {:?}", self.shortest_history)
        })?;
        self.model.expire(to);
        Ok(())
    }

    /// Quota and history must be those of the model, also in a checkpoint. The judge's own store
    /// frees memory only while it applies requests, so it often has some that waits.
    fn compare_history(&self, store: &Store) -> Result<(), Broken> {
        let model = &self.model;
        let expected = (model.quota, model.compacted, model.history_bytes());
        let found = (store.quota(), store.compacted(), store.history_bytes());
        check(found == expected, "history is as the model says", || {
            format!("quota, first revision and bytes are {found:?}, in the model {expected:?}")
        })?;
        if !store.has_unfreed() {
            return Ok(());
        }
        let mut freed = store.clone();
        freed.free(u64::MAX);
        check(store.to_bytes() == freed.to_bytes(), "freeing memory changes no state", || {
            format!("the checkpoint of {store:?} differs from that of {freed:?}")
        })
    }

    /// The keys must be those of the model.
    fn compare(&self, store: &Store) -> Result<(), Broken> {
        let (revision, model) = (store.revision(), self.model.revision());
        let all = KeyRange::From([0][..].into());
        let entries = store.entries(&all, None).into_iter().flatten();
        let is_same = revision == model && entries.eq(self.model.newest().values());
        check(is_same, "keys are as the model says", || {
            format!("revision {revision} has {store:?}, the model at {model} {:?}", self.model)
        })
    }

    /// A request was delivered with this outcome, when so many ticks had counted.
    fn on_request(
        &mut self,
        name: CommandId,
        request: &Request,
        outcome: Outcome,
        ticks: u64,
    ) -> Result<(), Broken> {
        if !outcome.is_of_keys() {
            return Ok(());
        }
        if let Some(known) = self.settled.get(&name) {
            return check(*known == outcome, "each request is applied once", || {
                format!("{name} had the outcome {known:?}, and now {outcome:?}")
            });
        }
        self.settled.insert(name, outcome);
        let is_applied = matches!(outcome, Outcome::Keys { .. });
        check(!is_applied || !self.denied.contains(&name), "not applied means never", || {
            format!("{name} is applied after all")
        })?;
        let before = self.model.revision();
        let expected = match self.apply(name, request, ticks) {
            None => Outcome::Keys { before, after: self.model.revision() },
            Some(refusal) => Outcome::KeysRefused(refusal),
        };
        check(outcome == expected, "keys are as the model says", || {
            format!("{name} has the outcome {outcome:?}, but the model {expected:?}")
        })
    }

    /// Applies a request to the model. Returns why it is refused, if it is.
    pub(super) fn apply(
        &mut self,
        name: CommandId,
        request: &Request,
        ticks: u64,
    ) -> Option<Refusal> {
        let before = self.model.revision();
        match request {
            Request::Txn(txn) | Request::LargeTxn(_, txn) => match self.model.apply(txn) {
                Ok(answer) => {
                    self.answers.insert(name, answer);
                    self.ledger.txns += 1;
                    None
                }
                Err(refusal) => Some(refusal),
            },
            Request::Compact(to) => {
                let is_past = *to <= self.model.compacted;
                let refusal = is_past.then_some(Refusal::Compacted);
                let refusal = refusal.or((*to > before).then_some(Refusal::FutureRevision));
                if refusal.is_none() {
                    self.model.compact(*to);
                }
                refusal
            }
            Request::Grant(grant) => {
                self.lives.insert(grant.lease, Life { ttl: grant.ttl, begun_at: ticks });
                self.model.grant(grant.lease).err()
            }
            Request::Renew(lease) => {
                if let Some(life) = self.lives.get_mut(lease) {
                    life.begun_at = ticks;
                }
                None
            }
            Request::Revoke(lease) if self.model.leases.contains(lease) => {
                self.model.end(*lease);
                None
            }
            Request::Revoke(_) => Some(Refusal::LeaseNotFound),
            // So do the programs that do not know it.
            Request::Raise(_) if self.log.format() < FormatVersion::JUMPS => {
                Some(Refusal::Malformed)
            }
            Request::Within(..) if self.log.format() < FormatVersion::SCOPES => {
                Some(Refusal::Malformed)
            }
            Request::Within(keys, request) if self.model.uses_shared_lease(keys, request) => {
                Some(Refusal::SharedLease)
            }
            Request::Within(_, request) => self.apply(name, request, ticks),
            Request::Raise(above) => {
                if before <= *above {
                    self.model.skip_to(above.plus(RAISED_BY));
                }
                None
            }
            Request::Tick(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Resize { .. }
            | Request::Expire(_)
            | Request::WithExtras(..)
            | Request::Users(_) => None,
        }
    }

    /// Time has passed, and some leases may have ended.
    fn on_tick(&mut self, now: Instant, store: &Store, changes: &[Changes]) -> Result<(), Broken> {
        let alive: BTreeSet<LeaseId> = store.leases().collect();
        let mut ended: Vec<LeaseId> = self.model.leases.difference(&alive).copied().collect();
        // If several end together, their order is that of the log.
        let order = changes.iter().flat_map(|it| &it.events).filter_map(|event| {
            self.model.newest().get(event.entry.key().as_bytes())?.head().lease
        });
        let order: Vec<LeaseId> = order.collect();
        ended.sort_by_key(|lease| order.iter().position(|it| it == lease));
        for lease in ended {
            let until = self.beliefs.remove(&lease).unwrap_or_default().lease;
            check(until <= now, "no lease ends while its holder believes in it", || {
                format!("lease {lease} ends at {now}; its holder believes in it until {until}")
            })?;
            let Life { ttl, begun_at } = self.lives.remove(&lease).unwrap_or_default();
            let passed = store.ticks() - begun_at;
            check(passed >= ttl + MORE_TICKS, "an outage ends no lease", || {
                format!("lease {lease} lasts {ttl} s, and ends with the {passed}. tick")
            })?;
            self.holders.remove(&lease);
            self.model.end(lease);
            self.ended += 1;
        }
        Ok(())
    }

    /// A caller got the outcome of a request that it sent when `floor` had been answered.
    pub(super) fn on_answer(
        &mut self,
        name: CommandId,
        floor: Revision,
        outcome: Outcome,
        answer: Option<&RequestResult>,
    ) -> Result<(), Broken> {
        if outcome == Outcome::NotApplied {
            self.denied.insert(name);
            let was_applied = matches!(self.settled.get(&name), Some(Outcome::Keys { .. }));
            return check(!was_applied, "not applied means never", || {
                format!("{name} was applied: {:?}", self.settled.get(&name))
            });
        }
        let Outcome::Keys { before, after } = outcome else { return Ok(()) };
        check(before >= floor || self.is_repeat(name), "writes follow real time", || {
            format!("{name} was applied after {before}; {floor} was answered before it began")
        })?;
        check(self.settled.get(&name) == Some(&outcome), "answers match the log", || {
            format!("{name} got {outcome:?}, the log has {:?}", self.settled.get(&name))
        })?;
        self.answered = self.answered.max(after);
        let Some(RequestResult::Txn(answer)) = answer else { return self.on_receipt(name, answer) };
        check(self.answers.get(&name) == Some(answer), "answers match the log", || {
            format!("{name} got {answer:?}, the log has {:?}", self.answers.get(&name))
        })
    }

    /// A linearizable read that began when `floor` had been answered sees these keys.
    pub(super) fn on_read(&mut self, floor: Revision, store: &Store) -> Result<(), Broken> {
        let revision = store.revision();
        check(revision >= floor, "reads follow real time", || {
            format!("a read sees revision {revision}; {floor} was answered before it began")
        })?;
        self.answered = self.answered.max(revision);
        self.authors.compare(store, store.all_versions())?;
        let range = Range::of(KeyRange::From([0][..].into()));
        let expected = self.model.at(revision).map(|state| read(&range, state));
        let found = store.range(&range).ok();
        check(found == expected, "keys are as the model says", || {
            format!("a read at revision {revision} sees {found:?}, the model has {expected:?}")
        })
    }

    /// A watch that continues at `from` got these events. Returns where it continues.
    pub(super) fn on_watched(
        &self,
        watch: &Watch,
        from: Revision,
        found: &LookupResult,
    ) -> Result<Revision, Broken> {
        let events = match &found.content {
            LookupContent::Events(events) => events,
            LookupContent::Refused(Refusal::Compacted) => {
                let compacted = self.model.compacted;
                check(from < compacted, "a watch sees every change once", || {
                    format!("revision {from} is refused, but only those before {compacted} may be")
                })?;
                return Ok(found.compacted);
            }
            LookupContent::Range(_)
            | LookupContent::Txn(_)
            | LookupContent::Lease(_)
            | LookupContent::Leases(_)
            | LookupContent::Size(..)
            | LookupContent::Users(_)
            | LookupContent::Removals(_)
            | LookupContent::Hash(_)
            | LookupContent::Refused(_) => {
                return Err(("a watch sees every change once", format!("{found:?}")));
            }
        };
        let Events { events, next, .. } = events;
        let mut seen: Vec<_> = events.iter().map(|event| &event.entry).collect();
        let is_ordered = seen.is_sorted_by_key(|entry| entry.modified());
        // Within a revision, the order is that of the operations.
        seen.sort_by_key(|entry| (entry.modified(), entry.key()));
        let expected = self.model.events_from(from).take_while(|(revision, _)| revision < next);
        let mut expected: Vec<_> = expected.flat_map(|(_, it)| it).map(|it| &it.entry).collect();
        expected.retain(|entry| watch.keys.contains(entry.key().as_bytes()));
        check(
            is_ordered && *next >= from && seen == expected,
            "a watch sees every change once",
            || format!("from {from} before {next} it got {seen:?}; the model has {expected:?}"),
        )?;
        Ok(*next)
    }

    /// Whether a watch that continues at `next` has seen everything.
    pub(super) fn has_seen_all(&self, next: Revision) -> bool {
        !self.model.has_after(next.previous())
    }

    /// The holder of a lease may believe in it until `lease`, and uses its lock until `lock`.
    pub(super) fn on_held(&mut self, id: LeaseId, lease: Instant, lock: Instant) {
        if self.given_up.contains(&id) {
            return;
        }
        let belief = self.beliefs.entry(id).or_default();
        belief.lease = belief.lease.max(lease);
        belief.lock = belief.lock.max(lock);
    }

    /// The holder gives a lease up.
    pub(super) fn on_given_up(&mut self, id: LeaseId) {
        self.given_up.insert(id);
        self.beliefs.remove(&id);
        self.holders.remove(&id);
    }

    /// The holder of a lease learns that it has the lock.
    pub(super) fn on_locked(&mut self, now: Instant, id: LeaseId) -> Result<(), Broken> {
        let lock = |id: &LeaseId| self.beliefs.get(id).map_or(Instant::default(), |it| it.lock);
        if lock(&id) <= now {
            return Ok(());
        }
        let other = self.holders.iter().find(|other| **other != id && lock(other) > now);
        check(other.is_none(), "a lock has one holder", || {
            format!("lease {id} gets the lock while {other:?} has it")
        })?;
        self.holders.insert(id);
        Ok(())
    }
}
