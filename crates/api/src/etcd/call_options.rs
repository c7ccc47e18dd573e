//! What ends a call early: the caller's timeout, and its demand for a leader.

use std::future::pending;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName};
use paxosd_etcd::{Code, Error, Rpc};
use paxosd_http::grpc;
use paxosd_node::{Break, Shared};
use tokio::time::{Instant, sleep_until};

use super::admin::NO_LEADER;
use super::error::{repeatable, repeatable_login};
use super::format::Format;

/// The header of a call that must not wait at a node without a leader.
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// The same, as etcd's gateway for JSON names it.
const HAS_LEADER_IN_JSON: HeaderName = HeaderName::from_static("grpc-metadata-hasleader");

/// What etcd says about a write that was on its way when the server lost the others.
const CONNECTION_LOST: &str = "etcdserver: request timed out, possibly due to connection lost";

/// How long a caller waits for one call, and whether it demands a leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallOptions {
    rpc: Rpc,
    deadline: Option<Instant>,
    /// The call ends when the node is cut off.
    pub(super) needs_leader: bool,
}

impl CallOptions {
    /// The options of a call that arrives now with these `headers`.
    ///
    /// # Errors
    /// When its timeout is malformed.
    pub(super) fn of(rpc: Rpc, format: Format, headers: &HeaderMap) -> Result<Self, Error> {
        let malformed = || Error::new(Code::Internal, "malformed grpc-timeout");
        let timeout =
            headers.get(grpc::TIMEOUT).map(|it| grpc::parse_timeout(it).ok_or_else(malformed));
        let deadline = timeout.transpose()?.and_then(|it| Instant::now().checked_add(it));
        Ok(Self { rpc, deadline, needs_leader: demands_leader(format, headers) })
    }

    /// The break that ends the call, whatever it waits for.
    fn fatal_break(&self) -> Option<Break> {
        if self.needs_leader {
            return Some(Break::Short);
        }
        // A lease expires while its holder waits here. It must renew it at another node.
        (self.rpc == Rpc::LeaseKeepAlive).then_some(Break::Long)
    }

    /// Checks whether the call may begin.
    ///
    /// # Errors
    /// When it may not. Nothing was changed then.
    pub(super) fn check(&self, shared: &Shared) -> Result<(), Error> {
        if self.fatal_break().is_some_and(|it| shared.is_in_break(it)) {
            return Err(Error::unavailable(NO_LEADER));
        }
        if self.time_left().is_some_and(|left| left.is_zero()) {
            return Err(deadline_exceeded());
        }
        Ok(())
    }

    /// How long the caller still waits, if it has set a timeout.
    pub(super) fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Completes when the call must end, with the reason.
    pub(super) async fn broken(&self, shared: &Shared) -> Error {
        let late = async {
            match self.deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
        };
        let Some(fatal) = self.fatal_break() else {
            late.await;
            return deadline_exceeded();
        };
        tokio::select! {
            biased;
            () = late => deadline_exceeded(),
            // Callers take "no leader" to mean that nothing was written, and nobody knows that.
            () = shared.until_break(fatal) => {
                Error::unavailable(if is_write(self.rpc) { CONNECTION_LOST } else { NO_LEADER })
            }
        }
    }

    /// The error for the caller, if the call has failed with `error`. The gateway gives up a write
    /// at the caller's deadline, and may notice that first.
    pub(super) fn explain(&self, error: Error) -> Error {
        let is_late = self.time_left().is_some_and(|left| left.is_zero());
        if is_late && error.code == Code::Unavailable {
            deadline_exceeded()
        } else if is_write(self.rpc) || self.needs_leader && error.text == NO_LEADER {
            error
        } else if self.rpc == Rpc::Authenticate {
            repeatable_login(error)
        } else {
            repeatable(error)
        }
    }
}

/// Whether a call with these `headers` must not wait at a node without a leader.
pub(crate) fn demands_leader(format: Format, headers: &HeaderMap) -> bool {
    let is_set = |name| headers.get(name).is_some_and(|it| it != "false");
    is_set(HAS_LEADER) || format == Format::Json && is_set(HAS_LEADER_IN_JSON)
}

/// Whether the call is a single write, which could do harm if its caller sends it again.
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

fn deadline_exceeded() -> Error {
    Error::new(Code::DeadlineExceeded, "context deadline exceeded")
}
