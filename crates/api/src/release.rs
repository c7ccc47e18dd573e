//! Lets the callers of a machine go when it was removed, or has begun a second cluster.

use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::paxos::machines::ServiceRefusal;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_etcd::Error;
use paxosd_http::{Listener, Needs, Problem, Query};
use paxosd_node::Shared;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::etcd::Format;
use super::listeners::Place;
use super::response::HttpResult;
use super::routes::Endpoint;

/// When a caller may try again, and when a port that could not be opened is.
const RETRY: Duration = Duration::from_secs(1);

/// Runs a port for callers until the node closes. `serve` starts a server that ends with its token.
/// Whenever the machine begins or ceases to refuse, a new server takes over. So the connections and
/// streams of the old one end.
pub(super) async fn run_port(
    shared: &Shared,
    (listener, place): (Listener, Place),
    serve: impl Fn(Listener, CancellationToken),
) {
    let mut open = Some(listener);
    loop {
        let (refusal, ends) = (shared.life.refusal(), shared.closing.child_token());
        // A removed member of etcd exits, and load balancers rely on that.
        if refusal == Some(ServiceRefusal::Removed) && shared.config().is_from_flags() {
            open = None;
        } else {
            let listener = match open.take() {
                Some(listener) => listener,
                None => reopen(&place).await,
            };
            open = listener.try_clone().ok();
            serve(listener, ends.clone());
        }
        shared.life.changed_from(refusal).await;
        ends.cancel();
    }
}

async fn reopen(place: &Place) -> Listener {
    loop {
        match place.open().await {
            Ok(listener) => return listener,
            Err(error) => warn!("cannot open the port for callers again: {error:#}"),
        }
        sleep(RETRY).await;
    }
}

/// The response of a machine that refuses this call. It still answers other nodes, probes and the
/// calls that tell what is wrong, and it gives its data to a stale backup. Without a table, its
/// proposer may still lead, so it takes the calls for a leader too.
#[rustfmt::skip]
pub(super) fn refusal(
    shared: &Shared,
    (needs, endpoint): (Needs, Endpoint),
    request: &Request<Incoming>,
) -> Option<HttpResult> {
    use Endpoint as E;
    let why = shared.life.refusal()?.reason();
    let is_answered = matches!(
        endpoint,
        E::Health | E::Livez | E::Readyz | E::Metrics | E::ViewLogs | E::Cluster | E::ClusterEvents
            | E::Page | E::PageFile | E::OpenApi | E::Caller | E::GossipNodes | E::Members
            | E::Files | E::CompareEpochs | E::ChangeMembers | E::ApplyFile
            | E::MoveLeader | E::ChangeMachines
    );
    let is_stale = Query::of(request.uri()).get("consistency") == Some("stale");
    if is_answered || matches!(endpoint, E::Backup) && is_stale || needs == Needs::Node {
        None
    } else if matches!(endpoint, E::Etcd(_)) {
        Some(Ok(Format::of(request.headers()).refuse(&Error::unavailable(why))))
    } else {
        let problem = Problem::unavailable("This machine is not listed", RETRY).detail(why);
        Some(Err(problem.outcome(Outcome::NotApplied).hint("call another machine")))
    }
}
