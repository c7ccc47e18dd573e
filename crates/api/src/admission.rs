//! Decides whether a request may run: authorizes its caller, and checks its options.
//!
//! The table of users lives in the log, but the `Guard` authorizes callers against this node's
//! copy, which can be out of date. A revoked user must be rejected all the same, and a new user
//! must be admitted. So each call is protected in one of the ways in [`RevocationCheck`]
//! (ADR 0052).
//!
//! Two terms recur here. A *pass* is a number that changes whenever its user may have lost a
//! permission. To *confirm* the users is to update this node's copy by a linearizable lookup.

use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::kv::Refusal;
use paxosd_core::types::Role;
use paxosd_etcd::Rpc;
use paxosd_http::access::{Admission, CHECKS_USERS, Denial, NodeClaim};
use paxosd_http::body::is_ndjson;
use paxosd_http::{Caller, Guard, Needs, Problem, Query, link};
use paxosd_node::Shared;
use paxosd_node::access::RemovalsKnown;
use paxosd_node::client::problem::refused;
use paxosd_node::client::{
    CallError, REMOVALS_UNCONFIRMED_MESSAGE, confirm_users, confirm_users_patiently,
    log_demands_users,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::info;

use super::etcd::{Format, demands_leader};
use super::request::{is_linearizable, timeout_of};
use super::routes::{ADMINISTER, Endpoint, READ, READ_KEYS, RouteTarget};
use super::{audit, options, proofs, root_password};

/// How long to wait for an update of this node's copy of the user table, in a call that must also
/// work without a quorum. After this time, the call continues with the old copy.
pub(super) const USERS_REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// Receives a new `Guard`, a snapshot of the access rules, whenever the tokens, certificates or
/// users change.
pub(super) type GuardReceiver = watch::Receiver<Arc<Guard>>;

/// How a call detects that its user was revoked. The check is needed because this node's copy of
/// the user table may be out of date.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RevocationCheck {
    /// The call's commands and lookups carry the user's pass, a number that changes whenever the
    /// user may have lost a permission. The learners refuse an outdated pass.
    Pass,
    /// The node updates its copy of the user table by a linearizable lookup before it runs the
    /// call.
    Confirm,
    /// Like `Confirm`, unless the caller requests a stale read.
    ConfirmUnlessStale,
    /// The node trusts its own copy of the user table, because the call must work without a quorum.
    LocalCopy,
}

/// Checks that the caller may make this call, according to the newest access rules in
/// `guard_receiver`. Logs and audits a refusal by those rules. Also normalizes the percent-encoding
/// of the request's query.
pub(super) async fn admit(
    shared: &Arc<Shared>,
    guard_receiver: &mut GuardReceiver,
    route @ RouteTarget { needs, endpoint }: RouteTarget,
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    if root_password::pending_reason().is_some() {
        let port = request.extensions().get().copied();
        Box::pin(root_password::hold_call(shared, route, port)).await?;
    }
    let authorized = guard_receiver.borrow_and_update().authorize(needs, request);
    let mut admission = match authorized {
        Ok(admission) => admission,
        // The rare paths are boxed, so that they do not enlarge the future of every call.
        Err(denial) => {
            Box::pin(retry_denied_with_newer_users(shared, guard_receiver, route, request, denial))
                .await?
        }
    };
    if admission.needs_address_proof {
        admission.claim = NodeClaim::read(request.headers());
        if !proofs::is_verified(shared, &admission)
            && !proofs::may_run_unchecked(shared, endpoint, Query::of(request.uri()))
            && let Err(problem) = Box::pin(proofs::check(shared, &admission, request)).await
        {
            return Err(Box::pin(report_denial(shared, route, request, problem.into())).await);
        }
    }
    if needs == ADMINISTER && admission.caller == Caller::Anybody {
        admission.caller = Box::pin(proofs::identify_administrator(shared, request)).await;
    }
    if shared.access.may_be_removed(&admission) {
        admission =
            Box::pin(await_removals_and_authorize(shared, guard_receiver, route, request)).await?;
    }
    canonicalize_query(shared, &admission.caller, request)?;
    let has_unexpected_body = options::check(endpoint, request)?;
    if has_unexpected_body {
        Box::pin(options::check_unexpected_body(&shared.config(), request)).await?;
    }
    // A line of an NDJSON stream is not retried if the learners refuse it because the user's
    // permissions have changed. So update this node's copy of the user table before the first line.
    let is_line_stream = endpoint == Endpoint::Send && is_ndjson(request.headers());
    let check =
        if is_line_stream { RevocationCheck::Confirm } else { revocation_check_of(endpoint) };
    if matches!(check, RevocationCheck::Confirm | RevocationCheck::ConfirmUnlessStale)
        && !needs.is_open()
    {
        if shared.access.depends_on_users(&admission) && !check.skips_users_refresh(request) {
            match Box::pin(refresh_users_and_authorize(shared, guard_receiver, route, request))
                .await
            {
                // Recovery from a lost quorum starts with a snapshot. So a node that is cut off
                // from the leader still serves the snapshot, as a stale read. It authorizes the
                // caller by its old copy of the user table.
                Err(Denial::Other(problem))
                    if endpoint == Endpoint::Etcd(Rpc::Snapshot)
                        && problem.status().is_server_error()
                        && shared.is_cut_off() => {}
                confirmed => admission = confirmed?,
            }
        }
        admission.is_unchecked = was_user_check_skipped(shared, route, &admission, request);
    } else if matches!(endpoint, Endpoint::LookUpKeys | Endpoint::ScanRange) {
        // These two internal calls name, in their body, the user on whose behalf they read. Only
        // another node is trusted to name a user. Any other caller is marked as not checked against
        // the user table.
        admission.is_unchecked = admission.caller != Caller::Node;
    } else if matches!(endpoint, Endpoint::Top | Endpoint::OwnLoad) {
        // These reports work without a quorum, but show the names of keys and users.
        admission.is_unchecked = was_user_check_skipped(shared, route, &admission, request);
    }
    refuse_if_user_check_skipped(shared, &admission)?;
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

/// Returns how `endpoint` is protected against revoked users. The default is `Confirm`, which is
/// always safe.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new call gets the safe way")]
#[rustfmt::skip]
const fn revocation_check_of(endpoint: Endpoint) -> RevocationCheck {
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
        ) => RevocationCheck::Pass,
        E::Read | E::GetValues | E::Keys | E::Key | E::Overview(_) | E::ReadOverview(_)
        | E::Backup | E::Events => RevocationCheck::ConfirmUnlessStale,
        E::Metrics | E::ViewLogs | E::Cluster | E::ClusterEvents | E::Page | E::PageFile
        | E::Caller | E::Members | E::Files | E::Request | E::GossipNodes | E::Gossip | E::Peer
        | E::UsersSupport | E::StoreSummary | E::TakeEpoch | E::Top | E::OwnLoad | E::ListSizes
        | E::TokenReport | E::RemovedTokens | E::TakeTickets
        | E::Etcd(
            Rpc::MemberList | Rpc::Status | Rpc::Alarm | Rpc::Defragment
        ) => RevocationCheck::LocalCopy,
        _ => RevocationCheck::Confirm,
    }
}

impl RevocationCheck {
    /// Returns whether `request` is authorized by this node's copy of the user table as it is,
    /// without updating that copy first.
    fn skips_users_refresh(self, request: &Request<Incoming>) -> bool {
        let is_stale = || matches!(is_linearizable(Query::of(request.uri())), Ok(false));
        self == Self::LocalCopy || self == Self::ConfirmUnlessStale && is_stale()
    }
}

/// Updates this node's copy of the user table, and authorizes a refused call again. The old copy
/// may have lacked the caller, if the user or its login is new.
async fn retry_denied_with_newer_users(
    shared: &Shared,
    guard_receiver: &mut GuardReceiver,
    route @ RouteTarget { needs, endpoint }: RouteTarget,
    request: &mut Request<Incoming>,
    denial: Denial,
) -> Result<Admission, Denial> {
    let guard = shared.access.guard();
    if matches!(denial, Denial::NoTls) || !guard.could_admit(needs, request) {
        return Err(report_denial(shared, route, request, denial).await);
    }
    if !revocation_check_of(endpoint).skips_users_refresh(request) {
        return refresh_users_and_authorize(shared, guard_receiver, route, request).await;
    }
    // The call must work without a quorum, so wait only briefly for the user table. A failed update
    // is an error only if this node has no copy of the table, or the copy lacks the caller's login.
    let confirmed =
        confirm_users(shared, guard.unknown_login(request), USERS_REFRESH_TIMEOUT).await;
    let guard = guard_receiver.borrow_and_update().clone();
    if guard.table().is_none() || guard.unknown_login(request).is_some() {
        confirmed.map_err(|error| users_refresh_error(shared, error, route.endpoint, request))?;
    }
    authorize_or_report_denial(shared, &guard, route, request).await
}

/// Updates this node's copy of the user table with every change that has completed so far, and then
/// authorizes the call.
async fn refresh_users_and_authorize(
    shared: &Shared,
    guard_receiver: &mut GuardReceiver,
    route: RouteTarget,
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    let login = shared.access.guard().unknown_login(request);
    let (wait_max, waits_out_outage) = lookup_limits(shared, route, request);
    let confirmed = confirm_users_patiently(shared, (login, wait_max), waits_out_outage).await;
    confirmed.map_err(|error| users_refresh_error(shared, error, route.endpoint, request))?;
    let guard = guard_receiver.borrow_and_update().clone();
    authorize_or_report_denial(shared, &guard, route, request).await
}

/// Authorizes a caller of the token file again, once this node has looked up the removed tokens.
/// Without this, a machine with an old file and an empty disk would admit a removed token for a
/// moment after its start (ADR 0085).
///
/// The token file is for emergencies too, so a call that works without a quorum waits only briefly.
async fn await_removals_and_authorize(
    shared: &Shared,
    guard_receiver: &mut GuardReceiver,
    route: RouteTarget,
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    let known = |level| shared.access.until_removals_known(level);
    let query = Query::of(request.uri());
    let check = revocation_check_of(route.endpoint);
    let only_reads = request.method().is_safe()
        || matches!(route.needs, READ | READ_KEYS)
        || route.endpoint == Endpoint::Etcd(Rpc::Snapshot);
    let may_need_quorum =
        shared.me.role == Role::Client || shared.me.role == Role::Proposer && !only_reads;
    if check == RevocationCheck::LocalCopy || check == RevocationCheck::Confirm && !may_need_quorum
    {
        timeout(USERS_REFRESH_TIMEOUT, known(RemovalsKnown::FromFile)).await.ok();
    } else if request.method().is_safe() && matches!(is_linearizable(query), Ok(false)) {
        timeout(USERS_REFRESH_TIMEOUT, known(RemovalsKnown::Stale)).await.ok();
    } else {
        let (wait_max, waits_out_outage) = lookup_limits(shared, route, request);
        let confirmed = async {
            while shared.unless_cut_off(known(RemovalsKnown::Confirmed)).await.is_none()
                && waits_out_outage
                && shared.wait_out_break().await
            {}
        };
        timeout(wait_max, confirmed).await.ok();
        // A node that is cut off may serve a read from an old state. A write could wait there, and
        // be applied when the leader returns.
        let may_be_stale = only_reads && shared.is_cut_off();
        if !shared.access.are_removals_confirmed() && !may_be_stale {
            let error = CallError::LookupFailed(Some(REMOVALS_UNCONFIRMED_MESSAGE.to_owned()));
            return Err(users_refresh_error(shared, error, route.endpoint, request).into());
        }
    }
    let guard = guard_receiver.borrow_and_update().clone();
    authorize_or_report_denial(shared, &guard, route, request).await
}

/// Returns how long `request` may wait for a lookup of users or removed tokens, and whether it
/// keeps waiting during an outage.
fn lookup_limits(
    shared: &Shared,
    route: RouteTarget,
    request: &Request<Incoming>,
) -> (Duration, bool) {
    let timeout = timeout_of(&shared.config(), Query::of(request.uri()));
    let wait_max = timeout.unwrap_or(Duration::MAX).min(shared.client_timeout());
    let waits_out_outage = matches!(route.endpoint, Endpoint::Etcd(_))
        && !demands_leader(Format::of(request.headers()), request.headers());
    (wait_max, waits_out_outage)
}

/// Returns the error for a call that failed because this node could not update its copy of the user
/// table. A call of etcd's API gets etcd's own error text, by which clients decide whether to
/// retry, and where.
fn users_refresh_error(
    shared: &Shared,
    error: CallError,
    endpoint: Endpoint,
    request: &Request<Incoming>,
) -> Problem {
    let Endpoint::Etcd(_) = endpoint else { return error.into() };
    let has_no_leader =
        shared.is_cut_off() && demands_leader(Format::of(request.headers()), request.headers());
    let text =
        if has_no_leader { "etcdserver: no leader" } else { "etcdserver: request timed out" };
    Problem::from(error).detail(text)
}

/// Authorizes `request` by the access rules in `guard`, without any retry. Logs and audits a
/// refusal.
async fn authorize_or_report_denial(
    shared: &Shared,
    guard: &Guard,
    route: RouteTarget,
    request: &mut Request<Incoming>,
) -> Result<Admission, Denial> {
    match guard.authorize(route.needs, request) {
        Ok(admission) => Ok(admission),
        Err(denial) => Err(report_denial(shared, route, request, denial).await),
    }
}

/// Rejects a call if authentication is enabled, but its caller was not checked against the user
/// table. A node that runs without `api.users` must not become a way around authentication.
///
/// Repeat this check after a read, because the learner may have learned of `auth enable` meanwhile.
pub(super) fn refuse_if_user_check_skipped(
    shared: &Shared,
    admission: &Admission,
) -> Result<(), Problem> {
    let are_enabled = || log_demands_users(shared) || shared.access.guard().are_users_enabled();
    if admission.is_unchecked && are_enabled() {
        Err(refused(Refusal::NotAdmitted))
    } else {
        Ok(())
    }
}

/// Returns whether the call has bypassed the check of its caller against the replicated user table.
/// A node that runs without the setting `api.users` skips that check. That node can be this one, or
/// the node that forwarded the call to this learner. A caller from the token file needs no such
/// check.
fn was_user_check_skipped(
    shared: &Shared,
    RouteTarget { needs, endpoint }: RouteTarget,
    admission: &Admission,
    request: &Request<Incoming>,
) -> bool {
    let may_be_forwarded =
        shared.me.role == Role::Learner && needs != ADMINISTER && endpoint != Endpoint::Backup;
    if admission.caller == Caller::Node {
        may_be_forwarded && !request.headers().contains_key(CHECKS_USERS)
    } else {
        !shared.access.obeys_users && !admission.is_node_or_file_caller
    }
}

/// Logs and audits `denial`, and returns it.
async fn report_denial(
    shared: &Shared,
    route @ RouteTarget { needs, endpoint }: RouteTarget,
    request: &mut Request<Incoming>,
    denial: Denial,
) -> Denial {
    if needs == Needs::Node {
        log_refused_link(shared, request, &denial.clone().into());
    }
    // Do not audit refused node-to-node connections or gossip. Nodes retry both constantly, which
    // would flood the audit trail.
    if !matches!(endpoint, Endpoint::Peer | Endpoint::Gossip) {
        audit::record_denial(&shared.access, route, request, &denial).await;
    }
    denial
}

/// Normalizes the percent-encoding of the query (ADR 0050).
fn canonicalize_query(
    shared: &Shared,
    caller: &Caller,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    // Do not normalize a query that a client node has forwarded. That node has already checked the
    // caller's permissions, and an older version does so without decoding the query. If the learner
    // read the query differently, it could return keys that were not checked.
    let is_forwarded = || matches!(caller, Caller::Node) && shared.me.role == Role::Learner;
    if request.uri().query().is_some() && !is_forwarded() && !shared.config().api.literal_plus {
        Query::make_canonical(request.uri_mut())?;
    }
    Ok(())
}

/// Logs a warning that this node has refused a connection from another node. Does nothing without
/// TLS, because the other node's own log is then enough.
fn log_refused_link(shared: &Shared, request: &Request<Incoming>, problem: &Problem) {
    let Some(certificates) = shared.access.tls().now() else { return };
    if let Some(node) = link::caller(request.headers()) {
        let name = shared.name_of(node);
        certificates.warn(&format!("refused a link of {name}: {problem}"));
    }
}
