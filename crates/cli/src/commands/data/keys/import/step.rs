//! The transactions with which keys are imported.
//!
//! etcd's API accepts many keys in one request, but limits a request to the size of etcd's largest
//! write. A value of that size does not fit into a request together with a condition. So a large
//! key is sent alone, through paxosd's own `POST /txn`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_client::internal::{Action, ConditionBody, Effect, PutBody, TxnBody};
use paxosd_etcd::messages::{Compare, CompareTarget, KeyValue, PutRequest, RequestOp, TxnRequest};
use serde_json::json;

/// An operation that the import applies to a key. Creating and comparing are separate operations,
/// so that a request contains each value only once. Values may be large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ImportStep {
    /// Writes the key. Succeeds if it did not exist.
    Create,
    /// Succeeds if the key has this value and this lease. `native_txn_for_key` compares only the
    /// value.
    Compare,
    /// Writes the key unconditionally.
    Replace,
}

impl ImportStep {
    /// Returns whether this operation's request reads, writes idempotently, or writes. The client
    /// library decides by this whether it may retry the request on another node.
    pub(super) const fn effect(self) -> Effect {
        match self {
            Self::Create => Effect::Idempotent,
            Self::Compare => Effect::None,
            Self::Replace => Effect::Write,
        }
    }

    /// Returns the request to etcd's API for all `keys`, with a nested transaction for each key.
    pub(super) fn etcd_txn_for_keys(self, keys: &[KeyValue]) -> TxnRequest {
        let nested = |key| RequestOp {
            request_txn: Some(self.etcd_txn_for_key(key)),
            ..RequestOp::default()
        };
        TxnRequest { success: keys.iter().map(nested).collect(), ..TxnRequest::default() }
    }

    /// Returns the body of `POST /txn` for one key.
    pub(super) fn native_txn_for_key(self, key: &KeyValue) -> TxnBody {
        let [name, value_base64] = [&key.key, &key.value].map(|bytes| Some(STANDARD.encode(bytes)));
        let of_key = ConditionBody { key_base64: name.clone(), ..ConditionBody::default() };
        let lease = Some(key.lease).filter(|id| *id != 0);
        let put = PutBody { key_base64: name, lease, ..PutBody::default() };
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

    fn etcd_txn_for_key(self, key: &KeyValue) -> TxnRequest {
        let same_lease = same_lease_condition(key);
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

/// Returns the condition that the key in the cluster has the same lease as `key`, or that neither
/// has a lease.
pub(super) fn same_lease_condition(key: &KeyValue) -> Compare {
    let target = CompareTarget::Lease;
    let lease = Some(key.lease);
    Compare { key: key.key.clone(), target, lease, ..Compare::default() }
}

/// The length of the longest request for `key` alone, in bytes.
pub(super) fn single_key_request_bytes(key: &KeyValue) -> usize {
    json!(ImportStep::Create.native_txn_for_key(key)).to_string().len()
}
