//! The transactions with which keys are imported.
//!
//! etcd's API takes many keys in one request, but no request that is longer than etcd's longest
//! write. The largest values of etcd do not fit into that together with a condition. So a large key
//! comes alone, through `POST /txn`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::cli::ask::Effect;
use crate::etcd::messages::{Compare, CompareTarget, KeyValue, PutRequest, RequestOp, TxnRequest};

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
    pub(super) fn for_one(self, key: &KeyValue) -> Value {
        let (name, value) = (STANDARD.encode(&key.key), STANDARD.encode(&key.value));
        let put = || {
            let put = json!({ "key_base64": name, "value_base64": value, "lease": key.lease });
            json!([{ "put": put }])
        };
        match self {
            Self::Create => {
                json!({ "if": [{ "key_base64": name, "exists": false }], "then": put() })
            }
            Self::Compare => json!({ "if": [{ "key_base64": name, "value_base64": value }] }),
            Self::Replace => json!({ "then": put() }),
        }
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
    Step::Create.for_one(key).to_string().len()
}
