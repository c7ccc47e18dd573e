//! A log that has grown, as text.

use super::text::{Markdown, in_short, warning_paragraphs};
use crate::plan::cell::{BULK_VALUES, Cell, VALUE_BYTES};
use crate::plan::growth::{CELLS, FILL, NEAR_VALUES, ROUNDS, WRITERS};
use crate::results::growth::{CatchUp, Grown, Growth};
use crate::results::{Sample, Spread};
use crate::units::{as_f64, grouped, mebibytes, ms, rounded};

/// All of it, as Markdown.
pub(crate) fn markdown(growth: &Growth) -> String {
    let values = rounded(as_f64(growth.values));
    format!(
        "Measured on {} by `cargo compare --grown {}` ({}; {}). {} clients filled ten nodes with \
         {BULK_VALUES} values of {VALUE_BYTES} bytes per request: {} synced values per second. \
         Latencies are medians of {ROUNDS} rounds.{}\n\n{}\n\n\
         Memory, disk and restart time with {values} values. Each row has the highest figure of \
         its role. A restart takes until the node is healthy:\n\n{}\n\n{}\n\n{}",
        growth.date,
        growth.values,
        in_short(&growth.machine),
        growth.version,
        FILL.clients,
        rounded(growth.fill_per_second),
        warning_paragraphs(&growth.machine),
        latencies(growth),
        nodes(&growth.nodes),
        growth.catch_ups.iter().map(catch_up).collect::<Vec<_>>().join("\n\n"),
        failures(growth),
    )
}

fn failures(growth: &Growth) -> String {
    let failed = match growth.failed {
        0 => "No request failed.".to_owned(),
        failed => format!("Requests that failed: {}.", grouped(failed)),
    };
    match growth.set_aside {
        0 => failed,
        times => format!("{failed} Runs repeated because the computer paused: {times}."),
    }
}

fn latencies(growth: &Growth) -> String {
    let values = rounded(as_f64(growth.values));
    let mut table = Markdown::new([
        "p50 / p99 / writes per second".to_owned(),
        "with 10,000 values".to_owned(),
        format!("with {values} values"),
        "ratio of p50, of p99".to_owned(),
    ]);
    for cell in CELLS {
        let (early, late) = (Latency::of(&growth.early, cell), Latency::of(&growth.late, cell));
        let (Some(early), Some(late)) = (early, late) else { continue };
        let ratios = (late.p50_us / early.p50_us, late.p99_us / early.p99_us);
        let ratios = format!("{:.2}x, {:.2}x", ratios.0, ratios.1);
        table.row([cell.title(), early.told(), late.told(), ratios]);
    }
    table.text
}

/// The medians of some rounds.
struct Latency {
    p50_us: f64,
    p99_us: f64,
    per_second: f64,
}

impl Latency {
    /// Under the load of `cell`; `None` where that was not measured.
    fn of(samples: &[Sample], cell: Cell) -> Option<Self> {
        let median = |figure: fn(&Sample) -> f64| {
            let of = samples.iter().filter(|it| it.cell == cell).map(figure);
            Spread::of(of.collect()).map(|spread| spread.median)
        };
        Some(Self {
            p50_us: median(|it| as_f64(it.p50_us))?,
            p99_us: median(|it| as_f64(it.p99_us))?,
            per_second: median(|it| it.operations_per_second)?,
        })
    }

    fn told(&self) -> String {
        format!("{} / {} / {}", ms(self.p50_us), ms(self.p99_us), rounded(self.per_second))
    }
}

fn nodes(nodes: &[Grown]) -> String {
    let mut roles: Vec<&str> = nodes.iter().map(|node| node.role.as_str()).collect();
    roles.dedup();
    let mut table = Markdown::new(["role", "peak memory", "disk", "restart"]);
    for role in roles {
        let most = |figure: fn(&Grown) -> u64| {
            as_f64(nodes.iter().filter(|it| it.role == role).map(figure).max().unwrap_or(0))
        };
        table.row([
            role.to_owned(),
            mebibytes(most(|it| it.peak_bytes)),
            mebibytes(most(|it| it.disk_bytes)),
            ms(most(|it| it.restart_us)),
        ]);
    }
    table.text
}

fn catch_up(it: &CatchUp) -> String {
    let seconds = as_f64(it.took_us) / 1e6;
    let (values, rate) = (rounded(as_f64(it.values)), rounded(as_f64(it.values) / seconds));
    let peak = mebibytes(as_f64(it.peak_bytes));
    let Some(writers) = it.writers else {
        return format!(
            "A learner that starts with an empty directory while nobody writes has all {values} \
             values after {seconds:.1} s: {rate} values per second. Its memory peaks at {peak}."
        );
    };
    format!(
        "A learner that starts with an empty directory while {} callers write has {values} values \
         after {seconds:.1} s, and is then within {} values of the other learner. That is {rate} \
         values per second. Its memory peaks at {peak}. The callers write {} values per second \
         meanwhile, and {} before and after.",
        WRITERS.clients,
        grouped(NEAR_VALUES),
        rounded(writers.meanwhile_per_second),
        rounded(writers.usual_per_second),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::system::System;
    use crate::results::growth::Writers;
    use crate::results::tests::{WRITES, conditions, sample};
    use crate::results::write_json;

    fn growth() -> Growth {
        let conditions = conditions();
        let early = sample(1, System::Paxosd, WRITES, 40_000.0);
        let late = Sample { p50_us: 1_320, p99_us: 6_000, ..early.clone() };
        let grown = |node: &str, restart_us| Grown {
            node: node.to_owned(),
            role: "learner".to_owned(),
            peak_bytes: 32 << 20,
            disk_bytes: 1400 << 20,
            restart_us,
        };
        let writers = Writers { usual_per_second: 40_000.0, meanwhile_per_second: 37_000.0 };
        let idle =
            CatchUp { values: 10_000_000, took_us: 5_000_000, peak_bytes: 37 << 20, writers: None };
        let under_load = CatchUp { writers: Some(writers), ..idle.clone() };
        Growth {
            date: conditions.date,
            machine: conditions.machine,
            version: "paxosd 0.1.0".to_owned(),
            values: 10_000_000,
            fill_per_second: 480_000.0,
            early: vec![early],
            late: vec![late],
            nodes: vec![grown("learner1", 700_000), grown("learner2", 90_000)],
            catch_ups: vec![idle, under_load],
            failed: 0,
            set_aside: 0,
        }
    }

    #[test]
    fn what_was_measured_is_told() {
        let text = markdown(&growth());
        for told in [
            "| writes, 64 clients | 1.20 ms / 4.00 ms / 40,000 | 1.32 ms / 6.00 ms / 40,000 | 1.10x, 1.50x |",
            "| learner | 32 MiB | 1400 MiB | 700 ms |",
            "while nobody writes has all 10,000,000 values after 5.0 s: 2,000,000 values per second.",
            "64 callers write has 10,000,000 values after 5.0 s, and is then within 20,000 values",
            "write 37,000 values per second meanwhile, and 40,000 before and after.\n\nNo request failed.",
        ] {
            assert!(text.contains(told), "{told}\n{text}");
        }
    }

    #[test]
    fn what_went_wrong_is_told() {
        let text = markdown(&Growth { failed: 1_500, set_aside: 2, ..growth() });
        let told = "Requests that failed: 1,500. Runs repeated because the computer paused: 2.";
        assert!(text.ends_with(told), "{text}");
    }

    #[test]
    fn the_file_has_an_entry_a_line_and_reads_back() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("growth.json");
        write_json(&growth(), &file).unwrap();
        let text = std::fs::read_to_string(file).unwrap();
        assert_eq!(serde_json::from_str::<Growth>(&text).unwrap(), growth());
        assert_eq!(text.lines().count(), 7);
    }
}
