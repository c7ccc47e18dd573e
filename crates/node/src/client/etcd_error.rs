//! Turns a [`CallError`] into the error that etcd would give.

use hyper::StatusCode;
use paxosd_core::kv::Refusal;
use paxosd_etcd::{Code, Error};
use paxosd_http::Problem;
use paxosd_http::access::Denial;

use super::{CallError, Rejection};
use crate::access::Busy;

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Denied { denial, has_token } => denied(&denial, has_token),
            CallError::Refused(refusal) => refusal.into(),
            CallError::NotApplied { why: Rejection::NoSpace, .. } => Refusal::NoSpace.into(),
            CallError::TooLarge { .. }
            | CallError::NotApplied { why: Rejection::TooLarge(_), .. } => Self::too_large(),
            CallError::TooManyInFlight(_)
            | CallError::TooManyReads
            | CallError::NotApplied { why: Rejection::Busy, .. } => too_many_requests(),
            CallError::TooManyWatches | CallError::RangeAborted => {
                Self::unavailable(error.to_string())
            }
            // etcd's clients decide whether to retry by matching these exact texts.
            CallError::Stopping => Self::unavailable("etcdserver: server stopped"),
            CallError::NotApplied {
                why: Rejection::NoLeader(_) | Rejection::NoQuorum(_) | Rejection::NoProposer,
                ..
            } => Self::unavailable("etcdserver: no leader"),
            CallError::Unknown { .. }
            | CallError::RepeatedWithoutDetails(_)
            | CallError::NoLearners
            | CallError::LookupFailed(_)
            | CallError::CutOff(_)
            | CallError::NotCaughtUp
            | CallError::ReadTimedOut(_)
            | CallError::NotDelivered { .. } => Self::timed_out(),
            CallError::NotApplied { .. }
            | CallError::OtherCluster(_)
            | CallError::UnreadableAnswer
            | CallError::NotServing(_)
            | CallError::LogUnreadable(_) => {
                // etcd has no text for these errors. Keep the prefix "503", because older versions
                // of paxosd begin these messages with it.
                Self::unavailable(format!("503 {error}"))
            }
            // Only the API for the list of values produces these errors, never etcd's API.
            CallError::KeyReused(_)
            | CallError::AlreadySent { .. }
            | CallError::NeverSent(_)
            | CallError::NotRemembered(_)
            | CallError::Deleted { .. } => Self::invalid(error.to_string()),
        }
    }
}

impl From<Busy> for Error {
    fn from(Busy: Busy) -> Self {
        too_many_requests()
    }
}

/// Returns the error for a call that exceeds a limit on concurrent calls.
#[must_use]
pub fn too_many_requests() -> Error {
    Error::new(Code::ResourceExhausted, "etcdserver: too many requests")
}

/// Returns the error for a caller that does not have permission for its call.
#[must_use]
pub fn denied(denial: &Denial, has_token: bool) -> Error {
    match denial {
        // etcd returns the same error for a certificate whose common name is not a user.
        Denial::UnknownCertificate(_) => Error::permission_denied(),
        // etcd's own "permission denied" text would mislead here, because no token would help.
        Denial::NoTls => Error::new(
            Code::PermissionDenied,
            "TLS required: this node takes encrypted calls only; give your client the certificate \
             of the CA",
        ),
        Denial::Other(problem) => match error_of(problem) {
            // This error makes etcd's clients log in.
            Error { code: Code::Unauthenticated, .. } if !has_token => {
                Error::invalid("etcdserver: user name is empty")
            }
            error => error,
        },
    }
}

/// Returns the error for a request that the HTTP layer has refused, because of its token or its
/// body.
#[must_use]
pub fn error_of(problem: &Problem) -> Error {
    let text = || problem.to_string();
    match problem.status() {
        StatusCode::UNAUTHORIZED => {
            Error::new(Code::Unauthenticated, "etcdserver: invalid auth token")
        }
        StatusCode::FORBIDDEN => Error::permission_denied(),
        StatusCode::PAYLOAD_TOO_LARGE => Error::too_large(),
        StatusCode::TOO_MANY_REQUESTS => too_many_requests(),
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Error::timed_out(),
        status if status.is_server_error() => {
            Error::unavailable(text().replace("503 etcd", "etcd"))
        }
        _ => Error::invalid(text()),
    }
}
