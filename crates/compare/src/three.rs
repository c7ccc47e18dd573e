//! paxosd in three processes, beside its ten processes and the three of etcd and ZooKeeper.

use anyhow::Result;

use crate::cell::{Cell, Work};
use crate::options::Options;
use crate::report::{Markdown, bewares, failures, in_short, ms, rounded, times, us, with_range};
use crate::results::{Results, Sample, as_f64};
use crate::rounds;
use crate::systems::System;

const SYSTEMS: [System; 5] =
    [System::Three, System::Paxosd, System::EtcdHttp, System::EtcdGrpc, System::Zookeeper];

const CELLS: [Cell; 5] = [
    Cell { work: Work::Write, clients: 1 },
    Cell { work: Work::Write, clients: 64 },
    Cell { work: Work::Leader, clients: 1 },
    Cell { work: Work::Leader, clients: 64 },
    Cell { work: Work::Read, clients: 64 },
];

pub(crate) fn measure(options: &Options) -> Result<Results> {
    rounds::measure_these(options, &SYSTEMS, rounds::chosen(&options.cells, &CELLS)?)
}

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let versions: Vec<&str> = results.versions.values().map(String::as_str).collect();
    let heads =
        ["load", "system", "operations/s", "p50", "p99", "CPU per operation", "lead of the three"];
    let mut table = Markdown::new(heads.map(str::to_owned));
    for cell in CELLS {
        for row in SYSTEMS.into_iter().filter_map(|system| row(results, system, cell)) {
            table.row(row);
        }
    }
    format!(
        "Measured on {} by `cargo compare --three --seconds {}` in {} rounds ({}; {}). Figures are \
         medians. The last column says how many times as fast the three processes of paxosd were \
         in the same round. Clients are spread over all machines, except in the rows \"at the \
         leader\".{}\n\n{}\n\n{}",
        results.date,
        results.seconds,
        results.rounds,
        in_short(&results.machine),
        versions.join("; "),
        bewares(&results.machine),
        table.text,
        failures(results),
    )
}

/// `None` if this was not measured.
fn row(results: &Results, system: System, cell: Cell) -> Option<[String; 7]> {
    let median = |figure: fn(&Sample) -> f64| Some(results.spread(system, cell, figure)?.median);
    let lead = results.ratio_of((System::Three, system), cell, |it| it.operations_per_second);
    let lead = lead.filter(|_| system != System::Three);
    let name = if system == System::Paxosd { "paxosd, ten processes" } else { system.title() };
    Some([
        cell.title(),
        name.to_owned(),
        rounded(median(|it| it.operations_per_second)?),
        ms(median(|it| as_f64(it.p50_us))?),
        ms(median(|it| as_f64(it.p99_us))?),
        us(median(|it| it.cpu_us)?),
        lead.map(|lead| with_range(lead, times, "**")).unwrap_or_default(),
    ])
}
