//! The latency between distant machines, as a table.

use std::collections::BTreeSet;

use super::text::{Markdown, environment, or_dash, warning_paragraphs};
use crate::plan::tables::PAIR;
use crate::results::Spread;
use crate::results::distance::{Call, Distances};
use crate::units::{as_f64, ms};

const ROWS: [(Call, &str); 5] = [
    (Call::LonePut, "lone put"),
    (Call::SteadyPut, "200 puts a second"),
    (Call::SteadyGet, "get beside those"),
    (Call::CrowdedPut, "put of 24 callers"),
    (Call::Pause, "pause when the leader hangs"),
];

/// All of it, as Markdown.
pub(crate) fn markdown(measured: &Distances) -> String {
    let Distances { conditions, sync_ms, samples } = measured;
    let mut table = Markdown::new(["round trip", "call", "at", "paxosd", "etcd", "ratio"]);
    let round_trips_us: BTreeSet<_> = samples.iter().map(|it| it.round_trip_us).collect();
    let in_ms = |us: &u64| (as_f64(*us) / 1000.0).to_string();
    for &round_trip_us in &round_trips_us {
        for ((call, title), (place, at)) in
            ROWS.into_iter().flat_map(|row| [(row, (0, "a follower")), (row, (1, "the leader"))])
        {
            let [ours, theirs] = PAIR.map(|system| {
                let its = samples
                    .iter()
                    .filter(|it| (it.round_trip_us, it.system) == (round_trip_us, system));
                let times = its.filter_map(|it| *it.medians_us.get(&call)?.get(place)?);
                Spread::of(times.collect()).map(|it| it.median)
            });
            if ours.or(theirs).is_some() {
                table.row([
                    format!("{} ms", in_ms(&round_trip_us)),
                    title.to_owned(),
                    at.to_owned(),
                    or_dash(ours, ms),
                    or_dash(theirs, ms),
                    or_dash(ours.zip(theirs), |(ours, theirs)| format!("**{:.2}**", ours / theirs)),
                ]);
            }
        }
    }
    format!(
        "Measured on {} by `cargo compare --distance {}` ({}). Each system runs three members \
         with etcd's flags and default settings. Proxies delay the traffic between the members, \
         and each disk sync is delayed by {sync_ms} ms. The times are medians. The ratio divides \
         paxosd's time by etcd's, so lower is better.{}\n\n{}",
        conditions.date,
        round_trips_us.iter().map(in_ms).collect::<Vec<_>>().join(","),
        environment(conditions),
        warning_paragraphs(&conditions.machine),
        table.text,
    )
}
