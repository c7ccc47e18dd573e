//! Checks whether the acceptors' disks really sync, by comparing their metrics before and after the
//! load.

use std::time::Duration;

use paxosd_config::{Config, Env};
use paxosd_core::types::Role;
use paxosd_http::HttpClient;
use serde::Serialize;

use crate::connect::config::endpoint_of;
use crate::endpoint::Endpoint;

const METRICS_TIMEOUT: Duration = Duration::from_secs(1);

/// The name of the histogram that measures how long an acceptor takes to write and sync its
/// journal.
const SYNC_DURATION_METRIC: &str = "paxosd_fsync_duration_seconds";

/// If writing and syncing the journal takes fewer microseconds than this on average, the disk does
/// not really sync.
const REAL_SYNC_DURATION_MIN_US: f64 = 15.0;

/// The minimum number of journal syncs for a reliable average duration.
const SYNCS_MIN_FOR_AVERAGE: f64 = 50.0;

/// The total duration and the number of one acceptor's journal syncs since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct SyncTotals {
    /// The total time that the syncs took.
    seconds: f64,
    /// The number of syncs.
    count: f64,
}

/// The journal metrics of the acceptors before a load.
#[derive(Debug)]
pub(super) struct SyncBaseline {
    /// The addresses from which the acceptors' metrics are fetched.
    acceptors: Vec<Endpoint>,
    /// The metrics of each entry of `acceptors`, or `None` if they could not be fetched.
    totals_before_load: Vec<Option<SyncTotals>>,
}

/// The journal syncs of one acceptor during a load test.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct SyncStats {
    /// The number of times that the acceptor wrote and synced its journal.
    pub(super) turns: f64,
    /// The average duration of one write with its sync, in microseconds.
    pub(super) mean_us: f64,
}

impl SyncBaseline {
    /// Fetches the metrics of the acceptors in `config`. Call this before the load.
    pub(super) async fn fetch_before_load(client: &HttpClient, config: &Config, env: &Env) -> Self {
        let acceptors: Vec<Endpoint> = config
            .with_role(Role::Acceptor)
            .map(|node| endpoint_of(node, config.state_entrance(node), env))
            .collect();
        let before = fetch_sync_totals(client, &acceptors).await;
        Self { acceptors, totals_before_load: before }
    }

    /// Returns the syncs of each acceptor's journal since the first sample. An acceptor that did
    /// not respond, or that has restarted, is left out.
    pub(super) async fn fetch_syncs_since_baseline(self, client: &HttpClient) -> Vec<SyncStats> {
        let after = fetch_sync_totals(client, &self.acceptors).await;
        let pairs = self.totals_before_load.into_iter().zip(after);
        pairs.filter_map(|(before, after)| syncs_between(before?, after?)).collect()
    }
}

/// Whether the disk is too fast to have really synced.
pub(super) fn is_too_fast_for_real_sync(synced: &SyncStats) -> bool {
    synced.turns >= SYNCS_MIN_FOR_AVERAGE && synced.mean_us < REAL_SYNC_DURATION_MIN_US
}

/// Returns the difference of two samples, or `None` if the count has not risen, as after a restart.
fn syncs_between(before: SyncTotals, after: SyncTotals) -> Option<SyncStats> {
    let turns = after.count - before.count;
    let seconds = after.seconds - before.seconds;
    (turns >= 1.0).then(|| SyncStats { turns, mean_us: seconds * 1e6 / turns })
}

async fn fetch_sync_totals(client: &HttpClient, acceptors: &[Endpoint]) -> Vec<Option<SyncTotals>> {
    let mut all = Vec::with_capacity(acceptors.len());
    for acceptor in acceptors {
        let reply = client
            .get(&acceptor.address, &acceptor.prefixed_path("/metrics"), METRICS_TIMEOUT)
            .await
            .ok();
        all.push(reply.and_then(|reply| parse_sync_totals(&String::from_utf8_lossy(&reply.body))));
    }
    all
}

fn parse_sync_totals(metrics: &str) -> Option<SyncTotals> {
    let number = |name: String| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(&name));
        line.and_then(|rest| rest.trim().parse().ok())
    };
    let seconds = number(format!("{SYNC_DURATION_METRIC}_sum "))?;
    let count = number(format!("{SYNC_DURATION_METRIC}_count "))?;
    Some(SyncTotals { seconds, count })
}

#[cfg(test)]
mod tests {
    use paxosd_node::metrics::{Metrics, TextFormat};

    use super::*;

    #[test]
    fn the_turns_are_found_among_a_nodes_metrics() {
        let text = include_str!("../../../../../../config/cluster.yaml").to_owned();
        let config = Config::parse("cluster.yaml".to_owned(), text, &Env::new()).unwrap();
        let acceptor = config.with_role(Role::Acceptor).next().unwrap();
        let metrics = Metrics::new(acceptor);
        metrics.journal_turn(Duration::from_micros(300), 1);
        metrics.journal_turn(Duration::from_micros(100), 1);
        let turns = parse_sync_totals(&metrics.text(TextFormat::OpenMetrics, None)).unwrap();
        assert!((turns.seconds - 0.0004).abs() < 1e-9, "{turns:?}");
        assert!((turns.count - 2.0).abs() < 1e-9, "{turns:?}");
        assert_eq!(parse_sync_totals("paxosd_fsync_duration_seconds_sum"), None);
    }

    #[test]
    fn a_disk_that_is_too_fast_to_sync_is_detected() {
        let before = SyncTotals { seconds: 1.0, count: 100.0 };
        let real = syncs_between(before, SyncTotals { seconds: 1.25, count: 1_100.0 }).unwrap();
        assert!((real.mean_us - 250.0).abs() < 1e-6 && !is_too_fast_for_real_sync(&real));
        let none = syncs_between(before, SyncTotals { seconds: 1.005, count: 1_100.0 }).unwrap();
        assert!(is_too_fast_for_real_sync(&none));
        assert_eq!(syncs_between(before, SyncTotals::default()), None, "it was started again");
    }
}
