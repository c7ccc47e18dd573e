//! Spreads the newest progress report of the backup archiver among the learners, through gossip.
//!
//! The archiver reports to only one learner. Spreading the report lets the cluster notice a dead
//! archiver even if that learner is gone.

use std::sync::Arc;

use paxosd_core::types::Role;
use tokio::task::spawn_blocking;

use super::Shared;
use super::clock::sleep_until_next_second;
use super::gossip::{Call, GossipHandle};
use super::metrics::ArchiverInterval;

/// The gossip key for the archiver's progress report. The value includes the cluster's identity,
/// because a restored cluster has no archive yet and must ignore the reports of its predecessor.
const REPORT_GOSSIP_KEY: &str = "archive";

/// The gossip key for the interval of the archiver with the newest report. The value includes the
/// cluster's identity too.
const INTERVAL_GOSSIP_KEY: &str = "archive_interval";

/// On a learner, starts the task that exchanges the archivers' progress reports by gossip.
pub(super) fn start(shared: &Arc<Shared>, gossip: &GossipHandle) {
    if shared.me.role == Role::Learner {
        let spreading = Box::pin(spread_reports(shared.clone(), gossip.clone()));
        let stopping = shared.stop.clone().run_until_cancelled_owned(spreading);
        shared.tracker.spawn(async { stopping.await.flatten().unwrap_or(()) });
    }
}

/// Once a second, merges the archiver reports that other learners have gossiped. Publishes and
/// saves the merged summary when it changes. Returns only when the node stops.
async fn spread_reports(shared: Arc<Shared>, gossip: GossipHandle) -> Option<()> {
    let reports = shared.metrics.archive();
    let mut published = ([0; 3], ArchiverInterval::default());
    loop {
        sleep_until_next_second().await;
        let Some(cluster) = shared.cluster.founded() else { continue };
        for node in gossip.ask(Call::View).await?.nodes {
            let gossiped = node
                .metadata
                .get(REPORT_GOSSIP_KEY)
                .and_then(|entry| serde_json::from_str(entry).ok());
            if let Some((_, summary)) = gossiped.filter(|entry: &(u64, _)| entry.0 == cluster.0) {
                reports.on_summary(summary, shared.clock.unix_ms());
            }
            let gossiped = node
                .metadata
                .get(INTERVAL_GOSSIP_KEY)
                .and_then(|entry| serde_json::from_str(entry).ok());
            if let Some((_, interval)) = gossiped.filter(|entry: &(u64, _)| entry.0 == cluster.0) {
                reports.on_interval(interval, shared.clock.unix_ms());
            }
        }
        let current = (reports.summary(), reports.interval());
        if current != published {
            published = current;
            let (summary, interval) = current;
            let entries = vec![
                (REPORT_GOSSIP_KEY, serde_json::to_string(&(cluster.0, summary)).ok()?),
                (INTERVAL_GOSSIP_KEY, serde_json::to_string(&(cluster.0, interval)).ok()?),
            ];
            gossip.0.send(Call::Publish(entries)).await.ok()?;
            let reports = reports.clone();
            spawn_blocking(move || reports.save());
        }
    }
}
