//! Runs real processes with real faults, and checks the recorded history: no answer may turn out
//! to be wrong. One run has ten processes, and one has three machines with four threads each.
//!
//! Each run lasts 60 s, or `PAXOSD_CHAOS_SECONDS`. `PAXOSD_CHAOS_SEED` (default 1) decides the
//! choices of a run, but not its timing. If a kind of fault had no effect, or the leader never
//! changed, the run proves nothing: its verdict is *unknown*, and it does not pass.

mod bank;
mod kv;
mod lock;
mod nemesis;
mod record;
mod watches;
mod workload;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd::config::Config;
use paxosd::types::Role;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use serde_json::{Value, json};
use sim::linearizable::check_file;
use testkit::env_number;
use testkit::layout;
use testkit::network::Network;

use bank::Transfers;
use nemesis::{Deeds, Fault, Nemesis};
use record::{Figures, Record};
use watches::Watchers;
use workload::Workload;

/// A cluster with the daemon's own type for its configuration.
type Cluster = testkit::cluster::Cluster<Config>;

/// The variables that steer a run.
const SECONDS: &str = "PAXOSD_CHAOS_SECONDS";
const SEED: &str = "PAXOSD_CHAOS_SEED";

/// How long a run hurts its cluster, unless told otherwise.
const SECONDS_DEFAULT: u64 = 60;

/// Writes that must be applied after the last fault.
const WRITES_AFTER: u64 = 50;

/// How long ten nodes may need to start, to come back in the end, and to show all they have.
const AROUND: Duration = Duration::from_secs(300);

/// A small file, so that journals often go on to the next one.
const SEGMENT_BYTES: u32 = 2 << 20;

#[test]
fn under_every_fault_what_was_answered_stays_true() {
    let cluster = Cluster::prepare(change);
    let processes = cluster.names();
    check(cluster, &processes);
}

#[test]
fn the_same_is_true_with_one_process_for_each_machine() {
    let cluster = Cluster::prepare_machines(|config| {
        change(config);
        config.limits.threads = Some(4);
    });
    let processes = layout::machines(cluster.names());
    check(cluster, &processes);
}

#[test]
#[ignore = "needs some minutes, and the last release: tests/support/released.sh"]
fn the_same_is_true_beside_a_machine_of_the_last_release() {
    let mut cluster = Cluster::prepare_machines(|config| {
        change(config);
        config.cluster.format_max = 11;
    });
    let processes = layout::machines(cluster.names());
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/target/released/0ac8c190/paxosd");
    cluster.programs.insert(processes[1].clone(), released.into());
    check(cluster, &processes);
}

fn check(cluster: Cluster, processes: &[String]) {
    let (seed, lasts) = (env_number(SEED, 1), env_number(SECONDS, SECONDS_DEFAULT));
    eprintln!("to have it again: {SEED}={seed} {SECONDS}={lasts} cargo test --test chaos");
    let run = run(cluster, processes, seed, Duration::from_secs(lasts));
    eprintln!("{run}");
    let doubts = run.doubts();
    assert!(doubts.is_empty(), "unknown, as {}", doubts.join(", and "));
}

/// What a run that was judged linearizable came to.
struct Run {
    deeds: Deeds,
    figures: Figures,
    lasted: Duration,
    values: usize,
    /// Calls to the keys that were answered.
    key_calls: usize,
    /// Writes of earlier holders of the lock that were refused.
    fenced: usize,
    /// The changes that each watcher got, and the notices of progress of all.
    watched: (usize, usize),
    transfers: Transfers,
}

/// Hurts a cluster for `lasts` while callers use it, and judges what they were answered.
fn run(mut cluster: Cluster, processes: &[String], seed: u64, lasts: Duration) -> Run {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    cluster.deadline = Instant::now() + 2 * lasts + AROUND;
    let mut network = Network::start(&mut cluster, processes);
    let record = Arc::new(Record::default());
    let clients = cluster.names_of(Role::Client);
    let gateways: Vec<_> = clients.iter().map(|name| cluster.node_caller(name)).collect();
    let watchers = Watchers::start(&gateways, &cluster.runtime());
    let began = Instant::now();
    let workload = Workload::start(gateways, record.clone(), cluster.runtime(), rng.random());
    let deeds = Nemesis::new(&mut cluster, &mut network, &record, rng).rage(lasts);
    cluster.wait_serving();
    let goal = record.applied_so_far() + WRITES_AFTER;
    cluster.poll("writes are applied again", || (record.applied_so_far() >= goal).then_some(()));
    cluster.poll("the lock changes hands", || workload.lock().has_changed_hands().then_some(()));
    let lasted = began.elapsed();
    let bank = workload.bank();
    let (key_calls, fenced) = workload.finish();
    let watched = judge_watchers(&cluster, watchers);
    let learners = cluster.names_of(Role::Learner);
    let values = cluster.agreed_values(&learners.iter().map(String::as_str).collect::<Vec<_>>());
    for learner in cluster.config.with_role(Role::Learner) {
        record.log(u64::from(learner.id.get()), &values);
    }
    judge(&cluster, &record);
    let balances = cluster.poll("the balances are read", || {
        cluster.runtime().block_on(bank::balances(&cluster.client(1)))
    });
    Run {
        transfers: bank.judge(&values, &balances),
        deeds,
        figures: record.figures(),
        lasted,
        values: values.len(),
        key_calls,
        fenced,
        watched,
    }
}

/// Compares what the watchers got with the keys as they are in the end.
fn judge_watchers(cluster: &Cluster, watchers: Watchers) -> (usize, usize) {
    let range = json!({ "key": STANDARD.encode("register/"), "range_end": STANDARD.encode("s") });
    let found = cluster.poll("the keys are read", || {
        cluster.client(1).post("/v3/kv/range", &range).ok().filter(|it| it.status == 200)
    });
    let number = |value: &Value| value.as_str().unwrap().parse::<u64>().unwrap();
    let revision = number(&found.json["header"]["revision"]);
    cluster.poll("all watchers are up to date", || watchers.have_reached(revision).then_some(()));
    let versions = found.json["kvs"].as_array().unwrap().iter().map(|entry| {
        let key = STANDARD.decode(entry["key"].as_str().unwrap()).unwrap();
        (String::from_utf8(key).unwrap(), number(&entry["version"]))
    });
    watchers.judge(&versions.collect())
}

fn change(config: &mut Config) {
    config.limits.value_bytes = 256 << 10;
    config.limits.request_bytes = 1 << 20;
    config.limits.frame_bytes_max = SEGMENT_BYTES.try_into().unwrap();
    config.acceptor.turn_bytes_max = 1 << 20;
    config.acceptor.replace_after_ms = 500;
    config.acceptor.replace_on_root_disk = true;
    config.journal.segment_bytes = SEGMENT_BYTES.into();
}

/// That the history can be explained. It is kept where it cannot, beside the logs of the nodes.
fn judge(cluster: &Cluster, record: &Record) {
    let path = cluster.data_dir().join("history.jsonl");
    record.history().save(&path).unwrap();
    let report = check_file(&path).unwrap();
    if let Some(violation) = report.violation {
        for (line, event) in &violation.shown {
            eprintln!("{line:>8} {event}");
        }
        let (reason, lines) = (violation.reason, violation.prefix_lines);
        panic!("{reason}: the first {lines} lines of {} cannot be explained", path.display());
    }
}

impl Run {
    /// Writes that were applied and linearizable reads that were served, faults or not.
    fn operations_per_s(&self) -> u64 {
        (self.figures.applied + self.figures.reads) / self.lasted.as_secs().max(1)
    }

    fn leader_changes(&self) -> usize {
        self.figures.proposals.len().saturating_sub(1)
    }

    /// Why this run proves nothing.
    fn doubts(&self) -> Vec<String> {
        let missing = Fault::ALL.into_iter().filter(|fault| self.deeds.count(*fault) == 0);
        let mut doubts: Vec<String> = missing.map(|fault| format!("{fault:?} never bit")).collect();
        if self.leader_changes() == 0 {
            doubts.push("no leader changed".to_owned());
        }
        if self.key_calls == 0 {
            doubts.push("no key was used".to_owned());
        }
        if self.transfers.applied == 0 || self.transfers.repeated == 0 {
            doubts.push("no transfer was applied and repeated".to_owned());
        }
        if self.watched.0 == 0 || self.watched.1 == 0 {
            doubts.push("the watchers got no changes, or no progress".to_owned());
        }
        doubts
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let figures = &self.figures;
        writeln!(f, "linearizable: {} values in {:.1} s", self.values, self.lasted.as_secs_f64())?;
        for fault in Fault::ALL {
            writeln!(f, "{:>8} {fault:?}", self.deeds.count(fault))?;
        }
        for (count, what) in [
            (self.deeds.without_effect, "faults found nothing to hurt"),
            (self.deeds.killed, "processes killed"),
            (figures.attempts, "attempts at writes"),
            (figures.applied, "of them applied"),
            (figures.not_applied, "certainly not applied"),
            (figures.unknown, "unknown"),
            (figures.told_later, "of these told later"),
            (figures.reads, "linearizable reads"),
            (figures.stale_reads, "stale reads"),
            (figures.reads_refused, "reads refused"),
        ] {
            writeln!(f, "{count:>8} {what}")?;
        }
        writeln!(f, "{:>8} calls to the keys", self.key_calls)?;
        writeln!(f, "{:>8} changes for each watcher", self.watched.0)?;
        writeln!(f, "{:>8} notices of progress", self.watched.1)?;
        writeln!(f, "{:>8} writes with an old fencing token, all refused", self.fenced)?;
        writeln!(f, "{:>8} transfers", self.transfers.applied)?;
        writeln!(f, "{:>8} retries of transfers with the first outcome", self.transfers.repeated)?;
        writeln!(f, "{:>8} leader changes", self.leader_changes())?;
        write!(f, "{:>8} operations/s", self.operations_per_s())
    }
}
