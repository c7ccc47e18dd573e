//! The loads and their targets, as a table.

use super::text::{Markdown, bewares, environment, failures, or_dash, ratio_cell, verdict};
use crate::plan::cell::{Cell, Load, Work};
use crate::plan::tables::{PAIR, TARGET_CELLS};
use crate::results::{Results, Sample};
use crate::units::{as_f64, ms, rounded, us};

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let heads = ["load", "paxosd", "etcd", "ratio", "target", "per second: paxosd, etcd"];
    let mut table = Markdown::new(heads);
    for row in TARGET_CELLS.into_iter().filter_map(|cell| row(results, cell)) {
        table.row(row);
    }
    format!(
        "Measured on {} by `cargo compare --keys --cells targets --seconds {} --rounds {}` \
         ({}). Three processes of paxosd and three members of etcd take turns. The same client \
         asks all three nodes over gRPC, and checks each answer. Reads are linearizable. A time \
         is the median latency; \"CPU\" is the processor time of all servers for one operation. \
         Figures are medians of the rounds. The ratio divides paxosd's figure by etcd's in the \
         same round, so lower is better.{}\n\n{}\n\n{}",
        results.conditions.date,
        results.seconds,
        results.rounds,
        environment(&results.conditions),
        bewares(&results.conditions.machine),
        table.text,
        failures(results),
    )
}

/// The highest ratio to etcd that meets the target, and its name.
const fn target(load: Load) -> (f64, &'static str) {
    match load {
        Load::Event => (1.0_f64.next_down(), "below etcd's"),
        Load::Progress => (1.0, "at most etcd's"),
        Load::Range | Load::Page | Load::Update | Load::Fanout | Load::Large => {
            (1.0 / 3.0, "a third")
        }
        Load::Idle => (0.5, "half"),
        Load::Renew => (0.4, "two fifths"),
        Load::Get => (0.25, "a quarter"),
        Load::Put => (0.2, "a fifth"),
    }
}

/// `None` if this was not measured.
fn row(results: &Results, cell: Cell) -> Option<[String; 6]> {
    let Work::Keys(load) = cell.work else { return None };
    let is_latency = matches!(load, Load::Event | Load::Progress);
    let figure = |it: &Sample| if is_latency { as_f64(it.p50_us) } else { it.cpu_us };
    let shown = |figure| if is_latency { ms(figure) } else { format!("{} CPU", us(figure)) };
    let samples = PAIR.map(|system| results.of(system, cell)).concat();
    samples.first()?;
    // A load that got no answer has a latency of 0, and a load that failed may have been cheap.
    let counts = samples.iter().all(|it| it.operations > 0 && it.failures() == 0);
    let ratio = results.ratio_of(PAIR.into(), cell, figure).filter(|_| counts);
    let [ours, theirs] = PAIR.map(|system| results.spread(system, cell, figure));
    let speeds = PAIR.map(|system| results.spread(system, cell, |it| it.operations_per_second));
    let speeds = speeds.map(|speed| or_dash(speed, |it| rounded(it.median)));
    let (ratio_max, target) = target(load);
    Some([
        cell.title(),
        or_dash(ours, |it| shown(it.median)),
        or_dash(theirs, |it| shown(it.median)),
        ratio_cell(ratio),
        verdict(target, ratio.map(|ratio| ratio.median <= ratio_max)),
        speeds.join(", "),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::{results, sample};

    #[test]
    fn each_row_has_its_own_figure_and_says_whether_it_meets_its_target() {
        let [_, event, progress, get, range, ..] = TARGET_CELLS;
        let [ours, theirs] = PAIR;
        let text = markdown(&results(vec![
            sample(1, ours, event, 800.0),
            sample(1, theirs, event, 900.0),
            Sample { operations: 0, p50_us: 0, ..sample(1, ours, progress, 0.0) },
            sample(1, theirs, progress, 900.0),
            Sample { cpu_us: 20.0, ..sample(1, ours, get, 4000.0) },
            sample(1, theirs, get, 1000.0),
            sample(1, ours, range, 4000.0),
        ]));
        for told in [
            "arrived | 1.20 ms | 1.20 ms | **1.0x** | below etcd's: missed | 800, 900 |",
            "another key | 0.00 ms | 1.20 ms | – | at most etcd's | 0, 900 |",
            "64 callers | 20 us CPU | 80 us CPU | **0.25x** | a quarter: met | 4,000, 1,000 |",
            "| range of 5 keys, 64 callers | 80 us CPU | – | – | a third | 4,000, – |",
            "etcd 3.4.23",
        ] {
            assert!(text.contains(told), "{told}\n{text}");
        }
        assert!(!text.contains("page of"), "{text}");
    }
}
