//! paxosd in three processes, beside its ten processes and the three of etcd and ZooKeeper.

use super::text::{Markdown, environment, failures, warning_paragraphs, with_range};
use crate::plan::cell::Cell;
use crate::plan::system::System;
use crate::plan::tables::{THREE_CELLS, THREE_SYSTEMS};
use crate::results::{Results, Sample};
use crate::units::{as_f64, ms, rounded, times, us};

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
    let heads =
        ["load", "system", "operations/s", "p50", "p99", "CPU per operation", "lead of the three"];
    let mut table = Markdown::new(heads);
    for cell in THREE_CELLS {
        for row in THREE_SYSTEMS.into_iter().filter_map(|system| row(results, system, cell)) {
            table.row(row);
        }
    }
    format!(
        "Measured on {} by `cargo compare --three --seconds {}` in {} rounds ({}). The figures \
         are the medians of the rounds. The last column shows how many times as fast the three \
         processes of paxosd were as the other system in the same round. The callers are spread \
         over all machines, except in the rows marked \"at the leader\".{}\n\n{}\n\n{}",
        results.conditions.date,
        results.seconds,
        results.rounds,
        environment(&results.conditions),
        warning_paragraphs(&results.conditions.machine),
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
        lead.map_or_default(|lead| with_range(lead, times, "**")),
    ])
}
