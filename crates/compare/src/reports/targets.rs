//! The loads of `--keys --cells targets`, as a table.

use super::text::{Markdown, environment, failures, or_dash, ratio_cell, warning_paragraphs};
use crate::plan::cell::{Cell, Load, Work};
use crate::plan::system::System;
use crate::plan::tables::{PAIR, TARGET_CELLS};
use crate::results::{Results, Sample};
use crate::units::{as_f64, ms, rounded, us};

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let heads =
        ["load", "paxosd", "etcd", "ratio", "p99: paxosd, etcd", "per second: paxosd, etcd"];
    let mut table = Markdown::new(heads);
    for row in TARGET_CELLS.into_iter().filter_map(|cell| row(results, PAIR, cell)) {
        table.row(row);
    }
    format!(
        "Measured on {} by `cargo compare --keys --cells targets --seconds {} --rounds {}` ({}). \
         Three processes of paxosd and three members of etcd run in turn. The same program calls \
         all three machines over gRPC, and checks each response. Reads are linearizable. A figure \
         marked \"CPU\" is the CPU time of all servers for one operation, and any other time is \
         the median latency. The figures are the medians of the rounds. The ratio divides \
         paxosd's figure by etcd's in the same round, so lower is better.{}\n\n{}\n\n{}",
        results.conditions.date,
        results.seconds,
        results.rounds,
        environment(&results.conditions),
        warning_paragraphs(&results.conditions.machine),
        table.text,
        failures(results),
    )
}

/// Compares the two systems of `pair` under the load of `cell`. `None` if this was not measured.
pub(super) fn row(results: &Results, pair: [System; 2], cell: Cell) -> Option<[String; 6]> {
    let is_latency = cell.clients == 1
        && matches!(cell.work, Work::Keys(Load::Event | Load::Progress | Load::Renew));
    let figure = |it: &Sample| if is_latency { as_f64(it.p50_us) } else { it.cpu_us };
    let shown = |figure| if is_latency { ms(figure) } else { format!("{} CPU", us(figure)) };
    let samples = pair.map(|system| results.of(system, cell)).concat();
    samples.first()?;
    // A load that got no answer has a latency of 0, and a load that failed may have been cheap.
    let counts = samples.iter().all(|it| it.operations > 0 && it.failures() == 0);
    let ratio = ratio_cell(results.ratio_of(pair.into(), cell, figure).filter(|_| counts));
    let medians = |figure: &dyn Fn(&Sample) -> f64, shown: &dyn Fn(f64) -> String| {
        pair.map(|system| or_dash(results.spread(system, cell, figure), |it| shown(it.median)))
    };
    let [ours, theirs] = medians(&figure, &shown);
    let [p99, speeds] = if cell.work == Work::Keys(Load::Idle) {
        // An idle cluster has no requests to time or to count.
        [String::new(), String::new()]
    } else {
        [medians(&|it| as_f64(it.p99_us), &ms), medians(&|it| it.operations_per_second, &rounded)]
            .map(|both| both.join(", "))
    };
    Some([cell.title(), ours, theirs, ratio, p99, speeds])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::{results, sample};

    #[test]
    fn each_row_has_its_own_figure_and_the_99th_percentile() {
        let [idle, event, progress, get, range, ..] = TARGET_CELLS;
        let [ours, theirs] = PAIR;
        let text = markdown(&results(vec![
            sample(1, ours, idle, 10.0),
            sample(1, ours, event, 800.0),
            sample(1, theirs, event, 900.0),
            Sample { operations: 0, p50_us: 0, ..sample(1, ours, progress, 0.0) },
            sample(1, theirs, progress, 900.0),
            Sample { cpu_us: 20.0, ..sample(1, ours, get, 4000.0) },
            sample(1, theirs, get, 1000.0),
            sample(1, ours, range, 4000.0),
        ]));
        for told in [
            "arrived | 1.20 ms | 1.20 ms | **1.0x** | 4.00 ms, 4.00 ms | 800, 900 |",
            "another key | 0.00 ms | 1.20 ms | – | 4.00 ms, 4.00 ms | 0, 900 |",
            "64 callers | 20 us CPU | 80 us CPU | **0.25x** | 4.00 ms, 4.00 ms | 4,000, 1,000 |",
            "| range of 5 keys, 64 callers | 80 us CPU | – | – | 4.00 ms, – | 4,000, – |",
            "| 100 ms without a request | 80 us CPU | – | – | | |",
            "etcd 3.4.23",
        ] {
            assert!(text.contains(told), "{told}\n{text}");
        }
        assert!(!text.contains("page of"), "{text}");
    }
}
