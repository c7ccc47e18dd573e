//! Asks the learners for bases and increments, with calls that block.

use std::io::{self, ErrorKind, Read};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::args::RunArgs;
use crate::backup::archive::{Learners, Tip};
use crate::cli::ask::{self, Received};
use crate::cli::endpoint::Nodes;
use crate::cli::exit::Failure;
use crate::config::Env;
use crate::http::Body;
use crate::types::Role;

/// How long a learner may take to begin, and how long it may be silent within an increment.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How long each learner gets at first, so that a frozen one does not hold up the archive.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long it may be silent within a base. While clients write, it pauses between the parts.
const BASE_SILENCE: Duration = Duration::from_secs(120);

/// How often the configuration, the token and the certificates are read again.
const REFRESH: Duration = Duration::from_secs(5);

pub(super) struct Cluster<'a> {
    args: &'a RunArgs,
    env: &'a Env,
    runtime: Handle,
    nodes: Nodes,
    found_at: Instant,
    round_at: Instant,
    /// The position of the learner that is asked first.
    first: usize,
    /// Where the archive is.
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

    /// Asks for a base. The error is `PermissionDenied` if the learners refuse the token.
    pub(super) fn base(&mut self) -> io::Result<Response> {
        self.ask(|| "/backup/base".to_owned(), TIMEOUT, BASE_SILENCE)?
            .ok_or_else(|| io::Error::other("no learner sends a base"))
    }

    /// Asks another learner first from now on. The last one may break off each response.
    pub(super) const fn try_another(&mut self) {
        self.first += 1;
    }

    /// The archiver counts the age of its chain up to now. Reports add the time that passes.
    pub(super) fn begin_round(&mut self) {
        self.round_at = Instant::now();
    }

    /// Asks one learner after the other. `None` if all say that they can never respond.
    fn ask(
        &mut self,
        path: impl Fn() -> String,
        patience: Duration,
        silence: Duration,
    ) -> io::Result<Option<Response>> {
        if self.found_at.elapsed() > REFRESH
            && let Ok(found) =
                Self::find(self.args, self.env, self.runtime.clone(), self.destination.clone())
        {
            *self = Self { first: self.first, round_at: self.round_at, ..found };
        }
        let learners: Vec<_> = self.nodes.with_role(Role::Learner).enumerate().collect();
        let mut failures = Vec::new();
        for (position, node) in learners.iter().cycle().skip(self.first).take(learners.len()) {
            match self.runtime.block_on(ask::get(&self.nodes.client, &node.api, &path(), patience))
            {
                Ok(Received::Events(body)) => {
                    self.first = *position;
                    let (learner, runtime) = (node.name.clone(), self.runtime.clone());
                    return Ok(Some(Response {
                        learner,
                        body,
                        unread: Bytes::new(),
                        silence,
                        runtime,
                    }));
                }
                Ok(Received::Whole(_)) => {}
                Err(failure) => failures.push(failure),
            }
        }
        let with = |statuses: &[u16]| {
            failures.iter().find(|it| it.status().is_some_and(|it| statuses.contains(&it)))
        };
        if with(&[410]).is_some()
            && failures.iter().all(|it| matches!(it.status(), Some(404 | 410)))
        {
            return Ok(None);
        }
        if let Some(refusal) = with(&[401, 403]) {
            return Err(io::Error::new(ErrorKind::PermissionDenied, refusal.to_string()));
        }
        Err(io::Error::other(match with(&[503, 429]).or(failures.first()) {
            Some(old) if old.status() == Some(404) => {
                "the learners run an older version; upgrade one"
            }
            Some(failure) => &failure.message,
            None => "the cluster has no learner",
        }))
    }
}

impl Learners for Cluster<'_> {
    type Response = Response;

    fn increment(&mut self, tip: Tip, age_ms: Option<u64>) -> io::Result<Option<Response>> {
        let round_at = self.round_at;
        let to = URL_SAFE_NO_PAD.encode(&self.destination);
        let path = || {
            let age_ms = age_ms.map(|it| u128::from(it) + round_at.elapsed().as_millis());
            let report =
                age_ms.map(|age_ms| format!("&age_ms={age_ms}&to={to}")).unwrap_or_default();
            format!("/backup/increment?after={tip}{report}")
        };
        self.ask(path, FIRST_TIMEOUT, TIMEOUT).or_else(|_| self.ask(path, TIMEOUT, TIMEOUT))
    }
}

/// A response on its way from a learner.
pub(super) struct Response {
    learner: String,
    body: Body,
    unread: Bytes,
    silence: Duration,
    runtime: Handle,
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let frame =
                self.runtime.block_on(async { timeout(self.silence, self.body.frame()).await });
            match frame {
                Ok(Some(Ok(frame))) => self.unread = frame.into_data().unwrap_or_default(),
                Ok(None) => break,
                Ok(Some(Err(_))) | Err(_) => {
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
