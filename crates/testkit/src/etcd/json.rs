//! Requests as clients of etcd's JSON gateway write them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_core::kv::{
    Attach, Compare, Content, Grant, KeyRange, Op, Range, Relation, Request, Sort, SortBy, Target,
    Txn,
};
use paxosd_core::types::Revision;
use serde_json::{Value, json};

/// The path and the body of a request.
pub fn request(request: &Request) -> (&'static str, Value) {
    match request {
        Request::Txn(Txn { compares, then, or_else })
        | Request::LargeTxn(_, Txn { compares, then, or_else }) => match (&compares[..], &then[..])
        {
            ([], [Op::Txn(_)]) => ("/v3/kv/txn", txn(compares, then, or_else)),
            ([], [only]) if or_else.is_empty() => {
                let path = match only {
                    Op::Range(_) => "/v3/kv/range",
                    Op::Put(_) => "/v3/kv/put",
                    Op::Delete(_) | Op::Txn(_) => "/v3/kv/deleterange",
                };
                (path, op(only).1)
            }
            _ => ("/v3/kv/txn", txn(compares, then, or_else)),
        },
        Request::Compact(to) => ("/v3/kv/compaction", json!({ "revision": to.get() })),
        Request::Grant(Grant { lease, ttl }) => {
            ("/v3/lease/grant", json!({ "ID": lease.get(), "TTL": ttl }))
        }
        Request::Revoke(lease) => ("/v3/lease/revoke", json!({ "ID": lease.get() })),
        Request::Renew(_)
        | Request::Tick(_)
        | Request::Limit(_)
        | Request::Skip(_)
        | Request::Raise(_)
        | Request::Resize { .. }
        | Request::Expire(_)
        | Request::Users(_)
        | Request::Within(..)
        | Request::WithExtras(..) => {
            panic!("etcd has no such request: {request:?}")
        }
    }
}

fn txn(compares: &[Compare], then: &[Op], or_else: &[Op]) -> Value {
    let ops = |ops: &[Op]| -> Vec<Value> {
        ops.iter()
            .map(|it| {
                let (name, body) = op(it);
                json!({ (format!("request_{name}")): body })
            })
            .collect()
    };
    json!({
        "compare": compares.iter().map(compare).collect::<Vec<_>>(),
        "success": ops(then),
        "failure": ops(or_else),
    })
}

fn op(op: &Op) -> (&'static str, Value) {
    match op {
        Op::Range(it) => ("range", range(it)),
        Op::Put(put) => {
            let mut body = json!({ "key": bytes(&put.key), "prev_kv": put.returns_previous });
            match &put.value {
                Some(value) => body["value"] = bytes(value),
                None => body["ignore_value"] = true.into(),
            }
            match put.lease {
                Attach::None => {}
                Attach::Keep => body["ignore_lease"] = true.into(),
                Attach::To(lease) => body["lease"] = lease.get().into(),
            }
            ("put", body)
        }
        Op::Delete(delete) => {
            let mut body = keys(&delete.keys);
            body["prev_kv"] = delete.returns_previous.into();
            ("delete_range", body)
        }
        Op::Txn(Txn { compares, then, or_else }) => ("txn", txn(compares, then, or_else)),
    }
}

fn keys(keys: &KeyRange) -> Value {
    match keys {
        KeyRange::One(key) => json!({ "key": bytes(key) }),
        KeyRange::Between(key, end) => json!({ "key": bytes(key), "range_end": bytes(end) }),
        KeyRange::From(key) => json!({ "key": bytes(key), "range_end": bytes(&[0]) }),
    }
}

fn range(range: &Range) -> Value {
    let mut body = keys(&range.keys);
    let number = |it: Option<Revision>| Value::from(it.map_or(0, Revision::get));
    body["revision"] = number(range.at);
    body["limit"] = range.limit.unwrap_or(0).into();
    body["min_mod_revision"] = number(range.modified.first);
    body["max_mod_revision"] = number(range.modified.last);
    body["min_create_revision"] = number(range.created.first);
    body["max_create_revision"] = number(range.created.last);
    body["keys_only"] = (range.content == Content::Keys).into();
    body["count_only"] = (range.content == Content::Count).into();
    if let Some(Sort { by, is_descending }) = range.sort {
        body["sort_order"] = if is_descending { "DESCEND" } else { "ASCEND" }.into();
        body["sort_target"] = match by {
            SortBy::Key => "KEY",
            SortBy::Version => "VERSION",
            SortBy::Created => "CREATE",
            SortBy::Modified => "MOD",
            SortBy::Value => "VALUE",
        }
        .into();
    }
    body
}

fn compare(compare: &Compare) -> Value {
    let mut body = keys(&compare.keys);
    body["result"] = match compare.relation {
        Relation::Equal => "EQUAL",
        Relation::Greater => "GREATER",
        Relation::Less => "LESS",
        Relation::NotEqual => "NOT_EQUAL",
    }
    .into();
    let (target, field, operand) = match &compare.target {
        Target::Version(it) => ("VERSION", "version", Value::from(*it)),
        Target::Created(it) => ("CREATE", "create_revision", Value::from(*it)),
        Target::Modified(it) => ("MOD", "mod_revision", Value::from(*it)),
        Target::Lease(it) => ("LEASE", "lease", Value::from(*it)),
        Target::Value(it) => ("VALUE", "value", bytes(it)),
    };
    body["target"] = target.into();
    body[field] = operand;
    body
}

/// Leaves out what says who answered.
pub fn without_details(mut answer: Value) -> Value {
    match &mut answer {
        Value::Object(fields) => {
            for name in ["cluster_id", "member_id", "raft_term", "leader_id"] {
                fields.remove(name);
            }
            for value in fields.values_mut() {
                *value = without_details(value.take());
            }
        }
        Value::Array(items) => {
            for value in items {
                *value = without_details(value.take());
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    answer
}

fn bytes(bytes: &[u8]) -> Value {
    STANDARD.encode(bytes).into()
}
