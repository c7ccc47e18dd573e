//! Leaders that went, as text.

use super::text::{Markdown, environment, warning_paragraphs};
use crate::plan::failover::{EVENTS, LOAD, SYSTEMS};
use crate::plan::system::System;
use crate::results::Spread;
use crate::results::failover::{Failover, Failovers};
use crate::units::{as_f64, grouped, ms};

/// The head of the lines of [`progress`].
pub(crate) fn progress_head() -> String {
    row(["run", "system", "leader", "gap", "failed"])
}

/// One sample in a line.
pub(crate) fn progress(it: &Failover) -> String {
    row([
        &it.run.to_string(),
        it.system.id(),
        it.event.title(),
        &ms(as_f64(it.gap_us)),
        &it.failed.to_string(),
    ])
}

fn row([run, system, leader, gap, failed]: [&str; 5]) -> String {
    format!("{run:>5}  {system:<9}  {leader:<9}  {gap:>10}  {failed:>6}")
}

/// All of it, as Markdown.
pub(crate) fn markdown(failovers: &Failovers) -> String {
    let mut table = Markdown::new([
        "signal to the leader",
        "system",
        "runs",
        "median gap",
        "longest gap",
        "failed requests",
    ]);
    for event in EVENTS {
        for system in SYSTEMS.into_iter().chain([System::Three]) {
            let of = |it: &&Failover| it.event == event && it.system == system;
            let samples: Vec<&Failover> = failovers.samples.iter().filter(of).collect();
            let gaps = samples.iter().map(|it| as_f64(it.gap_us)).collect();
            let Some(gap) = Spread::of(gaps) else { continue };
            // Where a gap lasted to the end, nobody knows for how long it would have.
            let at_least = |gap_us: f64| {
                let is_open = samples.iter().any(|it| it.is_open && as_f64(it.gap_us) <= gap_us);
                format!("{}{}", if is_open { "at least " } else { "" }, ms(gap_us))
            };
            table.row([
                event.title().to_owned(),
                system.title().to_owned(),
                samples.len().to_string(),
                at_least(gap.median),
                at_least(gap.max),
                grouped(samples.iter().map(|it| it.failed).sum()),
            ]);
        }
    }
    let (flag, losses) = if failovers.samples.iter().any(|it| it.system == System::Three) {
        (" --three", "The requests that the killed process has not answered yet count as failed.")
    } else {
        (
            "",
            "A third of the callers of etcd and ZooKeeper are connected to the leader, and lose \
             the requests that the leader has not answered yet. The callers of paxosd are \
             connected to its client nodes, and lose no requests.",
        )
    };
    let runs = failovers.samples.iter().map(|it| it.run).max().unwrap_or_default();
    format!(
        "Measured on {} by `cargo compare{flag} --failover {runs}` ({}), with new nodes and \
         default settings in every run. The gap is the longest time in which no write succeeds, \
         while {} callers write continuously. A caller moves to the next node if its connection \
         breaks, or if it gets no response for 10 s. {losses}{}\n\n{}{}",
        failovers.conditions.date,
        environment(&failovers.conditions),
        LOAD.clients,
        warning_paragraphs(&failovers.conditions.machine),
        table.text,
        set_aside(failovers),
    )
}

/// What does not count, if anything.
fn set_aside(failovers: &Failovers) -> String {
    match failovers.set_aside {
        0 => String::new(),
        times => format!("\n\nRuns repeated because the computer paused: {times}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::failover::Event;
    use crate::plan::system::System;
    use crate::results::tests::conditions;
    use crate::results::write_json;

    fn failovers(samples: Vec<Failover>) -> Failovers {
        Failovers { conditions: conditions(), set_aside: 0, samples }
    }

    fn killed(run: u32, system: System, gap_us: u64) -> Failover {
        let is_open = gap_us > 2_000_000;
        Failover { run, system, event: Event::Kill, gap_us, is_open, failed: run.into() }
    }

    #[test]
    fn what_was_measured_stands_in_a_table_and_nothing_else() {
        let text = markdown(&failovers(vec![
            killed(1, System::EtcdHttp, 930_000),
            killed(2, System::EtcdHttp, 1_910_000),
            killed(1, System::Paxosd, 13_000),
            killed(1, System::Zookeeper, 3_000_000),
            killed(2, System::Zookeeper, 500_000),
            killed(3, System::Zookeeper, 400_000),
        ]));
        let rows: Vec<&str> = text.lines().filter(|line| line.starts_with("| `")).collect();
        assert_eq!(
            rows,
            [
                "| `kill -9` | paxosd | 1 | 13.00 ms | 13.00 ms | 1 |",
                "| `kill -9` | etcd HTTP/JSON | 2 | 1420 ms | 1910 ms | 3 |",
                "| `kill -9` | ZooKeeper | 3 | 500 ms | at least 3000 ms | 6 |",
            ]
        );
        assert!(text.contains("16 callers") && text.contains("A processor, 2 cores"), "{text}");
        assert!(!text.contains("SIGSTOP") && !text.contains("Warning"), "{text}");
    }

    #[test]
    fn the_columns_of_what_goes_on_stand_below_their_heads() {
        let line = progress(&killed(12, System::Zookeeper, 580_000));
        assert_eq!(line.chars().count(), progress_head().chars().count(), "{line}");
    }

    #[test]
    fn runs_that_do_not_count_are_told() {
        let mut failovers = failovers(Vec::new());
        assert!(!markdown(&failovers).contains("repeated"));
        failovers.set_aside = 2;
        assert!(markdown(&failovers).ends_with("repeated because the computer paused: 2."));
    }

    #[test]
    fn the_file_has_a_sample_a_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("failover.json");
        let failovers = failovers(vec![killed(1, System::Paxosd, 1), killed(2, System::Paxosd, 2)]);
        write_json(&failovers, &file).unwrap();
        let text = std::fs::read_to_string(file).unwrap();
        assert_eq!(text.lines().count(), 3);
        assert_eq!(serde_json::from_str::<Failovers>(&text).unwrap(), failovers);
    }
}
