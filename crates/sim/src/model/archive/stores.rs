//! The directed cases with a bucket that loses objects, cuts listings, throttles, or gets a second
//! history.

use bytes::Bytes;
use paxosd_core::backup::archive::{ArchiveError, Catalog, DRILL, Shortfall, Target};
use paxosd_core::types::Slot;
use rand::RngExt as _;

use super::{Host, World};

/// From 30 s after a fault on, all that an archiver reports can be restored.
pub(in crate::model) fn what_is_reported_can_be_restored() {
    for seed in 0..40 {
        let (mut world, mut host) = (World::new(seed), Host::new());
        world.pass_seconds(&mut host, 40);
        let count = world.bucket.objects.borrow().len();
        let from = world.cluster.rng.random_range(0..count - 1);
        match seed % 4 {
            0 => world.replace(from, 1, None),
            1 => world.replace(from, count - 1 - from, None),
            2 => world.replace(from, 1, Some(&Bytes::new())),
            _ => world.bucket.listed_max.set(from),
        }
        world.cluster.reported = Slot::ZERO;
        if let Ok((log, _)) = world.extract(Target::Newest) {
            world.compare(Target::Newest, &log);
        }
        world.set_faults(8);
        world.pass_seconds(&mut host, 30);
        world.set_faults(0);
        world.cluster.reported = Slot::ZERO;
        // A check that has failed is repeated after 30 s.
        for _ in 0..35 {
            if world.cluster.reported == Slot::ZERO {
                world.pass_seconds(&mut host, 1);
            }
        }
        if world.cluster.reported == Slot::ZERO {
            assert!(seed % 4 == 3, "no new chain replaces the damaged one");
            world.bucket.listed_max.set(usize::MAX);
            world.pass_seconds(&mut host, 32);
        }
        let Ok((log, _)) = world.extract(Target::Newest) else {
            panic!("a complete archive cannot be restored")
        };
        assert!(world.cluster.reported > Slot::ZERO, "a sound archive is not reported");
        world.compare(Target::Newest, &log);
    }
}

/// The bucket may also fail in the round in which the archiver finds the loss.
pub(in crate::model) fn a_chain_that_has_lost_a_part_is_not_live() {
    for seed in 0..40 {
        let (mut world, mut host) = (World::new(seed), Host::new());
        world.round(&mut host);
        assert!(!host.0.has_live_chain(), "a chain is live without its base");
        world.pass_seconds(&mut host, 5);
        assert!(host.0.has_live_chain(), "an intact chain is not live");
        world.replace(0, 1, None);
        let ends = [100, 0, 0].into_iter().filter(|faults| {
            world.set_faults(*faults);
            world.cluster.now_ms += 31_000;
            !world.round(&mut host)
        });
        assert!(ends.count() == 1, "the end of a chain is not reported once");
        assert!(!host.0.has_live_chain(), "a chain that has ended is live");
    }
}

/// Also if the listing suddenly makes all other objects too small.
pub(in crate::model) fn a_stop_notices_any_lost_object() {
    for listed_bytes_max in [u64::MAX, 1] {
        for lost in 0.. {
            let (mut world, mut host) = (World::new(1), Host::new());
            world.pass_seconds(&mut host, 5);
            let name = world.bucket.objects.borrow().keys().nth(lost).cloned();
            world.replace(lost, 1, None);
            world.bucket.listed_bytes_max.set(listed_bytes_max);
            let is_true = match world.stop(&mut host) {
                Ok(()) => name.is_none(),
                Err(Shortfall::Lost(found)) => name == Some(found),
                Err(_) => false,
            };
            assert!(is_true, "an archiver misjudges its chain at a stop");
            if name.is_none() {
                break;
            }
        }
    }
}

pub(in crate::model) fn a_stop_says_what_may_be_missing() {
    let (mut world, mut host) = (World::new(1), Host::new());
    assert!(matches!(world.stop(&mut host), Err(Shortfall::NoChain)), "no base is needed");
    world.pass_seconds(&mut host, 1);
    world.bucket.listed_max.set(0);
    let checked = world.stop(&mut host);
    assert!(matches!(checked, Err(Shortfall::Unchecked(_))), "a failed listing has another name");
    world.bucket.listed_max.set(usize::MAX);
    assert!(world.stop(&mut host).is_ok(), "an old failure decides at a stop");
    world.cluster.faults = 100;
    let checked = world.stop(&mut host);
    assert!(matches!(checked, Err(Shortfall::Behind)), "an archiver stops without its last writes");
}

pub(in crate::model) fn throttling_is_no_damage() {
    let (mut world, mut outages) = (World::new(1), 0);
    world.write_chain(6);
    world.write_chain(6);
    world.set_faults(40);
    for _ in 0..100 {
        match world.extract(Target::Newest) {
            Ok((log, _)) => assert!(log == world.cluster.log, "an outage shortens an extract"),
            Err(ArchiveError::Unreachable(_)) => outages += 1,
            Err(error) => panic!("an outage is called damage: {error}"),
        }
    }
    assert!((10..100).contains(&outages), "{outages} extracts have met an outage");
}

/// The second history begins before or inside the first chain, and ends before, inside or after it.
pub(in crate::model) fn two_histories_need_a_choice() {
    for (back_to, increments) in [(2, 1), (2, 9), (2, 20), (30, 1), (30, 20)] {
        let mut world = World::new(back_to);
        (0..20).for_each(|_| world.cluster.write());
        world.write_chain(8);
        let lost = world.cluster.log.clone();
        world.cluster.go_back(Slot::new(back_to));
        world.write_chain(increments);
        world.write_chain(0);
        // A copy has other times.
        for (_, at_ms) in world.bucket.objects.borrow_mut().values_mut() {
            *at_ms = world.cluster.rng.random_range(0..1000);
        }
        let Err(ArchiveError::SeveralHistories(all)) = world.extract(Target::Newest) else {
            panic!("an extract hides another history")
        };
        let mut ends = Vec::new();
        for (id, _) in all {
            world.history = Some(id);
            ends.extend(world.extract(Target::Newest).map(|(log, _)| log));
        }
        assert!(ends.contains(&lost) && ends.contains(&world.cluster.log), "a history is lost");
    }
}

pub(in crate::model) fn a_drill_is_kept_out() {
    let mut world = World::new(1);
    world.write_chain(2);
    let catalog = Catalog::read(&world.bucket).expect("the bucket works");
    let mut head = catalog.spans.iter().find_map(|it| it.last.clone()).expect("it has a chain");
    head.tip.cluster ^= 1;
    assert!(catalog.original_of(&head).is_none(), "a restored cluster gets no archive");
    head.name.push_str(DRILL);
    assert!(catalog.original_of(&head).is_some(), "a drill writes into the real archive");
}

pub(in crate::model) fn the_furthest_chain_is_advised() {
    let (mut world, [mut first, mut second]) = (World::new(1), [Host::new(), Host::new()]);
    for _ in 0..10 {
        world.pass_seconds(&mut first, 1);
        world.pass_seconds(&mut second, 1);
    }
    let reached = world.cluster.log.slot();
    world.pass_seconds(&mut first, 3);
    let second_increment = format!("{}/0000000002", first.0.chain().unwrap_or_default());
    world.bucket.objects.borrow_mut().retain(|name, _| !name.starts_with(&second_increment));
    let Err(ArchiveError::Broken(_, Some(sound))) = world.extract(Target::Newest) else {
        panic!("an extract overlooks a missing object")
    };
    assert!(sound.tip.slot == reached, "the advice loses what another chain has");
    let target = Target::Revision(sound.revision);
    world.compare(target, &world.extract(target).expect("the nearest point is sound").0);
}

impl World {
    /// With one write and one round in each.
    fn pass_seconds(&mut self, host: &mut Host, seconds: u32) {
        for _ in 0..seconds {
            self.cluster.now_ms += 1000;
            self.cluster.write();
            self.round(host);
            self.store_base(host);
        }
    }

    /// A last write, a last round, and the verdict.
    fn stop(&mut self, host: &mut Host) -> Result<(), Shortfall> {
        self.cluster.write();
        let now = self.now();
        self.round(host);
        host.0.check_at_stop(now, &self.bucket)
    }

    /// Replaces or removes `count` objects from the position `first` on.
    fn replace(&self, first: usize, count: usize, with: Option<&Bytes>) {
        let mut objects = self.bucket.objects.borrow_mut();
        for name in objects.keys().skip(first).take(count).cloned().collect::<Vec<_>>() {
            objects.remove(&name);
            objects.extend(with.map(|bytes| (name, (bytes.clone(), 0))));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use paxosd_core::backup::archive::{Chain, expire_broken};

    use super::*;

    #[test]
    fn a_loss_in_the_middle_of_a_long_chain_is_found() {
        let (mut world, mut host) = (World::new(1), Host::new());
        while world.bucket.objects.borrow().len() < 2200 {
            world.pass_seconds(&mut host, 10);
        }
        let chain = host.0.chain().unwrap().to_owned();
        world.replace(1000, 1, None);
        world.pass_seconds(&mut host, 62);
        assert_ne!(host.0.chain().unwrap(), chain);
    }

    #[test]
    fn a_rollback_needs_a_choice_before_its_first_write() {
        let mut world = World::new(1);
        world.write_chain(8);
        world.cluster.go_back(Slot::new(10));
        world.cluster.now_ms += 3_600_000;
        let mut host = Host::new();
        world.round(&mut host);
        world.store_base(&mut host);
        assert_matches!(world.extract(Target::Newest), Err(ArchiveError::SeveralHistories(_)));
    }

    #[test]
    fn the_base_of_a_killed_archiver_is_deleted_and_a_foreign_folder_is_no_chain() {
        let mut world = World::new(1);
        let killed = world.write_chain(0);
        world.cluster.now_ms += 3_600_000;
        let own = world.write_chain(0);
        let stays = |name: &String| !name.starts_with(&killed) || name.ends_with("-000000");
        world.bucket.objects.borrow_mut().retain(|name, _| stays(name));
        world.bucket.objects.borrow_mut().insert("2026-12-31/complete".into(), (Bytes::new(), 0));
        for (now_ms, chains) in [(0, 2), (u64::MAX, 1)] {
            expire_broken(&world.bucket, &own, now_ms).unwrap();
            assert_eq!(Chain::all(&world.bucket).unwrap().len(), chains);
        }
    }
}
