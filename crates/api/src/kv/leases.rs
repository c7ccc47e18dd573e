//! Serves `/leases`: grants, renews, shows and revokes leases over HTTP.

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_client::{Granted, Written};
use paxosd_config::Unit;
use paxosd_core::kv;
use paxosd_core::kv::{
    Grant, LeaseId, LeaseStatus, Lookup, LookupContent, Refusal, Request as Change, told_ttl,
};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_http::access::Admission;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_http::{Problem, Query};
use paxosd_node::client::CallError;
use paxosd_node::client::problem::{RETRY, stopping};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::KvService;
use super::json::key_name_json;
use crate::request::{is_linearizable, read_json_body, timeout_of};
use crate::response::{HttpResult, build_inline_or_on_blocking_thread, is_quick_to_build};

/// The exclusive upper bound of new lease ids. Ids keep to 14 digits, because clients written in
/// Lua print only 14 digits of a number.
const NEW_LEASE_ID_UPPER_BOUND: u64 = 100_000_000_000_000;

/// The body of a request for a lease.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantBody {
    /// The time to live, in seconds.
    #[serde(deserialize_with = "deserialize_ttl_seconds")]
    ttl: u64,
}

/// Reads a number of seconds, or a duration such as `"15m"`.
fn deserialize_ttl_seconds<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let read = match Value::deserialize(from)? {
        Value::String(text) => Unit::Seconds.read(&text),
        other @ (Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::Array(_)
        | Value::Object(_)) => other.as_u64().ok_or_else(|| "it is not a whole number".to_owned()),
    };
    let example = Unit::Seconds.example();
    read.map_err(|why| D::Error::custom(format!("ttl: {why}; write seconds, or {example}")))
}

impl KvService {
    /// Handles `POST /leases`: creates a lease with a random id.
    pub(crate) async fn grant_lease(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let received = self.clock.uptime();
        let body = read_json_body(&self.settings.config(), &mut request).await?;
        let GrantBody { ttl } = parse_request(&body)?;
        drop(body);
        if ttl == 0 {
            return Err(Problem::bad_request("Bad ttl")
                .hint("write how many seconds the lease lasts, at least 1"));
        }
        let id = i64::try_from(self.kv.random_u64() % (NEW_LEASE_ID_UPPER_BOUND - 1) + 1).ok();
        let lease = id.and_then(LeaseId::new).expect("the number is positive");
        let grant = Change::Grant(Grant { lease, ttl });
        self.grant_or_renew(caller, lease, grant, received, &request).await
    }

    /// Handles `POST /leases/{id}`: renews a lease.
    pub(crate) async fn renew_lease(
        &self,
        caller: &Admission,
        id: &str,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let received = self.clock.uptime();
        let lease = parse_lease_id(id)?;
        let renewal = Change::Renew(lease);
        self.grant_or_renew(caller, lease, renewal, received, request).await
    }

    /// Handles `GET /leases/{id}`: shows a lease with its keys.
    pub(crate) async fn lease(
        &self,
        caller: &Admission,
        id: &str,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let lease = parse_lease_id(id)?;
        let found = self.look_up_lease(caller, &Lookup::Lease(lease), request).await?;
        let LookupContent::Lease(Some(status)) = found else { return Err(lease_not_found(lease)) };
        build_inline_or_on_blocking_thread(
            is_quick_to_build(status.keys.iter().map(|key| key.as_bytes().len())),
            move || json_response(StatusCode::OK, &lease_json(lease, &status)),
        )
        .await
        .ok_or_else(stopping)
    }

    /// Handles `GET /leases`: lists the ids of all leases.
    pub(crate) async fn leases(
        &self,
        caller: &Admission,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let found = self.look_up_lease(caller, &Lookup::Leases, request).await?;
        let ids = if let LookupContent::Leases(ids) = found { ids } else { Vec::new() };
        build_inline_or_on_blocking_thread(
            is_quick_to_build(ids.iter().map(size_of_val)),
            move || {
                let ids: Vec<i64> = ids.into_iter().map(LeaseId::get).collect();
                json_response(StatusCode::OK, &json!({ "leases": ids }))
            },
        )
        .await
        .ok_or_else(stopping)
    }

    /// Handles `DELETE /leases/{id}`: revokes a lease, which deletes its keys.
    pub(crate) async fn revoke_lease(
        &self,
        caller: &Admission,
        id: &str,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let lease = parse_lease_id(id)?;
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let revocation = Change::Revoke(lease);
        match self.kv.change_for(caller, revocation, timeout).await {
            Ok(changed) => {
                let revision = changed.after.get();
                Ok(json_response(StatusCode::OK, &Written::new(revision)))
            }
            Err(CallError::Refused(Refusal::LeaseNotFound)) => Err(lease_not_found(lease)),
            Err(error) => Err(error.into()),
        }
    }

    /// Applies a grant or renewal, and responds with the time for which the lease is guaranteed to
    /// last. `received` is the machine's uptime when the request arrived. The time since then is
    /// deducted from the TTL.
    async fn grant_or_renew(
        &self,
        caller: &Admission,
        lease: LeaseId,
        change: Change,
        received: Duration,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let changed = self.kv.change_for(caller, change, timeout).await?;
        let ttl = match changed.answer {
            Some(kv::RequestResult::Lease(0)) => return Err(lease_not_found(lease)),
            Some(kv::RequestResult::Lease(ttl)) => ttl,
            Some(_) | None => 0,
        };
        let remaining = told_ttl(ttl, self.clock.uptime().saturating_sub(received));
        let ttl = remaining.ok_or_else(|| {
            Problem::unavailable("The answer is too late", RETRY)
                .detail("the lease may expire before its holder receives this response")
                .outcome(Outcome::Unknown)
                .hint("send the request again, and use a longer ttl")
        })?;
        Ok(json_response(StatusCode::OK, &Granted::new(lease.get(), ttl)))
    }

    /// Runs `lookup` with the consistency and timeout in the request's query.
    async fn look_up_lease(
        &self,
        caller: &Admission,
        lookup: &Lookup,
        request: &Request<Incoming>,
    ) -> Result<LookupContent, Problem> {
        let query = Query::of(request.uri());
        let timeout = timeout_of(&self.settings.config(), query)?;
        Ok(self.kv.look_up(caller, lookup, is_linearizable(query)?, timeout).await?.content)
    }
}

/// Parses the lease id from a path.
fn parse_lease_id(id: &str) -> Result<LeaseId, Problem> {
    let id = id.parse().ok().and_then(LeaseId::new);
    id.ok_or_else(|| Problem::bad_request("Bad lease").hint("its id is a number, and not 0"))
}

fn lease_not_found(lease: LeaseId) -> Problem {
    Problem::not_found(&format!("lease {lease}"))
        .hint("it never existed, or has ended with its keys: create another one with POST /leases")
}

fn lease_json(lease: LeaseId, LeaseStatus { ttl, left, keys }: &LeaseStatus) -> Value {
    let keys: Vec<Value> = keys.iter().map(|key| key_name_json(key.as_bytes())).collect();
    json!({ "id": lease.get(), "ttl": ttl, "left": left, "keys": keys })
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::Key;

    use super::*;

    #[test]
    fn a_lease_is_shown_with_its_keys() {
        let keys = vec![Key::new(b"a/b"), Key::new(b"\xff")];
        let shown =
            lease_json(parse_lease_id("7").unwrap(), &LeaseStatus { ttl: 30, left: 12, keys });
        let keys = json!([{ "key": "a/b" }, { "key_base64": "/w==" }]);
        assert_eq!(shown, json!({ "id": 7, "ttl": 30, "left": 12, "keys": keys }));
    }

    #[test]
    fn a_lease_has_a_number() {
        assert_eq!(parse_lease_id("-5").unwrap().get(), -5);
        for wrong in ["0", "x", "", "9223372036854775808"] {
            assert_eq!(parse_lease_id(wrong).unwrap_err().status(), 400, "{wrong}");
        }
    }
}
