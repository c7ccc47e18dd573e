//! Holds leases beside bulk writes, on slow links and disks, with the shipped timers. One seed of
//! sixteen does this after its cluster.
//!
//! A quorum works, and a small write needs less than a third of the ttl. So a lease that is renewed
//! in time stays, one that is not ends, and puts finish.

use std::time::Duration;

use paxosd_core::kv::{Grant, LeaseId, Op, Put, Request, Txn, told_ttl};
use paxosd_core::types::{Instant, NodeId};
use rand::RngExt as _;

use crate::costs::{Layout, node};
use crate::oracle::OperationId;
use crate::report::{CLIENTS, LEARNERS};
use crate::rng::SimRng;
use crate::world::World;

/// The ttl of the renewed leases, in seconds.
const TTL: u64 = 10;

/// The lease that nobody renews. Its ttl is 3 s.
const ABANDONED: u64 = 1000;

/// Some put must be confirmed in each such time.
const PERIOD: Duration = Duration::from_secs(8);
const PERIODS: u32 = 3;

/// How often the callers look for their answers.
const STEP: Duration = Duration::from_millis(20);

/// What is slow, and who writes.
#[derive(Debug, Clone, Copy)]
struct Load {
    layout: Layout,
    /// Bytes in a second, for each link.
    bandwidth: u64,
    sync: Duration,
    writers: u64,
    /// Over how many gateways the writers spread.
    gateways: u64,
    value_bytes: u64,
    /// The time between the first calls of two callers.
    stagger: Duration,
}

/// Sends one request again and again.
struct Caller {
    gateway: NodeId,
    request: Request,
    open: Option<(OperationId, Instant)>,
    next_at: Instant,
    /// Until when a holder believes in its lease, as etcd's client does.
    believes_until: Option<Instant>,
}

const BULK: Load = Load {
    layout: Layout::TenNodes,
    bandwidth: 500_000,
    sync: Duration::from_millis(1),
    writers: 24,
    gateways: 1,
    value_bytes: 250_000,
    stagger: Duration::from_millis(200),
};

pub(crate) fn run(seed: u64) {
    if seed % 16 != 14 {
        return;
    }
    let mut rng = SimRng::of_seed(seed);
    let bandwidth = rng.random_range(250_000..=600_000);
    let (sync, value_bytes) = match rng.random_range(0..4) {
        0 => (rng.millis(200..=1000), rng.random_range(1..=4000)),
        1 => (rng.millis(20..=200), bandwidth / rng.random_range(4..=20)),
        _ => (rng.millis(1..=20), bandwidth / rng.random_range(2..=10)),
    };
    let layout = if rng.random() { Layout::TenNodes } else { Layout::ThreeMachines };
    let (writers, gateways) = (rng.random_range(1..=48), rng.random_range(1..=3));
    let stagger = rng.millis(0..=200) * rng.random_range(0..=1);
    Load { layout, bandwidth, sync, writers, gateways, value_bytes, stagger }.play();
}

pub(crate) fn leases_outlast_bulk_writes() {
    assert!(BULK.play() >= 6, "a slow link carries puts whose callers have given up");
}

pub(crate) fn puts_finish_beside_ticks_on_slow_disks() {
    Load { sync: Duration::from_millis(700), writers: 1, value_bytes: 10, ..BULK }.play();
}

pub(crate) fn a_gateway_full_of_writes_takes_renewals() {
    let mut world = World::calm(Layout::TenNodes);
    world.call(&Request::Grant(Grant { lease: lease(0), ttl: TTL }));
    let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("bulk", ""))]));
    let [.., put] = [(); 100].map(|()| world.ask(node(CLIENTS), &put));
    let [first, .., last] = [(); 100].map(|()| world.ask(node(CLIENTS), &Request::Renew(lease(0))));
    world.run_for(PERIOD);
    let applied = [put, first, last].map(|id| world.take_answer(id).is_some_and(|(_, it)| it));
    assert!(applied == [false, true, false], "renewals have no room, or no limit");
}

impl Load {
    /// Returns how many puts were confirmed in the last period.
    fn play(self) -> usize {
        let mut world = World::calm(self.layout);
        let clients = world.options.clients;
        for (id, ttl) in (0..clients).map(|it| (it, TTL)).chain([(ABANDONED, 3)]) {
            world.call(&Request::Grant(Grant { lease: lease(id), ttl }));
        }
        let holders = (0..clients).map(|it| (it, Request::Renew(lease(it))));
        let value = vec![b'x'; self.value_bytes.try_into().expect("a value fits into memory")];
        let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("bulk", value))]));
        let writers = (0..self.writers).map(|it| ((1 + it % self.gateways) % clients, put.clone()));
        let mut callers: Vec<_> =
            holders.chain(writers).map(|(at, it)| Caller::new(world.now, at, it)).collect();
        (world.options.bandwidth, world.options.sync) =
            (Some(self.bandwidth), self.sync..=self.sync);
        for (turn, caller) in (0..).zip(&mut callers) {
            caller.next_at = world.now + self.stagger * turn;
        }
        let mut puts = 0;
        for _ in 0..PERIODS {
            let end = world.now + PERIOD;
            puts = 0;
            while world.now < end {
                for caller in &mut callers {
                    puts += usize::from(caller.step(&mut world));
                    let believes = caller.believes_until.is_none_or(|it| world.now < it);
                    assert!(believes, "a holder loses a lease that it renews in time: {self:?}");
                }
                world.run_for(STEP);
            }
            assert!(puts > 0, "no put finishes: {self:?}");
        }
        let left: Vec<_> = world.state_of(LEARNERS).store().leases().collect();
        assert!(
            left.into_iter().eq((0..clients).map(lease)),
            "the wrong leases are left: {self:?}"
        );
        assert!(recovers(&mut world), "a quick cluster still refuses puts: {self:?}");
        assert_eq!(world.oracle.violation(), None, "{self:?}");
        puts
    }
}

impl Caller {
    fn new(now: Instant, gateway: u64, request: Request) -> Self {
        let believes_until =
            matches!(request, Request::Renew(_)).then(|| now + Duration::from_secs(TTL));
        Self { gateway: node(CLIENTS + gateway), request, open: None, next_at: now, believes_until }
    }

    /// Returns whether a put was confirmed.
    fn step(&mut self, world: &mut World) -> bool {
        let now = world.now;
        let Some((id, sent_at)) = self.open else {
            self.open =
                (now >= self.next_at).then(|| (world.ask(self.gateway, &self.request), now));
            return false;
        };
        let Some((_, is_applied)) = world.take_answer(id) else { return false };
        self.open = None;
        let Some(until) = &mut self.believes_until else { return is_applied };
        if let Some(ttl) = told_ttl(TTL, now.since(sent_at)).filter(|_| is_applied) {
            let ttl = Duration::from_secs(ttl);
            (*until, self.next_at) = (now + ttl, now + ttl / 3);
        }
        false
    }
}

/// Whether a burst of puts succeeds, once links and disks have been quick for a while.
fn recovers(world: &mut World) -> bool {
    (world.options.bandwidth, world.options.sync) = (None, BULK.sync..=BULK.sync);
    world.run_for(PERIOD * 2);
    let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("bulk", vec![b'x'; 20_000]))]));
    let asked = [(); 60].map(|()| world.ask(node(CLIENTS + 1), &put));
    world.run_for(Duration::from_secs(1));
    asked.into_iter().all(|id| world.take_answer(id).is_some_and(|(_, is_applied)| is_applied))
}

fn lease(number: u64) -> LeaseId {
    LeaseId::new(number.cast_signed() + 1).expect("it is not 0")
}
