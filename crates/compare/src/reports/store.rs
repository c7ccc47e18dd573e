//! What a large store costs, as text.

use super::text::{Markdown, environment, failure_list, or_dash, warning_paragraphs};
use crate::options::Options;
use crate::plan::store::{
    BATCH_KEYS, FILLERS, STEADY_BATCH_KEYS, STEADY_WRITERS, STEP_WRITERS, STEPS, Step,
};
use crate::results::Failed;
use crate::results::store::{Measured, Period, Steady, Taken};
use crate::units::{as_f64, grouped, mebibytes, ms, times};

const NAMES: [&str; 2] = ["paxosd", "etcd"];

pub(crate) const fn title(step: Step) -> &'static str {
    match step {
        Step::Fill => "fill",
        Step::Read => "read in pages",
        Step::BeginCheckpoint => "overwrite until a checkpoint begins",
        Step::RestartBeforeCheckpoint => "restart before that checkpoint (worst case)",
        Step::EndCheckpoint => "overwrite until a checkpoint is written",
        Step::RestartAfterCheckpoint => "restart after a checkpoint",
        Step::RestartWarm => "restart again, with a warm cache",
        Step::CatchUp => "a wiped machine catches up",
        Step::Backup => "backup",
        Step::Delete => "delete half of the keys",
    }
}

/// One step in a line.
pub(crate) fn progress(taken: &Taken) -> String {
    let (title, took) = (title(taken.step), seconds(taken.took_us));
    let (peak, store) = (size(taken.peak_bytes), size(taken.store_bytes));
    let failed: u64 = taken.failed.values().sum();
    format!("  {title:<44} {took:>9}  memory {peak:>9}  store {store:>9}  {failed} failed")
}

/// All steps, as Markdown.
pub(crate) fn of_steps(measured: &Measured<Vec<Taken>>, options: &Options) -> String {
    let heads =
        ["step", "paxosd", "etcd", "ratio", "p99: paxosd, etcd", "longest gap: paxosd, etcd"];
    let mut durations = Markdown::new(heads);
    let heads = ["peak memory", "paxosd", "its keys and history", "etcd"];
    let mut memory = Markdown::new(heads);
    let mut failed = Vec::new();
    for step in STEPS {
        let both = measured.both().map(|all| all?.iter().find(|taken| taken.step == step));
        let [ours, theirs] = both;
        if ours.or(theirs).is_none() {
            continue;
        }
        let ratio = ours.zip(theirs).map(|(a, b)| as_f64(a.took_us) / as_f64(b.took_us));
        let of_writers = |figure: fn(&Taken) -> Option<u64>| match both.map(|it| figure(it?)) {
            [None, None] => String::new(),
            pair => pair.map(|time| or_dash(time, |us| ms(as_f64(us)))).join(", "),
        };
        durations.row([
            title(step).to_owned(),
            or_dash(ours, |it| seconds(it.took_us)),
            or_dash(theirs, |it| seconds(it.took_us)),
            or_dash(ratio, times),
            of_writers(|it| it.p99_us),
            of_writers(|it| it.gap_us),
        ]);
        memory.row([
            title(step).to_owned(),
            or_dash(ours, |it| size(it.peak_bytes)),
            or_dash(ours, |it| size(it.store_bytes)),
            or_dash(theirs, |it| size(it.peak_bytes)),
        ]);
        let named = NAMES.into_iter().zip(both);
        failed.extend(
            named.filter_map(|(name, it)| Some((format!("{name}, {}", title(step)), &it?.failed))),
        );
    }
    format!(
        "{} {FILLERS} callers fill the store, with {BATCH_KEYS} keys in a transaction. One caller \
         reads it in pages of {}. A restart follows `kill -9` of a follower, and lasts until that \
         machine answers a linearizable read. The first two restarts have none of its keys in the \
         page cache. etcd has no checkpoints, so they are alike. \
         While a machine catches up, and during the deletion, {} callers put small values; the gap \
         is the longest time in which no put succeeds.{}\n\n{}\n\n\
         Memory is that of the largest process. For etcd it includes the mapped pages of its file.\
         \n\n{}\n\n{}",
        introduction(measured, &format!("--page-keys {} --store", options.page_keys)),
        grouped(options.page_keys),
        STEP_WRITERS,
        warning_paragraphs(&measured.conditions.machine),
        durations.text,
        memory.text,
        failures(&failed),
    )
}

/// The steady overwriting, as Markdown.
pub(crate) fn of_steady(measured: &Measured<Steady>, options: &Options) -> String {
    let both = measured.both();
    let [ours, theirs] = both;
    let written = |it: &Steady| as_f64(it.written_bytes) / as_f64(it.value_bytes);
    let mut table = Markdown::new(["", "paxosd", "etcd"]);
    let mut row = |title: &str, figure: &dyn Fn(&Steady) -> String| {
        table.row([title.to_owned(), or_dash(ours, figure), or_dash(theirs, figure)]);
    };
    row("values written", &|it| {
        format!("{:.1} MB/s", as_f64(it.value_bytes) / as_f64(it.seconds) / 1e6)
    });
    row("bytes that a machine writes to disk for each byte", &|it| format!("{:.2}", written(it)));
    row("p99 of a transaction", &|it| ms(as_f64(it.p99_us)));
    row("longest gap between writes", &|it| ms(as_f64(it.gap_us)));
    let each = |it: &Steady, bytes: fn(&Period) -> u64| {
        let all: Vec<String> = it.periods.iter().map(|it| (bytes(it) >> 20).to_string()).collect();
        all.join(", ")
    };
    row("peak memory in each period, MiB", &|it| each(it, |it| it.peak_bytes));
    row("peak disk in each period, MiB", &|it| each(it, |it| it.disk_bytes));
    let named = NAMES.into_iter().zip(both);
    let failed: Vec<_> =
        named.filter_map(|(name, it)| Some((name.to_owned(), &it?.failed))).collect();
    let command = format!(
        "--periods {} --period-seconds {} --megabytes-per-second {} --overwritten",
        options.periods, options.period_seconds, options.megabytes_per_second
    );
    format!(
        "{} {} callers overwrite the keys in their order, {} in a transaction, for {} periods of \
         {} s at {} MB/s. Between two periods, a compaction drops all history. Each figure is that \
         of the machine that has most.{}\n\n{}\n\n{}",
        introduction(measured, &command),
        STEADY_WRITERS,
        STEADY_BATCH_KEYS,
        options.periods,
        options.period_seconds,
        options.megabytes_per_second,
        warning_paragraphs(&measured.conditions.machine),
        table.text,
        failures(&failed),
    )
}

fn introduction<T>(measured: &Measured<T>, option: &str) -> String {
    let limit = measured.max_bytes.map(|max| format!(" `keys.max_bytes` is {}.", size(max)));
    format!(
        "Measured on {} by `cargo compare {option} {} --value-bytes {}` ({}), with three \
         processes of each system.{}",
        measured.conditions.date,
        measured.keys,
        measured.value_bytes,
        environment(&measured.conditions),
        limit.unwrap_or_default(),
    )
}

fn failures(all: &[(String, &Failed)]) -> String {
    failure_list(all.iter().flat_map(|(place, failed)| {
        failed.iter().map(move |(why, count)| (place.clone(), why.as_str(), *count))
    }))
}

fn seconds(micros: u64) -> String {
    format!("{:.2} s", as_f64(micros) / 1e6)
}

fn size(bytes: u64) -> String {
    mebibytes(as_f64(bytes))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::plan::tables::PAIR;
    use crate::results::tests::conditions;

    #[test]
    fn each_step_shows_its_time_and_its_memory() {
        let taken = |step, took_us, peak: u64| Taken {
            step,
            took_us,
            peak_bytes: peak << 20,
            store_bytes: 1000 << 20,
            p99_us: None,
            gap_us: None,
            failed: Failed::new(),
        };
        let failed = Failed::from([("no answer in time".to_owned(), 2)]);
        let ours = vec![taken(Step::Fill, 6_000_000, 1599), taken(Step::Read, 3_000_000, 1600)];
        let theirs = vec![
            Taken { failed, ..taken(Step::Fill, 10_000_000, 9) },
            taken(Step::Read, 10_000_000, 9),
        ];
        let measured = measured([ours, theirs]);
        assert_eq!(measured.failures(), 0, "those of etcd are only told");
        let text = of_steps(&measured, &Options::parse_from(["compare"]));
        for told in [
            "--page-keys 10000 --store 1000",
            "| fill | 6.00 s | 10.00 s | 0.60x | | |",
            "| read in pages | 3.00 s | 10.00 s | 0.30x | | |",
            "| fill | 1599 MiB | 1000 MiB | 9 MiB |",
            "| read in pages | 1600 MiB | 1000 MiB | 9 MiB |",
            "- etcd, fill: 2 failed: no answer in time",
        ] {
            assert!(text.contains(told), "{told}\n{text}");
        }
    }

    #[test]
    fn overwriting_shows_the_disk_and_the_gap() {
        let steady = |written_bytes, gap_us| Steady {
            value_bytes: 40_000_000,
            seconds: 2,
            written_bytes,
            p99_us: 3_000,
            gap_us,
            periods: vec![Period { peak_bytes: 5 << 20, disk_bytes: 7 << 20 }; 2],
            failed: Failed::new(),
        };
        let measured = measured([steady(140_000_000, 9_000), steady(100_000_000, 50_000)]);
        let text = of_steady(&measured, &Options::parse_from(["compare"]));
        for told in [
            "--periods 10 --period-seconds 60 --megabytes-per-second 20 --overwritten 1000",
            "| 20.0 MB/s | 20.0 MB/s |",
            "| p99 of a transaction | 3.00 ms | 3.00 ms |",
            "| 3.50 | 2.50 |",
            "| 9.00 ms | 50.00 ms |",
            "| peak disk in each period, MiB | 7, 7 | 7, 7 |",
        ] {
            assert!(text.contains(told), "{told}\n{text}");
        }
    }

    fn measured<T>(both: [T; 2]) -> Measured<T> {
        Measured {
            conditions: conditions(),
            keys: 1000,
            value_bytes: 4096,
            max_bytes: None,
            systems: PAIR.into_iter().zip(both).collect(),
        }
    }
}
