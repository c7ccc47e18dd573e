//! The result of a load test, for people and as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::disk::{SyncStats, is_too_fast_for_real_sync};
use super::tally::{Kind, Results};
use crate::args::{BenchArgs, Work};
use crate::output::{Cell, Table, wrapped};

/// The result of a load test. Its fields are what `--output json` prints.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The name of the workload.
    work: &'static str,
    /// The number of concurrent callers.
    clients: u32,
    /// The fixed rate at which requests were scheduled, per second. Absent if each caller sent as
    /// fast as it could.
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<u64>,
    value_bytes: u32,
    values_per_request: u32,
    /// How long the measurement took.
    seconds: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    writes: Option<RequestKindReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reads: Option<RequestKindReport>,
    /// The journal syncs of the acceptors that responded.
    acceptors: Vec<SyncStats>,
    /// Warnings about conditions that make the figures misleading.
    warnings: Vec<String>,
}

/// The results of one kind of request.
#[derive(Debug, Serialize)]
struct RequestKindReport {
    /// The number of successful requests.
    granted: u64,
    /// The number of successful requests per second.
    granted_per_second: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    values_per_second: Option<f64>,
    /// The number of failed requests, by reason.
    failed: BTreeMap<String, u64>,
    /// The latencies of the successful requests, in microseconds.
    latency_us: Latency,
    /// The longest time in which no request succeeded, in milliseconds.
    longest_gap_ms: f64,
    /// When the longest time without a success began, in seconds from the start of the measurement.
    longest_gap_at_s: f64,
}

/// Percentiles and the maximum of the request latency, in microseconds.
#[derive(Debug, Serialize)]
struct Latency {
    p50: u64,
    p90: u64,
    p99: u64,
    /// The 99.9th percentile.
    p999: u64,
    max: u64,
}

impl Report {
    /// Creates the report for the load test that `args` describe. `measured` is its duration
    /// without the warm-up.
    pub(super) fn new(
        args: &BenchArgs,
        mut results: BTreeMap<Kind, Results>,
        measured: Duration,
        acceptors: Vec<SyncStats>,
    ) -> Self {
        let seconds = measured.as_secs_f64().max(f64::MIN_POSITIVE);
        let values = (args.values > 1).then_some(args.values);
        let writes = results
            .remove(&Kind::Write)
            .map(|results| RequestKindReport::new(&results, seconds, values));
        let reads = results
            .remove(&Kind::Read)
            .map(|results| RequestKindReport::new(&results, seconds, None));
        let mut report = Self {
            work: workload_name(args.work),
            clients: args.clients,
            rate: args.rate,
            value_bytes: args.value_bytes,
            values_per_request: args.values,
            seconds,
            writes,
            reads,
            acceptors,
            warnings: Vec::new(),
        };
        report.warnings = report.find_warnings(args.work);
        report
    }

    /// How many requests succeeded.
    pub(super) fn successful_requests(&self) -> u64 {
        self.kind_reports().map(|(_, report)| report.granted).sum()
    }

    /// Why requests failed, for a load in which none succeeded.
    pub(super) fn describe_failures(&self) -> String {
        let failures = self.kind_reports().flat_map(|(_, report)| &report.failed);
        let reasons: Vec<String> =
            failures.map(|(what, count)| format!("{count}x {what}")).collect();
        if reasons.is_empty() { "no answer came in time".to_owned() } else { reasons.join(", ") }
    }

    fn kind_reports(&self) -> impl Iterator<Item = (&'static str, &RequestKindReport)> {
        let reports = [("writes", &self.writes), ("reads", &self.reads)];
        reports.into_iter().filter_map(|(name, report)| Some((name, report.as_ref()?)))
    }

    /// Returns warnings about conditions that make the figures misleading.
    fn find_warnings(&self, work: Work) -> Vec<String> {
        // The acceptors' sync metric also counts batches of reads, which write nothing. So its
        // average shows the speed of the disk only if the load has no reads.
        let writes_only = work == Work::Write;
        let mut warnings = Vec::new();
        if let Some(fast) =
            self.acceptors.iter().find(|synced| writes_only && is_too_fast_for_real_sync(synced))
        {
            warnings.push(format!(
                "the disk of an acceptor answers in {:.0} us, so it does not really sync: these \
                 figures do not show what durable writes cost",
                fast.mean_us
            ));
        }
        warnings
    }

    /// The report for people, at most `width` columns wide.
    pub(super) fn to_text(&self, colour: bool, width: Option<usize>) -> String {
        let pace = match self.rate {
            Some(rate) => format!("open loop, {} requests a second", format_with_commas(rate)),
            None => "closed loop".to_owned(),
        };
        let values = match self.values_per_request {
            1 => format!("values of {} bytes", self.value_bytes),
            many => format!("{many} values of {} bytes per request", self.value_bytes),
        };
        let mut lines = vec![format!(
            "{}: {} clients, {values}, {pace}, {:.1} s",
            self.work, self.clients, self.seconds
        )];
        let mut table = Table::new([
            ("", 0),
            ("requests", 0),
            ("per s", 0),
            ("p50 ms", 1),
            ("p90 ms", 4),
            ("p99 ms", 2),
            ("p99.9 ms", 5),
            ("max ms", 3),
        ]);
        for (name, report) in self.kind_reports() {
            table.add_row(report.table_row(name));
        }
        lines.push(table.render(colour, width));
        let mut remarks: Vec<String> =
            self.kind_reports().flat_map(|(name, report)| report.notes_below_table(name)).collect();
        remarks.extend(self.describe_disk_syncs());
        remarks.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(remarks.iter().map(|remark| wrapped(remark, width)));
        lines.join("\n")
    }

    fn describe_disk_syncs(&self) -> Option<String> {
        if self.acceptors.is_empty() {
            return None;
        }
        let turn = |synced: &SyncStats| format!("{:.0} x {:.0} us", synced.turns, synced.mean_us);
        let turns: Vec<String> = self.acceptors.iter().map(turn).collect();
        Some(format!("syncs to disk of the acceptors: {}", turns.join(", ")))
    }
}

impl RequestKindReport {
    fn new(results: &Results, seconds: f64, values: Option<u32>) -> Self {
        let granted = results.latencies.len();
        let granted_per_second = as_f64(granted) / seconds;
        let at = |quantile| results.latencies.value_at_quantile(quantile);
        Self {
            granted,
            granted_per_second,
            values_per_second: values.map(|values| granted_per_second * f64::from(values)),
            failed: results.failures_by_reason.clone(),
            latency_us: Latency {
                p50: at(0.5),
                p90: at(0.9),
                p99: at(0.99),
                p999: at(0.999),
                max: results.latencies.max(),
            },
            longest_gap_ms: results.longest_gap_without_success.as_secs_f64() * 1e3,
            longest_gap_at_s: results.longest_gap_start.as_secs_f64(),
        }
    }

    fn table_row(&self, name: &str) -> [Cell; 8] {
        let Latency { p50, p90, p99, p999, max } = self.latency_us;
        let ms = |micros: u64| format!("{:.2}", as_f64(micros) / 1e3);
        [
            name.into(),
            format_with_commas(self.granted).into(),
            format_rounded_with_commas(self.granted_per_second).into(),
            ms(p50).into(),
            ms(p90).into(),
            ms(p99).into(),
            ms(p999).into(),
            ms(max).into(),
        ]
    }

    fn notes_below_table(&self, name: &str) -> Vec<String> {
        let mut remarks = Vec::new();
        if let Some(values) = self.values_per_second {
            remarks.push(format!("{name}: {} values a second", format_rounded_with_commas(values)));
        }
        remarks.push(format!(
            "{name}: longest time without an answer: {:.0} ms, after {:.2} s",
            self.longest_gap_ms, self.longest_gap_at_s
        ));
        for (what, count) in &self.failed {
            remarks.push(format!("{name}: {} failed: {what}", format_with_commas(*count)));
        }
        remarks
    }
}

fn workload_name(work: Work) -> &'static str {
    match work {
        Work::Write => "write",
        Work::Read => "read",
        Work::ReadStale => "read-stale",
        Work::Mixed => "mixed",
    }
}

#[expect(clippy::cast_precision_loss, clippy::as_conversions, reason = "counts stay below 2^53")]
fn as_f64(count: u64) -> f64 {
    count as f64
}

/// Formats `number` as the nearest integer, with commas between the thousands.
fn format_rounded_with_commas(number: f64) -> String {
    let text = format!("{number:.0}");
    text.parse().map_or(text, format_with_commas)
}

/// Formats `number` with commas between the thousands.
fn format_with_commas(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::super::tally::Tally;
    use super::*;
    use crate::args::{CommandLine, Subcommand};

    fn args(options: &[&str]) -> BenchArgs {
        let cli = CommandLine::parse_line(["paxosd", "bench"].iter().chain(options)).unwrap();
        let Subcommand::Bench(args) = cli.subcommand else { panic!("not bench") };
        args
    }

    fn report(options: &[&str], acceptors: Vec<SyncStats>) -> Report {
        let start = Instant::now();
        let ms = |ms| start + Duration::from_millis(ms);
        let mut tally = Tally::new(start, &[Kind::Write]);
        for number in 0..100 {
            tally.record(Kind::Write, ms(number * 20), ms(number * 20 + 5), Ok(()));
        }
        tally.record(Kind::Write, ms(0), ms(1_990), Err("status 503".to_owned()));
        let (seen, counted) = tally.finish(ms(2_000));
        Report::new(&args(options), seen, counted, acceptors)
    }

    #[test]
    fn a_report_says_rates_latencies_the_gap_and_failures() {
        let report = report(&["write", "--values", "20"], vec![]);
        let text = report.to_text(false, None);
        for part in ["64 clients", "closed loop", "2.0 s", "100 ", "50 ", "p50 ms", "5.00", "20 ms"]
        {
            assert!(text.contains(part), "{part} in\n{text}");
        }
        assert!(text.contains("writes: 1,000 values a second"), "{text}");
        assert!(text.contains("writes: 1 failed: status 503"), "{text}");
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["writes"]["granted"], 100);
        assert_eq!(json["writes"]["failed"]["status 503"], 1);
        assert_eq!(json["writes"]["values_per_second"], 1_000.0);
        assert!(json.get("reads").is_none() && json.get("rate").is_none());
    }

    #[test]
    fn a_disk_that_does_not_sync_is_warned_of_where_only_writes_were_measured() {
        let fast = vec![SyncStats { turns: 900.0, mean_us: 4.0 }];
        assert!(
            report(&["write"], fast.clone()).to_text(false, None).contains("does not really sync")
        );
        assert!(!report(&["mixed"], fast).to_text(false, None).contains("does not really sync"));
        let real = vec![SyncStats { turns: 900.0, mean_us: 240.0 }];
        let text = report(&["write"], real).to_text(false, None);
        assert!(text.contains("900 x 240 us") && !text.contains("warning"), "{text}");
    }

    #[test]
    fn thousands_are_separated_by_commas() {
        let shown = [0, 999, 1_000, 12_345_678].map(format_with_commas);
        assert_eq!(shown, ["0", "999", "1,000", "12,345,678"]);
    }
}
