//! paxosd beside an older paxosd, as a table.

use super::targets::row;
use super::text::{Markdown, environment, failures, warning_paragraphs};
use crate::plan::cell::VALUE_BYTES;
use crate::plan::tables::{BASELINE_CELL, BASELINE_PAIR, BASELINE_SYSTEMS, TARGET_CELLS};
use crate::results::Results;

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let heads = ["load", "paxosd", "baseline", "ratio", "p99: paxosd, baseline", "per second"];
    let mut table = Markdown::new(heads);
    for pair @ [ours, _] in BASELINE_SYSTEMS {
        let Some([_, figures @ ..]) = row(results, pair, BASELINE_CELL) else { continue };
        let layout = if ours.is_three() { "three machines" } else { "ten nodes" };
        let load =
            format!("`/send` of {VALUE_BYTES} bytes, {} callers, {layout}", BASELINE_CELL.clients);
        table.row([load].into_iter().chain(figures));
    }
    let mut cells = String::new();
    for cell in TARGET_CELLS {
        let Some(row) = row(results, BASELINE_PAIR, cell) else { continue };
        table.row(row);
        cells += if cells.is_empty() { " --cells " } else { "," };
        cells += cell.work.name();
    }
    format!(
        "Measured on {} by `cargo compare --baseline PATH{cells} --seconds {} --rounds {}` ({}). \
         The two binaries take turns. \"CPU\" is the CPU time of all nodes for one operation. \
         Figures are medians of the rounds. The ratio divides paxosd's figure by the baseline's in \
         the same round, so lower is better.{}\n\n{}\n\n{}",
        results.conditions.date,
        results.seconds,
        results.rounds,
        environment(&results.conditions),
        warning_paragraphs(&results.conditions.machine),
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
    fn loads_of_the_keys_are_named_in_the_command() {
        let [_, _, _, get, range, ..] = TARGET_CELLS;
        let samples = [get, range].map(|cell| BASELINE_PAIR.map(|it| sample(1, it, cell, 9.0)));
        let text = markdown(&results(samples.concat()));
        assert!(text.contains("PATH --cells get,range --seconds"), "{text}");
        assert!(text.contains("| get of one key") && !text.contains("/send"), "{text}");
    }

    #[test]
    fn each_layout_is_compared_with_the_same_layout_of_the_baseline() {
        let systems = BASELINE_SYSTEMS.concat().into_iter().zip([80.0, 100.0, 20.0, 40.0]);
        let samples = systems
            .map(|(system, cpu_us)| Sample { cpu_us, ..sample(1, system, BASELINE_CELL, 9.0) });
        let text = markdown(&results(samples.collect()));
        for row in [
            "callers, ten nodes | 80 us CPU | 100 us CPU | **0.80x** | 4.00 ms, 4.00 ms | 9, 9 |",
            "callers, three machines | 20 us CPU | 40 us CPU | **0.50x** |",
        ] {
            assert!(text.contains(row), "{row}\n{text}");
        }
    }
}
