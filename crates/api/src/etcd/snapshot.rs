//! `etcdctl snapshot save`: a learner makes the file, and this node passes it on.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::header::CONTENT_LENGTH;
use paxosd_etcd::Error;
use paxosd_etcd::messages::SnapshotResponse;
use tokio::time::timeout;
use tracing::warn;

use super::format::Answers;
use super::lease::stopped;
use super::{Etcd, storage_version};

/// How long the learner may say nothing.
const SILENCE: Duration = Duration::from_secs(30);

impl Etcd {
    /// Sends the keys as a file that etcd can restore.
    pub(super) async fn save(self, mut answers: Answers) {
        let closing = self.service.shared.closing.clone();
        let sent = closing.run_until_cancelled(self.pass_on(&mut answers)).await;
        answers.end(self.audited(sent.unwrap_or_else(|| Err(stopped())))).await;
    }

    async fn pass_on(&self, answers: &mut Answers) -> Result<(), Error> {
        let cut = || Error::unavailable("the learner that made the snapshot broke off");
        let (shared, kv) = (&self.service.shared, &self.service.kv);
        let lacks_quorum = kv.revision(true, self.timeout()).await.is_err() && shared.is_cut_off();
        let mut response = kv.saved_keys_for(&self.caller, !lacks_quorum).await?;
        if lacks_quorum {
            warn!("a snapshot is taken without a quorum; it may be old, and lack confirmed writes");
        }
        let version = storage_version(&shared.config());
        let length = response.headers().get(CONTENT_LENGTH).and_then(|it| it.to_str().ok());
        let mut remaining_bytes: u64 = length.and_then(|it| it.parse().ok()).ok_or_else(cut)?;
        while remaining_bytes > 0 {
            let frame = timeout(SILENCE, response.body_mut().frame()).await;
            let frame = frame.ok().flatten().and_then(Result::ok).ok_or_else(cut)?;
            let Ok(blob) = frame.into_data() else { continue };
            remaining_bytes -= u64::try_from(blob.len()).unwrap_or(u64::MAX).min(remaining_bytes);
            let part =
                SnapshotResponse { remaining_bytes, blob, version: version.clone(), header: None };
            answers.send(&part).await;
        }
        Ok(())
    }
}
