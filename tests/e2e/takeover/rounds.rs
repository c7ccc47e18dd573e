//! Repeats a takeover with random flags, and with a random order of the stops and starts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use testkit::turns::{Turn, heavy};

use super::operator::LATE_COMMITS;
use crate::machines::group::Group;
use crate::machines::site::Site;

/// The number of rounds that run at the same time. A round waits for most of its time.
const PARALLEL_ROUNDS: usize = 5;

/// How long etcd may take to exit. A graceful stop normally takes less than half of this time.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// The random choices of one round.
#[derive(Debug)]
pub(super) struct Plan {
    /// More flags for etcd and paxosd.
    pub(super) flags: String,
    /// How long the clients call etcd before anything is disturbed.
    load_time: Duration,
    /// A member that is paused for this long before the first stop, so that its log lags.
    lag: Option<(usize, Duration)>,
    /// The stops and starts, each after a delay.
    steps: Vec<(Duration, Step)>,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Sends the signal to etcd, and does not wait for the exit.
    Stop(usize),
    /// Waits for the exit of etcd, and starts paxosd.
    Start(usize),
}

/// What has happened while a plan was carried out.
pub(super) struct Replacement {
    /// When the lagging member was paused.
    pub(super) paused: Option<Instant>,
    /// A time after the last exit of etcd, and before the last start of paxosd.
    pub(super) cutover: Instant,
    /// The revision in the database of each member after etcd's exit.
    pub(super) database_revisions: Vec<u64>,
}

/// Runs `count` rounds of the test `test`, several at a time, and returns their results.
pub(super) fn run_rounds<T: Send>(
    test: &str,
    count: u64,
    round: impl Fn(Site, &mut ChaCha8Rng) -> T + Sync,
) -> Vec<T> {
    heavy("its clients never pause");
    let turn = Arc::new(Turn::take());
    let rng = crate::rng(test);
    let next = AtomicU64::new(0);
    let run_one = |number: u64| {
        let mut rng = rng.clone();
        rng.set_stream(number);
        let site = Site::during(turn.clone());
        // The name of the thread shows the number of the round in a failure.
        let builder = thread::Builder::new().name(format!("round {number}"));
        let result = thread::scope(|scope| {
            builder.spawn_scoped(scope, || round(site, &mut rng)).unwrap().join()
        });
        result.unwrap_or_else(|_| {
            next.store(count, Ordering::Relaxed);
            panic!("round {number} has failed")
        })
    };
    let run_some = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        numbers.take_while(|number| *number < count).map(run_one).collect::<Vec<T>>()
    };
    thread::scope(|scope| {
        let threads = [(); PARALLEL_ROUNDS].map(|()| scope.spawn(run_some));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

impl Plan {
    /// Draws a plan for a cluster with this many members, and prints it.
    pub(super) fn draw(rng: &mut ChaCha8Rng, members: usize) -> Self {
        let optional = ["--snapshot-count 20", "--wal-dir NAME.wal", LATE_COMMITS];
        let flags: Vec<&str> = optional.into_iter().filter(|_| rng.random_ratio(1, 3)).collect();
        let load_time = milliseconds_up_to(rng, 1000);
        let has_lag = members > 1 && rng.random_ratio(1, 3);
        let lag = has_lag.then(|| (rng.random_range(0..members), milliseconds_up_to(rng, 1500)));
        let plan = Self { flags: flags.join(" "), load_time, lag, steps: draw_steps(rng, members) };
        eprintln!("{}: {plan:?}", thread::current().name().unwrap());
        plan
    }

    /// Stops each member of etcd with `signal`, and calls `start` for it after its exit.
    pub(super) fn carry_out(
        &self,
        group: &mut Group,
        signal: Signal,
        mut start: impl FnMut(&mut Group, usize),
    ) -> Replacement {
        sleep(self.load_time);
        let paused = self.lag.map(|(at, duration)| {
            group.site.signal(&group.members[at].name, Signal::STOP);
            let paused = Instant::now();
            sleep(duration);
            paused
        });
        let mut cutover = Instant::now();
        let mut database_revisions = vec![0; group.members.len()];
        for &(delay, step) in &self.steps {
            sleep(delay);
            match step {
                Step::Stop(at) => {
                    group.site.signal(&group.members[at].name, signal);
                    group.site.signal(&group.members[at].name, Signal::CONT);
                }
                Step::Start(at) => {
                    wait_for_exit(group, at);
                    database_revisions[at] = group.database_revision(at);
                    cutover = Instant::now();
                    start(group, at);
                }
            }
        }
        Replacement { paused, cutover, database_revisions }
    }
}

/// Waits until a member of etcd has exited, and kills it after the grace period, as systemd does.
/// The graceful stop of etcd 3.4 can hang while another member is paused.
fn wait_for_exit(group: &mut Group, at: usize) {
    let name = &group.members[at].name;
    let mut etcd = group.site.running.remove(name).unwrap();
    let began = Instant::now();
    while etcd.runs() && began.elapsed() < GRACE_PERIOD {
        sleep(Duration::from_millis(10));
    }
    if etcd.runs() {
        eprintln!("{}: etcd hangs at {name}, and is killed", thread::current().name().unwrap());
    }
    etcd.end(Signal::KILL);
}

/// Draws the order of the stops and starts. In half of the plans, all members stop at once.
fn draw_steps(rng: &mut ChaCha8Rng, members: usize) -> Vec<(Duration, Step)> {
    let stops_at_once = rng.random_ratio(1, 2);
    // The first occurrence of a member is its stop, and the second is its start.
    let mut order: Vec<usize> = (0..members).chain(0..members).collect();
    if stops_at_once {
        order[..members].shuffle(rng);
        order[members..].shuffle(rng);
    } else {
        order.shuffle(rng);
    }
    let step_at = |(place, &member): (usize, &usize)| {
        if order[..place].contains(&member) {
            (milliseconds_up_to(rng, 200), Step::Start(member))
        } else {
            (milliseconds_up_to(rng, if stops_at_once { 0 } else { 400 }), Step::Stop(member))
        }
    };
    order.iter().enumerate().map(step_at).collect()
}

fn milliseconds_up_to(rng: &mut ChaCha8Rng, most: u64) -> Duration {
    Duration::from_millis(rng.random_range(0..=most))
}
