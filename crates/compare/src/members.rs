//! What callers see when the voting members change: for how long none of them is granted anything,
//! and how many of their requests fail.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::cell::{Cell, Work};
use crate::load::{TRIES_MAX, UNSOUND, WARM_UP};
use crate::machine::Machine;
use crate::options::Options;
use crate::report::{Markdown, bewares, grouped, in_short, ms};
use crate::results::{Spread, as_f64, write_json};
use crate::setup::{Setup, carry_out};
use crate::systems::{Cluster, System};

/// Who writes meanwhile.
const LOAD: Cell = Cell { work: Work::Write, clients: 64 };

/// How long they write before the change, beside the warm-up, and how long in all.
const BEFORE: Duration = Duration::from_millis(500);
const WATCHED: Duration = Duration::from_secs(3);

/// The systems, in the order in which they take turns. How etcd is talked to makes no difference.
const SYSTEMS: [System; 2] = [System::Paxosd, System::EtcdHttp];

/// What changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    Nothing,
    OneOfThree,
    AllThree,
    ThreeToFive,
    FiveToThree,
}

/// In the order in which one cluster goes through them.
const CHANGES: [Change; 5] = [
    Change::Nothing,
    Change::OneOfThree,
    Change::AllThree,
    Change::ThreeToFive,
    Change::FiveToThree,
];

impl Change {
    const fn title(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::OneOfThree => "one of three replaced",
            Self::AllThree => "all three replaced",
            Self::ThreeToFive => "three become five",
            Self::FiveToThree => "five become three",
        }
    }

    /// The acceptors of paxosd that vote afterwards.
    const fn acceptors(self) -> &'static [&'static str] {
        match self {
            Self::OneOfThree => &["acceptor2", "acceptor3", "acceptor4"],
            Self::AllThree => &["acceptor1", "acceptor5", "acceptor6"],
            Self::ThreeToFive => &["acceptor1", "acceptor2", "acceptor3", "acceptor5", "acceptor6"],
            Self::Nothing | Self::FiveToThree => &["acceptor1", "acceptor2", "acceptor3"],
        }
    }

    /// etcd changes one member at a time.
    fn is_done_by(self, system: System) -> bool {
        system == System::Paxosd || matches!(self, Self::Nothing | Self::OneOfThree)
    }
}

/// All that was measured.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// YYYY-MM-DD.
    date: String,
    machine: Machine,
    versions: BTreeMap<String, String>,
    samples: Vec<Sample>,
}

/// One change under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    run: u32,
    system: System,
    change: Change,
    /// The longest time in which no request was granted.
    gap_us: u64,
    /// Requests that were not granted.
    failed: u64,
}

/// Changes the members of every system that `options` name, so many `runs`.
pub(crate) fn measure(options: &Options, runs: u32) -> Result<Changes> {
    let setup = Setup::new(options, &SYSTEMS)?;
    let mut changes = Changes {
        date: setup.date.clone(),
        machine: setup.machine.clone(),
        versions: setup.versions.clone(),
        samples: Vec::new(),
    };
    carry_out(measure_all(&setup, runs, &mut changes))?;
    Ok(changes)
}

async fn measure_all(setup: &Setup, runs: u32, changes: &mut Changes) -> Result<()> {
    for run in 1..=runs {
        for system in setup.systems.iter().copied() {
            let mut tries = 1..=TRIES_MAX;
            let samples = loop {
                let number = tries.next().context(UNSOUND)?;
                let dir = setup.dir.join(format!("{}-{run}-{number}", system.id()));
                if let Some(samples) = measure_one(setup, (run, system), &dir).await? {
                    break samples;
                }
            };
            for it in samples {
                let gap = ms(as_f64(it.gap_us));
                let (system, change) = (system.id(), it.change.title());
                println!("{run:>5}  {system:<9}  {change:<21}  {gap:>10}  {:>6} failed", it.failed);
                changes.samples.push(it);
            }
            write_json(changes, &setup.dir.join("results.json"))?;
        }
    }
    Ok(())
}

/// A fresh cluster goes through all changes; `None` where the machine stood still meanwhile.
async fn measure_one(
    setup: &Setup,
    (run, system): (u32, System),
    dir: &Path,
) -> Result<Option<Vec<Sample>>> {
    let mut cluster = Cluster::start_with_spares(system, &setup.programs, dir).await?;
    if system == System::Paxosd {
        cluster.let_vote(Change::Nothing.acceptors()).await?;
    }
    let mut samples = Vec::new();
    let mut is_sound = true;
    for change in CHANGES.into_iter().filter(|change| change.is_done_by(system)) {
        let happen = async {
            sleep(WARM_UP + BEFORE).await;
            match (change, system) {
                (Change::Nothing, _) => Ok(None),
                (_, System::Paxosd) => {
                    cluster.let_vote(change.acceptors()).await?;
                    Ok(None)
                }
                (_, _) => cluster.replace_member(&setup.programs).await.map(Some),
            }
        };
        let (borne, joined) = tokio::try_join!(cluster.bear_losses(LOAD, WATCHED), happen)?;
        cluster.servers.extend(joined);
        is_sound &= borne.is_sound();
        let (gap_us, failed) = (borne.seen.gap_us, borne.failures());
        samples.push(Sample { run, system, change, gap_us, failed });
    }
    cluster.stop().await?;
    Ok(is_sound.then_some(samples))
}

/// All of it, as Markdown.
pub(crate) fn markdown(changes: &Changes) -> String {
    let versions: Vec<&str> = changes.versions.values().map(String::as_str).collect();
    let heads = ["change", "system", "runs", "median gap", "longest gap", "failed requests"];
    let mut table = Markdown::new(heads.map(str::to_owned));
    for change in CHANGES {
        for system in SYSTEMS {
            let of = |it: &&Sample| it.change == change && it.system == system;
            let samples: Vec<&Sample> = changes.samples.iter().filter(of).collect();
            let gaps = samples.iter().map(|it| as_f64(it.gap_us)).collect();
            let Some(gap) = Spread::of(gaps) else { continue };
            table.row([
                change.title().to_owned(),
                system.title().to_owned(),
                samples.len().to_string(),
                ms(gap.median),
                ms(gap.max),
                grouped(samples.iter().map(|it| it.failed).sum()),
            ]);
        }
    }
    format!(
        "Measured on {} by `cargo compare --members` ({}; {}), with new nodes and default settings \
         in every run. The gap is the longest time in which no write succeeds, while {} clients \
         write without pause. etcd adds a member, waits until it runs, and removes another one \
         that does not lead. Its clients that talk to the removed member lose a request.{}\n\n{}",
        changes.date,
        in_short(&changes.machine),
        versions.join("; "),
        LOAD.clients,
        bewares(&changes.machine),
        table.text,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::results;

    #[test]
    fn what_was_measured_stands_in_a_table() {
        let results = results(Vec::new());
        let (machine, versions) = (results.machine, results.versions);
        let sample =
            |run, system, change, gap_us| Sample { run, system, change, gap_us, failed: 1 };
        let samples = vec![
            sample(1, System::Paxosd, Change::OneOfThree, 9_000),
            sample(2, System::Paxosd, Change::OneOfThree, 11_000),
            sample(1, System::EtcdHttp, Change::OneOfThree, 100_000),
        ];
        let text = markdown(&Changes { date: results.date, machine, versions, samples });
        let rows: Vec<&str> = text.lines().filter(|line| line.starts_with("| one")).collect();
        assert_eq!(
            rows,
            [
                "| one of three replaced | paxosd | 2 | 10.00 ms | 11.00 ms | 2 |",
                "| one of three replaced | etcd HTTP/JSON | 1 | 100 ms | 100 ms | 1 |",
            ]
        );
        assert!(text.contains("64 clients") && !text.contains("five"), "{text}");
    }

    #[test]
    fn each_change_of_a_cluster_differs_from_the_one_before() {
        for pair in CHANGES.windows(2) {
            assert_ne!(pair[0].acceptors(), pair[1].acceptors(), "{pair:?}");
        }
        let (before, after) = (Change::OneOfThree.acceptors(), Change::AllThree.acceptors());
        assert!(before.iter().all(|it| !after.contains(it)), "all are replaced");
    }
}
