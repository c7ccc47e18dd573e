//! Counts the instructions that three real machines together run for one call.
//!
//! One caller calls the leader's machine, and pauses after each call. So no two calls share a batch
//! or a wakeup, however busy the computer is.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use prost::Message;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::grpc::blocking::{Call, Connection, Status};
use testkit::http::{CallError, HttpResponse};
use testkit::layout;

use crate::callgrind::{Callgrind, output_of};
use crate::cargo;
use crate::table::Table;

/// The rounds of each scenario.
const ROUNDS: usize = 13;

/// The length of a round. It has whole seconds, so most timers ring equally often in each. It is
/// short, so most rounds have no gossip.
const ROUND: Duration = Duration::from_secs(2);

/// No call begins in this last part of a round.
const REST: Duration = Duration::from_millis(200);

/// The calls of a round. Their number is fixed, because they share work that is done each second.
/// A slow computer must manage them too.
const WRITES: u32 = 20;
const READS: u32 = 40;

/// All machines finish the work of a call in this time after its answer.
const PAUSE_MIN: Duration = Duration::from_millis(8);

/// Two rounds show the cost of a probe only if their numbers of probes differ by at least this.
const PROBES_APART_MIN: u64 = 15;

/// Connections that watch the key.
const WATCHERS: u64 = 30;

/// etcd's `PutRequest`. Without a value, it is also a `RangeRequest` and a `WatchCreateRequest`.
#[derive(Clone, Message)]
struct KeyRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<KeyRequest>,
}

/// Machines that run under callgrind.
struct Machines {
    cluster: testkit::cluster::Cluster<Value>,
    callgrind: Callgrind,
    _data: TempDir,
}

/// A call, and how often a round makes it.
type Scenario<'s> = (&'s mut dyn FnMut() -> Result<()>, u32);

/// What all machines have done in one round.
struct Round {
    instructions: u64,
    calls: u64,
    /// One exchange of gossip costs as much as several calls.
    has_gossip: bool,
    /// How many probes of round trips were answered. Each costs about a tenth of a write.
    probes: u64,
}

/// Measures `binary`, or else a new release build.
pub(crate) fn measure(binary: Option<&Path>) -> Result<Table> {
    Callgrind::check_installed()?;
    let find = |it: &Path| it.canonicalize().with_context(|| format!("find {}", it.display()));
    let binary = binary.map_or_else(build, find)?;
    let version = output_of(Command::new(&binary).arg("--version"))?;
    ensure!(version.starts_with("paxosd"), "{} is not paxosd", binary.display());
    eprintln!("Counting instructions. This takes about four minutes.");
    if let Err(error) = run_in_turn() {
        eprintln!("warning: without root, the counts vary more: {error:#}");
    }
    let machines = Machines::start(&binary)?;
    let leader = machines.cluster.leader();
    let table = count_calls(&machines, &leader.replace("proposer", "client"))?;
    ensure!(machines.cluster.leader() == leader, "the leader has changed: run this again");
    Ok(table)
}

/// Lets this process and its children share one CPU, and never interrupt each other.
fn run_in_turn() -> Result<()> {
    let pid = std::process::id().to_string();
    output_of(Command::new("taskset").args(["--cpu-list", "--pid", "0", &pid]))?;
    output_of(Command::new("chrt").args(["--fifo", "--pid", "1", &pid])).map(drop)
}

fn count_calls(machines: &Machines, client: &str) -> Result<Table> {
    let mut table = cargo::table("instructions")?;
    let connect = || Connection::to(&machines.cluster, client);
    let (grpc, http) = (connect(), machines.cluster.node_caller(client));
    let key = KeyRequest { key: "key".to_owned(), value: String::new() };
    let pair = KeyRequest { value: "x".repeat(100), ..key.clone() };
    let put = || grpc_ok(grpc.call("/etcdserverpb.KV/Put", &pair).whole());
    let event = json!({ "then": [{ "append": { "key": "name", "value": pair.value } }] });

    let [puts, http_puts, sends, appends, gets, http_gets, idle] = machines.rounds([
        (&mut &put, WRITES),
        (&mut || http_ok(http.call("PUT".parse()?, "/keys/key", &[], &pair.value)), WRITES),
        (&mut || http_ok(http.send(&pair.value)), WRITES),
        (&mut || http_ok(http.post("/txn", &event)), WRITES),
        (&mut || grpc_ok(grpc.call("/etcdserverpb.KV/Range", &key).whole()), READS),
        (&mut || http_ok(http.get("/keys/key")), READS),
        (&mut || Ok(()), WRITES),
    ])?;
    let scenarios = [&puts, &http_puts, &sends, &appends, &gets, &http_gets, &idle];
    check_gossip(scenarios.into_iter().flatten())?;
    let probe = per_probe(&scenarios.map(Vec::as_slice));
    let per_call = |rounds: &[Round], idle: &[Round]| per_call(rounds, idle, probe);
    table.add("put with gRPC", per_call(&puts, &idle)?);
    table.add("put with HTTP", per_call(&http_puts, &idle)?);
    table.add("get with gRPC", per_call(&gets, &idle)?);
    table.add("get with HTTP", per_call(&http_gets, &idle)?);
    table.add("/send", per_call(&sends, &idle)?);
    table.add("append of an event", per_call(&appends, &idle)?);

    let create = WatchRequest { create: Some(key.clone()) };
    let watch = |_| connect().stream("/etcdserverpb.Watch/Watch", &create);
    let mut watches: Vec<Call> = (0..WATCHERS).map(watch).collect();
    let mut receive = || watches.iter_mut().try_for_each(|watch| grpc_ok(watch.next()));
    receive()?;
    let [seen, idle_with_watches] = machines
        .rounds([(&mut || put().and_then(|()| receive()), WRITES), (&mut || Ok(()), WRITES)])?;
    let events = per_call(&seen, &idle_with_watches)?.saturating_sub(per_call(&puts, &idle)?);
    table.add("event with gRPC", events / WATCHERS);
    Ok(table)
}

impl Machines {
    fn start(binary: &Path) -> Result<Self> {
        // In memory, a sync takes no time, so it changes no order of events.
        let data = TempDir::new_in("/dev/shm").context("make a directory in /dev/shm")?;
        let gossip = json!({
            "interval_ms": 60_000, "fanout": 1, "suspect_ms": 600_000, "dead_ms": 900_000,
        });
        // Slow timers keep the leader in office, and the idle work small. Without a delay, the
        // spare acceptor gets each slot alone.
        let settings = [
            ("election", json!({ "heartbeat_ms": 1000, "timeout_ms": 6000 })),
            ("gossip", gossip),
            ("data_dir", json!(data.path())),
            ("proposer", json!({ "spare_delay_ms": 0 })),
            ("learner", json!({ "gap_ms": 1000, "fill_after_ms": 6000 })),
            ("client", json!({ "retry_ms": 5000, "timeout_ms": 30_000 })),
            ("journal", json!({ "scrub_hours": 0 })),
            ("limits", json!({ "threads": 1 })),
        ];
        let mut cluster = testkit::cluster::Cluster::prepare_machines(|config: &mut Value| {
            let sections = config.as_object_mut().expect("the shipped file has sections");
            sections.extend(settings.map(|(name, section)| (name.to_owned(), section)));
        });
        cluster.deadline += Duration::from_mins(15);
        let callgrind = Callgrind::around(binary, cluster.data_dir())?;
        let names = layout::machines(cluster.names());
        cluster.programs.extend(names.iter().map(|name| (name.clone(), callgrind.script.clone())));
        cluster.start_processes(&names);
        cluster.wait_for_format();
        Ok(Self { cluster, callgrind, _data: data })
    }

    /// The rounds of each scenario. They take turns, so a time of gossip spoils only a few of each.
    fn rounds<const N: usize>(&self, mut scenarios: [Scenario<'_>; N]) -> Result<[Vec<Round>; N]> {
        let processes = || self.cluster.running.values();
        let take = || -> Result<Vec<_>> {
            processes().map(|it| self.callgrind.take_count(it.id())).collect()
        };
        let mut all = [const { Vec::new() }; N];
        let mut began = Instant::now();
        take()?;
        for _ in 0..ROUNDS {
            for ((call, count), rounds) in scenarios.iter_mut().zip(&mut all) {
                let mut calls = 0;
                while calls == 0 || calls < *count && began.elapsed() + REST < ROUND {
                    call()?;
                    calls += 1;
                    let next = ROUND.saturating_sub(2 * REST) * calls / *count;
                    sleep(next.saturating_sub(began.elapsed()).max(PAUSE_MIN));
                }
                sleep(ROUND.saturating_sub(began.elapsed()));
                began = Instant::now();
                let counts = take()?;
                rounds.push(Round {
                    instructions: counts.iter().map(|it| it.instructions).sum(),
                    calls: calls.into(),
                    has_gossip: counts.iter().any(|it| it.has_gossip),
                    probes: counts.iter().map(|it| it.probes).sum(),
                });
            }
        }
        Ok(all)
    }
}

/// `rounds` last longer than the interval of gossip, so some must show it.
fn check_gossip<'r>(mut rounds: impl Iterator<Item = &'r Round>) -> Result<()> {
    let advice = "name its functions in SIGNS_OF_GOSSIP, or measure a binary with symbols";
    ensure!(rounds.any(|it| it.has_gossip), "no profile shows gossip: {advice}");
    Ok(())
}

/// The instructions of one probe and its reply, on all machines together.
///
/// A proposer sends extra probes when a reply is unusually slow, which often happens under
/// callgrind. So the two seconds of a [`Round`] contain between none and a hundred probes, and two
/// rounds of one scenario differ mainly in that number. For each such pair of rounds, this divides
/// the additional instructions by the additional probes, and returns the median.
fn per_probe(scenarios: &[&[Round]]) -> u64 {
    let mut estimates = Vec::new();
    for rounds in scenarios {
        let without_gossip = || rounds.iter().filter(|round| !round.has_gossip);
        for fewer in without_gossip() {
            for more in without_gossip().filter(|it| it.probes >= fewer.probes + PROBES_APART_MIN) {
                let instructions = more.instructions.saturating_sub(fewer.instructions);
                estimates.push(instructions / (more.probes - fewer.probes));
            }
        }
    }
    let has_probes = scenarios.iter().copied().flatten().any(|round| round.probes > 0);
    // This is no error, because `--binary` may name a release that sends no probes.
    if !has_probes {
        eprintln!("warning: no profile shows a probe; if paxosd sends any, correct ON_PROBE_REPLY");
    }
    median(estimates).unwrap_or(0)
}

/// The median of the instructions of one call, without the work that an idle cluster does too, and
/// without the probes, each of which takes `probe` instructions.
///
/// The idle work grows during a run, as gossip tells the nodes about each other. So each round is
/// compared with the idle round of its own turn. A pair with gossip in either round does not count.
fn per_call(rounds: &[Round], idle: &[Round], probe: u64) -> Result<u64> {
    let work = |round: &Round| round.instructions.saturating_sub(round.probes * probe);
    let pairs = rounds.iter().zip(idle).filter(|(busy, idle)| !busy.has_gossip && !idle.has_gossip);
    let counts = pairs.map(|(busy, idle)| work(busy).saturating_sub(work(idle)) / busy.calls);
    median(counts.collect()).context("all rounds had gossip: run this again")
}

fn median(mut counts: Vec<u64>) -> Option<u64> {
    counts.sort_unstable();
    counts.get(counts.len() / 2).copied()
}

/// Builds the binary as the README does, and returns its path.
fn build() -> Result<PathBuf> {
    let built = cargo::build(&["build", "--release", "--bin=paxosd"])?;
    let binary = built.iter().find_map(|it| Some(it.get("executable")?.as_str()?.into()));
    binary.context("Cargo names no binary")
}

fn grpc_ok(result: Result<(), Status>) -> Result<()> {
    result.map_err(|(code, text)| anyhow!("a call got the gRPC status {code}: {text}"))
}

fn http_ok(result: Result<HttpResponse, CallError>) -> Result<()> {
    let HttpResponse { status, json, .. } = result?;
    ensure!(status == 200, "a call got the status {status}: {json}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_with_gossip_do_not_count() {
        let busy = [(1300, false), (1900, true), (1300, false)].map(round);
        let idle = [(300, false), (300, false), (700, true)].map(round);
        assert_eq!(per_call(&busy, &idle, 0).unwrap(), 100);
        per_call(&busy[1..], &idle[1..], 0).unwrap_err();
        check_gossip(idle.iter()).unwrap();
        check_gossip(idle[..2].iter()).unwrap_err();
    }

    #[test]
    fn idle_work_that_grows_is_not_charged_to_the_calls() {
        let busy = [(1300, true), (1300, true), (1300, false), (1900, false), (1900, false)];
        let idle = [(300, false), (300, false), (300, false), (900, false), (900, false)];
        assert_eq!(per_call(&busy.map(round), &idle.map(round), 0).unwrap(), 100);
    }

    #[test]
    fn probes_are_not_charged_to_the_calls() {
        let with_probes = |work: u64, probes: [u64; 3]| {
            probes.map(|probes| Round { probes, ..round((work + 7 * probes, false)) })
        };
        let (busy, idle) = (with_probes(1300, [90, 60, 3]), with_probes(300, [0, 30, 6]));
        assert_eq!(per_probe(&[&busy, &idle]), 7);
        assert_eq!(per_call(&busy, &idle, 7).unwrap(), 100);
    }

    fn round((instructions, has_gossip): (u64, bool)) -> Round {
        Round { instructions, calls: 10, has_gossip, probes: 0 }
    }
}
