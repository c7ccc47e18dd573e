//! The metrics of a node that are needed to diagnose the cluster, and a parser for their Prometheus
//! text format.

use serde::{Deserialize, Serialize};

use super::cluster::Latency;

/// The metrics of one node that are needed to diagnose the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Measured {
    /// The version of paxosd.
    pub version: Option<String>,
    /// The digest of the configuration file.
    pub config: Option<String>,
    /// How many changed settings wait for a restart.
    pub config_waits: u64,
    /// Whether the node has refused its changed configuration file.
    pub config_refused: bool,
    /// When the node's certificate expires, in seconds since 1970; 0 without TLS.
    pub certificate_ends_s: u64,
    /// How long writes took.
    pub writes: Histogram,
    /// How long reads waited.
    pub reads: Histogram,
    /// How long the disk took to sync.
    pub syncs: Histogram,
}

impl Measured {
    /// Parses the Prometheus text that older releases send. Missing metrics get their defaults.
    #[must_use]
    pub fn read(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines() {
            let Some(line) = line.strip_prefix("paxosd_") else { continue };
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            match name {
                "build_info" => found.version = label_value(labels, "version"),
                "config_info" => found.config = label_value(labels, "digest"),
                "config_pending_restart" => found.config_waits = value.parse().unwrap_or(0),
                "certificate_expiry_timestamp_seconds" => {
                    found.certificate_ends_s = value.parse().unwrap_or(0);
                }
                "config_refused" => found.config_refused = value == "1",
                "commit_duration_seconds_bucket" => found.writes.push_parsed_bucket(labels, value),
                "read_duration_seconds_bucket" => found.reads.push_parsed_bucket(labels, value),
                "disk_sync_duration_seconds_bucket" => {
                    found.syncs.push_parsed_bucket(labels, value);
                }
                _ => {}
            }
        }
        found
    }
}

/// Returns the value of the label `name`. The value must not contain quotes or commas, which is
/// true of all of paxosd's labels.
fn label_value(labels: &str, name: &str) -> Option<String> {
    let value = |label: &str| {
        let value = label.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"')?;
        Some(value.to_owned())
    };
    labels.trim_end_matches('}').split(',').find_map(value)
}

/// A histogram, as Prometheus writes it: each bucket also counts everything in the lower buckets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Histogram {
    /// The upper bound of each bucket in seconds, and its count. The last one has no bound.
    buckets: Vec<(Option<f64>, u64)>,
}

impl From<Vec<(Option<f64>, u64)>> for Histogram {
    fn from(buckets: Vec<(Option<f64>, u64)>) -> Self {
        Self { buckets }
    }
}

impl Histogram {
    /// Adds a bucket from one line of Prometheus text. Ignores a line that cannot be parsed.
    fn push_parsed_bucket(&mut self, labels: &str, count: &str) {
        let bound = label_value(labels, "le");
        let bound = bound.and_then(|bound| match bound.as_str() {
            "+Inf" => Some(None),
            bound => bound.parse().ok().map(Some),
        });
        if let (Some(bound), Ok(count)) = (bound, count.parse()) {
            self.buckets.push((bound, count));
        }
    }

    /// Returns the total number of observations.
    pub(super) fn count(&self) -> u64 {
        self.buckets.last().map_or(0, |(_, count)| *count)
    }

    /// Returns the observations that were added after `before`. If the node has restarted since
    /// then, returns all observations.
    pub(super) fn since(&self, before: &Self) -> Self {
        if before.count() > self.count() || before.buckets.len() != self.buckets.len() {
            return self.clone();
        }
        let pairs = self.buckets.iter().zip(&before.buckets);
        let buckets = pairs
            .map(|((bound, now), (_, before))| (*bound, now.saturating_sub(*before)))
            .collect();
        Self { buckets }
    }

    /// Adds the counts of another node's histogram. Ignores them if that node's version uses
    /// different buckets.
    pub(super) fn add(&mut self, other: &Self) {
        if self.buckets.is_empty() {
            self.clone_from(other);
            return;
        }
        let is_alike = self.buckets.len() == other.buckets.len()
            && self.buckets.iter().zip(&other.buckets).all(|(a, b)| a.0 == b.0);
        if is_alike {
            for ((_, count), (_, more)) in self.buckets.iter_mut().zip(&other.buckets) {
                *count += more;
            }
        }
    }

    /// Returns a quantile in milliseconds, such as the median for a `share` of 0.5. Like
    /// Prometheus, it assumes that values are spread evenly within a bucket. `None` if the
    /// histogram is empty.
    pub(super) fn quantile_ms(&self, share: f64) -> Option<f64> {
        if self.count() == 0 {
            return None;
        }
        let rank = share * count_as_f64(self.count());
        let mut low = 0.0;
        let mut below = 0.0;
        for (bound, count) in &self.buckets {
            let count = count_as_f64(*count);
            if count >= rank && count > below {
                let high = bound.unwrap_or(low);
                let seconds = low + (high - low) * (rank - below) / (count - below);
                return Some((seconds * 100_000.0).round() / 100.0);
            }
            low = bound.unwrap_or(low);
            below = count;
        }
        None
    }

    /// Returns the median and the 99th percentile, or `None` if the histogram is empty.
    pub(super) fn latency(&self) -> Option<Latency> {
        Some(Latency { p50: self.quantile_ms(0.5)?, p99: self.quantile_ms(0.99)? })
    }
}

/// Converts a count to `f64`, saturating at `u32::MAX`.
pub(super) fn count_as_f64(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"# HELP paxosd_build This node and its version.
# TYPE paxosd_build info
paxosd_build_info{version="0.1.0",role="client",name="client1",id="9"} 1
paxosd_config_info{digest="00ff"} 1
paxosd_config_pending_restart 2
paxosd_config_refused 1
paxosd_commit_duration_seconds_sum 1.5
paxosd_commit_duration_seconds_count 10
paxosd_commit_duration_seconds_bucket{le="0.001"} 0
paxosd_commit_duration_seconds_bucket{le="0.002"} 5
paxosd_commit_duration_seconds_bucket{le="0.004"} 9
paxosd_commit_duration_seconds_bucket{le="+Inf"} 10
# EOF
"#;

    #[test]
    fn what_a_survey_needs_is_found_in_the_text() {
        let found = Measured::read(TEXT);
        assert_eq!(found.version.as_deref(), Some("0.1.0"));
        assert_eq!(found.config.as_deref(), Some("00ff"));
        assert_eq!((found.config_waits, found.config_refused), (2, true));
        assert_eq!((found.writes.count(), found.reads.count()), (10, 0));
        assert_eq!(Measured::read("<html>"), Measured::default());
    }

    #[test]
    fn quantiles_are_spread_within_their_bucket() {
        let writes = Measured::read(TEXT).writes;
        // The fifth of ten is the last of the second bucket.
        assert_eq!(writes.quantile_ms(0.5), Some(2.0));
        assert_eq!(writes.quantile_ms(0.7), Some(3.0));
        // Of the last bucket only its lower bound is known.
        assert_eq!(writes.quantile_ms(0.99), Some(4.0));
        assert_eq!(Histogram::default().latency(), None);
    }

    #[test]
    fn a_node_that_restarted_is_counted_from_its_start() {
        let before = Measured::read(TEXT).writes;
        let mut now = before.clone();
        now.buckets.iter_mut().skip(1).for_each(|(_, count)| *count += 4);
        assert_eq!(now.since(&before).count(), 4);
        assert_eq!(now.since(&before).quantile_ms(1.0), Some(2.0));
        assert_eq!(before.since(&now), before);
        let mut both = now.since(&before);
        both.add(&before);
        assert_eq!(both.count(), 14);
        both.add(&Histogram { buckets: vec![(Some(1.0), 7)] });
        assert_eq!(both.count(), 14);
    }
}
