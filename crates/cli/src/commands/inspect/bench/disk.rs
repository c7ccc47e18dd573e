//! Checks whether the acceptors' disks really sync, by comparing their metrics before and after the
//! load.

use std::time::Duration;

use paxosd_config::{Config, Env};
use paxosd_core::types::Role;
use paxosd_http::HttpClient;
use serde::Serialize;

use crate::connect::config::endpoint_of;
use crate::endpoint::Endpoint;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The histogram of journal turns. A turn is one write of an acceptor's journal with its sync.
const TURN_METRIC: &str = "paxosd_fsync_duration_seconds";

/// If writing and syncing the journal takes fewer microseconds than this on average, the disk does
/// not really sync.
const TOO_FAST_US: f64 = 15.0;

/// The minimum number of journal syncs for a reliable average duration.
const TURNS_MIN: f64 = 50.0;

/// The total duration and the number of one acceptor's journal syncs since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Turns {
    seconds: f64,
    count: f64,
}

/// The journal metrics of the acceptors before a load.
#[derive(Debug)]
pub(super) struct Disks {
    acceptors: Vec<Endpoint>,
    before: Vec<Option<Turns>>,
}

/// The journal syncs of one acceptor during a load test.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct Synced {
    /// The number of times that the acceptor wrote and synced its journal.
    pub(super) turns: f64,
    /// The average duration of one write with its sync, in microseconds.
    pub(super) mean_us: f64,
}

impl Disks {
    /// Fetches the metrics of the acceptors in `config`. Call this before the load.
    pub(super) async fn before(client: &HttpClient, config: &Config, env: &Env) -> Self {
        let acceptors: Vec<Endpoint> = config
            .with_role(Role::Acceptor)
            .map(|node| endpoint_of(node, config.state_entrance(node), env))
            .collect();
        let before = fetch_turns(client, &acceptors).await;
        Self { acceptors, before }
    }

    /// Returns the syncs of each acceptor's journal since the first sample. An acceptor that did
    /// not respond, or that has restarted, is left out.
    pub(super) async fn since(self, client: &HttpClient) -> Vec<Synced> {
        let after = fetch_turns(client, &self.acceptors).await;
        let pairs = self.before.into_iter().zip(after);
        pairs.filter_map(|(before, after)| between(before?, after?)).collect()
    }
}

/// Whether the disk is too fast to have really synced.
pub(super) fn is_too_fast(synced: &Synced) -> bool {
    synced.turns >= TURNS_MIN && synced.mean_us < TOO_FAST_US
}

/// Returns the difference of two samples, or `None` if the count has not risen, as after a restart.
fn between(before: Turns, after: Turns) -> Option<Synced> {
    let turns = after.count - before.count;
    let seconds = after.seconds - before.seconds;
    (turns >= 1.0).then(|| Synced { turns, mean_us: seconds * 1e6 / turns })
}

async fn fetch_turns(client: &HttpClient, acceptors: &[Endpoint]) -> Vec<Option<Turns>> {
    let mut all = Vec::with_capacity(acceptors.len());
    for acceptor in acceptors {
        let reply = client.get(&acceptor.address, &acceptor.path("/metrics"), TIMEOUT).await.ok();
        all.push(reply.and_then(|reply| turns_of(&String::from_utf8_lossy(&reply.body))));
    }
    all
}

fn turns_of(metrics: &str) -> Option<Turns> {
    let number = |name: String| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(&name));
        line.and_then(|rest| rest.trim().parse().ok())
    };
    let seconds = number(format!("{TURN_METRIC}_sum "))?;
    let count = number(format!("{TURN_METRIC}_count "))?;
    Some(Turns { seconds, count })
}

#[cfg(test)]
mod tests {
    use paxosd_node::metrics::Metrics;

    use super::*;

    #[test]
    fn the_turns_are_found_among_a_nodes_metrics() {
        let text = include_str!("../../../../../../config/cluster.yaml").to_owned();
        let config = Config::parse("cluster.yaml".to_owned(), text, &Env::new()).unwrap();
        let acceptor = config.with_role(Role::Acceptor).next().unwrap();
        let metrics = Metrics::new(acceptor);
        metrics.journal_turn(Duration::from_micros(300), 1);
        metrics.journal_turn(Duration::from_micros(100), 1);
        let turns = turns_of(&metrics.text()).unwrap();
        assert!((turns.seconds - 0.0004).abs() < 1e-9, "{turns:?}");
        assert!((turns.count - 2.0).abs() < 1e-9, "{turns:?}");
        assert_eq!(turns_of("paxosd_fsync_duration_seconds_sum"), None);
    }

    #[test]
    fn a_disk_that_is_too_fast_to_sync_is_detected() {
        let before = Turns { seconds: 1.0, count: 100.0 };
        let real = between(before, Turns { seconds: 1.25, count: 1_100.0 }).unwrap();
        assert!((real.mean_us - 250.0).abs() < 1e-6 && !is_too_fast(&real));
        let none = between(before, Turns { seconds: 1.005, count: 1_100.0 }).unwrap();
        assert!(is_too_fast(&none));
        assert_eq!(between(before, Turns::default()), None, "it was started again");
    }
}
