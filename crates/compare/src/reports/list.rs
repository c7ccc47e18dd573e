//! What was measured as text: lines as it goes on, and the part of docs/reference/benchmarks.md.

use super::text::{Markdown, failures, versions, warning_paragraphs, with_range};
use crate::plan::cell::{BULK_VALUES, Cell, VALUE_BYTES, Work};
use crate::plan::system::System;
use crate::results::{Results, Sample, SetAside};
use crate::units::{as_f64, grouped, mebibytes, ms, rounded, times, us};

/// The head of the lines of [`progress`].
pub(crate) fn progress_head() -> String {
    row([
        "round", "system", "cell", "ops/s", "p50", "p99", "gap", "cpu/op", "load/op", "peak",
        "failed",
    ])
}

/// One sample in a line.
pub(crate) fn progress(sample: &Sample) -> String {
    let mut line = row([
        &sample.round.to_string(),
        sample.system.id(),
        &sample.cell.id(),
        &rounded(sample.operations_per_second),
        &ms(as_f64(sample.p50_us)),
        &ms(as_f64(sample.p99_us)),
        &ms(as_f64(sample.gap_us)),
        &us(sample.cpu_us),
        &us(sample.load_cpu_us),
        &mebibytes(as_f64(sample.peak_bytes)),
        &sample.failures().to_string(),
    ]);
    for (what, count) in &sample.failed {
        line = format!("{line}\n      {count} failed: {what}");
    }
    line
}

/// A measurement that does not count, in a line.
pub(crate) fn again(it: &SetAside) -> String {
    format!(
        "{:>5}  {:<10}  {:<10}  again: the machine stood still for {}, and {} requests failed",
        it.round,
        it.system.id(),
        it.cell.id(),
        ms(as_f64(it.stood_still_us)),
        it.failed,
    )
}

fn row(cells: [&str; 11]) -> String {
    let [round, system, cell, ops, p50, p99, gap, cpu, load, peak, failed] = cells;
    format!(
        "{round:>5}  {system:<10}  {cell:<10}  {ops:>9}  {p50:>10}  {p99:>10}  {gap:>10}  \
         {cpu:>9}  {load:>9}  {peak:>9}  {failed:>6}"
    )
}

/// All of it, as Markdown; `chart` is its picture's file, and `alternative` that in words.
pub(crate) fn markdown(results: &Results, chart: &str, alternative: &str) -> String {
    let mut parts = vec![conditions(results), format!("![{alternative}]({chart})")];
    if results.systems().contains(&results.ours()) && results.systems().len() > 1 {
        parts.push(format!("### Throughput, in multiples of the others'\n\n{}", ratios(results)));
        parts.push(format!(
            "### Latency and processor time, in multiples of the others'\n\n\
             Each cell has the median latency / the 99th percentile / the processor time of all \
             nodes per operation. Lower is better.\n\n{}",
            cost_ratios(results)
        ));
    }
    parts.push(format!("### All figures\n\n{}", figures(results)));
    parts.push(failures(results));
    parts.extend(set_aside(results));
    parts.join("\n\n")
}

fn conditions(results: &Results) -> String {
    let ten = if results.systems().contains(&System::Paxosd) { " --ten" } else { "" };
    let machine = &results.conditions.machine;
    let (rounds, seconds) = (results.rounds, results.seconds);
    let mut text = format!(
        "Measured on {} by `cargo compare{ten}` in {rounds} round{}. In each round every system \
         ran alone, on new nodes, and each load was measured for {seconds} s after 1 s of warm-up. \
         Figures are medians of the rounds, with the lowest and the highest in brackets. A ratio \
         compares two systems in the same round.\n\n",
        results.conditions.date,
        if rounds == 1 { "" } else { "s" },
    );
    let memory = as_f64(machine.memory_bytes) / as_f64(1 << 30);
    let rows = [
        ("Machine", format!("{}, {} cores, {memory:.0} GiB", machine.processor, machine.cores)),
        ("System", format!("{}, {}", machine.kernel, machine.file_system)),
        (
            "Durability",
            format!(
                "fsync is on in all systems: a write is answered when a majority has synced it; \
                 this disk takes {} us to write and sync 4 KiB",
                grouped(machine.sync_us)
            ),
        ),
        ("Versions", versions(&results.conditions)),
        (
            "Nodes",
            "three of etcd, three of ZooKeeper, ten of paxosd (three proposers, three acceptors, \
             two learners, two clients), with default settings; the load runs on the same machine"
                .to_owned(),
        ),
        (
            "Load",
            format!(
                "from one thread; each client waits for an answer before its next request; values \
                 of {VALUE_BYTES} bytes, each under its own key in etcd and ZooKeeper; \
                 {BULK_VALUES} values in one request are written all or none"
            ),
        ),
        (
            "Network",
            if machine.is_filtered {
                "loopback, with a packet filter that tracks connections"
            } else {
                "loopback, without a packet filter"
            }
            .to_owned(),
        ),
        (
            "Connections",
            "HTTP: one for each client; gRPC: ten, shared by all clients; ZooKeeper: one session \
             for each client; spread over the two client nodes of paxosd, or the three nodes of \
             the others"
                .to_owned(),
        ),
    ];
    text.push_str("| | |\n|---|---|\n");
    for (name, value) in rows {
        text = format!("{text}| {name} | {value} |\n");
    }
    text.trim_end().to_owned() + &warning_paragraphs(machine)
}

/// The peers that were measured.
fn peers(results: &Results) -> Vec<System> {
    results.systems().into_iter().filter(|system| *system != results.ours()).collect()
}

fn ratios(results: &Results) -> String {
    ratio_table(results, |peer, cell| {
        let ratio = results.ratio(peer, cell, |sample| sample.operations_per_second)?;
        Some(with_range(ratio, times, "**"))
    })
}

fn cost_ratios(results: &Results) -> String {
    ratio_table(results, |peer, cell| {
        let p50 = results.ratio(peer, cell, |sample| as_f64(sample.p50_us))?;
        let p99 = results.ratio(peer, cell, |sample| as_f64(sample.p99_us))?;
        let cpu = results.ratio(peer, cell, |sample| sample.cpu_us)?;
        Some([p50, p99, cpu].map(|ratio| times(ratio.median)).join(" / "))
    })
}

fn ratio_table(results: &Results, ratio: impl Fn(System, Cell) -> Option<String>) -> String {
    let peers = peers(results);
    let mut table = Markdown::new(
        std::iter::once("paxosd compared with".to_owned())
            .chain(peers.iter().map(|peer| peer.title().to_owned())),
    );
    for cell in results.cells() {
        let ratios = peers.iter().map(|peer| ratio(*peer, cell).unwrap_or_else(|| "–".to_owned()));
        table.row(std::iter::once(cell.title()).chain(ratios));
    }
    table.text
}

fn figures(results: &Results) -> String {
    let mut table = Markdown::new([
        "load",
        "system",
        "operations/s",
        "p50",
        "p99",
        "longest gap",
        "CPU per operation",
        "CPU of the load",
        "peak memory of a node",
        "failed",
    ]);
    for cell in results.cells() {
        for system in results.systems() {
            if let Some(row) = figures_of(results, system, cell) {
                table.row(row);
            }
        }
    }
    format!(
        "The latencies are those of whole requests. The CPU time per operation is the sum for all \
         nodes, and the next column shows the CPU time of the load generator. The memory is that \
         of the largest process.\n\n{}",
        table.text
    )
}

fn figures_of(results: &Results, system: System, cell: Cell) -> Option<[String; 10]> {
    let of = |figure: fn(&Sample) -> f64| results.spread(system, cell, figure);
    let spread = |figure, shown: fn(f64) -> String| of(figure).map(|it| with_range(it, shown, ""));
    let failed: u64 = results.of(system, cell).into_iter().map(Sample::failures).sum();
    Some([
        cell.title(),
        system.title().to_owned(),
        spread(|sample| sample.operations_per_second, rounded)?,
        spread(|sample| as_f64(sample.p50_us), ms)?,
        spread(|sample| as_f64(sample.p99_us), ms)?,
        spread(|sample| as_f64(sample.gap_us), ms)?,
        us(of(|sample| sample.cpu_us)?.median),
        us(of(|sample| sample.load_cpu_us)?.median),
        mebibytes(of(|sample| as_f64(sample.peak_bytes))?.max),
        grouped(failed),
    ])
}

/// What was measured again, if anything.
fn set_aside(results: &Results) -> Option<String> {
    let longest = results.set_aside.iter().map(|it| it.stood_still_us).max()?;
    let failed = results.set_aside.iter().map(|it| it.failed).sum();
    Some(format!(
        "{} measurement{} had to be repeated, because the whole computer paused, including the \
         load generator. The longest pause was {}, and {} requests failed in the discarded \
         measurements.",
        results.set_aside.len(),
        if results.set_aside.len() == 1 { "" } else { "s" },
        ms(as_f64(longest)),
        grouped(failed),
    ))
}

/// The writes of the chart, as its text alternative.
pub(crate) fn in_words(results: &Results) -> String {
    let told = results.systems().into_iter().map(|system| {
        let figures = results.cells().into_iter().filter(|cell| cell.work == Work::Write);
        let figures = figures.filter_map(|cell| {
            let spread = results.spread(system, cell, |sample| sample.operations_per_second)?;
            Some(format!("{} with {}", rounded(spread.median), cell.clients))
        });
        format!("{}: {}", system.title(), figures.collect::<Vec<_>>().join(", "))
    });
    let told: Vec<String> = told.collect();
    format!("Durable writes a second by number of clients. {}.", told.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::{WRITES, results, sample};

    #[test]
    fn a_ratio_is_shown_with_its_range_beside_each_peer() {
        let results = results(vec![
            sample(1, System::Paxosd, WRITES, 24_000.0),
            sample(2, System::Paxosd, WRITES, 27_000.0),
            sample(3, System::Paxosd, WRITES, 21_000.0),
            sample(1, System::EtcdHttp, WRITES, 3_000.0),
            sample(2, System::EtcdHttp, WRITES, 3_000.0),
            sample(3, System::EtcdHttp, WRITES, 3_000.0),
        ]);
        assert_eq!(
            ratios(&results),
            "| paxosd compared with | etcd HTTP/JSON |\n|---|---|\n\
             | writes, 64 clients | **8.0x** (7.0x–9.0x) |"
        );
        assert!(cost_ratios(&results).ends_with("| 1.0x / 1.0x / 1.0x |"));
        let text = markdown(&results, "chart.svg", "words");
        assert!(text.contains("24,000 (21,000–27,000) | 1.20 ms | 4.00 ms"), "{text}");
        assert!(text.contains("![words](chart.svg)") && text.contains("No request failed."));
        assert!(text.contains("etcd 3.4.23") && text.contains("2 cores, 8 GiB"), "{text}");
        assert!(text.lines().all(|line| !line.ends_with(' ')), "{text}");
    }

    #[test]
    fn a_peer_without_figures_gets_a_dash_and_none_at_all_no_ratios() {
        let ours = sample(1, System::Paxosd, WRITES, 24_000.0);
        let bulk = Cell { work: Work::Bulk, clients: 8 };
        let theirs = sample(1, System::Zookeeper, bulk, 3_000.0);
        let text = ratios(&results(vec![ours.clone(), theirs]));
        assert!(text.contains("| writes, 64 clients | – |"), "{text}");
        assert!(!markdown(&results(vec![ours]), "", "").contains("multiples"));
    }

    #[test]
    fn failures_are_told_wherever_they_were() {
        let mut failed = sample(2, System::Zookeeper, WRITES, 10.0);
        failed.failed.insert("ZooKeeper error -4".to_owned(), 1_500);
        assert!(progress(&failed).ends_with("1500 failed: ZooKeeper error -4"));
        let results = results(vec![failed]);
        let text = markdown(&results, "", "");
        assert!(text.contains("ZooKeeper, writes, 64 clients: 1,500 failed: ZooKeeper error -4"));
        assert!(text.contains("| 1,500 |"), "{text}");
    }

    #[test]
    fn what_was_measured_again_is_told() {
        let mut results = results(vec![sample(1, System::EtcdGrpc, WRITES, 10.0)]);
        assert!(!markdown(&results, "", "").contains("repeated"));
        let (system, cell) = (System::EtcdGrpc, WRITES);
        let paused = SetAside { round: 1, system, cell, stood_still_us: 13_900_000, failed: 62 };
        assert!(again(&paused).ends_with("stood still for 13900 ms, and 62 requests failed"));
        results.set_aside.push(paused);
        let text = markdown(&results, "", "");
        assert!(text.contains("The longest pause was 13900 ms, and 62 requests"), "{text}");
    }

    #[test]
    fn the_columns_of_what_goes_on_stand_below_their_heads() {
        let line = progress(&sample(1, System::EtcdHttp, WRITES, 24_156.4));
        assert_eq!(line.chars().count(), progress_head().chars().count(), "{line}");
        assert!(line.contains("  24,156  ") && line.contains("64 MiB"), "{line}");
    }
}
