//! The transactions with which keys are imported.
//!
//! etcd's API takes many keys in one request, but no request that is longer than etcd's longest
//! write. The largest values of etcd do not fit into that together with a condition. So a large key
//! comes alone, through `POST /txn`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_client::internal::{Action, ConditionBody, Effect, PutBody, TxnBody};
use paxosd_etcd::messages::{Compare, CompareTarget, KeyValue, PutRequest, RequestOp, TxnRequest};
use serde_json::json;

/// What is done with a key. A value is in a request only once, because it may be long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Writes the key. Succeeds if it did not exist.
    Create,
    /// Succeeds if the key has this value and this lease. `for_one` compares only the value.
    Compare,
    /// Writes the key.
    Replace,
}

impl Step {
    /// Whether its request may be sent to a second node.
    pub(super) const fn effect(self) -> Effect {
        match self {
            Self::Create => Effect::Idempotent,
            Self::Compare => Effect::None,
            Self::Replace => Effect::Write,
        }
    }

    /// The request of etcd's API for all `keys`. It has a transaction for each.
    pub(super) fn for_all(self, keys: &[KeyValue]) -> TxnRequest {
        let inside = |key| RequestOp { request_txn: Some(self.txn(key)), ..RequestOp::default() };
        TxnRequest { success: keys.iter().map(inside).collect(), ..TxnRequest::default() }
    }

    /// The body of `POST /txn` for one key.
    pub(super) fn for_one(self, key: &KeyValue) -> TxnBody {
        let [name, value_base64] = [&key.key, &key.value].map(|it| Some(STANDARD.encode(it)));
        let of_key = ConditionBody { key_base64: name.clone(), ..ConditionBody::default() };
        let put = PutBody { key_base64: name, lease: Some(key.lease), ..PutBody::default() };
        let put = |value_base64| vec![Action::Put(PutBody { value_base64, ..put })];
        let (conditions, then) = match self {
            Self::Create => {
                (vec![ConditionBody { exists: Some(false), ..of_key }], put(value_base64))
            }
            Self::Compare => (vec![ConditionBody { value_base64, ..of_key }], Vec::new()),
            Self::Replace => (Vec::new(), put(value_base64)),
        };
        TxnBody { conditions, then, or_else: Vec::new() }
    }

    fn txn(self, key: &KeyValue) -> TxnRequest {
        let same_lease = same_lease(key);
        let KeyValue { key, value, lease, .. } = key.clone();
        let of_key = Compare { key: key.clone(), ..Compare::default() };
        let put = PutRequest { key, value: value.clone(), lease, ..PutRequest::default() };
        let put = RequestOp { request_put: Some(put), ..RequestOp::default() };
        let (compare, success) = match self {
            Self::Create => {
                let target = CompareTarget::Create;
                (vec![Compare { target, create_revision: Some(0), ..of_key }], vec![put])
            }
            Self::Compare => {
                let target = CompareTarget::Value;
                (vec![Compare { target, value: Some(value), ..of_key }, same_lease], Vec::new())
            }
            Self::Replace => (Vec::new(), vec![put]),
        };
        TxnRequest { compare, success, failure: Vec::new() }
    }
}

/// Holds if the key in the cluster has the lease of `key`, or neither has one.
pub(super) fn same_lease(key: &KeyValue) -> Compare {
    let (target, lease) = (CompareTarget::Lease, Some(key.lease));
    Compare { key: key.key.clone(), target, lease, ..Compare::default() }
}

/// The length of the longest request for `key` alone, in bytes.
pub(super) fn request_bytes(key: &KeyValue) -> usize {
    json!(Step::Create.for_one(key)).to_string().len()
}
