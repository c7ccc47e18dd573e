//! Serves etcd's calls for leases: grant, revoke, time to live and list.

use std::time::Duration;

use bytes::Bytes;
use hyper::Response;
use paxosd_core::kv::{
    Grant, LeaseId, Lookup, LookupContent, Refusal, Request as Change, RequestResult, told_ttl,
};
use paxosd_etcd::Error;
use paxosd_etcd::messages::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use paxosd_http::Body;
use paxosd_node::client::Changed;

use super::format::Format;
use super::{EtcdCall, unexpected_result_error};
use crate::response::{build_inline_or_on_blocking_thread, is_quick_to_build};

/// The minimum TTL of a lease, in seconds. Shorter TTLs are raised to it, so that the holder has
/// time to renew the lease.
const LEASE_TTL_SECONDS_MIN: i64 = 2;

impl EtcdCall {
    /// Handles `LeaseGrant`. If the request has no id, this node chooses one.
    pub(super) async fn grant(
        &self,
        request: &LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Error> {
        let received_at = self.service.shared.clock.uptime();
        let lease = LeaseId::new(request.ID).unwrap_or_else(|| self.random_lease_id());
        let ttl = u64::try_from(request.TTL.max(LEASE_TTL_SECONDS_MIN)).unwrap_or_default();
        let changed = self.apply_change(Change::Grant(Grant { lease, ttl })).await?;
        let header = self.response_header(changed.after);
        // The lease exists now, so report any later failure as a timeout. Any other error would
        // tell the caller that nothing was written.
        let ttl = self.ttl_to_report(lease, &changed, received_at).await.ok();
        let ttl = ttl.filter(|ttl| *ttl > 0).ok_or_else(Error::timed_out)?;
        Ok(LeaseGrantResponse { header, ID: lease.get(), TTL: ttl, error: String::new() })
    }

    /// Returns a random lease id, which is positive like those that etcd generates.
    fn random_lease_id(&self) -> LeaseId {
        loop {
            let number = i64::try_from(self.service.kv.random_u64() >> 1).unwrap_or_default();
            if let Some(lease) = LeaseId::new(number) {
                return lease;
            }
        }
    }

    /// Returns the TTL to report to the holder of a lease after a grant or renewal, in seconds. 0
    /// means that the lease has expired. `received_at` is the machine's uptime when the request
    /// arrived.
    ///
    /// If an outage has delayed the result for the whole TTL, the lease is renewed once more.
    pub(super) async fn ttl_to_report(
        &self,
        lease: LeaseId,
        changed: &Changed,
        received_at: Duration,
    ) -> Result<i64, Error> {
        if let Some(ttl) = self.remaining_ttl(changed, received_at) {
            return Ok(ttl);
        }
        let received_at = self.service.shared.clock.uptime();
        let renewed = Box::pin(self.apply_change(Change::Renew(lease))).await?;
        self.remaining_ttl(&renewed, received_at).ok_or_else(Error::timed_out)
    }

    /// Returns the TTL in `changed`, less the time since `received_at`, or 0 for an expired lease.
    /// Returns `None` if the result was lost, or if no time remains.
    fn remaining_ttl(&self, changed: &Changed, received_at: Duration) -> Option<i64> {
        let Some(RequestResult::Lease(ttl)) = changed.answer else { return None };
        let elapsed = self.service.shared.clock.uptime().saturating_sub(received_at);
        let ttl = if ttl == 0 { 0 } else { told_ttl(ttl, elapsed)? };
        Some(i64::try_from(ttl).unwrap_or(i64::MAX))
    }

    /// Handles `LeaseRevoke`: revokes a lease, which deletes its keys.
    pub(super) async fn revoke(
        &self,
        request: &LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, Error> {
        let lease = LeaseId::new(request.ID).ok_or(Refusal::LeaseNotFound)?;
        let changed = self.apply_change(Change::Revoke(lease)).await?;
        Ok(LeaseRevokeResponse { header: self.response_header(changed.after) })
    }

    /// Handles `LeaseTimeToLive`: reports how long a lease has left.
    pub(super) async fn time_to_live(
        &self,
        request: &LeaseTimeToLiveRequest,
        format: Format,
    ) -> Result<Response<Body>, Error> {
        let (revision, status) = match LeaseId::new(request.ID) {
            None => (self.stale_revision().await?, None),
            Some(lease) => {
                let found = self.look_up(Lookup::Lease(lease), true).await?;
                let LookupContent::Lease(status) = found.content else {
                    return Err(unexpected_result_error());
                };
                (found.revision, status)
            }
        };
        let header = self.response_header(revision);
        let id = request.ID;
        let Some(status) = status else {
            // This is how etcd reports an expired lease.
            let expired = LeaseTimeToLiveResponse { header, ID: id, TTL: -1, ..Default::default() };
            return Ok(format.respond(&expired));
        };
        let wants_keys = request.keys;
        build_inline_or_on_blocking_thread(
            is_quick_to_build(status.keys.iter().map(|key| key.as_bytes().len())),
            move || {
                let seconds = |seconds| i64::try_from(seconds).unwrap_or(i64::MAX);
                let keys = status.keys.iter().map(|key| Bytes::copy_from_slice(key.as_bytes()));
                format.respond(&LeaseTimeToLiveResponse {
                    header,
                    ID: id,
                    TTL: seconds(status.left),
                    grantedTTL: seconds(status.ttl),
                    keys: if wants_keys { keys.collect() } else { Vec::new() },
                })
            },
        )
        .await
        .ok_or_else(server_stopped_error)
    }

    /// Handles `LeaseLeases`: lists the ids of all leases.
    pub(super) async fn leases(&self, format: Format) -> Result<Response<Body>, Error> {
        let found = self.look_up(Lookup::Leases, true).await?;
        let LookupContent::Leases(leases) = found.content else {
            return Err(unexpected_result_error());
        };
        let header = self.response_header(found.revision);
        build_inline_or_on_blocking_thread(
            is_quick_to_build(leases.iter().map(size_of_val)),
            move || {
                let leases =
                    leases.into_iter().map(|lease| LeaseStatus { ID: lease.get() }).collect();
                format.respond(&LeaseLeasesResponse { header, leases })
            },
        )
        .await
        .ok_or_else(server_stopped_error)
    }
}

/// Returns the error for a call or stream that ends because the node is stopping.
pub(super) fn server_stopped_error() -> Error {
    Error::unavailable("etcdserver: server stopped")
}
