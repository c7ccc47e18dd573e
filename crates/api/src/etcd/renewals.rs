//! Serves etcd's `LeaseKeepAlive`.
//!
//! A client renews all its leases on one stream, and a single message cannot carry an error. An
//! error would end the stream for all leases. So if the caller may not renew one of several leases,
//! that lease is reported as expired, and the others continue. A caller that renews only that lease
//! gets the error.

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
use paxosd_node::audit::Origin;
use tokio::time::timeout;

use super::EtcdCall;
use super::error::retryable_error;
use super::format::{RequestStream, ResponseStream, json_stream};
use super::lease::server_stopped_error;

/// The maximum number of renewals that one stream has in flight.
const RENEWALS_IN_FLIGHT_MAX: usize = 64;

/// How long a keep-alive stream waits for another request after a renewal got "permission denied".
///
/// If the client renews only that lease, it gets the error, which ends the stream. If it has a
/// second lease, the stream must stay open, so the denied lease is reported as expired. A short
/// wait suffices, because clients send all due renewals together.
const WAIT_FOR_SECOND_LEASE_AFTER_DENIAL: Duration = Duration::from_millis(100);

type RenewalResult = Result<LeaseKeepAliveResponse, Error>;

/// The renewals that one stream has in flight.
#[derive(Default)]
struct Renewals {
    /// Each renewal with its lease id, in the order of the requests.
    in_flight: VecDeque<(i64, BoxFuture<'static, RenewalResult>)>,
    /// The id of the first lease that this stream was asked to renew.
    first_lease_id: Option<i64>,
    /// Whether the stream has renewed a lease other than `first_lease_id`.
    has_multiple_leases: bool,
}

impl EtcdCall {
    /// Handles `LeaseKeepAlive` over JSON, where `requests` has all requests. If one renewal fails,
    /// the whole call fails: clients that look for their lease in the response would take an error
    /// in its place for the lease's expiry.
    pub(super) async fn keep_alive_over_json(
        &self,
        requests: &Bytes,
    ) -> Result<Response<Body>, Error> {
        let mut requests = RequestStream::of_json(requests)?;
        let mut ids = Vec::new();
        while let Some(LeaseKeepAliveRequest { ID: id }) = requests.next().await? {
            ids.push(id);
        }
        let mut renewed = Vec::new();
        for &id in &ids {
            renewed.push(match self.renew(id).await {
                Err(error)
                    if is_permission_denied(&error) && ids.iter().any(|other| *other != id) =>
                {
                    self.audit_denial_and_report_expired(id, error).await?
                }
                other => other?,
            });
        }
        Ok(json_stream(&renewed))
    }

    /// Handles `LeaseKeepAlive` over gRPC. Renews many leases concurrently, but responds in the
    /// order of the requests.
    pub(super) async fn keep_alive_over_grpc(
        self,
        requests: RequestStream<LeaseKeepAliveRequest>,
        mut responses: ResponseStream,
    ) {
        let closing = &self.service.shared.closing;
        let ended = closing
            .run_until_cancelled(self.serve_renewal_requests(requests, &mut responses))
            .await;
        let ended = ended.unwrap_or_else(|| Err(server_stopped_error()));
        responses.end(self.audit_if_denied(ended.map_err(retryable_error))).await;
    }

    async fn serve_renewal_requests(
        &self,
        mut requests: RequestStream<LeaseKeepAliveRequest>,
        responses: &mut ResponseStream,
    ) -> Result<(), Error> {
        let mut renewals = Renewals::default();
        let mut may_send_more = true;
        while may_send_more || !renewals.in_flight.is_empty() {
            let is_below_max = renewals.in_flight.len() < RENEWALS_IN_FLIGHT_MAX;
            let (id, renewed) = tokio::select! {
                // Poll the renewals first, so that the first one starts before a bad request can
                // end the stream.
                biased;
                renewed = renewals.next() => renewed,
                request = requests.next(), if may_send_more && is_below_max => {
                    match request? {
                        Some(request) => renewals.start_renewal(self, request.ID),
                        None => may_send_more = false,
                    }
                    continue;
                }
            };
            if renewed.as_ref().is_err_and(is_permission_denied)
                && may_send_more
                && !renewals.has_multiple_leases
                && let Ok(Ok(Some(request))) =
                    timeout(WAIT_FOR_SECOND_LEASE_AFTER_DENIAL, requests.next()).await
            {
                renewals.start_renewal(self, request.ID);
            }
            let response = match renewed {
                Err(error) if is_permission_denied(&error) && renewals.has_multiple_leases => {
                    Box::pin(self.audit_denial_and_report_expired(id, error)).await?
                }
                other => other?,
            };
            responses.send(&response).await;
        }
        Ok(())
    }

    /// Renews the lease `id`. For a lease that has expired, the response has a TTL of 0.
    async fn renew(&self, id: i64) -> RenewalResult {
        let received_at = self.service.shared.clock.uptime();
        self.service.shared.access.use_login_of(&self.caller);
        let Some(lease) = LeaseId::new(id) else { return self.expired_response(id).await };
        let changed = self.apply_change(Change::Renew(lease)).await?;
        let ttl = self.ttl_to_report(lease, &changed, received_at).await?;
        let header = self.response_header(changed.after);
        Ok(LeaseKeepAliveResponse { header, ID: id, TTL: ttl })
    }

    /// Audits a renewal that the caller may not make, and reports the lease as expired.
    async fn audit_denial_and_report_expired(&self, id: i64, refusal: Error) -> RenewalResult {
        self.audit_if_denied(Err(refusal)).ok();
        self.expired_response(id).await
    }

    /// Returns the response for a lease that has expired.
    async fn expired_response(&self, id: i64) -> RenewalResult {
        let header = self.response_header(self.stale_revision().await?);
        Ok(LeaseKeepAliveResponse { header, ID: id, TTL: 0 })
    }
}

impl Renewals {
    /// Adds a renewal of the lease `id`. Only the oldest renewal is polled by `next`.
    fn start_renewal(&mut self, etcd: &EtcdCall, id: i64) {
        self.has_multiple_leases |= *self.first_lease_id.get_or_insert(id) != id;
        let etcd = etcd.clone();
        let mut renewal = async move { etcd.renew(id).await }.boxed();
        if !self.in_flight.is_empty() {
            // Spawn the renewal, so that it proceeds while an earlier renewal or the caller is
            // slow.
            let task = tokio::spawn(Origin::within(Origin::current(), renewal));
            renewal = task.map(|ended| ended.unwrap_or_else(|_| Err(Error::timed_out()))).boxed();
        }
        self.in_flight.push_back((id, renewal));
    }

    /// Waits for the oldest renewal, and returns its lease id and result. Never completes if there
    /// is no renewal. This is cancel-safe.
    async fn next(&mut self) -> (i64, RenewalResult) {
        let Some((id, renewal)) = self.in_flight.front_mut() else { return pending().await };
        let renewed = (*id, renewal.await);
        self.in_flight.pop_front();
        renewed
    }
}

fn is_permission_denied(error: &Error) -> bool {
    error.code == Code::PermissionDenied
}
