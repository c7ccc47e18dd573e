//! The keys of paxosd beside those of etcd, through the same API and with the same client.

use anyhow::Result;

use crate::cell::{Cell, Work};
use crate::options::Options;
use crate::report::{Markdown, bewares, grouped, in_short, ms, rounded};
use crate::results::{Results, Sample, as_f64};
use crate::rounds;
use crate::systems::System;
use crate::targets;

/// For each API: ten processes of paxosd, etcd, and three of paxosd. They take turns in this order.
const SYSTEMS: [[System; 3]; 2] = [
    [System::KeysHttp, System::EtcdHttp, System::ThreeHttp],
    [System::KeysGrpc, System::EtcdGrpc, System::ThreeGrpc],
];

const CELLS: [Cell; 5] = [
    Cell { work: Work::Write, clients: 1 },
    Cell { work: Work::Write, clients: 64 },
    Cell { work: Work::Read, clients: 64 },
    Cell { work: Work::Stale, clients: 64 },
    Cell { work: Work::Watch, clients: 1000 },
];

/// The cells that `options` name: those with a target, and those that compare the APIs.
pub(crate) fn chosen(options: &Options) -> Result<(Vec<Cell>, Vec<Cell>)> {
    let cells = rounds::chosen(&options.cells, &[&targets::CELLS[..], &CELLS].concat())?;
    Ok(cells.into_iter().partition(|cell| targets::CELLS.contains(cell)))
}

pub(crate) fn measure(options: &Options, cells: Vec<Cell>) -> Result<Results> {
    rounds::measure_these(options, SYSTEMS.as_flattened(), cells)
}

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let versions: Vec<&str> = results.versions.values().map(String::as_str).collect();
    let heads = [
        "load",
        "API",
        "processes",
        "paxosd",
        "etcd",
        "times as fast",
        "p50, p99 of paxosd",
        "of etcd",
    ];
    let mut table = Markdown::new(heads.map(str::to_owned));
    let pairs = SYSTEMS.map(|[ten, etcd, three]| [(ten, etcd), (three, etcd)]).concat();
    for cell in CELLS {
        for &(ours, theirs) in &pairs {
            let speed = |it: &Sample| it.operations_per_second;
            let median = |system, figure: fn(&Sample) -> f64| results.spread(system, cell, figure);
            let ratio = results.ratio_of((ours, theirs), cell, speed);
            let (Some(ratio), Some(mine), Some(other)) =
                (ratio, median(ours, speed), median(theirs, speed))
            else {
                continue;
            };
            let latency = |system| {
                let p50 = median(system, |it| as_f64(it.p50_us));
                let p99 = median(system, |it| as_f64(it.p99_us));
                [p50, p99].into_iter().flatten().map(|it| ms(it.median)).collect::<Vec<_>>()
            };
            table.row([
                cell.title(),
                theirs.title().trim_start_matches("etcd ").to_owned(),
                if ours.is_three() { "3" } else { "10" }.to_owned(),
                rounded(mine.median),
                rounded(other.median),
                format!("**{:.1}** ({:.1}–{:.1})", ratio.median, ratio.min, ratio.max),
                latency(ours).join(", "),
                latency(theirs).join(", "),
            ]);
        }
    }
    let failed: u64 = results.samples.iter().map(Sample::failures).sum();
    format!(
        "Measured on {} by `cargo compare --keys --seconds {}` in {} rounds ({}; {}). The same \
         client sends the same requests to both, with values of 128 bytes. Speeds are per second. \
         All watchers see each of ten writes a second, and the latency of an event is the time \
         since its write was sent. {} requests failed.{}\n\n{}",
        results.date,
        results.seconds,
        results.rounds,
        in_short(&results.machine),
        versions.join("; "),
        grouped(failed),
        bewares(&results.machine),
        table.text,
    )
}
