//! Every system under every load, in turn, round after round.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};

use super::setup::{Setup, carry_out};
use crate::loads;
use crate::loads::pauses::UNSOUND;
use crate::options::Options;
use crate::plan::cell::{CELLS, Cell, Work};
use crate::plan::system::{SYSTEMS, System};
use crate::plan::tables::TARGETS;
use crate::reports::list::{again, progress, progress_head};
use crate::results::{Results, SetAside};
use crate::systems::Cluster;
use crate::units::micros;

/// What every system bears before its first cell, so that none is measured cold: a JVM compiles
/// what runs often, and files grow to their size.
const SETTLE: Cell = Cell { work: Work::Write, clients: 64 };
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How often the machine may stand still.
const SET_ASIDE_MAX: usize = 20;

/// Measures what `options` name.
pub(crate) fn measure(options: &Options) -> Result<Results> {
    let cells = chosen(&options.cells, &CELLS)?;
    // Only the ten nodes have learners with ports of their own.
    let is_ten =
        options.ten || !options.cells.is_empty() && cells.iter().any(|it| it.work == Work::Learner);
    let ours = if is_ten { System::Paxosd } else { System::Three };
    measure_these(options, &SYSTEMS.map(|it| if it == System::Paxosd { ours } else { it }), cells)
}

/// Measures these systems under the loads of `cells`.
pub(crate) fn measure_these(
    options: &Options,
    systems: &[System],
    cells: Vec<Cell>,
) -> Result<Results> {
    let setup = Setup::new(options, systems)?;
    let results = Results {
        conditions: setup.conditions.clone(),
        rounds: options.rounds,
        seconds: options.seconds,
        set_aside: Vec::new(),
        samples: Vec::new(),
    };
    let mut rounds = Rounds { setup, cells, results };
    carry_out(rounds.measure())?;
    Ok(rounds.results)
}

/// The `cells` with these `names`. Without names, all cells.
pub(crate) fn chosen(names: &[String], cells: &[Cell]) -> Result<Vec<Cell>> {
    let is_called = |cell: &Cell, name: &str| {
        let is_target = matches!(cell.work, Work::Keys(_));
        name == cell.id() || name == cell.work.name() || (is_target && name == TARGETS)
    };
    if let Some(name) = names.iter().find(|name| !cells.iter().any(|it| is_called(it, name))) {
        let all: Vec<String> = cells.iter().map(|cell| cell.id()).collect();
        bail!("no cell is called {name}; there are {}", all.join(", "));
    }
    let is_chosen = |it: &Cell| names.is_empty() || names.iter().any(|name| is_called(it, name));
    Ok(cells.iter().copied().filter(is_chosen).collect())
}

/// What is measured, and what was so far.
struct Rounds {
    setup: Setup,
    cells: Vec<Cell>,
    results: Results,
}

impl Rounds {
    async fn measure(&mut self) -> Result<()> {
        println!("{}", progress_head());
        for round in 1..=self.results.rounds {
            for system in self.setup.systems.clone() {
                let dir = self.setup.dir.join(format!("round-{round}")).join(system.id());
                self.measure_one(round, system, &dir).await?;
                self.setup.save(&self.results)?;
            }
        }
        Ok(())
    }

    async fn measure_one(&mut self, round: u32, system: System, dir: &Path) -> Result<()> {
        let seconds = self.results.seconds;
        let mut cluster = Cluster::start(system, &self.setup.programs, dir).await?;
        let settled = loads::apply(&cluster, SETTLE, SETTLE_TIME).await?;
        for (what, count) in settled.seen.failed {
            println!("{round:>5}  {:<9}  while it settled, {count} failed: {what}", system.id());
        }
        for cell in self.cells.iter().filter(|cell| system.does(cell.work)) {
            let counted = Duration::from_secs(seconds);
            let mut result = loads::apply(&cluster, *cell, counted).await?;
            while !result.is_sound() {
                let stood_still_us = micros(result.stood_still);
                let failed = result.failures();
                let aside = SetAside { round, system, cell: *cell, stood_still_us, failed };
                println!("{}", again(&aside));
                self.results.set_aside.push(aside);
                if self.results.set_aside.len() > SET_ASIDE_MAX {
                    bail!(UNSOUND);
                }
                // Leaders may have changed meanwhile.
                loads::apply(&cluster, SETTLE, SETTLE_TIME).await?;
                result = loads::apply(&cluster, *cell, counted).await?;
            }
            cluster.check()?;
            let peak = cluster.largest_peak()?;
            let sample = result.into_sample((round, system, *cell), seconds, peak);
            println!("{}", progress(&sample));
            self.results.samples.push(sample);
        }
        cluster.stop().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_chosen_by_their_name_or_by_that_of_their_work() {
        let chosen = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            chosen(&names, &CELLS).map(|cells| cells.into_iter().map(Cell::id).collect::<Vec<_>>())
        };
        assert_eq!(chosen(&[]).unwrap().len(), CELLS.len());
        assert_eq!(chosen(&["bulk", "write-64"]).unwrap(), ["write-64", "bulk-8"]);
        let error = chosen(&["bulk", "wriet"]).unwrap_err().to_string();
        assert!(error.contains("no cell is called wriet; there are write-1, "), "{error}");
    }
}
