//! The directed cases for archives. Each extract must equal the true state at its point, and the
//! newest slot that an archiver has reported must stay restorable.

pub(super) mod stores;
mod world;

use std::io::Cursor;
use std::time::Duration;

use paxosd_core::backup::archive::{
    ArchiveError, Archiver, Base, Catalog, Chain, Target, discard, expire,
};
use paxosd_core::backup::{Authentication, Backup, Choices, Contents, Facts, Plan};
use paxosd_core::kv::KeyRange;
use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::paxos::state_machine::{Jump, StateMachine};
use paxosd_core::types::{Batch, Instant, Revision, Slot};
use rand::RngExt as _;

use self::world::{Cluster, SimBucket};
use super::ground;
use crate::bank::{self, Balances};
use crate::rng::SimRng;

/// A day in 2026.
const START_MS: u64 = 1_790_000_000_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Most responses need several objects.
const OBJECT_BYTES: usize = 400;

type File = Cursor<Vec<u8>>;

struct World {
    cluster: Cluster,
    bucket: SimBucket,
    /// The id of the history that extracts take.
    history: Option<String>,
}

/// An archiver, and the base that it is storing.
struct Host(Archiver, Option<Base<File>>);

impl Host {
    const fn new() -> Self {
        Self(Archiver::new(Duration::from_millis(20), OBJECT_BYTES), None)
    }
}

pub(super) fn every_extract_is_true_and_what_was_reported_stays() {
    let mut compared = 0;
    for seed in 0..30 {
        let (mut world, mut hosts) = (World::new(seed), [Host::new(), Host::new()]);
        let may_go_back = seed % 3 == 0;
        for _ in 0..8 {
            world.set_faults(8);
            for _ in 0..12 {
                for host in &mut hosts {
                    world.disturb(host, may_go_back);
                }
            }
            world.set_faults(0);
            compared += world.check(may_go_back);
        }
    }
    assert!(compared > 200, "only {compared} extracts were compared");
}

pub(super) fn a_missing_object_is_an_error() {
    let mut world = World::new(1);
    world.write_chain(6);
    let all = world.bucket.objects.borrow().clone();
    // Nothing shows that the very last object is missing. The marker comes after it by name.
    for name in all.keys().take(all.len() - 2) {
        world.bucket.objects.borrow_mut().remove(name);
        let Err(ArchiveError::Broken(_, sound)) = world.extract(Target::Newest) else {
            panic!("an extract overlooks a missing object");
        };
        for target in
            sound.iter().flat_map(|it| [Target::Revision(it.revision), Target::Time(it.at_ms)])
        {
            world.compare(target, &world.extract(target).expect("the nearest point is sound").0);
        }
        world.bucket.objects.replace(all.clone());
    }
}

/// Each batch is chosen twice, as after a retry. Backups keep values in the form of volumes.
pub(super) fn a_repeated_write_is_kept_once() {
    let mut world = World::new(1);
    for _ in 0..20 {
        world.cluster.write();
        let (entry, _) = world.cluster.slots.values().next_back().expect("a slot is chosen");
        world.cluster.choose(entry.batch.clone());
    }
    world.write_chain(0);
    assert!(world.extract(Target::Newest).is_ok(), "a repeated write is kept twice");
}

/// Several transfers share a slot, and some are retries. Extracts also end inside such a slot.
pub(super) fn at_any_moment_the_list_leads_to_the_balances() {
    let (mut world, mut host) = (World::new(1), Host::new());
    for round in 0..12 {
        world.cluster.transfer();
        if round >= 3 {
            world.round(&mut host);
            world.store_base(&mut host);
        }
    }
    let spans = Catalog::read(&world.bucket).expect("the bucket works").spans;
    let (first, last) = spans
        .first()
        .and_then(|it| it.first.as_ref().zip(it.last.as_ref()))
        .expect("it has a chain");
    assert!(last.revision.beyond(first.revision) > 10, "few transfers have succeeded");
    let revisions = (first.revision.get()..=last.revision.get()).map(Revision::new);
    for target in
        revisions.map(Target::Revision).chain((first.at_ms..=last.at_ms).map(Target::Time))
    {
        let file = world.extract_file(target).expect("the archive is sound");
        let (mut backup, mut replayed) =
            (Backup::open(&*file).expect("it is a backup"), Balances::new());
        while let Some(entries) = backup.values().expect("it is sound") {
            entries.iter().for_each(bank::assert_filters);
            for value in entries.iter().flat_map(StoredEntry::values) {
                bank::replay(&mut replayed, &value.value);
            }
        }
        assert!(replayed == bank::balances(backup.log().store()), "an extract has half a transfer");
    }
}

/// The learner that serves the archiver freezes while the others elect a leader and write. Later,
/// its clock is ahead.
pub(super) fn a_moment_has_all_writes_before_it() {
    let (mut world, mut host) = (World::new(1), Host::new());
    world.round(&mut host);
    world.store_base(&mut host);
    // The time of each confirmation, with the hash of the state after it.
    let mut confirmed = vec![(world.cluster.now_ms, world.cluster.log.hash())];
    for (frozen_ms, ahead_ms) in [(0, 0), (500, 0), (0, 300), (0, 300), (500, 0)] {
        let cluster = &mut world.cluster;
        cluster.frozen_until_ms = cluster.now_ms + frozen_ms;
        cluster.learner_ahead_ms = ahead_ms;
        cluster.choose(Batch::of(&[]));
        for _ in 0..5 {
            cluster.write();
            confirmed.push((cluster.now_ms, cluster.log.hash()));
        }
        cluster.now_ms = cluster.now_ms.max(cluster.frozen_until_ms);
        world.round(&mut host);
    }
    for (at_ms, hash) in confirmed {
        let (log, _) = world.extract(Target::Time(at_ms)).expect("the archive is sound");
        assert!(log.hash() == hash, "an extract lacks a write that was confirmed before its time");
    }
}

pub(super) fn a_slow_base_loses_no_slots() {
    let (mut world, mut host) = (World::new(1), Host::new());
    for round in 0..20 {
        assert!(world.round(&mut host), "a chain ends before its base is stored");
        world.cluster.deleted = world.cluster.log.slot();
        world.cluster.write();
        if round == 10 {
            world.store_base(&mut host);
        }
    }
}

pub(super) fn retention_keeps_two_complete_chains_and_other_clusters() {
    let mut world = World::new(1);
    let of_other = world.write_chain(2);
    world.cluster = Cluster::new(None, world.cluster.now_ms, SimRng::of_seed(2));
    let [_old, previous, incomplete, own] = [(); 4].map(|()| world.write_chain(2));
    world.bucket.objects.borrow_mut().remove(&format!("{incomplete}/complete"));
    assert!(expire(&world.bucket, &own, START_MS).is_ok_and(|it| it.is_empty()), "they are young");
    expire(&world.bucket, &own, u64::MAX).expect("the bucket works");
    let left = Chain::all(&world.bucket).expect("the bucket works");
    let stays = |name| left.iter().any(|chain| chain.name == name);
    assert!([&*of_other, &previous, &own].into_iter().all(stays), "retention deletes too much");
    assert!(left.len() == 3, "retention deletes too little");
}

/// Restores the first cluster again and again, while the later ones write to the same archive.
pub(super) fn revisions_rise_with_each_restore_and_stay_short() {
    let mut world = World::new(1);
    world.write_chain(2);
    let first = world.cluster.epoch.clone();
    for seed in 2..14 {
        let (highest, now_ms) = (world.cluster.log.store().revision(), world.cluster.now_ms + 1);
        world.cluster.epoch = first.clone();
        let (mut log, seen) = world.extract(Target::Newest).expect("the archive is sound");
        // Revisions that are ahead of the clock rise only by what the archive knows.
        let ahead = Revision::new(Jump::SHORT_END.get() / 4);
        let later = Facts { revision: seen.max(ahead), ..Facts::default() };
        let plan =
            Plan::decide(Choices::default(), &Facts::of(&log), &[later], Authentication::Users);
        let plan = plan.expect("nothing speaks against it");
        plan.apply("new", &Contents::of(first.clone(), &log), &mut log, now_ms);
        let jump = plan.jump.expect("it is the default").batch(ground::proposer(0).node(), now_ms);
        world.cluster = Cluster::new(Some(log), now_ms, SimRng::of_seed(seed));
        world.cluster.choose(jump);
        let revision = world.cluster.log.store().revision();
        assert!(revision > highest, "revisions fall at a restore");
        assert!(revision < Jump::SHORT_END, "revisions outgrow 14 digits");
        world.write_chain(2);
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let rng = SimRng::of_seed(seed);
        Self {
            bucket: SimBucket::new(rng.fork(1)),
            cluster: Cluster::new(None, START_MS, rng),
            history: None,
        }
    }

    fn now(&self) -> Instant {
        Instant::from_nanos(self.cluster.now_ms * 1_000_000)
    }

    fn set_faults(&mut self, percent: u32) {
        self.cluster.faults = percent;
        self.bucket.faults.set(percent / 4);
    }

    fn disturb(&mut self, host: &mut Host, may_go_back: bool) {
        let cluster = &mut self.cluster;
        let recent = cluster.log.slot().get().saturating_sub(cluster.rng.random_range(0..6));
        let recent = Slot::new(recent).max(Slot::FIRST);
        match cluster.rng.random_range(0..40) {
            0 => *host = Host::new(),
            1 => cluster.now_ms += DAY_MS,
            2 | 3 => cluster.deleted = cluster.deleted.max(recent),
            4 | 5 if may_go_back => {
                cluster.go_back(recent);
                (0..6).for_each(|_| cluster.write());
            }
            4..=9 => self.store_base(host),
            10..=24 => {
                self.round(host);
            }
            _ => cluster.write(),
        }
    }

    /// Returns whether all chains go on.
    fn round(&mut self, Host(archiver, base): &mut Host) -> bool {
        self.bucket.now_ms.set(self.cluster.now_ms);
        let now = self.now();
        if archiver.wants_base(now) {
            *base = archiver.begin(now, self.cluster.base(), self.cluster.rng.random()).ok();
        }
        archiver.round(now, &mut self.cluster, &self.bucket).ended.is_empty()
    }

    fn store_base(&self, Host(archiver, base): &mut Host) {
        if let Some(base) = base.take() {
            let chain = base.chain.clone();
            archiver.on_base(base.store(&self.bucket).ok());
            discard(&self.bucket, &chain).ok();
        }
    }

    /// Writes a complete chain with so many increments, and returns its name.
    fn write_chain(&mut self, increments: usize) -> String {
        let mut host = Host::new();
        for _ in 0..=increments {
            (0..3).for_each(|_| self.cluster.write());
            self.round(&mut host);
            self.store_base(&mut host);
        }
        host.0.chain().expect("nothing has failed").to_owned()
    }

    /// Returns how many extracts it has compared with the cluster.
    fn check(&mut self, has_other_histories: bool) -> usize {
        let spans = Catalog::read(&self.bucket).expect("the bucket works").spans;
        let mut targets = Vec::new();
        for (first, last) in spans.into_iter().filter_map(|it| it.first.zip(it.last)).rev().take(2)
        {
            let revision = self
                .cluster
                .rng
                .random_range(first.revision.get()..=last.revision.max(first.revision).get());
            let at_ms = self.cluster.rng.random_range(first.at_ms..=last.at_ms);
            targets.extend([Target::Revision(Revision::new(revision)), Target::Time(at_ms)]);
        }
        if targets.is_empty() && self.cluster.reported == Slot::ZERO {
            return 0;
        }
        for &target in targets.iter().chain([&Target::Newest]) {
            let log = match self.extract(target) {
                Ok((log, _)) => log,
                Err(ArchiveError::SeveralHistories(_)) if has_other_histories => continue,
                Err(error) => panic!("a chain cannot be replayed: {error}"),
            };
            // Then only the hashes in the archive itself tell the truth.
            if !has_other_histories {
                self.compare(target, &log);
            }
        }
        if has_other_histories { 0 } else { targets.len() }
    }

    /// An extracted backup of the cluster.
    #[expect(clippy::unwrap_in_result, reason = "memory does not fail")]
    fn extract_file(&self, target: Target) -> Result<Vec<u8>, ArchiveError> {
        let mut catalog = Catalog::read(&self.bucket).map_err(ArchiveError::Unreachable)?;
        if let Some(id) = &self.history {
            catalog.choose_history(id);
        }
        let wanted = (Some(self.cluster.epoch.id().founded.0), target);
        let mut extract = catalog.extract(&self.bucket, wanted, || Ok(File::default()))?;
        extract.values.set_position(0);
        let mut file = Vec::new();
        extract.write_to(&mut file).expect("it is in memory");
        Ok(file)
    }

    /// The state in it, and the highest revision that it names.
    #[expect(clippy::unwrap_in_result, reason = "these are the checks of the case")]
    fn extract(&self, target: Target) -> Result<(StateMachine, Revision), ArchiveError> {
        let file = self.extract_file(target)?;
        let mut backup = Backup::open(&*file).expect("an extract is a backup");
        while backup.slots().expect("an extract is a sound backup").is_some() {}
        assert!(
            backup.old_values().map_or(0, |it| it.1) == backup.log().count(),
            "values are lost"
        );
        Ok((backup.log().clone(), backup.seen().unwrap_or_default()))
    }

    fn compare(&self, target: Target, log: &StateMachine) {
        let Cluster { slots, reported, .. } = &self.cluster;
        let is_true = if let Target::Revision(revision) = target {
            let all = KeyRange::prefix("".into());
            let keys = |log: &StateMachine, at| {
                Some(log.store().entries(&all, at).ok()?.cloned().collect::<Vec<_>>())
            };
            log.store().revision() == revision
                && keys(log, None) == keys(&self.cluster.log, Some(revision))
        } else if let Target::Time(at_ms) = target {
            slots.values().rfind(|(entry, _)| entry.at_ms <= at_ms).is_some_and(|it| it.1 == *log)
        } else {
            log.slot() >= *reported && log == self.cluster.state_at(log.slot())
        };
        assert!(is_true, "an extract differs from the cluster at its point");
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_clock_that_was_ahead_does_not_make_its_chain_the_newest() {
        let mut world = World::new(1);
        world.cluster.now_ms += DAY_MS;
        world.write_chain(2);
        world.cluster.now_ms -= DAY_MS;
        world.write_chain(2);
        // A rollback looks the same.
        let Err(ArchiveError::SeveralHistories(all)) = world.extract(Target::Newest) else {
            panic!()
        };
        world.history = Some(all[0].0.clone());
        assert_eq!(world.extract(Target::Newest).unwrap().0.slot(), world.cluster.log.slot());
    }

    #[test]
    fn the_way_out_of_a_gap_leads_back() {
        let mut world = World::new(1);
        world.write_chain(2);
        world.cluster.now_ms += DAY_MS;
        let at_ms = world.cluster.now_ms;
        world.write_chain(2);
        let error = world.extract(Target::Time(at_ms)).unwrap_err();
        assert_matches!(error, ArchiveError::Outside(nearest) if nearest.at_ms < at_ms);
    }

    #[test]
    fn a_stalled_chain_gets_a_successor_and_broken_bases_leave_nothing() {
        let (mut world, mut host, mut bases) = (World::new(1), Host::new(), 0);
        (0..20).for_each(|_| world.cluster.write());
        world.round(&mut host);
        world.store_base(&mut host);
        world.cluster.faults = 100;
        world.cluster.now_ms += 60_000;
        for _ in 0..100 {
            world.cluster.now_ms += 20;
            world.round(&mut host);
            bases += usize::from(host.1.is_some());
            world.store_base(&mut host);
        }
        assert!((3..15).contains(&bases), "{bases} bases");
        assert_eq!(Chain::all(&world.bucket).unwrap().len(), 1);
    }
}
