//! Writes entries to the audit trail. This module records refused calls. It also records calls for
//! which the URL path is enough to tell what was done, such as backups and administrative calls.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode, Uri};
use paxosd_etcd::Rpc;
use paxosd_http::access::{Admission, Denial};
use paxosd_http::{Body, Caller, Problem, Query, called_from};
use paxosd_node::access::Access;
use paxosd_node::audit::{Line, Origin, quoted};
use percent_encoding::percent_decode_str;

use super::etcd;
use super::kv::IDEMPOTENT_PATH_PREFIX;
use super::response::{HttpResult, status_for_metrics};
use super::revocation::REVOKED_ERROR_TEXT;
use super::routes::{ADMINISTER, Endpoint, RouteTarget};

/// The audit trail's explanation for a `MemberList` call that was refused for lack of a login.
const ANONYMOUS_MEMBER_LIST_HINT: &str = "\
    it lists the members without a login; `api.open_member_list: true` allows that, for Patroni \
    up to 4.1.0 and `etcdctl --cluster`";

/// The audit state of an admitted call. Call `begin` before the handler runs, and `end` after.
pub(super) struct AuditedCall {
    /// Who made the call, and by which route.
    pub(super) origin: Origin,
    /// The call's entry in the audit trail. Dropping the entry writes it. `None` if the call is
    /// audited only when it is refused.
    audit_entry: Option<Box<Line>>,
}

impl AuditedCall {
    /// Starts to audit a call. `audits_writes` returns the setting `api.audit_writes`. It is a
    /// closure because most calls do not need to read the configuration.
    pub(super) fn begin<B>(
        RouteTarget { needs, endpoint }: RouteTarget,
        admission: &Admission,
        request: &Request<B>,
        audits_writes: impl FnOnce() -> bool,
    ) -> Self {
        // A change of the users is audited separately, so it must not also be recorded here as an
        // `administer` action.
        let is_auth =
            matches!(endpoint, Endpoint::Etcd(rpc) if rpc.path().starts_with("/v3/auth/"));
        let is_about_users = is_auth || endpoint.label() == "/users";
        let action = if needs == ADMINISTER && !is_about_users {
            Some("administer")
        } else if matches!(
            endpoint,
            Endpoint::Backup | Endpoint::Base | Endpoint::Retire | Endpoint::Etcd(Rpc::Snapshot)
        ) {
            Some("backup")
        } else if endpoint == Endpoint::PruneLeases {
            Some("prune")
        } else {
            let appends = matches!(endpoint, Endpoint::Send | Endpoint::Propose);
            (appends && audits_writes()).then_some("write")
        };
        let mut origin = audit_origin_of(endpoint, admission.recorded_caller(), request);
        origin.is_unchecked_name = origin.caller != admission.caller;
        let may_be_refused = admission.scope.is_limited()
            || matches!(endpoint, Endpoint::Etcd(Rpc::UserGet | Rpc::RoleGet));
        // The handler records the keys or the user that it acts on in `origin.object`. Allocate
        // that field only if an audit entry may be written.
        origin.object = (action.is_some() || may_be_refused).then(Arc::default);
        Self { audit_entry: action.map(|action| origin.clone().line(action, None)), origin }
    }

    /// Records the outcome of the call in the audit trail. A call without an `audit_entry` is
    /// recorded only if the handler refused it, or if its caller was revoked while it ran.
    pub(super) fn end(self, access: &Access, uri: &Uri, result: &HttpResult) {
        let status = result.as_ref().map_or_else(Problem::status, status_for_metrics);
        if let Some(mut line) = self.audit_entry {
            let continues_later = |response: &Response<Body>| {
                response.body().is_stream() || status == StatusCode::ACCEPTED
            };
            line.outcome = match status {
                StatusCode::FORBIDDEN => "refused",
                StatusCode::GATEWAY_TIMEOUT => "unknown",
                _ if !status.is_success() => "failed",
                _ if result.as_ref().is_ok_and(continues_later) => "begun",
                _ => "done",
            };
        } else if status == StatusCode::FORBIDDEN {
            let why = "the request goes beyond the caller's permissions or prefixes";
            access.audit_refusal(Some(self.origin.or_about(audit_object_in_uri(uri))), "call", why);
        } else if status == StatusCode::UNAUTHORIZED {
            access.audit_refusal(
                Some(self.origin.or_about(audit_object_in_uri(uri))),
                "call",
                REVOKED_ERROR_TEXT,
            );
        }
    }
}

/// Records in the audit trail that the access check has refused `request`.
pub(super) async fn record_denial(
    access: &Access,
    RouteTarget { needs, endpoint }: RouteTarget,
    request: &mut Request<Incoming>,
    denial: &Denial,
) {
    let origin = audit_origin_of(endpoint, access.guard().caller_of(needs, request), request);
    let problem = Problem::from(denial.clone());
    let is_member_list_before_login =
        endpoint == Endpoint::Etcd(Rpc::MemberList) && problem.status() == StatusCode::UNAUTHORIZED;
    let why = if is_member_list_before_login {
        ANONYMOUS_MEMBER_LIST_HINT.to_owned()
    } else {
        problem.to_string()
    };
    // To name the user or keys that the refused request was about, read its body, but only if the
    // caller is authenticated. Otherwise take the name from the URI.
    let object = match (endpoint, &origin.caller) {
        (Endpoint::Etcd(rpc), Caller::Named(_)) => etcd::audit_object_in_body(rpc, request).await,
        (Endpoint::AddUser, Caller::Named(_)) => {
            etcd::audit_object_in_body(Rpc::UserAdd, request).await
        }
        _ => audit_object_in_uri(request.uri()),
    };
    access.audit_refusal(Some(origin.or_about(object)), "call", &why);
}

/// Returns the user, key or prefix that `uri` names, formatted for the audit trail.
fn audit_object_in_uri(uri: &Uri) -> Option<String> {
    let after = |route| {
        let path = uri.path().strip_prefix(IDEMPOTENT_PATH_PREFIX).unwrap_or(uri.path());
        let rest = path.strip_prefix(route).filter(|rest| !rest.is_empty())?;
        Some(quoted(&percent_decode_str(rest).collect::<Vec<_>>()))
    };
    let option = |name| Query::of(uri).bytes(name).map(|value| quoted(&value));
    (after("/keys/").or_else(|| option("key")))
        .or_else(|| option("prefix").map(|prefix| format!("prefix {prefix}")))
        .or_else(|| after("/users/").map(|user| format!("user {user}")))
}

/// Returns who has made `request`, and by which route.
pub(super) fn audit_origin_of<B>(
    endpoint: Endpoint,
    caller: Caller,
    request: &Request<B>,
) -> Origin {
    let address = called_from().map(|address| address.to_canonical());
    Origin {
        caller,
        is_unchecked_name: false,
        address,
        method: request.method().clone(),
        route: endpoint.label(),
        object: None,
    }
}
