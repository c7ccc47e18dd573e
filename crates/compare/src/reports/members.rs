//! Changes of the voting members, as a table.

use super::text::{Markdown, environment, warning_paragraphs};
use crate::plan::members::{CHANGES, LOAD, SYSTEMS};
use crate::results::Spread;
use crate::results::members::{Changes, Sample};
use crate::units::{as_f64, grouped, ms};

/// All of it, as Markdown.
pub(crate) fn markdown(changes: &Changes) -> String {
    let heads = ["change", "system", "runs", "median gap", "longest gap", "failed requests"];
    let mut table = Markdown::new(heads);
    for change in CHANGES {
        for system in SYSTEMS {
            let of = |it: &&Sample| it.change == change && it.system == system;
            let samples: Vec<&Sample> = changes.samples.iter().filter(of).collect();
            let gaps = samples.iter().map(|it| as_f64(it.gap_us)).collect();
            let Some(gap) = Spread::of(gaps) else { continue };
            table.row([
                change.title().to_owned(),
                system.title().to_owned(),
                samples.len().to_string(),
                ms(gap.median),
                ms(gap.max),
                grouped(samples.iter().map(|it| it.failed).sum()),
            ]);
        }
    }
    format!(
        "Measured on {} by `cargo compare --members` ({}), with new nodes and default settings in \
         every run. The gap is the longest time in which no write succeeds, while {} callers \
         write continuously. For etcd, the change adds a member, waits until that member runs, \
         and then removes a follower. Each caller that is connected to the removed member loses \
         one request.{}\n\n{}",
        changes.conditions.date,
        environment(&changes.conditions),
        LOAD.clients,
        warning_paragraphs(&changes.conditions.machine),
        table.text,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::members::Change;
    use crate::plan::system::System;
    use crate::results::tests::conditions;

    #[test]
    fn what_was_measured_stands_in_a_table() {
        let sample =
            |run, system, change, gap_us| Sample { run, system, change, gap_us, failed: 1 };
        let samples = vec![
            sample(1, System::Paxosd, Change::OneOfThree, 9_000),
            sample(2, System::Paxosd, Change::OneOfThree, 11_000),
            sample(1, System::EtcdHttp, Change::OneOfThree, 100_000),
        ];
        let text = markdown(&Changes { conditions: conditions(), samples });
        let rows: Vec<&str> = text.lines().filter(|line| line.starts_with("| one")).collect();
        assert_eq!(
            rows,
            [
                "| one of three replaced | paxosd | 2 | 10.00 ms | 11.00 ms | 2 |",
                "| one of three replaced | etcd HTTP/JSON | 1 | 100 ms | 100 ms | 1 |",
            ]
        );
        assert!(text.contains("64 callers") && !text.contains("five"), "{text}");
    }
}
