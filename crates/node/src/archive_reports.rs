//! Spreads the newest report of any archiver among the learners. So the cluster still misses a dead
//! archiver when the learner that has heard it last is gone.

use std::sync::Arc;

use paxosd_core::types::Role;
use tokio::task::spawn_blocking;

use super::Shared;
use super::clock::next_second;
use super::gossip::{Call, GossipHandle};

/// The key in gossip. Its value names the cluster, because a restored one has no archive yet.
const KEY: &str = "archive";

pub(super) fn start(shared: &Arc<Shared>, gossip: &GossipHandle) {
    if shared.me.role == Role::Learner {
        let spreading = Box::pin(spread(shared.clone(), gossip.clone()));
        let stopping = shared.stop.clone().run_until_cancelled_owned(spreading);
        shared.tracker.spawn(async { stopping.await.flatten().unwrap_or(()) });
    }
}

async fn spread(shared: Arc<Shared>, gossip: GossipHandle) -> Option<()> {
    let (reports, mut told) = (shared.metrics.archive(), [0; 3]);
    loop {
        next_second().await;
        let Some(cluster) = shared.cluster.founded() else { continue };
        for node in gossip.ask(Call::View).await?.nodes {
            let heard = node.metadata.get(KEY).and_then(|it| serde_json::from_str(it).ok());
            if let Some((_, summary)) = heard.filter(|it: &(u64, _)| it.0 == cluster.0) {
                reports.on_summary(summary, shared.clock.unix_ms());
            }
        }
        if reports.summary() != told {
            told = reports.summary();
            let text = serde_json::to_string(&(cluster.0, told)).ok()?;
            gossip.0.send(Call::Publish(vec![(KEY, text)])).await.ok()?;
            let reports = reports.clone();
            spawn_blocking(move || reports.save());
        }
    }
}
