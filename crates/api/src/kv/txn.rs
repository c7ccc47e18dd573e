//! Serves `POST /txn`, which applies several reads and writes of keys atomically, depending on
//! conditions. A transaction can also append to the list of values.
//!
//! ```json
//! {"if": [{"key": "a", "revision": 5}], "then": [{"put": {"key": "a", "value": "x"}},
//!  {"append": {"value": "a is x"}}], "else": [{"get": {"key": "a"}}]}
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_client::internal::{Action, AppendBody, ConditionBody, PutBody, Selection, TxnBody};
use paxosd_config::Limits;
use paxosd_core::kv::{
    Compare, Delete, DeleteResult, Extras, KeyRange, Lookup, LookupContent, Named, Op, OpResult,
    Put, Range, RangeResult, Relation, Target, Txn, TxnResult,
};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{Index, Revision};
use paxosd_http::access::Admission;
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_http::{Problem, Query};
use serde_json::{Value, json};

use super::KvService;
use super::applied::result_lost_error;
use super::json::{entry_json, key_page_json};
use super::writes::{DELETE_ALL_KEYS_HINT, attachment_to};
use crate::list::check_values;
use crate::request::{read_json_body, timeout_of};
use crate::response::HttpResult;

impl KvService {
    /// Handles `POST /txn`. A transaction that only reads keys does not go through the log.
    pub(crate) async fn txn(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let body = read_json_body(&self.settings.config(), &mut request).await?;
        let ParsedTxn { txn, extras, kinds } = parse_txn(&self.settings.config().limits, &body)?;
        drop(body);
        check_may_read(caller, &txn, &extras)?;
        let uses_list = extras.uses_list();
        if txn.is_read_only() && !uses_list {
            let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
            let found = self.kv.look_up(caller, &Lookup::Txn(txn), true, timeout).await?;
            let LookupContent::Txn(TxnResult { succeeded, answers }) = found.content else {
                return Err(result_lost_error(found.revision));
            };
            let body = kinds.response_body(succeeded, Some(&answers), found.revision, Index::ZERO);
            return Ok(json_response(StatusCode::OK, &body));
        }
        let applied = self.apply_txn(caller, &request, txn, extras).await?;
        let succeeded = applied.succeeded.ok_or_else(|| applied.result_lost_error())?;
        let last_index = applied.receipt.map_or(Index::ZERO, |it| it.last_index);
        let mut body = kinds.response_body(
            succeeded,
            applied.op_results.as_deref(),
            applied.revision_after,
            last_index,
        );
        if let (Value::Object(fields), true) = (&mut body, uses_list) {
            fields.insert("last_index".to_owned(), last_index.get().into());
        }
        Ok(json_response(StatusCode::OK, &applied.add_repeated_field(body)))
    }
}

/// Refuses a transaction with a condition or a `get`, if `caller` may only write.
fn check_may_read(caller: &Admission, txn: &Txn, extras: &Extras) -> Result<(), Problem> {
    // This node's copy of a user's permissions may be outdated. A user is checked later, against
    // the keys of the transaction.
    let is_checked_later = caller.user_pass.is_some();
    if caller.may_read || is_checked_later || !txn.reads() && extras.last_index.is_none() {
        return Ok(());
    }
    Err(Problem::forbidden("Not allowed")
        .outcome(Outcome::NotApplied)
        .detail("a transaction with a condition or a `get` needs the permission to read")
        .hint("leave them out, or use a token that may read and write"))
}

/// A parsed transaction. `txn` has the operations on keys, and `extras` those on the list of
/// values.
#[derive(Debug)]
struct ParsedTxn {
    /// The conditions, and the operations on keys.
    txn: Txn,
    /// The parts of the transaction that concern the list of values, such as its appends.
    extras: Extras,
    /// The kind of each operation, in the order of the request.
    kinds: OperationKinds,
}

/// The kinds of the operations in both branches, in the caller's order. Operations on keys and on
/// the list of values have separate results, which must be merged back into that order.
#[derive(Debug)]
struct OperationKinds {
    /// The operations of the branch that runs if all conditions hold.
    then: Vec<OperationKind>,
    /// The operations of the branch that runs if a condition fails.
    or_else: Vec<OperationKind>,
}

/// The kind of an operation in a transaction, which determines the form of its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperationKind {
    Put,
    Append,
    /// A `get` or a `delete`. Its result depends on the state of the keys and is not stored, so a
    /// retried transaction reports it as `omitted`.
    GetOrDelete,
}

fn parse_txn(limits: &Limits, body: &[u8]) -> Result<ParsedTxn, Problem> {
    let body: TxnBody = parse_request(body)?;
    body.check_deletions().map_err(|why| bad_transaction(why).hint(DELETE_ALL_KEYS_HINT))?;
    let TxnBody { conditions, then, or_else } = body;
    let mut indices = conditions.iter().filter_map(|it| it.last_index);
    let last_index = indices.next();
    if indices.any(|other| Some(other) != last_index) {
        return Err(bad_transaction("two conditions name different values of `last_index`"));
    }
    let extras = Extras {
        then: appended_values(limits, &then)?,
        or_else: appended_values(limits, &or_else)?,
        last_index: last_index.map(Index::new),
        once: None,
    };
    let kinds = |actions: &[Action]| actions.iter().map(OperationKind::of).collect();
    let kinds = OperationKinds { then: kinds(&then), or_else: kinds(&or_else) };
    let ops = |actions: Vec<Action>| -> Result<Vec<Op>, Problem> {
        actions.into_iter().filter_map(|action| key_op_of(action).transpose()).collect()
    };
    let compares =
        conditions.into_iter().filter(|condition| !condition.is_only_about_list()).map(compares_of);
    let compares = compares.collect::<Result<Vec<_>, _>>()?.concat();
    Ok(ParsedTxn { txn: Txn { compares, then: ops(then)?, or_else: ops(or_else)? }, extras, kinds })
}

/// Checks the values that one branch of a transaction appends to the list of values, and returns
/// them in their stored form.
fn appended_values(limits: &Limits, actions: &[Action]) -> Result<Vec<Bytes>, Problem> {
    let values: Vec<_> = actions.iter().filter_map(Action::appended).collect();
    check_values(limits, &values)?;
    let appends = actions
        .iter()
        .filter_map(|action| if let Action::Append(append) = action { Some(append) } else { None });
    appends.map(stored_value).collect()
}

/// Returns the bytes that an append stores in the list of values: its JSON value, joined with its
/// name if the append has a `key`.
pub(super) fn stored_value(
    AppendBody { key, key_base64, value }: &AppendBody,
) -> Result<Bytes, Problem> {
    let json = value.get().as_bytes();
    let Some(name) = optional_text_or_base64("key", key.clone(), key_base64.clone())? else {
        return Ok(Bytes::copy_from_slice(json));
    };
    let why = || format!("the `key` of an append must have 1 to {} bytes", Named::NAME_BYTES_MAX);
    Named::join(&name, json).ok_or_else(|| bad_transaction(&why()))
}

/// Converts one condition into a comparison for each property that it names.
fn compares_of(condition: ConditionBody) -> Result<Vec<Compare>, Problem> {
    let key = required_text_or_base64("key", condition.key, condition.key_base64)?;
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let exists = condition.exists.map(|exists| {
        let relation = if exists { Relation::Greater } else { Relation::Equal };
        (relation, Target::Created(0))
    });
    let value = optional_text_or_base64("value", condition.value, condition.value_base64)?;
    let equal = [
        condition.revision.map(|expected| Target::Modified(number(expected))),
        condition.created_revision.map(|expected| Target::Created(number(expected))),
        condition.version.map(|expected| Target::Version(number(expected))),
        value.map(Target::Value),
    ];
    let equal = equal.into_iter().flatten().map(|target| (Relation::Equal, target));
    let compares: Vec<Compare> = exists
        .into_iter()
        .chain(equal)
        .map(|(relation, target)| Compare { keys: KeyRange::One(key.clone()), relation, target })
        .collect();
    if compares.is_empty() {
        return Err(bad_transaction("a condition says nothing about its key")
            .hint("add exists, revision, created_revision, version, value or value_base64 to it"));
    }
    Ok(compares)
}

/// Converts an action into an operation on keys. Returns `None` for an append to the list of
/// values.
fn key_op_of(action: Action) -> Result<Option<Op>, Problem> {
    Ok(Some(match action {
        Action::Append(_) => return Ok(None),
        Action::Get(which) => Op::Range(Range::of(keys_of(which)?)),
        Action::Delete(which) => {
            Op::Delete(Delete { keys: keys_of(which)?, returns_previous: false })
        }
        Action::Put(PutBody { key, key_base64, value, value_base64, lease }) => {
            let key = required_text_or_base64("key", key, key_base64)?;
            let value = required_text_or_base64("value", value, value_base64)?;
            let lease = attachment_to(lease)?;
            Op::Put(Put { lease, ..Put::new(key, value) })
        }
    }))
}

/// Returns the range of keys that `which` selects: one key, or all keys with a prefix.
fn keys_of(which: Selection) -> Result<KeyRange, Problem> {
    match (optional_text_or_base64("key", which.key, which.key_base64)?, which.prefix) {
        (Some(key), None) => Ok(KeyRange::One(key)),
        (None, Some(prefix)) => Ok(KeyRange::prefix(prefix.into())),
        (Some(_), Some(_)) | (None, None) => {
            Err(bad_transaction("an operation needs either `key` or `prefix`"))
        }
    }
}

/// Decodes a field that is given either as text in `name`, or in `name` with the suffix `_base64`.
/// Returns `None` if both are absent.
fn optional_text_or_base64(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>, Problem> {
    match (text, base64) {
        (None, None) => Ok(None),
        (Some(text), None) => Ok(Some(text.into())),
        (None, Some(coded)) => match STANDARD.decode(coded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(bad_transaction(&format!("{name}_base64: {error}"))),
        },
        (Some(_), Some(_)) => {
            Err(bad_transaction(&format!("`{name}` and `{name}_base64` exclude each other")))
        }
    }
}

fn required_text_or_base64(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Bytes, Problem> {
    optional_text_or_base64(name, text, base64)?
        .ok_or_else(|| bad_transaction(&format!("`{name}` is missing")))
}

fn bad_transaction(why: &str) -> Problem {
    Problem::bad_request("Bad transaction").detail(why).outcome(Outcome::NotApplied)
}

impl OperationKind {
    const fn of(action: &Action) -> Self {
        match action {
            Action::Put(_) => Self::Put,
            Action::Append(_) => Self::Append,
            Action::Get(_) | Action::Delete(_) => Self::GetOrDelete,
        }
    }
}

impl OperationKinds {
    /// Builds the response body, with one result for each operation of the branch that ran.
    /// `answers` has the results of the operations on keys, if they are known. The last appended
    /// value has the index `last_index`.
    fn response_body(
        &self,
        succeeded: bool,
        answers: Option<&[OpResult]>,
        revision: Revision,
        last_index: Index,
    ) -> Value {
        let kinds = if succeeded { &self.then } else { &self.or_else };
        let appends = kinds.iter().filter(|kind| **kind == OperationKind::Append);
        let mut index = appends.fold(last_index, |index, _| index.previous());
        let mut answers = answers.unwrap_or_default().iter();
        let result = |kind: &OperationKind| {
            if *kind == OperationKind::Append {
                index = index.next();
                return json!({ "index": index.get() });
            }
            match answers.next() {
                Some(OpResult::Range(RangeResult { entries, has_more, .. })) => {
                    let keys = entries.iter().map(|entry| entry_json(entry, true));
                    key_page_json(keys, *has_more, revision)
                }
                Some(OpResult::Delete(DeleteResult { count, .. })) => json!({ "deleted": count }),
                _ if *kind == OperationKind::Put => json!({ "revision": revision.get() }),
                Some(OpResult::Put(_) | OpResult::Txn(_)) | None => json!({ "omitted": true }),
            }
        };
        let results: Value = kinds.iter().map(result).collect();
        json!({ "succeeded": succeeded, "revision": revision.get(), "results": results })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &Value) -> Result<Txn, Problem> {
        Ok(parse_txn(&Limits::default(), body.to_string().as_bytes())?.txn)
    }

    #[test]
    fn a_transaction_is_parsed_from_json() {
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
            (json!({ "then": [{ "append": { "key": "", "value": 1 } }] }), "1 to 1024 bytes"),
            (json!({ "then": [{ "append": { "key": null, "value": 1 } }] }), "null"),
            (json!({ "then": [{ "append": {} }] }), "`value`"),
            (json!({ "then": [{ "append": { "value": null } }] }), "append.value` is null"),
            (json!({ "else": [{ "delete": { "prefix": "" } }] }), "all keys"),
            (json!({ "if": [{ "key": "a", "exists": true, "last_index": null }] }), "null"),
            (json!({ "if": [{ "last_index": 1 }, { "last_index": 2 }] }), "different values"),
            (json!({ "if": [{ "last_index": 1, "version": 2 }] }), "`key` is missing"),
        ] {
            let problem = read(&body).unwrap_err();
            assert_eq!(problem.status(), 400);
            assert!(problem.to_string().contains(why), "{problem}");
        }
    }
}
