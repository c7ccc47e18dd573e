//! The learner's side of a long range read: a task scans a copy of the store, and encodes the
//! entries in parts.

use std::time::Duration;

use bytes::Bytes;
use hyper::Response;
use hyper::header::HeaderName;
use paxosd_core::kv::{
    Content, CopyAge, Extent, LookupContent, LookupResult, Range, RangeResult, Refusal, Scan, Store,
};
use paxosd_core::types::Pass;
use paxosd_etcd::ranges::{part, part_bytes};
use paxosd_http::Body;
use paxosd_http::body::BodySender;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use super::messages::{length_prefix, send_message};
use super::{CallError, LocalLearner};

/// The target size of one part of a range response. A part ends with the entry that brings its keys
/// and values to this many bytes.
///
/// A client node resumes a range at another learner by counting parts, so all learners must split a
/// range identically: see [`Scan::next_part`].
const PART_TARGET_BYTES: usize = 32 << 10;

/// How often a scan checks how much outdated data its copy-on-write copy of the store keeps in
/// memory.
const PINNED_MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The response header in which a learner reports the total size of a range result, summed over all
/// its parts.
pub(super) const PARTS_BYTES_HEADER: HeaderName = HeaderName::from_static("paxos-parts-bytes");

/// Receives the encoded parts of a scan, each as a list of chunks.
pub(super) type PartReceiver = mpsc::Receiver<Vec<Bytes>>;

impl LocalLearner {
    /// Serves a client node's range read, omitting the first `skipped` parts. The first message of
    /// the body contains the totals or a refusal, and each further message one part.
    ///
    /// The range may come with a pass: the proof that the caller's permissions were checked. The
    /// store refuses the read if they were revoked since.
    ///
    /// # Errors
    /// When the learner does not serve it within `timeout`.
    pub async fn serve_range(
        &self,
        range: (Option<Pass>, Range),
        skipped: u64,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<Response<Body>, CallError> {
        let store = self.store(is_linearizable, timeout).await?;
        let revision = store.revision();
        let compacted = store.compacted();
        let (mut to, gone, body) = Body::channel(2);
        let mut response = Response::new(body);
        let (pass, range) = range;
        let (content, parts) = match self.start_scan(store, pass, range, skipped, timeout).await {
            Ok((Extent { has_more, count, bytes, .. }, parts)) => {
                response.headers_mut().insert(PARTS_BYTES_HEADER, bytes.into());
                (
                    LookupContent::Range(RangeResult { entries: Vec::new(), has_more, count }),
                    Some(parts),
                )
            }
            Err(CallError::Refused(refusal)) => (LookupContent::Refused(refusal), None),
            Err(error) => return Err(error),
        };
        let first = LookupResult { revision, compacted, content }.to_bytes();
        // The task may simply stop on failure: the client node counts the bytes, so it notices a
        // truncated body.
        let send = async move {
            send_message(&mut to, first, None).await?;
            send_parts(parts?, &mut to).await
        };
        self.shared.tracker.spawn(async move { gone.run_until_cancelled(send).await });
        Ok(response)
    }

    /// Counts the entries and bytes of `range`, and starts the task that encodes its parts after
    /// the first `skipped`.
    pub(super) async fn start_scan(
        &self,
        store: Store,
        pass: Option<Pass>,
        range: Range,
        skipped: u64,
        timeout: Duration,
    ) -> Result<(Extent, PartReceiver), CallError> {
        if !store.admits(pass) {
            return Err(CallError::Refused(Refusal::NotAdmitted));
        }
        let counts = || self.handle.page_counts.lock();
        let known = counts().get(&store, &range);
        let with_values = range.content == Content::Whole;
        let is_quick = skipped == 0 && Scan::begins_quickly(&range, known);
        let begin = move || {
            let mut begun =
                Scan::begin(store, range, known, |entry| part_bytes(entry, with_values))?;
            let parts = std::iter::from_fn(|| begun.0.next_part(PART_TARGET_BYTES));
            parts
                .filter(|entries| !entries.is_empty())
                .take(usize::try_from(skipped).unwrap_or(usize::MAX))
                .for_each(drop);
            Ok(begun)
        };
        let first_pass =
            if is_quick { begin() } else { self.read_blocking(timeout, begin).await? };
        let (scan, extent, next) = first_pass.map_err(CallError::Refused)?;
        if let Some(next) = next {
            counts().insert(next);
        }
        let (to, parts) = mpsc::channel(1);
        let learner = self.clone();
        let age = scan.age();
        self.shared.tracker.spawn(async move {
            tokio::select! {
                biased;
                () = learner.shared.stop.cancelled() => {}
                () = learner.until_scan_must_abort(age) => {}
                () = encode_parts(scan, &to) => {}
            }
        });
        Ok((extent, parts))
    }

    /// Waits until a scan must be aborted: either later writes have made its copy of the store pin
    /// too much memory, or the learner has a fault.
    async fn until_scan_must_abort(&self, copy: CopyAge) {
        loop {
            sleep(PINNED_MEMORY_CHECK_INTERVAL).await;
            match self.store(false, PINNED_MEMORY_CHECK_INTERVAL).await {
                Ok(now) if copy.keeps_too_much(&now) => {
                    return warn!(
                        "a long read was aborted: its caller reads too slowly for the write load"
                    );
                }
                Err(CallError::NotServing(_)) => return,
                Ok(_) | Err(_) => {}
            }
        }
    }
}

/// Encodes the next part whenever the reader has taken the previous one.
async fn encode_parts(mut scan: Scan, to: &mpsc::Sender<Vec<Bytes>>) {
    while let Ok(next) = to.reserve().await
        && let Some(entries) = scan.next_part(PART_TARGET_BYTES)
    {
        if entries.is_empty() {
            tokio::task::yield_now().await;
        } else {
            next.send(part(&entries, scan.has_values()));
        }
    }
}

/// Sends each part as a message. Returns `None` if the client node has disconnected.
async fn send_parts(mut parts: PartReceiver, to: &mut BodySender) -> Option<()> {
    while let Some(chunks) = parts.recv().await {
        let length = length_prefix(chunks.iter().map(Bytes::len).sum());
        for chunk in std::iter::once(Bytes::copy_from_slice(&length)).chain(chunks) {
            to.send_data(chunk).await.ok()?;
        }
    }
    Some(())
}
