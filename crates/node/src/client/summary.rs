//! The facts that a client node fetches from a learner for etcd's `Status` call and for response
//! headers.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_core::types::xxh3::xxh3_64;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::search::SearchFailure;
use super::{KvClient, LocalLearner};
use crate::learner::Call;

/// How long a client node waits for a summary.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(1);

/// A learner's summary of its store.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct StoreSummary {
    /// The cluster's id in etcd's API.
    pub cluster_id: u64,
    /// The highest slot that the learner has heard of.
    pub seen_slot: u64,
    /// The last slot that the learner has delivered.
    pub delivered_slot: u64,
    /// How large the store may become.
    pub quota_bytes: u64,
}

impl LocalLearner {
    /// Returns this learner's summary, or `None` until it has a key-value store.
    pub async fn summary(&self) -> Option<StoreSummary> {
        let status = self.handle.ask(Call::Status).await?;
        Some(StoreSummary {
            cluster_id: status.cluster_id?,
            seen_slot: status.highest_seen.get(),
            delivered_slot: status.delivered_slot.get(),
            quota_bytes: status.keys_usage?.total_bytes_max,
        })
    }
}

impl KvClient {
    /// Returns the summary of the nearest learner that responds in time.
    pub async fn summary(&self) -> Option<StoreSummary> {
        if let Some((_, learner)) = self.learners.local()
            && let Ok(Some(summary)) = timeout(SUMMARY_TIMEOUT / 2, learner.summary()).await
        {
            return Some(summary);
        }
        match timeout(
            SUMMARY_TIMEOUT,
            self.learners.get_from_any_learner("/peer/store", SUMMARY_TIMEOUT),
        )
        .await
        .ok()?
        {
            Ok(reply) => serde_json::from_slice(&reply.body).ok(),
            // A 404 means that the learner's release predates format version 8. So the cluster
            // still uses an older format, in which the cluster id is the hash of the cluster's
            // name.
            Err(SearchFailure { last_refusal: Some(reply), .. })
                if reply.status == StatusCode::NOT_FOUND =>
            {
                let cluster_id = xxh3_64(self.shared.config().cluster.name.as_bytes());
                Some(StoreSummary { cluster_id, ..StoreSummary::default() })
            }
            Err(_) => None,
        }
    }
}
