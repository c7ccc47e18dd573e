//! Serves etcd's `Snapshot`, for `etcdctl snapshot save`. A learner generates the file, and this
//! node forwards it.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::header::CONTENT_LENGTH;
use paxosd_etcd::Error;
use paxosd_etcd::messages::SnapshotResponse;
use tokio::time::timeout;
use tracing::warn;

use super::format::ResponseStream;
use super::lease::server_stopped_error;
use super::{EtcdCall, storage_version};

/// The snapshot fails if the learner sends no data for this long.
const LEARNER_SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

impl EtcdCall {
    /// Handles `Snapshot`: streams the keys as a file that etcd can restore.
    pub(super) async fn stream_snapshot(self, mut responses: ResponseStream) {
        let closing = self.service.shared.closing.clone();
        let sent = closing.run_until_cancelled(self.forward_snapshot(&mut responses)).await;
        responses
            .end(self.audit_if_denied(sent.unwrap_or_else(|| Err(server_stopped_error()))))
            .await;
    }

    /// Fetches the snapshot file from a learner, and sends it on in messages. If this node is cut
    /// off from the leader, it requests a stale snapshot, because recovery from a lost quorum needs
    /// one.
    async fn forward_snapshot(&self, responses: &mut ResponseStream) -> Result<(), Error> {
        let interrupted = || Error::unavailable("the learner stopped sending the snapshot");
        let shared = &self.service.shared;
        let kv = &self.service.kv;
        let lacks_quorum = kv.revision(true, self.timeout()).await.is_err() && shared.is_cut_off();
        let mut response = kv.saved_keys(&self.caller, !lacks_quorum).await?;
        if lacks_quorum {
            warn!("a snapshot is taken without a quorum; it may be old, and lack confirmed writes");
        }
        let version = storage_version(&shared.config());
        let length = response.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok());
        let mut remaining_bytes: u64 =
            length.and_then(|text| text.parse().ok()).ok_or_else(interrupted)?;
        while remaining_bytes > 0 {
            let frame = timeout(LEARNER_SILENCE_TIMEOUT, response.body_mut().frame()).await;
            let frame = frame.ok().flatten().and_then(Result::ok).ok_or_else(interrupted)?;
            let Ok(blob) = frame.into_data() else { continue };
            remaining_bytes -= u64::try_from(blob.len()).unwrap_or(u64::MAX).min(remaining_bytes);
            let part =
                SnapshotResponse { remaining_bytes, blob, version: version.clone(), header: None };
            responses.send(&part).await;
        }
        Ok(())
    }
}
