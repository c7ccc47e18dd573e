//! The two options that can end a call of etcd's API early: the caller's `grpc-timeout`, and its
//! requirement that the node has a leader (`WithRequireLeader` in the Go client).

use std::future::pending;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName};
use paxosd_etcd::{Code, Error, Rpc};
use paxosd_http::grpc;
use paxosd_node::{Break, Shared};
use tokio::time::{Instant, sleep_until};

use super::admin::NO_LEADER_ERROR_TEXT;
use super::error::{retryable_error, retryable_login_error};
use super::format::Format;

/// The header by which a call requires a leader, instead of waiting for one.
const REQUIRE_LEADER_HEADER: HeaderName = HeaderName::from_static("hasleader");

/// The `hasleader` header, as etcd's JSON gateway names it.
const REQUIRE_LEADER_JSON_HEADER: HeaderName = HeaderName::from_static("grpc-metadata-hasleader");

/// etcd's error text for a write that was in flight when the server lost contact with the cluster.
const CONNECTION_LOST_ERROR_TEXT: &str =
    "etcdserver: request timed out, possibly due to connection lost";

/// The deadline of one call, and whether it requires a leader.
///
/// Call `check` before the handler runs, race the handler against `until_aborted`, and pass any
/// error through `map_error`.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallOptions {
    /// The method of etcd's API that was called.
    rpc: Rpc,
    /// When the caller's `grpc-timeout` expires, or `None` if it has set no timeout.
    deadline: Option<Instant>,
    /// Whether the call is refused while this node is cut off from the leader.
    pub(super) needs_leader: bool,
}

impl CallOptions {
    /// Parses the options of a call that arrives now with these `headers`.
    ///
    /// # Errors
    /// When its timeout is malformed.
    pub(super) fn of(rpc: Rpc, format: Format, headers: &HeaderMap) -> Result<Self, Error> {
        let malformed = || Error::new(Code::Internal, "malformed grpc-timeout");
        let timeout = headers
            .get(grpc::TIMEOUT)
            .map(|header| grpc::parse_timeout(header).ok_or_else(malformed));
        let deadline = timeout.transpose()?.and_then(|timeout| Instant::now().checked_add(timeout));
        Ok(Self { rpc, deadline, needs_leader: demands_leader(format, headers) })
    }

    /// Returns how long this node must be cut off from the leader before the call is refused, or
    /// `None` if the call is never refused for that reason.
    fn outage_that_refuses_call(&self) -> Option<Break> {
        if self.needs_leader {
            return Some(Break::Short);
        }
        // Refuse a lease renewal after a long outage, even if it does not require a leader. The
        // lease would expire while its holder waits here, so the holder must try another node.
        (self.rpc == Rpc::LeaseKeepAlive).then_some(Break::Long)
    }

    /// Returns how long this node must be cut off from the leader before the call is aborted once
    /// it has started, or `None` if the call is never aborted for that reason.
    ///
    /// As in etcd, a long-lived call outlasts a short outage, because starting it again costs much
    /// more than retrying a refused call. Kubernetes lists all its objects again when its watches
    /// end, and a caller that waits for a lock loses its place in the queue.
    fn outage_that_aborts_call(&self) -> Option<Break> {
        let outage = self.outage_that_refuses_call()?;
        Some(if is_long_lived(self.rpc) { Break::Long } else { outage })
    }

    /// Checks whether the call may start.
    ///
    /// # Errors
    /// When the node is cut off for too long, or the deadline has passed. Nothing was changed then.
    pub(super) fn check(&self, shared: &Shared) -> Result<(), Error> {
        if self.outage_that_refuses_call().is_some_and(|outage| shared.is_in_break(outage)) {
            return Err(Error::unavailable(NO_LEADER_ERROR_TEXT));
        }
        if self.time_left().is_some_and(|left| left.is_zero()) {
            return Err(deadline_exceeded());
        }
        Ok(())
    }

    /// Returns the time until the caller's deadline, or `None` if it has set no timeout.
    pub(super) fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Completes when the call must be aborted, and returns the error for the caller.
    pub(super) async fn until_aborted(&self, shared: &Shared) -> Error {
        let deadline_passed = async {
            match self.deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
        };
        let Some(outage) = self.outage_that_aborts_call() else {
            deadline_passed.await;
            return deadline_exceeded();
        };
        tokio::select! {
            biased;
            () = deadline_passed => deadline_exceeded(),
            // An aborted write reports a lost connection, because its outcome is unknown. Callers
            // would take "no leader" to mean that nothing was written.
            () = shared.until_break(outage) => {
                Error::unavailable(if is_write(self.rpc) {
                    CONNECTION_LOST_ERROR_TEXT
                } else {
                    NO_LEADER_ERROR_TEXT
                })
            }
        }
    }

    /// Converts the `error` of a failed call into the error that makes etcd's clients react
    /// correctly.
    ///
    /// An `Unavailable` error after the caller's deadline becomes `DeadlineExceeded`. This case
    /// occurs because the gateway abandons a write at that deadline, and may notice the deadline
    /// first. Errors of calls that are safe to repeat become retryable.
    pub(super) fn map_error(&self, error: Error) -> Error {
        let is_late = self.time_left().is_some_and(|left| left.is_zero());
        if is_late && error.code == Code::Unavailable {
            deadline_exceeded()
        } else if is_write(self.rpc) || self.needs_leader && error.text == NO_LEADER_ERROR_TEXT {
            error
        } else if self.rpc == Rpc::Authenticate {
            retryable_login_error(error)
        } else {
            retryable_error(error)
        }
    }
}

/// Returns whether a call with these `headers` requires a leader, instead of waiting for one.
pub(crate) fn demands_leader(format: Format, headers: &HeaderMap) -> bool {
    let is_set = |name| headers.get(name).is_some_and(|value| value != "false");
    is_set(REQUIRE_LEADER_HEADER) || format == Format::Json && is_set(REQUIRE_LEADER_JSON_HEADER)
}

/// Returns whether `rpc` makes a single write, as `Put` does. Such a call is not safe to repeat.
pub(super) const fn is_write(rpc: Rpc) -> bool {
    matches!(
        rpc,
        Rpc::Put
            | Rpc::DeleteRange
            | Rpc::Txn
            | Rpc::Compact
            | Rpc::LeaseGrant
            | Rpc::LeaseRevoke
            | Rpc::Unlock
            | Rpc::Proclaim
            | Rpc::Resign
    )
}

/// Returns whether `rpc` is a stream, or waits for a lock or an election. A stream of lease
/// renewals does not count: its caller must move to another node before a short lease expires.
const fn is_long_lived(rpc: Rpc) -> bool {
    matches!(
        rpc,
        Rpc::Watch
            | Rpc::Observe
            | Rpc::Snapshot
            | Rpc::RangeStream
            | Rpc::HealthWatch
            | Rpc::Lock
            | Rpc::Campaign
    )
}

fn deadline_exceeded() -> Error {
    Error::new(Code::DeadlineExceeded, "context deadline exceeded")
}
