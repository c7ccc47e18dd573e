//! `POST /txn`: several reads and writes of keys together, if conditions hold.
//!
//! ```json
//! {"if": [{"key": "a", "revision": 5}], "then": [{"put": {"key": "a", "value": "x"}}],
//!  "else": [{"get": {"key": "a"}}]}
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_client::internal::{Action, ConditionBody, PutBody, Selection, TxnBody};
use serde_json::{Value, json};

use super::KvService;
use super::json::list;
use crate::api::request::{json_body, timeout_of};
use crate::api::response::HttpResult;
use crate::http::access::Admission;
use crate::http::body::{json as json_answer, parse_json};
use crate::http::{Problem, Query};
use crate::kv;
use crate::kv::{
    Attach, Compare, Delete, DeleteAnswer, KeyRange, LeaseId, Lookup, LookupContent, Op, OpAnswer,
    Put, Range, RangeAnswer, Relation, Target, Txn, TxnAnswer,
};
use crate::node::client::Changed;
use crate::paxos::state_machine::Outcome;
use crate::types::Revision;

impl KvService {
    /// Applies a transaction. If it only reads, it does not go through the log.
    pub(in crate::api) async fn txn(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let body = json_body(&self.settings.config(), &mut request).await?;
        let txn = txn_of(parse_json(&body)?)?;
        drop(body);
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let (answer, revision) = if txn.is_read_only() {
            let lookup = Lookup::Txn(txn);
            let found = self.kv.look_up_for(caller, &lookup, true, timeout).await?;
            let LookupContent::Txn(answer) = found.content else {
                return Err(lost(found.revision));
            };
            (answer, found.revision)
        } else {
            let change = kv::Request::Txn(txn);
            let changed = self.kv.change_for(caller, change, timeout).await?;
            let Changed { answer: Some(kv::Answer::Txn(answer)), after, .. } = changed else {
                return Err(lost(changed.after));
            };
            (answer, after)
        };
        Ok(json_answer(StatusCode::OK, &described(&answer, revision)))
    }
}

fn txn_of(body: TxnBody) -> Result<Txn, Problem> {
    let ops = |actions: Vec<Action>| -> Result<Vec<Op>, Problem> {
        actions.into_iter().map(op_of).collect()
    };
    let compares = body.conditions.into_iter().map(compares_of);
    Ok(Txn {
        compares: compares.collect::<Result<Vec<_>, _>>()?.concat(),
        then: ops(body.then)?,
        or_else: ops(body.or_else)?,
    })
}

fn compares_of(condition: ConditionBody) -> Result<Vec<Compare>, Problem> {
    let key = needed("key", condition.key, condition.key_base64)?;
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let exists = condition.exists.map(|exists| {
        let relation = if exists { Relation::Greater } else { Relation::Equal };
        (relation, Target::Created(0))
    });
    let value = bytes("value", condition.value, condition.value_base64)?;
    let equal = [
        condition.revision.map(|it| Target::Modified(number(it))),
        condition.created_revision.map(|it| Target::Created(number(it))),
        condition.version.map(|it| Target::Version(number(it))),
        value.map(Target::Value),
    ];
    let equal = equal.into_iter().flatten().map(|target| (Relation::Equal, target));
    let compares: Vec<Compare> = exists
        .into_iter()
        .chain(equal)
        .map(|(relation, target)| Compare { keys: KeyRange::One(key.clone()), relation, target })
        .collect();
    if compares.is_empty() {
        return Err(bad("a condition says nothing about its key")
            .hint("add exists, revision, created_revision, version, value or value_base64 to it"));
    }
    Ok(compares)
}

fn op_of(action: Action) -> Result<Op, Problem> {
    Ok(match action {
        Action::Get(which) => Op::Range(Range::of(keys_of(which)?)),
        Action::Delete(which) => {
            Op::Delete(Delete { keys: keys_of(which)?, returns_previous: false })
        }
        Action::Put(PutBody { key, key_base64, value, value_base64, lease }) => {
            let key = needed("key", key, key_base64)?;
            let value = needed("value", value, value_base64)?;
            let lease = lease.and_then(LeaseId::new).map_or(Attach::None, Attach::To);
            Op::Put(Put { lease, ..Put::new(key, value) })
        }
    })
}

fn keys_of(which: Selection) -> Result<KeyRange, Problem> {
    match (bytes("key", which.key, which.key_base64)?, which.prefix) {
        (Some(key), None) => Ok(KeyRange::One(key)),
        (None, Some(prefix)) => Ok(KeyRange::prefix(prefix.into())),
        (Some(_), Some(_)) | (None, None) => {
            Err(bad("an operation needs either `key` or `prefix`"))
        }
    }
}

/// Bytes that are given as text or in base64.
fn bytes(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>, Problem> {
    match (text, base64) {
        (None, None) => Ok(None),
        (Some(text), None) => Ok(Some(text.into())),
        (None, Some(coded)) => match STANDARD.decode(coded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(bad(&format!("{name}_base64: {error}"))),
        },
        (Some(_), Some(_)) => Err(bad(&format!("`{name}` and `{name}_base64` exclude each other"))),
    }
}

fn needed(name: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes, Problem> {
    bytes(name, text, base64)?.ok_or_else(|| bad(&format!("`{name}` is missing")))
}

fn bad(why: &str) -> Problem {
    Problem::bad_request("Bad transaction").detail(why)
}

/// The transaction was applied, but its answer cannot be built any more.
pub(super) fn lost(revision: Revision) -> Problem {
    let outcome = Outcome::Keys { before: revision, after: revision };
    Problem::gone("The answer is lost")
        .outcome(outcome)
        .detail(format!("the transaction was applied, at the latest in revision {revision}"))
        .hint("read the keys to see what it has done")
}

/// The answer, with one result for each operation.
fn described(TxnAnswer { succeeded, answers }: &TxnAnswer, revision: Revision) -> Value {
    let results: Vec<Value> = answers.iter().map(|answer| result(answer, revision)).collect();
    json!({ "succeeded": succeeded, "revision": revision.get(), "results": results })
}

fn result(answer: &OpAnswer, revision: Revision) -> Value {
    match answer {
        OpAnswer::Range(RangeAnswer { entries, has_more, .. }) => {
            let entries: Vec<_> = entries.iter().collect();
            list(&entries, true, (*has_more, revision))
        }
        OpAnswer::Put(_) => json!({ "revision": revision.get() }),
        OpAnswer::Delete(DeleteAnswer { count, .. }) => json!({ "deleted": count }),
        OpAnswer::Txn(answer) => described(answer, revision),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &Value) -> Result<Txn, Problem> {
        txn_of(parse_json(body.to_string().as_bytes())?)
    }

    #[test]
    fn a_transaction_is_read_from_its_names() {
        let txn = read(&json!({
            "if": [{ "key": "a", "revision": 5, "value": "x" }, { "key": "b", "exists": false }],
            "then": [
                { "put": { "key": "a", "value_base64": "/w==" } }, { "get": { "prefix": "c/" } },
            ],
            "else": [{ "delete": { "key": "a" } }],
        }))
        .unwrap();
        let compare = |key: &'static str, relation, target| Compare {
            keys: KeyRange::One(key.into()),
            relation,
            target,
        };
        assert_eq!(
            txn.compares,
            [
                compare("a", Relation::Equal, Target::Modified(5)),
                compare("a", Relation::Equal, Target::Value("x".into())),
                compare("b", Relation::Equal, Target::Created(0)),
            ]
        );
        assert_eq!(
            txn.then,
            [
                Op::Put(Put::new("a", &b"\xff"[..])),
                Op::Range(Range::of(KeyRange::prefix("c/".into()))),
            ]
        );
        let keys = KeyRange::One("a".into());
        assert_eq!(txn.or_else, [Op::Delete(Delete { keys, returns_previous: false })]);
    }

    #[test]
    fn a_bad_transaction_is_refused_with_its_reason() {
        for (body, why) in [
            (json!({ "if": [{ "key": "a" }] }), "says nothing"),
            (json!({ "if": [{ "revision": 5 }] }), "`key` is missing"),
            (json!({ "then": [{ "get": {} }] }), "either `key` or `prefix`"),
            (json!({ "then": [{ "put": { "key": "a" } }] }), "`value` is missing"),
            (json!({ "then": [{ "put": { "key": "a", "value_base64": "?" } }] }), "value_base64"),
            (json!({ "than": [] }), "than"),
        ] {
            let problem = read(&body).unwrap_err();
            assert_eq!(problem.status(), 400);
            assert!(problem.to_string().contains(why), "{problem}");
        }
    }
}
