//! Turns callers away from a machine that was removed from the cluster, or that has mistakenly
//! formed a separate cluster. The machine closes the callers' connections and rejects new calls, so
//! that the callers fail over to other machines.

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
use super::listeners::BindAddress;
use super::response::HttpResult;
use super::routes::{Endpoint, RouteTarget};

/// The `Retry-After` time for rejected calls, and the pause between attempts to reopen a port.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs a machine's port for callers until the node closes. `serve` starts a server that stops when
/// its token is cancelled.
///
/// Whenever the machine starts or stops refusing callers, a new server replaces the old one. This
/// closes the old server's connections and streams.
pub(super) async fn run_callers_port(
    shared: &Shared,
    listener: Listener,
    bind_address: BindAddress,
    serve: impl Fn(Listener, CancellationToken),
) {
    let mut open = Some(listener);
    loop {
        let refusal = shared.life.refusal();
        let stop_server = shared.closing.child_token();
        // In etcd, a removed member exits, and load balancers notice that by its closed port. To
        // match that, a removed machine closes its port if it was started with etcd's flags
        // (`paxosd etcd`).
        if refusal == Some(ServiceRefusal::Removed) && shared.config().is_from_flags() {
            open = None;
        } else if refusal == Some(ServiceRefusal::CheckingPeers) {
            // The check takes a moment at the start, and usually passes. Leave new connections in
            // the listener's queue, so that the first callers of a new cluster get no error.
        } else {
            let listener = match open.take() {
                Some(listener) => listener,
                None => reopen_with_retries(&bind_address).await,
            };
            open = listener.try_clone().ok();
            serve(listener, stop_server.clone());
        }
        shared.life.changed_from(refusal).await;
        stop_server.cancel();
    }
}

/// Opens the listener at `bind_address`, and retries until that succeeds.
async fn reopen_with_retries(bind_address: &BindAddress) -> Listener {
    loop {
        match bind_address.open().await {
            Ok(listener) => return listener,
            Err(error) => warn!("cannot open the port for callers again: {error:#}"),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns the error response if this machine refuses callers, or `None` if the call may run.
///
/// [`ServiceRefusal`] has the reasons for which a machine refuses callers. It still serves other
/// nodes, health probes, diagnostic calls and stale backups. It also serves membership changes and
/// leader transfers, because its proposer may still be the leader if the cluster has no table of
/// machines.
#[rustfmt::skip]
pub(super) fn error_if_machine_refuses_callers(
    shared: &Shared,
    RouteTarget { needs, endpoint }: RouteTarget,
    request: &Request<Incoming>,
) -> Option<HttpResult> {
    use Endpoint as E;
    let why = shared.life.refusal()?.reason();
    let is_always_served = matches!(
        endpoint,
        E::Health | E::Livez | E::Readyz | E::Metrics | E::ViewLogs | E::Cluster | E::ClusterEvents
            | E::Page | E::PageFile | E::OpenApi | E::Caller | E::GossipNodes | E::Members
            | E::Files | E::CompareEpochs | E::ChangeMembers | E::ApplyFile
            | E::MoveLeader | E::ChangeMachines | E::Takeover | E::Proof
    );
    let is_stale = Query::of(request.uri()).get("consistency") == Some("stale");
    if is_always_served || matches!(endpoint, E::Backup) && is_stale || needs == Needs::Node {
        None
    } else if matches!(endpoint, E::Etcd(_)) {
        Some(Ok(Format::of(request.headers()).error_response(&Error::unavailable(why))))
    } else {
        let problem = Problem::unavailable("This machine is not listed", RETRY_DELAY).detail(why);
        Some(Err(problem.outcome(Outcome::NotApplied).hint("call another machine")))
    }
}
