//! `/send` beside an older paxosd, as a table.

use super::targets::row;
use super::text::{Markdown, bewares, environment, failures};
use crate::plan::cell::VALUE_BYTES;
use crate::plan::tables::{BASELINE_CELL, BASELINE_SYSTEMS};
use crate::results::Results;

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let heads = ["layout", "paxosd", "baseline", "ratio", "p99: paxosd, baseline", "per second"];
    let mut table = Markdown::new(heads);
    for pair @ [ours, _] in BASELINE_SYSTEMS {
        let Some([_, figures @ ..]) = row(results, pair, BASELINE_CELL) else { continue };
        let layout = if ours.is_three() { "three machines" } else { "ten nodes" };
        table.row([layout.to_owned()].into_iter().chain(figures));
    }
    format!(
        "Measured on {} by `cargo compare --baseline PATH --seconds {} --rounds {}` ({}). The two \
         programs take turns, and {} callers write values of {VALUE_BYTES} bytes with `/send`. \
         \"CPU\" is the processor time of all nodes for one value. Figures are medians of the \
         rounds. The ratio divides paxosd's CPU by the baseline's in the same round, so lower is \
         better.{}\n\n{}\n\n{}",
        results.conditions.date,
        results.seconds,
        results.rounds,
        environment(&results.conditions),
        BASELINE_CELL.clients,
        bewares(&results.conditions.machine),
        table.text,
        failures(results),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Sample;
    use crate::results::tests::{results, sample};

    #[test]
    fn each_layout_is_compared_with_the_same_layout_of_the_baseline() {
        let systems = BASELINE_SYSTEMS.concat().into_iter().zip([80.0, 100.0, 20.0, 40.0]);
        let samples = systems
            .map(|(system, cpu_us)| Sample { cpu_us, ..sample(1, system, BASELINE_CELL, 9.0) });
        let text = markdown(&results(samples.collect()));
        for row in [
            "| ten nodes | 80 us CPU | 100 us CPU | **0.80x** | 4.00 ms, 4.00 ms | 9, 9 |",
            "| three machines | 20 us CPU | 40 us CPU | **0.50x** |",
        ] {
            assert!(text.contains(row), "{row}\n{text}");
        }
    }
}
