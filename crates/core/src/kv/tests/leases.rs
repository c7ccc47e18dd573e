//! Tests of leases. A lease must never expire while its holder may still believe that it is valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;

const SECOND: u64 = 1_000_000;

fn id(number: i64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

fn grant(store: &mut Store, lease: i64, ttl: u64) {
    let grant = Grant { lease: id(lease), ttl };
    assert_eq!(store.apply(&Request::Grant(grant)), Ok(RequestResult::Lease(ttl)));
}

/// Applies the next tick, from clock 1, with this reading in milliseconds.
fn tick(store: &mut Store, reading_ms: u64) {
    tick_of(store, 1, reading_ms);
}

fn tick_of(store: &mut Store, clock: u64, reading_ms: u64) {
    let tick = Tick { after: store.ticks(), clock, reading_us: reading_ms * 1_000 };
    store.apply(&Request::Tick(tick)).unwrap();
}

fn put_with_lease(store: &mut Store, key: &str, lease: i64) {
    let lease = Attach::To(id(lease));
    write(store, vec![Op::Put(Put { lease, ..Put::new(key.to_owned(), "") })]);
}

fn is_alive(store: &Store, lease: i64) -> bool {
    store.lease(id(lease)).is_some()
}

#[test]
fn a_lease_that_ends_deletes_its_keys_in_one_revision() {
    let mut store = store(&[("a", "1")]);
    grant(&mut store, 7, 2);
    for key in ["c", "a", "b"] {
        put_with_lease(&mut store, key, 7);
    }
    put(&mut store, "b", "free");
    let status =
        LeaseStatus { ttl: 2, left: 2, keys: ["a", "c"].map(|it| Key::new(it.as_bytes())).into() };
    assert_eq!(store.lease(id(7)), Some(status));
    let before = store.revision();
    // The countdown starts at the second tick, and then lasts 2.002 + 1.3 seconds.
    for reading_ms in [1_000, 1_200, 2_200, 3_200, 4_200, 4_501] {
        tick(&mut store, reading_ms);
        assert_eq!(store.revision(), before, "{reading_ms}");
    }
    tick(&mut store, 4_502);
    assert_eq!((store.revision(), store.lease(id(7))), (before.next(), None));
    let events = store.events(&Watch::of(all()), before.next(), usize::MAX).unwrap().events;
    let entries: Vec<Entry> = events.into_iter().map(|event| event.entry).collect();
    assert_eq!(texts(&entries), ["a deleted", "c deleted"]);
}

#[test]
fn a_lease_can_be_revoked_and_its_id_used_again() {
    let mut store = Store::default();
    grant(&mut store, 7, 2);
    put_with_lease(&mut store, "a", 7);
    let again = Request::Grant(Grant { lease: id(7), ttl: 5 });
    assert_eq!(store.apply(&again), Err(Refusal::LeaseExists));
    assert_eq!(store.apply(&Request::Revoke(id(7))), Ok(RequestResult::Done));
    assert!(store.is_empty());
    assert_eq!(store.apply(&Request::Revoke(id(7))), Err(Refusal::LeaseNotFound));
    assert_eq!(store.apply(&Request::Renew(id(7))), Ok(RequestResult::Lease(0)));
    assert_eq!(store.apply(&again), Ok(RequestResult::Lease(5)));
    let long = Request::Grant(Grant { lease: id(8), ttl: TTL_SECONDS_MAX + 1 });
    assert_eq!(store.apply(&long), Err(Refusal::TtlTooLarge));
    grant(&mut store, 9, TTL_SECONDS_MAX);
    tick(&mut store, 1);
    tick(&mut store, 2);
    assert!(is_alive(&store, 9));
}

#[test]
fn only_the_first_of_competing_ticks_is_accepted_and_adds_at_most_a_second() {
    let mut store = Store::default();
    let time = |store: &Store| store.leases.time_us;
    tick(&mut store, 10_000);
    let late = Request::Tick(Tick { after: 0, clock: 1, reading_us: 11_000_000 });
    store.apply(&late).unwrap();
    assert_eq!((store.ticks(), time(&store)), (1, 0));
    tick(&mut store, 10_200);
    tick(&mut store, 99_000);
    assert_eq!((store.ticks(), time(&store)), (3, 200_000 + SECOND));
    // A change of clock adds no time, and neither does a clock that goes backwards.
    tick_of(&mut store, 2, 500_000);
    tick_of(&mut store, 2, 400_000);
    assert_eq!((store.ticks(), time(&store)), (5, 200_000 + SECOND));
}

#[test]
fn a_lease_does_not_end_with_the_outage_in_which_it_was_granted() {
    // With a deadline from the moment of the grant, the tick after it would end the lease.
    let mut store = Store::default();
    tick(&mut store, 1_000);
    grant(&mut store, 7, 1);
    tick(&mut store, 5_053);
    assert!(is_alive(&store, 7));
}

#[test]
fn a_renewal_removes_the_deadline_before_it() {
    let mut store = Store::default();
    grant(&mut store, 7, 1);
    for reading_ms in [1_000, 1_000, 2_000, 3_000, 3_300] {
        tick(&mut store, reading_ms);
    }
    assert_eq!(store.apply(&Request::Renew(id(7))), Ok(RequestResult::Lease(1)));
    for reading_ms in [3_500, 4_000, 5_000, 6_000, 6_300] {
        tick(&mut store, reading_ms);
        assert!(is_alive(&store, 7), "{reading_ms}");
    }
    tick(&mut store, 6_302);
    assert!(!is_alive(&store, 7));
}

#[test]
fn a_tick_that_was_proposed_before_the_grant_does_not_begin_the_lease() {
    let mut store = Store::default();
    tick(&mut store, 6_700);
    // Granted at 10.0 s. This tick was proposed long before, and chosen after the grant.
    grant(&mut store, 7, 1);
    for reading_ms in [6_900, 10_100, 11_100, 11_500, 12_300] {
        tick(&mut store, reading_ms);
        assert!(is_alive(&store, 7), "{reading_ms}");
    }
    tick(&mut store, 12_500);
    assert!(!is_alive(&store, 7));
}

#[test]
fn leases_end_in_a_full_store_too() {
    let mut store = Store::default();
    grant(&mut store, 7, 1);
    put_with_lease(&mut store, "a", 7);
    let full = Limits { bytes: 1, ..Limits::default() };
    store.apply(&Request::Limit(full)).unwrap();
    let more = Request::Grant(Grant { lease: id(8), ttl: 1 });
    assert_eq!(store.apply(&more), Err(Refusal::NoSpace));
    for reading_ms in [1_000, 1_200, 2_200, 3_200, 3_600] {
        tick(&mut store, reading_ms);
    }
    assert_eq!((is_alive(&store, 7), store.len()), (false, 0));
}

#[test]
fn a_late_response_reports_a_shorter_ttl() {
    let told = |ttl, ms| told_ttl(ttl, Duration::from_millis(ms));
    assert_eq!(
        [told(5, 0), told(5, 300), told(5, 301), told(5, 1_300)],
        [Some(5), Some(5), Some(4), Some(4)]
    );
    assert_eq!([told(5, 1_301), told(5, 4_300), told(1, 389)], [Some(3), Some(1), None]);
}

#[test]
fn a_snapshot_contains_leases_whose_countdown_has_not_started() {
    let mut store = Store::default();
    grant(&mut store, 7, 1);
    put_with_lease(&mut store, "a", 7);
    tick(&mut store, 1_000);
    grant(&mut store, 8, 1);
    for reading_ms in [1_200, 2_200, 3_200, 3_600, 4_200] {
        let restored = Store::decode(store.to_bytes()).unwrap();
        assert_eq!(restored, store);
        store = restored;
        tick(&mut store, reading_ms);
    }
    assert_eq!((is_alive(&store, 7), is_alive(&store, 8), store.len()), (false, true, 0));
}

/// An event of the simulation below. Times are in microseconds.
enum SimEvent {
    /// The learner with this number proposes a tick.
    Propose(u64),
    /// A request is applied. A gateway received it at this time.
    Apply(Request, u64),
    /// The holder of this lease requests a grant or a renewal.
    Ask(i64),
    /// The response reaches the holder of this lease, with this time to live in seconds.
    Answer(i64, u64),
}

/// Simulates drifting clocks, slow responses and outages, and asserts that no lease expires while
/// its holder believes that it is valid. A holder may notice the expiry a second late. Returns how
/// many leases expired.
fn simulate_lease_holders(seed: u64) -> usize {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut up_to = move |most: u64| random.next_u64() % most;
    let mut store = Store::default();
    let mut queue =
        BTreeMap::from([((0, 0), SimEvent::Propose(0)), ((0, 1), SimEvent::Propose(1))]);
    let mut number = 10;
    let mut now = 0;
    let mut ended = 0;
    let mut believed = BTreeMap::new();
    let mut alive = BTreeSet::new();
    queue.extend(
        (1..6_i64).map(|lease| ((up_to(SECOND), 1 + lease.unsigned_abs()), SimEvent::Ask(lease))),
    );
    while now < 60 * SECOND {
        let ((at, _), next) = queue.pop_first().unwrap();
        now = at;
        // Mostly a few milliseconds, and sometimes seconds.
        let delay = if up_to(40) == 0 { up_to(4 * SECOND) } else { up_to(60_000) };
        let (at, then) = match next {
            SimEvent::Propose(learner) => {
                // The clocks drift apart by 0.05 %, and started at different times.
                let reading_us = now + learner * (now / 2_000) + learner * 77 * SECOND;
                let tick = Tick { after: store.ticks(), clock: learner, reading_us };
                // The learner of the last tick continues, and the other learner rarely takes over.
                let leads = store.last_tick().is_none_or(|last| last.clock == learner);
                if leads || up_to(50) == 0 {
                    queue.insert((now + delay, number), SimEvent::Apply(Request::Tick(tick), now));
                    number += 1;
                }
                (now + 150_000 + up_to(200_000), SimEvent::Propose(learner))
            }
            SimEvent::Ask(lease) => {
                let grant = Request::Grant(Grant { lease: id(lease), ttl: 1 + up_to(3) });
                let request =
                    if alive.contains(&lease) { Request::Renew(id(lease)) } else { grant };
                queue.insert((now + delay, number), SimEvent::Apply(request, now));
                number += 1;
                (now + up_to(5 * SECOND), SimEvent::Ask(lease))
            }
            SimEvent::Apply(request, received) => {
                let answer = store.apply(&request);
                let gone = |lease: &i64| store.lease(id(*lease)).is_none();
                for lease in alive.iter().copied().filter(gone).collect::<Vec<_>>() {
                    alive.remove(&lease);
                    let until = believed.remove(&lease).unwrap_or(0);
                    assert!(until <= now, "seed {seed}: lease {lease} ended {} early", until - now);
                    ended += 1;
                }
                let (Request::Grant(Grant { lease, .. }) | Request::Renew(lease)) = request else {
                    continue;
                };
                let Ok(RequestResult::Lease(ttl @ 1..)) = answer else { continue };
                alive.insert(lease.get());
                let elapsed = Duration::from_micros(now + delay - received);
                let Some(told) = told_ttl(ttl, elapsed) else { continue };
                (now + delay, SimEvent::Answer(lease.get(), told))
            }
            SimEvent::Answer(lease, told) => {
                if alive.contains(&lease) {
                    let until = believed.entry(lease).or_insert(0);
                    *until = now.max(*until).max(now + (told + 1) * SECOND);
                }
                continue;
            }
        };
        queue.insert((at, number), then);
        number += 1;
    }
    ended
}

#[test]
fn no_lease_ends_while_its_holder_believes_in_it() {
    let ended: usize = (0..200).map(simulate_lease_holders).sum();
    assert!(ended > 1_000, "only {ended} leases ended");
}
