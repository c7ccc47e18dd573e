//! The loads on the API server, as a table.

use super::text::{Markdown, environment, or_dash, ratio_cell, warning_paragraphs};
use crate::plan::kubernetes::{CALLERS, LOADS, Load, OBJECTS, TEXT_BYTES};
use crate::plan::tables::PAIR;
use crate::results::Spread;
use crate::results::kubernetes::{Measured, Sample};
use crate::units::{as_f64, ms, rounded, us};

/// All of it, as Markdown.
pub(crate) fn markdown(measured: &Measured) -> String {
    let heads = [
        "load",
        "paxosd",
        "etcd",
        "ratio",
        "store's CPU: paxosd, etcd",
        "ratio",
        "p99: paxosd, etcd",
    ];
    let mut table = Markdown::new(heads);
    for load in LOADS {
        table.row(row(&measured.samples, load, measured.seconds));
    }
    format!(
        "Measured on {} by `cargo compare --kubernetes PATH --seconds {} --rounds {}` ({}). The \
         API server runs on three processes of paxosd and on three members of etcd in turn, and \
         connects to them without TLS. At the start, it stores {OBJECTS} ConfigMaps of \
         {TEXT_BYTES} bytes each. The times are median latencies. The store's CPU time is given \
         for one operation; for a list, it includes the pause and the write before the list. The \
         figures are the medians of the rounds. A ratio divides the time that paxosd takes by \
         etcd's in the same round, so lower is better.{}\n\n{}\n\n{} requests failed.",
        measured.conditions.date,
        measured.seconds,
        measured.rounds,
        environment(&measured.conditions),
        warning_paragraphs(&measured.conditions.machine),
        table.text,
        measured.failures(),
    )
}

/// One line for a load that has just ended.
pub(crate) fn progress(sample: &Sample) -> String {
    let Sample { round, system, load, operations, p50_us, cpu_us, failed, .. } = sample;
    let failed = failed.iter().map(|(why, count)| format!("; {count} failed: {why}"));
    format!(
        "{round:>5}  {:<10}  {}: {operations} times, {}, {} CPU{}",
        system.id(),
        title(*load),
        ms(as_f64(*p50_us)),
        us(*cpu_us),
        failed.collect::<Vec<_>>().concat()
    )
}

fn title(load: Load) -> String {
    match load {
        Load::Restart => "from a restart of the API server until it is ready".to_owned(),
        Load::Event => "from an update until its event has arrived".to_owned(),
        Load::List => "consistent list after a write of another resource".to_owned(),
        Load::Get => format!("get, {CALLERS} callers"),
        Load::Update => format!("update, {CALLERS} callers"),
        Load::Create => format!("create, {CALLERS} callers"),
    }
}

fn row(samples: &[Sample], load: Load, seconds: u64) -> [String; 7] {
    let [ours, theirs] = PAIR.map(|system| -> Vec<&Sample> {
        samples.iter().filter(|it| it.system == system && it.load == load).collect()
    });
    let is_latency = matches!(load, Load::Restart | Load::Event | Load::List);
    let time_us = |it: &Sample| {
        if is_latency { as_f64(it.p50_us) } else { as_f64(seconds) * 1e6 / as_f64(it.operations) }
    };
    let cpu_us = |it: &Sample| it.cpu_us;
    let shown = |us: f64| if is_latency { ms(us) } else { format!("{}/s", rounded(1e6 / us)) };
    let medians = |figure: &dyn Fn(&Sample) -> f64, shown: &dyn Fn(f64) -> String| {
        [&ours, &theirs].map(|samples| {
            let spread = Spread::of(samples.iter().map(|it| figure(it)).collect());
            or_dash(spread, |it| shown(it.median))
        })
    };
    // A load that failed may have been cheap.
    let counts = ours.iter().chain(&theirs).all(|it| it.operations > 0 && it.failed.is_empty());
    let ratio = |figure: &dyn Fn(&Sample) -> f64| {
        let rounds = ours.iter().zip(&theirs).map(|(ours, theirs)| figure(ours) / figure(theirs));
        Spread::of(rounds.collect()).filter(|_| counts)
    };
    let [time, cpu] = [ratio(&time_us), ratio(&cpu_us)].map(ratio_cell);
    let [first, second] = medians(&time_us, &shown);
    let cpus = medians(&cpu_us, &us).join(", ");
    [title(load), first, second, time, cpus, cpu, medians(&|it| as_f64(it.p99_us), &ms).join(", ")]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// paxosd makes 2,000 operations of 1 ms, and etcd 1,000 of 4 ms with 100 us of CPU.
    fn samples(load: Load, cpu_us: f64) -> [Sample; 2] {
        let [system, etcd] = PAIR;
        let failed = BTreeMap::new();
        let ours = Sample {
            round: 1,
            system,
            load,
            operations: 2000,
            p50_us: 1000,
            p99_us: 9000,
            cpu_us,
            failed,
        };
        let theirs =
            Sample { system: etcd, operations: 1000, p50_us: 4000, cpu_us: 100.0, ..ours.clone() };
        [ours, theirs]
    }

    fn cells(samples: &[Sample]) -> String {
        row(samples, samples[0].load, 2)[1..].join(" | ")
    }

    #[test]
    fn a_row_has_its_own_figure_and_the_99th_percentile() {
        assert_eq!(
            cells(&samples(Load::Event, 45.0)),
            "1.00 ms | 4.00 ms | **0.25x** | 45 us, 100 us | **0.45x** | 9.00 ms, 9.00 ms"
        );
        assert_eq!(
            cells(&samples(Load::Update, 45.0)),
            "1,000/s | 500/s | **0.50x** | 45 us, 100 us | **0.45x** | 9.00 ms, 9.00 ms"
        );
    }

    #[test]
    fn a_load_with_a_failure_has_no_ratio() {
        let mut samples = samples(Load::Get, 45.0);
        samples[0].failed.insert("status 500".to_owned(), 1);
        assert_eq!(cells(&samples), "1,000/s | 500/s | – | 45 us, 100 us | – | 9.00 ms, 9.00 ms");
    }
}
