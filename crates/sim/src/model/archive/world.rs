//! A cluster and a bucket for archivers. Both can fail at any call.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::ops::RangeInclusive;

use bytes::Bytes;
use paxosd_core::backup::archive::{Bucket, Head, Learners, StoredLog, Tip};
use paxosd_core::backup::{Contents, end_part, slots_part, snapshot_part, values_part};
use paxosd_core::kv::{Op, Put, Request, Txn};
use paxosd_core::paxos::log_file::{Entry, StoredEntry, snapshot_parts};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{
    Batch, Command, CommandId, Epoch, FormatVersion, Operation, Sequence, SessionId, Slot,
};
use rand::RngExt as _;
use uuid::Uuid;

use crate::bank::Transfer;
use crate::model::directed::ballot;
use crate::model::ground;
use crate::rng::SimRng;

/// How long it takes to choose a slot.
const SLOT_MS: u64 = 10;

/// Objects with their times.
pub(super) struct SimBucket {
    pub(super) objects: RefCell<BTreeMap<String, (Bytes, u64)>>,
    pub(super) now_ms: Cell<u64>,
    /// How many of 100 calls fail. Half of those have their effect.
    pub(super) faults: Cell<u32>,
    /// Listings end after so many objects, and do not say so.
    pub(super) listed_max: Cell<usize>,
    /// Listings give no larger size, as those of a store that compresses.
    pub(super) listed_bytes_max: Cell<u64>,
    rng: RefCell<SimRng>,
}

impl SimBucket {
    pub(super) fn new(rng: SimRng) -> Self {
        let (objects, now_ms, faults) = Default::default();
        let (listed_max, listed_bytes_max) = (usize::MAX.into(), u64::MAX.into());
        Self { objects, now_ms, faults, listed_max, listed_bytes_max, rng: rng.into() }
    }

    fn chance(&self) -> io::Result<()> {
        let fails = self.rng.borrow_mut().random_ratio(self.faults.get(), 200);
        if fails { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

impl Bucket for SimBucket {
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.chance()?;
        let old = self.objects.borrow_mut().insert(name.into(), (bytes.clone(), self.now_ms.get()));
        assert!(old.is_none_or(|(old, _)| old == bytes), "an object gets other bytes");
        self.chance()
    }

    fn get(&self, name: &str) -> io::Result<Bytes> {
        self.chance()?;
        Ok(self.objects.borrow().get(name).ok_or(io::ErrorKind::NotFound)?.0.clone())
    }

    fn list(&self) -> io::Result<Vec<(String, u64, u64)>> {
        self.chance()?;
        Ok(self
            .objects
            .borrow()
            .iter()
            .take(self.listed_max.get())
            .map(|(name, (bytes, at_ms))| {
                let size = self.listed_bytes_max.get().min(bytes.len().try_into().unwrap_or(0));
                (name.clone(), size, *at_ms)
            })
            .collect())
    }

    fn list_part(
        &self,
        chain: &str,
        after: &str,
        count: usize,
    ) -> io::Result<Vec<(String, u64, u64)>> {
        let all = self.list()?.into_iter();
        Ok(all
            .filter(|(name, ..)| name.starts_with(chain) && **name > *after)
            .take(count)
            .collect())
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        names.iter().try_for_each(|name| {
            self.objects.borrow_mut().remove(name);
            self.chance()
        })
    }
}

pub(super) struct Cluster {
    pub(super) epoch: Epoch,
    /// Each slot with the state after it. Learners have only those after `deleted`.
    pub(super) slots: BTreeMap<Slot, (StoredEntry, StateMachine)>,
    pub(super) log: StateMachine,
    pub(super) deleted: Slot,
    pub(super) now_ms: u64,
    /// Until this time, the learner that serves the archivers is frozen, and applies no slots.
    pub(super) frozen_until_ms: u64,
    /// How far the clock of that learner is ahead.
    pub(super) learner_ahead_ms: u64,
    /// How many of 100 responses break off.
    pub(super) faults: u32,
    /// The highest slot that an archiver has reported.
    pub(super) reported: Slot,
    session: SessionId,
    pub(super) rng: SimRng,
}

impl Cluster {
    /// A new cluster that begins with `log`, or empty.
    pub(super) fn new(log: Option<StateMachine>, now_ms: u64, mut rng: SimRng) -> Self {
        let epoch = Epoch { cluster: rng.random::<u64>().to_string(), ..ground::epoch() };
        let log = log.unwrap_or_else(|| StateMachine::new(epoch.limits));
        let (session, deleted) = (SessionId(Uuid::from_u128(rng.random())), log.slot());
        let (slots, faults, reported, frozen_until_ms, learner_ahead_ms) = Default::default();
        let mut cluster = Self {
            epoch,
            slots,
            log,
            deleted,
            now_ms,
            frozen_until_ms,
            learner_ahead_ms,
            faults,
            reported,
            session,
            rng,
        };
        let raise = Operation::RaiseFormat { version: FormatVersion::NEWEST };
        let commands = [raise, Operation::Open].map(|it| cluster.command(it));
        cluster.choose(Batch::of(&commands));
        cluster
    }

    /// Chooses a slot with up to four writes of keys and values.
    pub(super) fn write(&mut self) {
        let mut commands = Vec::new();
        for _ in 0..self.rng.random_range(0..5) {
            let value = Bytes::from(self.rng.random::<u64>().to_string());
            let put = Op::Put(Put::new(vec![self.rng.random_range(1..9)], value.clone()));
            let operation = if self.rng.random_ratio(1, 4) {
                Operation::Write { key: None, guards: None, values: vec![value] }
            } else {
                Operation::Keys { request: Request::Txn(Txn::of(vec![put])).to_bytes() }
            };
            commands.push(self.command(operation));
        }
        self.choose_stamped(&commands);
    }

    /// Chooses a slot with three transfers. Each is sent twice, and a few are declined.
    pub(super) fn transfer(&mut self) {
        let (mut commands, mut store) = (Vec::new(), self.log.store().clone());
        for _ in 0..3 {
            let transfer = Transfer::new(self.rng.random::<u32>().into(), &store, &mut self.rng);
            if self.rng.random_ratio(3, 4) {
                store.apply(&Request::Txn(transfer.txn.clone())).expect("it is valid");
            }
            let request = transfer.request().to_bytes();
            commands.extend(
                [(); 2].map(|()| self.command(Operation::Keys { request: request.clone() })),
            );
        }
        self.choose_stamped(&commands);
    }

    /// Chooses a slot of writes, which the leader stamps just before. An empty slot has no stamp.
    fn choose_stamped(&mut self, commands: &[Command]) {
        let stamp_ms = (!commands.is_empty()).then_some(self.now_ms + SLOT_MS);
        self.choose(Batch::stamped(commands, stamp_ms));
    }

    pub(super) fn choose(&mut self, batch: Batch) {
        self.now_ms += SLOT_MS;
        let delivered =
            self.log.deliver(self.log.slot().next(), ballot(5), batch).expect("it is ours");
        let at_ms = self.now_ms.max(self.frozen_until_ms) + self.learner_ahead_ms;
        let entry = StoredEntry::from(&Entry { delivered, at_ms });
        self.slots.insert(entry.slot, (entry, self.log.clone()));
    }

    /// All machines return to snapshots of their disks.
    pub(super) fn go_back(&mut self, to: Slot) {
        self.slots.retain(|slot, _| *slot <= to);
        self.log = self.state_at(to).clone();
        (self.deleted, self.reported) = (self.deleted.min(to), Slot::ZERO);
    }

    pub(super) fn state_at(&self, slot: Slot) -> &StateMachine {
        &self.slots.get(&slot).expect("the slot is chosen").1
    }

    pub(super) fn base(&mut self) -> Cursor<Vec<u8>> {
        let contents = Contents::of(self.epoch.clone(), &self.log);
        let mut parts = vec![self.head().to_part(), contents.to_bytes()];
        parts
            .extend(snapshot_parts(&self.epoch, &self.log.snapshot()).map(|it| snapshot_part(&it)));
        parts.push(values_part(&self.entries_after(Slot::ZERO)));
        self.response(&parts)
    }

    fn command(&mut self, operation: Operation) -> Command {
        let id = CommandId { session: self.session, sequence: Sequence(self.rng.random()) };
        Command { id, lowest_open: Sequence(0), origin: ground::gateway(), operation }
    }

    fn head(&mut self) -> Head {
        self.now_ms += 1;
        let at_ms = self.now_ms + self.learner_ahead_ms;
        Head::of(&self.epoch, &self.log, at_ms).anchored(self).expect("it is in memory")
    }

    fn entries_after(&self, slot: Slot) -> Vec<StoredEntry> {
        self.slots.range(slot.next()..).map(|(_, (entry, _))| entry.clone()).collect()
    }

    fn response(&mut self, parts: &[Vec<u8>]) -> Cursor<Vec<u8>> {
        let mut bytes = [parts.concat(), end_part()].concat();
        if self.rng.random_ratio(self.faults, 100) {
            bytes.truncate(self.rng.random_range(0..bytes.len()));
        }
        Cursor::new(bytes)
    }
}

impl StoredLog for Cluster {
    fn deleted(&self) -> Slot {
        self.deleted
    }

    fn hash_at_cut(&self) -> io::Result<u128> {
        Ok(self.state_at(self.deleted).hash())
    }

    fn scan(&self, slots: RangeInclusive<Slot>, visit: impl FnMut(&StoredEntry)) -> io::Result<()> {
        assert!(*slots.start() > self.deleted, "a learner reads a deleted slot");
        self.slots.range(slots).map(|(_, (entry, _))| entry).for_each(visit);
        Ok(())
    }
}

impl Learners for Cluster {
    type Response = Cursor<Vec<u8>>;

    fn increment(&mut self, tip: Tip, age_ms: Option<u64>) -> io::Result<Option<Self::Response>> {
        let (head, tip) = (self.head(), tip.to_string().parse().map_err(io::Error::other)?);
        if !head.follows(tip, self)? {
            return Ok(None);
        }
        self.reported = age_ms.map_or(self.reported, |_| self.reported.max(tip.slot));
        let mut parts = vec![head.to_part()];
        parts.extend(self.entries_after(tip.slot).chunks(2).map(|it| slots_part(it.to_vec())));
        Ok(Some(self.response(&parts)))
    }
}
