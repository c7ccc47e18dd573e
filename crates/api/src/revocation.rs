//! Ends the calls and streams of a caller that was removed, or that has lost permissions.
//!
//! A stream ends as if its node were unavailable. Clients then open it again, and the new request
//! is authorized with the current permissions.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, Response};
use paxosd_etcd::Code;
use paxosd_http::access::Admission;
use paxosd_http::body::BodyError;
use paxosd_http::{Body, Guard, Problem, grpc};
use paxosd_node::client::problem::RETRY;
use paxosd_node::{Shared, proofs};
use tokio::sync::watch;
use tokio::time::sleep;

/// How long a running call may continue after its caller was revoked. Most writes finish within
/// this time, so their outcome is not left unknown.
const TIME_TO_FINISH_AFTER_REVOCATION: Duration = Duration::from_secs(1);

/// The error text for a call or stream that ends because its caller was revoked.
pub(super) const REVOKED_ERROR_TEXT: &str = "the permissions of the caller have changed";

/// Completes when the access rules in `guard_receiver` change so that they no longer allow
/// `admission`. Only future changes are checked, so `admission` must already have been checked
/// against the last value that `guard_receiver` has seen.
async fn until_revoked(guard_receiver: &mut watch::Receiver<Arc<Guard>>, admission: &Admission) {
    if admission.is_lasting() {
        return pending().await;
    }
    while guard_receiver.changed().await.is_ok() {
        let guard = guard_receiver.borrow().clone();
        if !guard.still_allows(admission) {
            // Mark the new access rules as unseen again, so that the next call of this function
            // also notices the revocation. That call happens if the handler still responds with a
            // stream, which must end too.
            guard_receiver.mark_changed();
            return;
        }
    }
    pending::<()>().await;
}

/// Like [`until_revoked`], but also completes when the caller's address proof is refuted.
pub(super) async fn until_stream_must_end(
    shared: &Shared,
    guard_receiver: &mut watch::Receiver<Arc<Guard>>,
    admission: &Admission,
) {
    let Some(claim) = admission.claim else {
        return until_revoked(guard_receiver, admission).await;
    };
    tokio::select! {
        () = until_revoked(guard_receiver, admission) => {}
        () = Box::pin(proofs::until_refuted(shared, claim)) => {}
    }
}

/// Completes [`TIME_TO_FINISH_AFTER_REVOCATION`] after `admission` was revoked. A call that is
/// still running then must be aborted.
pub(super) async fn until_revoked_call_must_abort(
    guard_receiver: &mut watch::Receiver<Arc<Guard>>,
    admission: &Admission,
) {
    until_revoked(guard_receiver, admission).await;
    // Boxed, so that the timer does not enlarge the future of every call.
    Box::pin(sleep(TIME_TO_FINISH_AFTER_REVOCATION)).await;
}

/// Returns the error for a call that was aborted: 503 for a read, or 504 for a write, whose outcome
/// is unknown.
pub(super) fn revoked_call_error(method: &Method) -> Problem {
    if method.is_safe() {
        return Problem::unavailable("Rights changed", RETRY).detail(REVOKED_ERROR_TEXT);
    }
    Problem::gateway_timeout("The outcome is unknown").detail(REVOKED_ERROR_TEXT)
}

/// If `response` is a stream, ends it when `admission` is no longer valid.
pub(super) fn end_stream_when_revoked(
    response: &mut Response<Body>,
    mut guard_receiver: watch::Receiver<Arc<Guard>>,
    admission: Admission,
    shared: &Arc<Shared>,
) {
    if admission.is_lasting() || !response.body().is_stream() {
        return;
    }
    let is_grpc = grpc::is_declared(response.headers());
    let (interrupter, disconnected) = response.body_mut().interrupter();
    let node = shared.clone();
    shared.tracker.spawn(disconnected.run_until_cancelled_owned(async move {
        until_stream_must_end(&node, &mut guard_receiver, &admission).await;
        interrupter.end(if is_grpc {
            Ok(grpc::failure(Code::Unavailable.number(), REVOKED_ERROR_TEXT))
        } else {
            Err(BodyError::Abandoned(REVOKED_ERROR_TEXT.to_owned()))
        });
    }));
}
