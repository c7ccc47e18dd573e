//! Lets a call in: asks the guard, confirms the node's copy of the users where that matters, and
//! checks the options.

use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::kv::Refusal;
use paxosd_core::types::Role;
use paxosd_etcd::Rpc;
use paxosd_http::access::{Admission, CHECKS_USERS, Denial};
use paxosd_http::body::is_ndjson;
use paxosd_http::{Caller, Guard, Needs, Problem, Query, link};
use paxosd_node::Shared;
use paxosd_node::client::problem::refused;
use paxosd_node::client::{CallError, confirm_users, confirm_users_patiently, log_demands_users};
use tokio::sync::watch;
use tracing::info;

use super::etcd::{Format, demands_leader};
use super::request::{is_linearizable, timeout_of};
use super::routes::{ADMINISTER, Endpoint};
use super::{audit, options};

/// How long a call that needs no quorum waits for newer users.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);

type Guards = watch::Receiver<Arc<Guard>>;

/// What keeps a revoked user from a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    /// Its requests carry a pass, which the learners check.
    Pass,
    /// The node confirms its copy of the users first.
    Confirm,
    /// The same, unless the caller asks for a stale read.
    ConfirmUnlessStale,
    /// Only the node's copy, because the call must work without a quorum.
    Copy,
}

/// Checks that the caller may make this call, by the newest of `guards`.
pub(super) async fn admit(
    shared: &Shared,
    guards: &mut Guards,
    route @ (needs, endpoint): (Needs, Endpoint),
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    let authorized = guards.borrow_and_update().authorize(needs, request);
    let mut admission = match authorized {
        Ok(admission) => admission,
        // In boxes, so that other calls need not carry their memory.
        Err(denial) => Box::pin(reconsider(shared, guards, route, request, denial)).await?,
    };
    read_options(shared, endpoint, &admission.caller, request)?;
    // The lines of a stream are not sent again with a newer pass.
    let has_lines = endpoint == Endpoint::Send && is_ndjson(request.headers());
    let check = if has_lines { Check::Confirm } else { check_of(endpoint) };
    if matches!(check, Check::Confirm | Check::ConfirmUnlessStale) && !needs.is_open() {
        if shared.access.depends_on_users(&admission) && !check.takes_copy(request) {
            match Box::pin(confirm(shared, guards, route, request)).await {
                // Recovery from a lost quorum begins with a snapshot. It is a stale read then.
                Err(Denial::Other(problem))
                    if endpoint == Endpoint::Etcd(Rpc::Snapshot)
                        && problem.status().is_server_error()
                        && shared.is_cut_off() => {}
                confirmed => admission = confirmed?,
            }
        }
        admission.is_unchecked = is_unchecked(shared, route, &admission, request);
    } else if matches!(endpoint, Endpoint::LookUpKeys | Endpoint::ScanRange) {
        // Only a node may name a pass.
        admission.is_unchecked = admission.caller != Caller::Node;
    }
    refuse_unchecked(shared, &admission)?;
    if needs == ADMINISTER && admission.caller != Caller::Anybody {
        let token = if let Caller::Named(name) = &admission.caller {
            name
        } else {
            "(the key of the nodes)"
        };
        info!(token, method = %request.method(), uri = %request.uri(), "administrative call");
    }
    Ok(admission)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "a new call gets the safe way")]
#[rustfmt::skip]
const fn check_of(endpoint: Endpoint) -> Check {
    use Endpoint as E;
    match endpoint {
        E::Send | E::Propose | E::ReadKeys | E::PutKey | E::DeleteKey | E::DeleteKeys | E::Txn
        | E::Compact | E::RaiseRevision | E::Leases | E::Lease | E::GrantLease | E::RenewLease
        | E::RevokeLease | E::LookUpKeys | E::ScanRange
        | E::Etcd(
            Rpc::Range | Rpc::RangeStream | Rpc::Put | Rpc::DeleteRange | Rpc::Txn | Rpc::Compact
            | Rpc::LeaseGrant | Rpc::LeaseRevoke | Rpc::LeaseKeepAlive | Rpc::LeaseTimeToLive
            | Rpc::Lock | Rpc::Unlock | Rpc::Campaign | Rpc::Proclaim | Rpc::Leader | Rpc::Resign
            | Rpc::LeaseLeases | Rpc::Hash | Rpc::HashKv
        ) => Check::Pass,
        E::Read | E::GetValues | E::Keys | E::Key | E::Overview(_) | E::ReadOverview(_)
        | E::Backup | E::Events => Check::ConfirmUnlessStale,
        E::Metrics | E::ViewLogs | E::Cluster | E::ClusterEvents | E::Page | E::PageFile
        | E::Caller | E::Members | E::Files | E::Request | E::GossipNodes | E::Gossip | E::Peer
        | E::ObeysUsers | E::StoreSummary | E::TakeEpoch
        | E::Etcd(Rpc::MemberList | Rpc::Status | Rpc::Alarm | Rpc::Defragment) => Check::Copy,
        _ => Check::Confirm,
    }
}

impl Check {
    fn takes_copy(self, request: &Request<Incoming>) -> bool {
        let is_stale = || matches!(is_linearizable(Query::of(request.uri())), Ok(false));
        self == Self::Copy || self == Self::ConfirmUnlessStale && is_stale()
    }
}

/// The guard has refused a call. Its caller may be a user that this node does not know yet.
async fn reconsider(
    shared: &Shared,
    guards: &mut Guards,
    route @ (needs, endpoint): (Needs, Endpoint),
    request: &mut Request<Incoming>,
    denial: Denial,
) -> Result<Admission, Denial> {
    let guard = shared.access.guard();
    if matches!(denial, Denial::NoTls) || !guard.could_admit(needs, request) {
        return Err(report(shared, route, request, denial).await);
    }
    if !check_of(endpoint).takes_copy(request) {
        return confirm(shared, guards, route, request).await;
    }
    let confirmed = confirm_users(shared, guard.unknown_login(request), PATIENCE).await;
    let guard = guards.borrow_and_update().clone();
    if guard.table().is_none() || guard.unknown_login(request).is_some() {
        confirmed.map_err(|it| unconfirmed(shared, it, route, request))?;
    }
    decide(shared, &guard, route, request).await
}

/// Decides by every change of the users that was answered before.
async fn confirm(
    shared: &Shared,
    guards: &mut Guards,
    route: (Needs, Endpoint),
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    let login = shared.access.guard().unknown_login(request);
    let timeout = timeout_of(&shared.config(), Query::of(request.uri()));
    let patience = timeout.unwrap_or(Duration::MAX).min(shared.client_timeout());
    let waits = matches!(route, (_, Endpoint::Etcd(_)))
        && !demands_leader(Format::of(request.headers()), request.headers());
    let confirmed = confirm_users_patiently(shared, (login, patience), waits).await;
    confirmed.map_err(|it| unconfirmed(shared, it, route, request))?;
    let guard = guards.borrow_and_update().clone();
    decide(shared, &guard, route, request).await
}

/// Clients of etcd decide by its texts whether to try again, and where.
fn unconfirmed(
    shared: &Shared,
    error: CallError,
    (_, endpoint): (Needs, Endpoint),
    request: &Request<Incoming>,
) -> Problem {
    let Endpoint::Etcd(_) = endpoint else { return error.into() };
    let demands =
        shared.is_cut_off() && demands_leader(Format::of(request.headers()), request.headers());
    let text = if demands { "etcdserver: no leader" } else { "etcdserver: request timed out" };
    Problem::from(error).detail(text)
}

/// Asks `guard` for the last time.
async fn decide(
    shared: &Shared,
    guard: &Guard,
    route @ (needs, _): (Needs, Endpoint),
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    match guard.authorize(needs, request) {
        Ok(admission) => Ok(admission),
        Err(denial) => Err(report(shared, route, request, denial).await),
    }
}

/// While the users are enabled, a node that does not check them must not be a way in. Repeat this
/// after the call: the learner may have caught up meanwhile.
pub(super) fn refuse_unchecked(shared: &Shared, admission: &Admission) -> Result<(), Problem> {
    let are_enabled = || log_demands_users(shared) || shared.access.guard().are_users_enabled();
    if admission.is_unchecked && are_enabled() {
        Err(refused(Refusal::NotAdmitted))
    } else {
        Ok(())
    }
}

/// Whether this node does not check users, or the node that asks this learner does not.
fn is_unchecked(
    shared: &Shared,
    (needs, endpoint): (Needs, Endpoint),
    admission: &Admission,
    request: &Request<Incoming>,
) -> bool {
    let may_be_forwarded =
        shared.me.role == Role::Learner && needs != ADMINISTER && endpoint != Endpoint::Backup;
    if admission.caller == Caller::Node {
        may_be_forwarded && !request.headers().contains_key(CHECKS_USERS)
    } else {
        !shared.access.obeys_users && !admission.is_of_files
    }
}

/// Logs a refusal, and returns it.
async fn report(
    shared: &Shared,
    route @ (needs, endpoint): (Needs, Endpoint),
    request: &mut Request<Incoming>,
    denial: Denial,
) -> Denial {
    if needs == Needs::Node {
        tell_refused(shared, request, &denial.clone().into());
    }
    // Nodes try their links and their gossip again and again.
    if !matches!(endpoint, Endpoint::Peer | Endpoint::Gossip) {
        audit::refused(&shared.access, route, request, &denial).await;
    }
    denial
}

/// Makes the query canonical, and refuses options that `endpoint` would ignore.
fn read_options(
    shared: &Shared,
    endpoint: Endpoint,
    caller: &Caller,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    // A client node has checked the rights of its caller. An older one did that by its own
    // reading of the query, so the learner must read the same.
    let is_forwarded = || matches!(caller, Caller::Node) && shared.me.role == Role::Learner;
    if request.uri().query().is_some() && !is_forwarded() && !shared.config().api.literal_plus {
        Query::make_canonical(request.uri_mut())?;
    }
    options::check(endpoint, request)
}

/// Logs that a node may not link to this one. Without TLS, the other node's log is enough.
fn tell_refused(shared: &Shared, request: &Request<Incoming>, problem: &Problem) {
    let Some(certificates) = shared.access.tls().now() else { return };
    if let Some(node) = link::caller(request.headers()) {
        let name = shared.name_of(node);
        certificates.warn(&format!("refused a link of {name}: {problem}"));
    }
}
