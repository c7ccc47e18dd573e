//! Fetches bases and increments from the learners. All calls block.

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
use crate::connect::client::client_of;
use crate::connect::nodes::Nodes;
use crate::output::exit::Failure;
use crate::output::{print_to_stderr, printable};

/// How long a learner may take to begin its response, and the longest pause within an increment.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for each learner in the first attempt. It is short, so that a frozen learner does
/// not delay the archive.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest pause within a base. It is long because a learner pauses between the parts of a base
/// while clients write.
const BASE_SILENCE_MAX: Duration = Duration::from_secs(120);

/// How often the members, the token and the certificates are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The archiver's client for the learners of a cluster.
pub(super) struct Cluster<'a> {
    args: &'a RunArgs,
    env: &'a Env,
    runtime: Handle,
    nodes: Nodes,
    /// When `nodes` was last refreshed.
    found_at: Instant,
    /// When the current round began.
    round_at: Instant,
    /// The index of the learner to try first, modulo the number of learners.
    first: usize,
    /// The URL or path of the archive, which is reported to the learners.
    destination: String,
}

impl<'a> Cluster<'a> {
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
            found_at: Instant::now(),
            round_at: Instant::now(),
            first: 0,
            destination,
        })
    }

    /// Requests a base. The error is `PermissionDenied` if the learners refuse the token.
    pub(super) fn base(&mut self) -> io::Result<Response> {
        self.ask(|| "/backup/base".to_owned(), TIMEOUT, BASE_SILENCE_MAX)?
            .ok_or_else(|| io::Error::other("no learner sends a base"))
    }

    /// Tries the next learner first from now on. The current learner may be one that breaks off
    /// every response.
    pub(super) const fn try_another(&mut self) {
        self.first += 1;
    }

    /// Records the start of a round. The archiver computes the age of its chain as of this moment,
    /// so requests add the time since then to the age that they report.
    pub(super) fn begin_round(&mut self) {
        self.round_at = Instant::now();
    }

    /// Refreshes the list of nodes, and logs a change of the learners.
    fn refresh_nodes(&mut self) {
        let urls = &self.args.cluster.urls;
        let config = self.args.config.as_deref();
        let found = self.runtime.block_on(self.nodes.find_again(urls, config, self.env));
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
    fn ask(
        &mut self,
        path: impl Fn() -> String,
        timeout: Duration,
        silence: Duration,
    ) -> io::Result<Option<Response>> {
        if self.found_at.elapsed() > REFRESH_INTERVAL {
            self.refresh_nodes();
            self.found_at = Instant::now();
        }
        let mut learners: Vec<_> = self.nodes.with_role(Role::Learner).collect();
        let first = self.first.checked_rem(learners.len()).unwrap_or(0);
        learners.rotate_left(first);
        let client = client_of(&self.nodes.client, learners.iter().map(|it| &it.api), timeout);
        let client = client.map_err(|_| io::Error::other("the cluster has no learner"))?;
        let mut turns = client.turns().hedge(None);
        let mut errors = Vec::new();
        while let Some((node, result)) =
            self.runtime.block_on(turns.next(&Call::get(path()).untimed()))
        {
            match result {
                Ok(body) if body.is_stream() => {
                    self.first = first + node;
                    let learner = learners.remove(node).name.clone();
                    let runtime = self.runtime.clone();
                    return Ok(Some(Response {
                        learner,
                        body,
                        unread: Bytes::new(),
                        silence,
                        runtime,
                    }));
                }
                result => errors.extend(result.err()),
            }
        }
        most_useful_error(&errors).map_or(Ok(None), Err)
    }
}

/// Picks the most useful of the learners' `errors`. Returns `None` if the data is gone for good:
/// all learners respond with 410, apart from older versions that respond with 404.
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

impl Learners for Cluster<'_> {
    type Response = Response;

    fn increment(&mut self, tip: Tip, age_ms: Option<u64>) -> io::Result<Option<Response>> {
        let round_at = self.round_at;
        let to = URL_SAFE_NO_PAD.encode(&self.destination);
        let path = || {
            let age_ms = age_ms.map(|age| u128::from(age) + round_at.elapsed().as_millis());
            let report =
                age_ms.map(|age_ms| format!("&age_ms={age_ms}&to={to}")).unwrap_or_default();
            format!("/backup/increment?after={tip}{report}")
        };
        self.ask(path, FIRST_TIMEOUT, TIMEOUT).or_else(|_| self.ask(path, TIMEOUT, TIMEOUT))
    }
}

/// The streamed body of a learner's response, as a blocking `Read`.
pub(super) struct Response {
    learner: String,
    body: RawResponse,
    unread: Bytes,
    silence: Duration,
    runtime: Handle,
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match self.runtime.block_on(self.body.chunk(self.silence)) {
                Ok(Some(bytes)) => self.unread = bytes,
                Ok(None) => break,
                Err(_) => {
                    return Err(io::Error::other(format!(
                        "the response of {} broke off",
                        self.learner
                    )));
                }
            }
        }
        (&mut self.unread).reader().read(buffer)
    }
}
