//! What a learner tells client nodes for etcd's `Status`, and for the headers of its answers.

use std::time::Duration;

use hyper::StatusCode;
use paxosd_core::types::xxh3::xxh3_64;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::search::Unanswered;
use super::{KvClient, LocalLearner};
use crate::learner::Call;

/// How long the learners may take.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a learner says about its store.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct StoreSummary {
    /// The cluster's id in etcd's API.
    pub cluster_id: u64,
    /// The highest slot that the learner has heard of.
    pub seen_slot: u64,
    /// The last slot that it has delivered.
    pub delivered_slot: u64,
    /// How large the store may become.
    pub quota_bytes: u64,
}

impl LocalLearner {
    /// `None` until the learner has a store of keys.
    #[doc(hidden)]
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
    /// The summary of the nearest learner that has one soon.
    #[doc(hidden)]
    pub async fn summary(&self) -> Option<StoreSummary> {
        if let Some((_, learner)) = self.learners.local()
            && let Ok(Some(summary)) = timeout(TIMEOUT / 2, learner.summary()).await
        {
            return Some(summary);
        }
        match timeout(TIMEOUT, self.learners.get("/peer/store", TIMEOUT)).await.ok()? {
            Ok(reply) => serde_json::from_slice(&reply.body).ok(),
            // A learner without the route cannot read format version 8, so the store is older.
            Err(Unanswered { last: Some(reply), .. }) if reply.status == StatusCode::NOT_FOUND => {
                let cluster_id = xxh3_64(self.shared.config().cluster.name.as_bytes());
                Some(StoreSummary { cluster_id, ..StoreSummary::default() })
            }
            Err(_) => None,
        }
    }
}
