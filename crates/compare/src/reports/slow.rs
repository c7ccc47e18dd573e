//! The calls beside a slow machine and the traffic between machines, as two tables.

use std::collections::BTreeSet;

use super::text::{Markdown, environment, failure_list, or_dash, warning_paragraphs};
use crate::plan::slow::{CALLS_PER_SECOND, Situation};
use crate::plan::tables::PAIR;
use crate::results::slow::{Calls, Figures, Sample, SlowMachines, Times};
use crate::units::{ms, rounded, times};

/// The name of a row, and where its figure is.
type Row<From, To> = (&'static str, fn(&From) -> To);

const CALL_ROWS: [Row<Calls, Times>; 2] = [("put", |calls| calls.put), ("get", |calls| calls.get)];

const COST_ROWS: [Row<Figures, Option<f64>>; 3] = [
    ("kB between the machines for each value", |figures| {
        let Figures::LargeValues { bytes_per_value } = figures else { return None };
        Some(bytes_per_value / 1000.0)
    }),
    ("bytes a second between the machines", |figures| {
        let Figures::Idle { bytes_per_second, .. } = figures else { return None };
        Some(*bytes_per_second)
    }),
    ("microseconds of CPU time a second", |figures| {
        let Figures::Idle { cpu_us_per_second, .. } = figures else { return None };
        Some(*cpu_us_per_second)
    }),
];

/// All of it, as Markdown.
pub(crate) fn markdown(measured: &SlowMachines) -> String {
    let SlowMachines { conditions, adaptation_seconds, seconds, samples } = measured;
    let introduction = format!(
        "Measured on {} by `cargo compare --slow-machines` ({}). Each situation starts a new \
         cluster with default settings, and gives it {adaptation_seconds} s to adapt. Each \
         measured machine then receives {CALLS_PER_SECOND} puts a second for {seconds} s, \
         followed by the same number of linearizable gets. The table shows the median latency at \
         the slowest of these machines. The columns marked \"stopped\" show the same cluster \
         {adaptation_seconds} s after the slow or distant machine was killed.{}",
        conditions.date,
        environment(conditions),
        warning_paragraphs(&conditions.machine),
    );
    let parts = [Some(introduction), calls(samples), costs(samples), Some(failures(samples))];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

/// The table of the times, unless it would be empty.
fn calls(samples: &[Sample]) -> Option<String> {
    let mut rows = Vec::new();
    for situation in situations(samples) {
        let both = figures_of(samples, situation).map(|figures| figures.and_then(phases));
        if both.iter().all(Option::is_none) {
            continue;
        }
        let mut title = situation.title();
        for (call, times_of) in CALL_ROWS {
            let mut row = vec![std::mem::take(&mut title), call.to_owned()];
            let all = both.into_iter().flat_map(Option::unwrap_or_default);
            row.extend(all.map(|calls| or_dash(calls, |calls| ms(times_of(&calls).median_us))));
            rows.push(row);
        }
    }
    table(&["situation", "call", "paxosd", "paxosd, stopped", "etcd", "etcd, stopped"], rows)
}

/// The table of the bytes and the CPU time, unless it would be empty.
fn costs(samples: &[Sample]) -> Option<String> {
    let mut rows = Vec::new();
    for situation in situations(samples) {
        for (name, figure_of) in COST_ROWS {
            let [ours, theirs] = figures_of(samples, situation).map(|it| it.and_then(figure_of));
            if ours.or(theirs).is_some() {
                let ratio = ours.zip(theirs).map(|(ours, theirs)| ours / theirs);
                rows.push(vec![
                    situation.title(),
                    name.to_owned(),
                    or_dash(ours, rounded),
                    or_dash(theirs, rounded),
                    or_dash(ratio, |ratio| format!("**{}**", times(ratio))),
                ]);
            }
        }
    }
    table(&["situation", "sum of three machines", "paxosd", "etcd", "ratio"], rows)
}

fn failures(samples: &[Sample]) -> String {
    let counts = samples.iter().filter_map(|sample| {
        let all = phases(&sample.figures)?.into_iter().flatten();
        let failed: u64 = all.map(|calls| calls.put.failed + calls.get.failed).sum();
        let place = format!("{}, {}", sample.system.title(), sample.situation.title());
        (failed > 0).then_some((place, "an error or a timeout", failed))
    });
    failure_list(counts)
}

fn situations(samples: &[Sample]) -> BTreeSet<Situation> {
    samples.iter().map(|sample| sample.situation).collect()
}

/// Those of paxosd and those of etcd.
fn figures_of(samples: &[Sample], situation: Situation) -> [Option<&Figures>; 2] {
    PAIR.map(|system| {
        let sample = samples.iter().find(|it| it.situation == situation && it.system == system);
        sample.map(|it| &it.figures)
    })
}

/// The calls while the slow machine runs, and after it was stopped.
fn phases(figures: &Figures) -> Option<[Option<Calls>; 2]> {
    let Figures::Calls { running, stopped, .. } = figures else { return None };
    Some([Some(*running), *stopped])
}

fn table(heads: &[&str], rows: Vec<Vec<String>>) -> Option<String> {
    if rows.is_empty() {
        return None;
    }
    let mut table = Markdown::new(heads.iter().copied());
    for row in rows {
        table.row(row);
    }
    Some(table.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_in_the_column_of_its_system_and_phase() {
        let timed = |put_ms: f64, failed| Calls {
            put: Times { median_us: put_ms * 1000.0, max_us: 0.0, failed },
            get: Times { median_us: 1000.0, ..Times::default() },
        };
        let sample = |system, running, stopped| Sample {
            situation: Situation::LeaderDisk,
            system,
            figures: Figures::Calls { running, stopped, has_leader_moved: None },
        };
        let samples = [
            sample(PAIR[1], timed(300.0, 2), Some(timed(400.0, 1))),
            sample(PAIR[0], timed(100.0, 0), None),
        ];

        let text = calls(&samples).unwrap();

        assert!(text.contains("| put | 100 ms | – | 300 ms | 400 ms |\n| | get | 1.00"), "{text}");
        assert_eq!(costs(&samples), None);
        assert!(failures(&samples).contains("etcd gRPC, the leader's syncs"));
        assert!(failures(&samples).contains(": 3 failed"));
    }
}
