//! Reads a stream of changes of keys, and ends it when its node hangs or is cut off.

use std::time::Duration;

use http_body_util::BodyExt as _;
use tokio::time::{sleep, timeout};

use super::{SILENCE_MAX, probe};
use crate::cli::endpoint::Endpoint;
use crate::http::{Body, HttpClient, sse};

/// After how many milliseconds without an event a node is asked to say how far the stream is. It
/// does so when its learner confirms that, which is about once a second.
pub(super) const PROGRESS_MS: u64 = 500;

/// How long a node that promises this may be silent.
const FREQUENT_SILENCE_MAX: Duration = Duration::from_millis(2500);

/// An older node is silent for [`sse::HEARTBEAT`]. It gets a probe after each such pause instead.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// How long it may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A stream of events from one node.
#[derive(Debug)]
pub(in crate::cli) struct Events {
    body: Body,
    reader: sse::Reader,
    /// Whether the node promises an event about every second.
    is_frequent: bool,
    /// Whether anything has arrived. The first event may take longer: it may be the very large one
    /// that the node before was silent about.
    has_begun: bool,
    client: HttpClient,
    endpoint: Endpoint,
}

impl Events {
    pub(super) fn new(
        body: Body,
        is_frequent: bool,
        client: &HttpClient,
        endpoint: Endpoint,
    ) -> Self {
        let (reader, client) = (sse::Reader::default(), client.clone());
        Self { body, reader, is_frequent, has_begun: false, client, endpoint }
    }

    /// The data of the next events, maybe of none. `None` if the stream should continue at another
    /// node.
    pub(in crate::cli) async fn next(&mut self) -> Option<Vec<String>> {
        let has_failed = async {
            if self.is_frequent && self.has_begun {
                sleep(FREQUENT_SILENCE_MAX).await;
            } else {
                let failed = until_probe_fails(&self.client, &self.endpoint);
                timeout(SILENCE_MAX, failed).await.unwrap_or(());
            }
        };
        let frame = tokio::select! {
            biased;
            frame = self.body.frame() => frame?.ok()?,
            () = has_failed => return None,
        };
        self.has_begun = true;
        Some(self.reader.read_any(&frame.into_data().unwrap_or_default()))
    }
}

async fn until_probe_fails(client: &HttpClient, endpoint: &Endpoint) {
    loop {
        sleep(PROBE_PAUSE).await;
        let answer = timeout(PROBE_TIMEOUT, probe(client, endpoint, PROBE_TIMEOUT)).await;
        if !matches!(answer, Ok(Ok(Ok(())))) {
            return;
        }
    }
}
