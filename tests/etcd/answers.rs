//! What a node would answer to etcd's clients, if it had the store itself.

use paxosd::etcd::messages::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use paxosd::etcd::{Error, Member};
use paxosd::kv::{
    Grant, LeaseId, Op, OpResult, Range, Request, RequestResult, Store, Txn, TxnResult,
};
use paxosd::types::Revision;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use testkit::etcd::json::without_details;

/// Answers a request as JSON, without what says who answered.
pub(crate) fn answer(store: &mut Store, path: &str, body: &Value) -> Value {
    let answer = apply(store, path, body);
    without_details(answer.unwrap_or_else(|error| serde_json::to_value(error.to_json()).unwrap()))
}

fn apply(store: &mut Store, path: &str, body: &Value) -> Result<Value, Error> {
    let header = |store: &Store| {
        Member { cluster_id: 1, member_id: 1, leader_id: 1 }.header(1, store.revision())
    };
    Ok(match path {
        "/v3/kv/range" => {
            let range = Range::try_from(read::<RangeRequest>(body))?;
            let answer = store.range(&range)?;
            written(&RangeResponse { header: header(store), ..answer.into() })
        }
        "/v3/kv/put" => {
            let put = Op::Put(read::<PutRequest>(body).try_into()?);
            let OpResult::Put(previous) = one(store, put)? else { panic!("another answer") };
            written(&PutResponse { header: header(store), ..previous.into() })
        }
        "/v3/kv/deleterange" => {
            let delete = Op::Delete(read::<DeleteRangeRequest>(body).into());
            let OpResult::Delete(answer) = one(store, delete)? else { panic!("another answer") };
            written(&DeleteRangeResponse { header: header(store), ..answer.into() })
        }
        "/v3/kv/txn" => {
            let before = store.revision();
            let answer = txn(store, read::<TxnRequest>(body).try_into()?)?;
            written(&TxnResponse { header: header(store), ..TxnResponse::new(answer, before) })
        }
        "/v3/kv/compaction" => {
            let to = read::<CompactionRequest>(body).revision.unsigned_abs();
            store.apply(&Request::Compact(Revision::new(to)))?;
            written(&CompactionResponse { header: header(store) })
        }
        "/v3/lease/grant" => {
            let LeaseGrantRequest { TTL: ttl, ID: id } = read(body);
            let lease = LeaseId::new(id).unwrap();
            store.apply(&Request::Grant(Grant { lease, ttl: ttl.unsigned_abs() }))?;
            let granted = LeaseGrantResponse { ID: id, TTL: ttl, ..LeaseGrantResponse::default() };
            written(&LeaseGrantResponse { header: header(store), ..granted })
        }
        "/v3/lease/revoke" => {
            let lease = LeaseId::new(read::<LeaseRevokeRequest>(body).ID).unwrap();
            store.apply(&Request::Revoke(lease))?;
            written(&LeaseRevokeResponse { header: header(store) })
        }
        _ => panic!("no request has the path {path}"),
    })
}

fn one(store: &mut Store, op: Op) -> Result<OpResult, Error> {
    Ok(txn(store, Txn::of(vec![op]))?.answers.pop().unwrap())
}

fn txn(store: &mut Store, txn: Txn) -> Result<TxnResult, Error> {
    let RequestResult::Txn(answer) = store.apply(&Request::Txn(txn))? else {
        panic!("another answer")
    };
    Ok(answer)
}

fn read<T: DeserializeOwned>(body: &Value) -> T {
    serde_json::from_value(body.clone()).unwrap()
}

fn written(message: &impl Serialize) -> Value {
    serde_json::to_value(message).unwrap()
}
