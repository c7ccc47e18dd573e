//! Fetches full backups (bases) and increments from the learners, for the archiver. All calls
//! block.

use std::io::{self, ErrorKind, Read};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, Bytes};
use paxosd_client::Error;
use paxosd_client::internal::{Call, RawResponse};
use paxosd_config::Env;
use paxosd_core::backup::archive::{Learners, Tip};
use paxosd_core::types::Role;
use tokio::runtime::Handle;

use crate::args::archive::RunArgs;
use crate::connect::client::client_for_endpoints;
use crate::connect::nodes::Nodes;
use crate::output::exit::Failure;
use crate::output::{print_to_stderr, printable};

/// How long a learner may take to begin its response, and the longest pause allowed while it sends
/// an increment.
const LEARNER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for each learner in the first attempt. It is short, so that a frozen learner does
/// not delay the archive.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest pause allowed while a learner sends a full backup. It is long because the learner
/// pauses between the parts of the backup while clients write.
const BASE_DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How often the members, the token and the certificates are read again.
const NODE_LIST_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The archiver's client for the learners of a cluster.
pub(super) struct LearnersClient<'a> {
    /// The options of `paxosd archive run`.
    args: &'a RunArgs,
    env: &'a Env,
    /// The runtime on which the blocking calls run their requests.
    runtime: Handle,
    /// The nodes of the cluster, with the HTTP client for them.
    nodes: Nodes,
    /// When `nodes` was last refreshed.
    nodes_refreshed_at: Instant,
    /// When the archiver began its current round of fetching increments.
    round_started_at: Instant,
    /// The index of the learner to try first, modulo the number of learners.
    preferred_learner_index: usize,
    /// The URL or path of the archive, which is reported to the learners.
    archive_url: String,
}

impl<'a> LearnersClient<'a> {
    /// Finds the nodes of the cluster that `args` name. `destination` is the URL or path of the
    /// archive.
    pub(super) fn find(
        args: &'a RunArgs,
        env: &'a Env,
        runtime: Handle,
        destination: String,
    ) -> Result<Self, Failure> {
        let nodes =
            runtime.block_on(Nodes::find(&args.cluster.urls, args.config.as_deref(), env))?;
        Ok(Self {
            args,
            env,
            runtime,
            nodes,
            nodes_refreshed_at: Instant::now(),
            round_started_at: Instant::now(),
            preferred_learner_index: 0,
            archive_url: destination,
        })
    }

    /// Requests a full backup. The error is `PermissionDenied` if the learners refuse the token.
    pub(super) fn request_base(&mut self) -> io::Result<ResponseReader> {
        self.request_from_any_learner(
            || "/backup/base".to_owned(),
            LEARNER_RESPONSE_TIMEOUT,
            BASE_DOWNLOAD_IDLE_TIMEOUT,
        )?
        .ok_or_else(|| io::Error::other("no learner sends a base"))
    }

    /// Makes later requests start with the next learner. Call this after a failed download, because
    /// the current learner may keep breaking off its responses.
    pub(super) const fn prefer_next_learner(&mut self) {
        self.preferred_learner_index += 1;
    }

    /// Records the time at which the archiver begins to fetch increments. Each request tells the
    /// cluster how far the archive lags behind. The archiver computes that lag once, at this time,
    /// so each request adds the time that has passed since.
    pub(super) fn record_round_start(&mut self) {
        self.round_started_at = Instant::now();
    }

    /// Refreshes the list of nodes, and logs a change of the learners.
    fn refresh_nodes(&mut self) {
        let urls = &self.args.cluster.urls;
        let config = self.args.config.as_deref();
        let found = self.runtime.block_on(self.nodes.rediscover(urls, config, self.env));
        let Some(found) = found else { return };
        let [old, new] = [&self.nodes, &found].map(|nodes| {
            let mut names: Vec<_> = nodes.with_role(Role::Learner).map(|it| &*it.name).collect();
            names.sort_unstable();
            names.join(", ")
        });
        if old != new {
            print_to_stderr(&format!("the learners are now {}", printable(&new)));
        }
        self.nodes = found;
    }

    /// Requests `path` from each learner in turn, until one begins a response within `timeout`.
    /// `silence` is the longest pause allowed in its body. Returns `None` if no learner will ever
    /// have the requested data.
    fn request_from_any_learner(
        &mut self,
        path: impl Fn() -> String,
        timeout: Duration,
        silence: Duration,
    ) -> io::Result<Option<ResponseReader>> {
        if self.nodes_refreshed_at.elapsed() > NODE_LIST_REFRESH_INTERVAL {
            self.refresh_nodes();
            self.nodes_refreshed_at = Instant::now();
        }
        let mut learners: Vec<_> = self.nodes.with_role(Role::Learner).collect();
        let first = self.preferred_learner_index.checked_rem(learners.len()).unwrap_or(0);
        learners.rotate_left(first);
        let client =
            client_for_endpoints(&self.nodes.client, learners.iter().map(|it| &it.api), timeout);
        let client = client.map_err(|_| io::Error::other("the cluster has no learner"))?;
        let mut turns = client.turns().hedge(None);
        let mut errors = Vec::new();
        while let Some((node, result)) =
            self.runtime.block_on(turns.next(&Call::get(path()).untimed()))
        {
            match result {
                Ok(body) if body.is_stream() => {
                    self.preferred_learner_index = first + node;
                    let learner = learners.remove(node).name.clone();
                    let runtime = self.runtime.clone();
                    return Ok(Some(ResponseReader {
                        learner_name: learner,
                        body,
                        unread: Bytes::new(),
                        idle_timeout: silence,
                        runtime,
                    }));
                }
                result => errors.extend(result.err()),
            }
        }
        most_useful_error(&errors).map_or(Ok(None), Err)
    }
}

/// Picks the most useful of the learners' `errors`. Returns `None` if the requested data is gone
/// for good. That is the case if one learner responded with 410, and all others with 410 or, as
/// older versions do, with 404.
fn most_useful_error(errors: &[Error]) -> Option<io::Error> {
    let status = |error: &Error| error.problem().and_then(|it| it.status).unwrap_or(0);
    let with_status =
        |statuses: &[u16]| errors.iter().find(|error| statuses.contains(&status(error)));
    if with_status(&[410]).is_some()
        && errors.iter().all(|error| matches!(status(error), 404 | 410))
    {
        return None;
    }
    if let Some(refusal) = with_status(&[401, 403]).cloned() {
        return Some(io::Error::new(
            ErrorKind::PermissionDenied,
            Failure::from(refusal).to_string(),
        ));
    }
    Some(io::Error::other(match with_status(&[503, 429]).or(errors.first()) {
        Some(old) if status(old) == 404 => "the learners run an older version; upgrade one".into(),
        Some(error) => error.to_string(),
        None => "the cluster has no learner".into(),
    }))
}

impl Learners for LearnersClient<'_> {
    type Response = ResponseReader;

    fn increment(&mut self, tip: Tip, age_ms: Option<u64>) -> io::Result<Option<ResponseReader>> {
        let round_at = self.round_started_at;
        let to = URL_SAFE_NO_PAD.encode(&self.archive_url);
        let interval_ms = self.args.interval_ms;
        let path = || {
            let age_ms = age_ms.map(|age| u128::from(age) + round_at.elapsed().as_millis());
            let report = age_ms.map_or_default(|age_ms| {
                format!("&age_ms={age_ms}&interval_ms={interval_ms}&to={to}")
            });
            format!("/backup/increment?after={tip}{report}")
        };
        self.request_from_any_learner(path, FIRST_ATTEMPT_TIMEOUT, LEARNER_RESPONSE_TIMEOUT)
            .or_else(|_| {
                self.request_from_any_learner(
                    path,
                    LEARNER_RESPONSE_TIMEOUT,
                    LEARNER_RESPONSE_TIMEOUT,
                )
            })
    }
}

/// The streamed body of a learner's response, as a blocking `Read`.
pub(super) struct ResponseReader {
    learner_name: String,
    /// The response from which the chunks of the body are read.
    body: RawResponse,
    /// The bytes of the last received chunk that `read` has not returned yet.
    unread: Bytes,
    /// The longest pause allowed between two chunks.
    idle_timeout: Duration,
    runtime: Handle,
}

impl Read for ResponseReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match self.runtime.block_on(self.body.chunk(self.idle_timeout)) {
                Ok(Some(bytes)) => self.unread = bytes,
                Ok(None) => break,
                Err(_) => {
                    return Err(io::Error::other(format!(
                        "the response of {} broke off",
                        self.learner_name
                    )));
                }
            }
        }
        (&mut self.unread).reader().read(buffer)
    }
}
