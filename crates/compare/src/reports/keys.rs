//! The keys of paxosd beside those of etcd, through the same API and with the same client.

use super::text::{Markdown, environment, warning_paragraphs};
use crate::plan::tables::{KEYS_CELLS, KEYS_SYSTEMS};
use crate::results::{Results, Sample};
use crate::units::{as_f64, grouped, ms, rounded};

/// All of it, as Markdown.
pub(crate) fn markdown(results: &Results) -> String {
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
    let mut table = Markdown::new(heads);
    let pairs = KEYS_SYSTEMS.map(|[ten, etcd, three]| [(ten, etcd), (three, etcd)]).concat();
    for cell in KEYS_CELLS {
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

    format!(
        "Measured on {} by `cargo compare --keys --seconds {}` in {} rounds ({}). The same \
         program sends the same requests to both systems, with values of 128 bytes. The rates are \
         per second. In the loads with watches, ten writes a second are delivered to every \
         watcher, and the latency of an event is the time since its write was sent. {} requests \
         failed.{}\n\n{}",
        results.conditions.date,
        results.seconds,
        results.rounds,
        environment(&results.conditions),
        grouped(results.failures()),
        warning_paragraphs(&results.conditions.machine),
        table.text,
    )
}
