//! Puts refusals into the audit trail, and the calls whose route says what they do.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode, Uri};
use paxosd_etcd::Rpc;
use paxosd_http::access::{Admission, Denial};
use paxosd_http::{Body, Caller, Needs, Problem, Query, called_from};
use paxosd_node::access::Access;
use paxosd_node::audit::{Line, Origin, quoted};
use percent_encoding::percent_decode_str;

use super::etcd;
use super::kv::ONCE;
use super::response::{HttpResult, counted_status};
use super::revocation::REVOKED;
use super::routes::{ADMINISTER, Endpoint};

const MEMBER_LIST: &str = "it lists the members without a login; `api.open_member_list: true` \
                           allows that, for Patroni up to 4.1.0 and `etcdctl --cluster`";

/// A call that was let in.
pub(super) struct Audited {
    pub(super) origin: Origin,
    line: Option<Box<Line>>,
}

impl Audited {
    /// `audits_writes` reads `api.audit_writes`. Most calls do not need that setting.
    pub(super) fn begin<B>(
        (needs, endpoint): (Needs, Endpoint),
        admission: &Admission,
        request: &Request<B>,
        audits_writes: impl FnOnce() -> bool,
    ) -> Self {
        // A change of the users has a line of its own.
        let is_auth = matches!(endpoint, Endpoint::Etcd(it) if it.path().starts_with("/v3/auth/"));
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
        let mut origin = origin_of(endpoint, admission.caller.clone(), request);
        let may_be_refused = admission.scope.is_limited()
            || matches!(endpoint, Endpoint::Etcd(Rpc::UserGet | Rpc::RoleGet));
        origin.object = (action.is_some() || may_be_refused).then(Arc::default);
        Self { line: action.map(|action| origin.clone().line(action, None)), origin }
    }

    pub(super) fn end(self, access: &Access, uri: &Uri, answer: &HttpResult) {
        let status = answer.as_ref().map_or_else(Problem::status, counted_status);
        if let Some(mut line) = self.line {
            let goes_on =
                |it: &Response<Body>| it.body().is_stream() || status == StatusCode::ACCEPTED;
            line.outcome = match status {
                StatusCode::FORBIDDEN => "refused",
                StatusCode::GATEWAY_TIMEOUT => "unknown",
                _ if !status.is_success() => "failed",
                _ if answer.as_ref().is_ok_and(goes_on) => "begun",
                _ => "done",
            };
        } else if status == StatusCode::FORBIDDEN {
            let why = "the request goes beyond the caller's permissions or prefixes";
            access.audit_refusal(Some(self.origin.or_about(object_in(uri))), "call", why);
        } else if status == StatusCode::UNAUTHORIZED {
            access.audit_refusal(Some(self.origin.or_about(object_in(uri))), "call", REVOKED);
        }
    }
}

/// The guard has refused `request`.
pub(super) async fn refused(
    access: &Access,
    (needs, endpoint): (Needs, Endpoint),
    request: &mut Request<Incoming>,
    denial: &Denial,
) {
    let origin = origin_of(endpoint, access.guard().caller_of(needs, request), request);
    let problem = Problem::from(denial.clone());
    let is_too_early =
        endpoint == Endpoint::Etcd(Rpc::MemberList) && problem.status() == StatusCode::UNAUTHORIZED;
    let why = if is_too_early { MEMBER_LIST.to_owned() } else { problem.to_string() };
    // The bodies of strangers stay unread.
    let object = match (endpoint, &origin.caller) {
        (Endpoint::Etcd(rpc), Caller::Named(_)) => etcd::object_in(rpc, request).await,
        (Endpoint::AddUser, Caller::Named(_)) => etcd::object_in(Rpc::UserAdd, request).await,
        _ => object_in(request.uri()),
    };
    access.audit_refusal(Some(origin.or_about(object)), "call", &why);
}

/// The user or the keys that `uri` names.
fn object_in(uri: &Uri) -> Option<String> {
    let after = |route| {
        let path = uri.path().strip_prefix(ONCE).unwrap_or(uri.path());
        let rest = path.strip_prefix(route).filter(|it| !it.is_empty())?;
        Some(quoted(&percent_decode_str(rest).collect::<Vec<_>>()))
    };
    let option = |name| Query::of(uri).bytes(name).map(|it| quoted(&it));
    (after("/keys/").or_else(|| option("key")))
        .or_else(|| option("prefix").map(|it| format!("prefix {it}")))
        .or_else(|| after("/users/").map(|it| format!("user {it}")))
}

fn origin_of<B>(endpoint: Endpoint, caller: Caller, request: &Request<B>) -> Origin {
    let address = called_from().map(|address| address.to_canonical());
    Origin {
        caller,
        address,
        method: request.method().clone(),
        route: endpoint.label(),
        object: None,
    }
}
