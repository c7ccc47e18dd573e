//! Ends the calls and streams of a caller that was removed, or whose rights have shrunk.
//!
//! A stream ends as if its node were unavailable. So clients open it again, and the current rights
//! decide what goes on.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, Response};
use paxosd_etcd::Code;
use paxosd_http::access::Admission;
use paxosd_http::body::BodyError;
use paxosd_http::{Body, Guard, Problem, grpc};
use paxosd_node::client::problem::RETRY;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

/// How long a call may still take to get its answer. Most writes need not end in doubt then.
const GRACE: Duration = Duration::from_secs(1);

/// What the caller is told.
pub(super) const REVOKED: &str = "the permissions of the caller have changed";

/// Waits until `admission` is no longer valid. The last guard that `guards` has seen allows it.
async fn revoked(guards: &mut watch::Receiver<Arc<Guard>>, admission: &Admission) {
    if admission.is_lasting() {
        return pending().await;
    }
    while guards.changed().await.is_ok() {
        let guard = guards.borrow().clone();
        if !guard.still_allows(admission) {
            // The call may still answer with a stream, which must end too.
            guards.mark_changed();
            return;
        }
    }
    pending::<()>().await;
}

/// Completes when a call that still has no answer must be given up.
pub(super) async fn overdue(guards: &mut watch::Receiver<Arc<Guard>>, admission: &Admission) {
    revoked(guards, admission).await;
    // In a box, so that every call need not carry a timer.
    Box::pin(sleep(GRACE)).await;
}

/// The error of a call that was given up.
pub(super) fn problem(method: &Method) -> Problem {
    if method.is_safe() {
        return Problem::unavailable("Rights changed", RETRY).detail(REVOKED);
    }
    Problem::gateway_timeout("The outcome is unknown").detail(REVOKED)
}

/// If `response` is a stream, ends it when `admission` is no longer valid.
pub(super) fn guard_stream(
    response: &mut Response<Body>,
    mut guards: watch::Receiver<Arc<Guard>>,
    admission: Admission,
    tracker: &TaskTracker,
) {
    if admission.is_lasting() || !response.body().is_stream() {
        return;
    }
    let is_grpc = grpc::is_declared(response.headers());
    let (interrupter, gone) = response.body_mut().interrupter();
    tracker.spawn(gone.run_until_cancelled_owned(async move {
        revoked(&mut guards, &admission).await;
        interrupter.end(if is_grpc {
            Ok(grpc::failure(Code::Unavailable.number(), REVOKED))
        } else {
            Err(BodyError::Abandoned(REVOKED.to_owned()))
        });
    }));
}
