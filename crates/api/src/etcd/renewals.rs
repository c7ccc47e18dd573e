//! Serves etcd's call that keeps leases alive.
//!
//! Clients renew all their leases on one stream, and a message cannot carry an error. So among
//! several leases, one that the caller may not renew is reported as ended, and the others go on.
//! A caller with only that lease gets the error.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::Response;
use paxosd_core::kv::{LeaseId, Request as Change};
use paxosd_etcd::messages::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use paxosd_etcd::{Code, Error};
use paxosd_http::Body;
use tokio::time::timeout;

use super::Etcd;
use super::error::repeatable;
use super::format::{Answers, Requests, json_stream};
use super::lease::stopped;

/// Leases of one stream that are renewed at the same time.
const RENEWALS_MAX: usize = 64;

/// How long a refusal waits for a second lease. Clients send all that are due together.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(100);

type Renewed = Result<LeaseKeepAliveResponse, Error>;

/// The renewals of a stream that have no answer yet, each with its lease.
#[derive(Default)]
struct Renewals {
    open: VecDeque<(i64, BoxFuture<'static, Renewed>)>,
    first_lease: Option<i64>,
    has_other_leases: bool,
}

impl Etcd {
    /// Renews leases for a caller that has sent all its requests. If one fails, so does the call:
    /// clients that look for a lease in the answer would take an error there for its end.
    pub(super) async fn keep_alive_once(&self, requests: &Bytes) -> Result<Response<Body>, Error> {
        let (mut requests, mut ids) = (Requests::of_json(requests)?, Vec::new());
        while let Some(LeaseKeepAliveRequest { ID: id }) = requests.next().await? {
            ids.push(id);
        }
        let mut renewed = Vec::new();
        for &id in &ids {
            renewed.push(match self.renew(id).await {
                Err(error) if is_refusal(&error) && ids.iter().any(|it| *it != id) => {
                    self.pass_over(id, error).await?
                }
                other => other?,
            });
        }
        Ok(json_stream(&renewed))
    }

    /// Renews leases, many at the same time, and answers in the order in which the caller asks.
    pub(super) async fn keep_alive(
        self,
        requests: Requests<LeaseKeepAliveRequest>,
        mut answers: Answers,
    ) {
        let closing = &self.service.shared.closing;
        let ended = closing.run_until_cancelled(self.renew_all(requests, &mut answers)).await;
        let ended = ended.unwrap_or_else(|| Err(stopped()));
        answers.end(self.audited(ended.map_err(repeatable))).await;
    }

    async fn renew_all(
        &self,
        mut requests: Requests<LeaseKeepAliveRequest>,
        answers: &mut Answers,
    ) -> Result<(), Error> {
        let (mut renewals, mut may_ask) = (Renewals::default(), true);
        while may_ask || !renewals.open.is_empty() {
            let is_below_max = renewals.open.len() < RENEWALS_MAX;
            let (id, renewed) = tokio::select! {
                // The first renewal begins before a bad request can end the stream.
                biased;
                renewed = renewals.next() => renewed,
                request = requests.next(), if may_ask && is_below_max => {
                    match request? {
                        Some(request) => renewals.begin(self, request.ID),
                        None => may_ask = false,
                    }
                    continue;
                }
            };
            if renewed.as_ref().is_err_and(is_refusal)
                && may_ask
                && !renewals.has_other_leases
                && let Ok(Ok(Some(request))) = timeout(OTHERS_TIMEOUT, requests.next()).await
            {
                renewals.begin(self, request.ID);
            }
            let answer = match renewed {
                Err(error) if is_refusal(&error) && renewals.has_other_leases => {
                    Box::pin(self.pass_over(id, error)).await?
                }
                other => other?,
            };
            answers.send(&answer).await;
        }
        Ok(())
    }

    /// Renews a lease. One that has ended has no time left.
    async fn renew(&self, id: i64) -> Renewed {
        let begin = self.service.shared.clock.uptime();
        self.service.shared.access.use_login_of(&self.caller);
        let Some(lease) = LeaseId::new(id) else { return self.ended(id).await };
        let changed = self.change(Change::Renew(lease)).await?;
        let ttl = self.ttl_after(lease, &changed, begin).await?;
        let header = self.header(changed.after);
        Ok(LeaseKeepAliveResponse { header, ID: id, TTL: ttl })
    }

    async fn pass_over(&self, id: i64, refusal: Error) -> Renewed {
        self.audited(Err(refusal)).ok();
        self.ended(id).await
    }

    async fn ended(&self, id: i64) -> Renewed {
        let header = self.header(self.revision().await?);
        Ok(LeaseKeepAliveResponse { header, ID: id, TTL: 0 })
    }
}

impl Renewals {
    fn begin(&mut self, etcd: &Etcd, id: i64) {
        self.has_other_leases |= *self.first_lease.get_or_insert(id) != id;
        let etcd = etcd.clone();
        let mut renewal = async move { etcd.renew(id).await }.boxed();
        if !self.open.is_empty() {
            // In a task, it goes on while an earlier one or the caller is slow.
            let task = tokio::spawn(renewal);
            renewal = task.map(|ended| ended.unwrap_or_else(|_| Err(Error::timed_out()))).boxed();
        }
        self.open.push_back((id, renewal));
    }

    /// Waits for the first one. This is safe to cancel.
    async fn next(&mut self) -> (i64, Renewed) {
        let Some((id, renewal)) = self.open.front_mut() else { return pending().await };
        let renewed = (*id, renewal.await);
        self.open.pop_front();
        renewed
    }
}

fn is_refusal(error: &Error) -> bool {
    error.code == Code::PermissionDenied
}
