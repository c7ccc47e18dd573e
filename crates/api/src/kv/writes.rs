//! Serves `PUT` and `DELETE` of keys. Each is a transaction with at most one condition.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{HeaderMap, IF_MATCH, IF_NONE_MATCH};
use hyper::{Request, Response, StatusCode};
use paxosd_client::Written;
use paxosd_core::kv::{
    Attach, Compare, Content, Delete, DeleteResult, Extras, KeyRange, LeaseId, Op, OpResult, Put,
    Range, Relation, Target, Txn,
};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_http::access::Admission;
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Problem, Query};
use serde_json::json;

use super::KvService;
use super::applied::AppliedTxn;
use super::json::{key_in_path, key_not_found, with_etag};
use crate::request::read_raw_body;
use crate::response::HttpResult;

/// The hint for a deletion with an empty prefix.
pub(super) const DELETE_ALL_KEYS_HINT: &str =
    "name a key or a prefix; only etcd's API deletes all keys, as in `etcdctl del '' --from-key`";

impl KvService {
    /// Handles `PUT /keys/{key}`. The body is the value, byte for byte. `?lease=` attaches the key
    /// to a lease.
    pub(crate) async fn put_key(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let key = key_in_path(request.uri());
        let lease = Query::of(request.uri()).parse("lease")?;
        let lease = attachment_to(lease)?;
        let value = read_raw_body(&self.settings.config(), &mut request).await?;
        let put = Op::Put(Put { lease, ..Put::new(key.clone(), value) });
        let applied = self.apply_op_with_header_condition(caller, &request, &key, put).await?;
        Ok(with_etag(write_success_response(&applied), applied.revision_after))
    }

    /// Handles `DELETE /keys/{key}`. Responds with 404 if the key does not exist.
    pub(crate) async fn delete_key(
        &self,
        caller: &Admission,
        request: Request<Incoming>,
    ) -> HttpResult {
        let key = key_in_path(request.uri());
        let keys = KeyRange::One(key.clone());
        let delete = Op::Delete(Delete { keys, returns_previous: false });
        let applied = self.apply_op_with_header_condition(caller, &request, &key, delete).await?;
        if applied.revision_after == applied.revision_before {
            return Err(applied.add_repeated_to_error(key_not_found(&key)));
        }
        Ok(write_success_response(&applied))
    }

    /// Handles `DELETE /keys`: deletes all keys with a prefix, in one revision.
    pub(crate) async fn delete_keys(
        &self,
        caller: &Admission,
        request: Request<Incoming>,
    ) -> HttpResult {
        let query = Query::of(request.uri());
        // An unset variable in a script must not delete everything.
        let prefix =
            query.bytes("prefix").filter(|prefix| !prefix.is_empty()).ok_or_else(|| {
                Problem::bad_request("Bad query")
                    .detail("there is no key in the path, and `prefix` is missing or empty")
                    .outcome(Outcome::NotApplied)
                    .hint(DELETE_ALL_KEYS_HINT)
            })?;
        let delete = Op::Delete(Delete { keys: KeyRange::prefix(prefix), returns_previous: false });
        let txn = Txn::of(vec![delete]);
        let applied = self.apply_txn(caller, &request, txn, Extras::default()).await?;
        let revision = applied.revision_after.get();
        let body = match applied.op_results.as_deref() {
            Some([OpResult::Delete(DeleteResult { count, .. })]) => {
                json!({ "revision": revision, "deleted": count })
            }
            None if applied.receipt.is_some() => json!({ "revision": revision, "omitted": true }),
            Some(_) | None => return Err(applied.result_lost_error()),
        };
        Ok(json_response(StatusCode::OK, &applied.add_repeated_field(body)))
    }

    /// Applies `op` if the condition in the request's headers holds. Otherwise fails with 412,
    /// which names the key's current revision.
    async fn apply_op_with_header_condition(
        &self,
        caller: &Admission,
        request: &Request<Incoming>,
        key: &Bytes,
        op: Op,
    ) -> Result<AppliedTxn, Problem> {
        let compares: Vec<Compare> =
            parse_condition_headers(request.headers(), key)?.into_iter().collect();
        let is_unconditional = compares.is_empty();
        let read = Range { content: Content::Keys, ..Range::of(KeyRange::One(key.clone())) };
        // The `else` branch reads the key's current revision, which the 412 error reports. Omit the
        // branch for an unconditional write, so that the caller needs no permission to read.
        let or_else = if is_unconditional { Vec::new() } else { vec![Op::Range(read)] };
        let txn = Txn { compares, then: vec![op], or_else };
        let applied = self.apply_txn(caller, request, txn, Extras::default()).await?;
        // If the result was lost, infer it from the store's revision, which rises only if the
        // condition held.
        if applied
            .succeeded
            .unwrap_or(is_unconditional || applied.revision_after > applied.revision_before)
        {
            return Ok(applied);
        }
        let problem = Problem::new(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            "Precondition failed",
            "The key has another revision",
        );
        let problem = applied.add_repeated_to_error(problem);
        Err(match applied.op_results.as_deref() {
            Some([OpResult::Range(found)]) => {
                let revision = found.entries.first().map_or(0, |entry| entry.modified().get());
                problem.detail(format!("its revision is {revision}")).member("revision", revision)
            }
            Some(_) | None => problem,
        })
    }
}

/// Returns how a put is attached to the `lease` that its caller has named. No lease has the id 0,
/// which usually comes from an unset variable, and must not make a key that never expires.
pub(super) fn attachment_to(lease: Option<i64>) -> Result<Attach, Problem> {
    let Some(id) = lease else { return Ok(Attach::None) };
    LeaseId::new(id).map(Attach::To).ok_or_else(|| {
        Problem::bad_request("Bad lease")
            .detail("`lease` is 0, which is not the id of a lease")
            .outcome(Outcome::NotApplied)
            .hint("for a key that does not expire, leave `lease` out")
    })
}

/// Returns the response to a successful write of one key.
fn write_success_response(applied: &AppliedTxn) -> Response<Body> {
    let written = Written::new(applied.revision_after.get());
    match applied.was_retry() {
        None => json_response(StatusCode::OK, &written),
        Some(_) => json_response(StatusCode::OK, &applied.add_repeated_field(json!(written))),
    }
}

/// Parses the condition of a write. `If-Match` names the revision that the key must have, or `*`
/// for any. `If-None-Match: *` requires that the key does not exist.
fn parse_condition_headers(headers: &HeaderMap, key: &Bytes) -> Result<Option<Compare>, Problem> {
    let compare = |relation, revision| {
        let keys = KeyRange::One(key.clone());
        let target = Target::Modified(revision);
        Some(Compare { keys, relation, target })
    };
    let wrong =
        |name: &str, hint: &str| Problem::bad_request(format!("Bad {name}")).hint(hint.to_owned());
    match (headers.get(IF_MATCH), headers.get(IF_NONE_MATCH)) {
        (None, None) => Ok(None),
        (Some(tag), None) if tag == "*" => Ok(compare(Relation::Greater, 0)),
        (Some(tag), None) => {
            let tag = tag.to_str().unwrap_or_default().trim().trim_matches('"');
            let revision = tag.parse().ok().filter(|revision| *revision > 0);
            let hint = "write the revision of the key, as in the ETag header of a response";
            let revision = revision.ok_or_else(|| wrong("If-Match", hint))?;
            Ok(compare(Relation::Equal, revision))
        }
        (None, Some(tag)) if tag == "*" => Ok(compare(Relation::Equal, 0)),
        (_, Some(_)) => Err(wrong("If-None-Match", "write If-None-Match: *, and omit If-Match")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_about_the_revision_of_the_key() {
        let read = |name: &'static str, value: &'static str| {
            let headers = [(name.parse().unwrap(), value.parse().unwrap())].into_iter().collect();
            let found = parse_condition_headers(&headers, &Bytes::from_static(b"a"));
            found.map(|it| it.map(|it| (it.relation, it.target))).map_err(|it| it.status().as_u16())
        };
        let modified = |relation, revision| Ok(Some((relation, Target::Modified(revision))));
        assert_eq!(read("if-match", "\"17\""), modified(Relation::Equal, 17));
        assert_eq!(read("if-match", "*"), modified(Relation::Greater, 0));
        assert_eq!(read("if-none-match", "*"), modified(Relation::Equal, 0));
        assert_eq!(read("accept", "*/*"), Ok(None));
        for wrong in [("if-match", "0"), ("if-match", "x"), ("if-none-match", "\"17\"")] {
            assert_eq!(read(wrong.0, wrong.1), Err(400), "{wrong:?}");
        }
    }
}
