//! Writes of keys over HTTP. Each is a transaction with at most one condition.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{HeaderMap, IF_MATCH, IF_NONE_MATCH};
use hyper::{Request, StatusCode};
use paxosd_client::Written;
use serde_json::json;

use super::KvService;
use super::json::{key_in, no_key, with_etag};
use super::txn::lost;
use crate::api::conditions;
use crate::api::request::{any_body, timeout_of};
use crate::api::response::HttpResult;
use crate::http::access::Admission;
use crate::http::body::json as json_answer;
use crate::http::{Problem, Query};
use crate::kv;
use crate::kv::{
    Attach, Compare, Content, Delete, DeleteAnswer, KeyRange, LeaseId, Op, OpAnswer, Put, Range,
    Relation, Target, Txn, TxnAnswer,
};
use crate::node::client::Changed;
use crate::paxos::state_machine::Outcome;
use crate::types::Revision;

impl KvService {
    /// Writes a key. The body is its value, as it is. With `lease`, the key belongs to a lease.
    pub(in crate::api) async fn put_key(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let key = key_in(request.uri());
        let lease = Query::of(request.uri()).parse("lease")?.and_then(LeaseId::new);
        let value = any_body(&self.settings.config(), &mut request).await?;
        let lease = lease.map_or(Attach::None, Attach::To);
        let put = Op::Put(Put { lease, ..Put::new(key.clone(), value) });
        let (_, revision) = self.change_key(caller, &request, &key, put).await?;
        let response = json_answer(StatusCode::OK, &Written::new(revision.get()));
        Ok(with_etag(response, revision))
    }

    /// Deletes a key.
    pub(in crate::api) async fn delete_key(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        conditions::refuse_in_unused(&self.settings.config(), &mut request).await?;
        let key = key_in(request.uri());
        let keys = KeyRange::One(key.clone());
        let delete = Op::Delete(Delete { keys, returns_previous: false });
        let (answer, revision) = self.change_key(caller, &request, &key, delete).await?;
        if let Some(OpAnswer::Delete(DeleteAnswer { count: 0, .. })) = answer {
            return Err(no_key(&key));
        }
        Ok(json_answer(StatusCode::OK, &Written::new(revision.get())))
    }

    /// Deletes all keys with a prefix, in one revision.
    pub(in crate::api) async fn delete_keys(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        conditions::refuse_in_unused(&self.settings.config(), &mut request).await?;
        let query = Query::of(request.uri());
        // An unset variable in a script must not delete everything.
        let prefix = query.bytes("prefix").filter(|it| !it.is_empty()).ok_or_else(|| {
            Problem::bad_request("Bad query")
                .detail("there is no key in the path, and `prefix` is missing or empty")
                .outcome(Outcome::NotApplied)
                .hint(
                    "name a key or a prefix; only POST /txn deletes all keys, with an empty prefix",
                )
        })?;
        let delete = Op::Delete(Delete { keys: KeyRange::prefix(prefix), returns_previous: false });
        let change = kv::Request::Txn(Txn::of(vec![delete]));
        let Changed { answer, after, .. } =
            self.kv.change_for(caller, change, timeout_of(&self.settings.config(), query)?).await?;
        let Some(kv::Answer::Txn(TxnAnswer { answers, .. })) = answer else {
            return Err(lost(after));
        };
        let [OpAnswer::Delete(DeleteAnswer { count, .. })] = answers[..] else {
            return Err(lost(after));
        };
        Ok(json_answer(StatusCode::OK, &json!({ "revision": after.get(), "deleted": count })))
    }

    /// Applies `op` if the conditions of the request hold. Returns the answer to it, unless that is
    /// lost, and the revision after it.
    async fn change_key(
        &self,
        caller: &Admission,
        request: &Request<Incoming>,
        key: &Bytes,
        op: Op,
    ) -> Result<(Option<OpAnswer>, Revision), Problem> {
        let compares: Vec<Compare> = condition(request.headers(), key)?.into_iter().collect();
        let is_certain = compares.is_empty();
        let read = Range { content: Content::Keys, ..Range::of(KeyRange::One(key.clone())) };
        // Without a condition, the caller need not be allowed to read.
        let or_else = if is_certain { Vec::new() } else { vec![Op::Range(read)] };
        let txn = Txn { compares, then: vec![op], or_else };
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let change = kv::Request::Txn(txn);
        let changed = self.kv.change_for(caller, change, timeout).await?;
        let Changed { answer, before, after } = changed;
        let (succeeded, mut answers) = match answer {
            Some(kv::Answer::Txn(TxnAnswer { succeeded, answers })) => (succeeded, answers),
            // The answer is lost. A transaction has changed something only if its condition held.
            Some(_) | None => (is_certain || after > before, Vec::new()),
        };
        if succeeded {
            return Ok((answers.pop(), after));
        }
        let problem = Problem::new(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            "Precondition failed",
            "The key has another revision",
        );
        Err(match answers.pop() {
            Some(OpAnswer::Range(found)) => {
                let revision = found.entries.first().map_or(0, |entry| entry.modified().get());
                problem.detail(format!("its revision is {revision}")).member("revision", revision)
            }
            Some(_) | None => problem,
        })
    }
}

/// The condition of a write: `If-Match` names the revision that the key must have, and
/// `If-None-Match: *` says that it must not exist.
fn condition(headers: &HeaderMap, key: &Bytes) -> Result<Option<Compare>, Problem> {
    let compare = |relation, revision| {
        let (keys, target) = (KeyRange::One(key.clone()), Target::Modified(revision));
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
            let hint = "write the revision of the key, as the ETag of an answer has it";
            let revision = revision.ok_or_else(|| wrong("If-Match", hint))?;
            Ok(compare(Relation::Equal, revision))
        }
        (None, Some(tag)) if tag == "*" => Ok(compare(Relation::Equal, 0)),
        (_, Some(_)) => {
            Err(wrong("If-None-Match", "write If-None-Match: *, and no If-Match beside it"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_about_the_revision_of_the_key() {
        let read = |name: &'static str, value: &'static str| {
            let headers = [(name.parse().unwrap(), value.parse().unwrap())].into_iter().collect();
            let found = condition(&headers, &Bytes::from_static(b"a"));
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
