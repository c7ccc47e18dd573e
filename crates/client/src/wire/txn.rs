//! The JSON bodies of a transaction and of its results. The nodes decode transactions with the same
//! types.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::Entry;

/// The JSON body of a transaction request.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TxnBody {
    #[serde(default, rename = "if", skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<ConditionBody>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub then: Vec<Action>,
    #[serde(default, rename = "else", skip_serializing_if = "Vec::is_empty")]
    pub or_else: Vec<Action>,
}

impl TxnBody {
    /// Refuses the deletion of an empty prefix, which usually comes from an unset variable.
    pub fn check_deletions(&self) -> Result<(), &'static str> {
        let deletes_all = |action: &Action| {
            let Action::Delete(keys) = action else { return false };
            keys.prefix.as_deref() == Some("")
        };
        if self.then.iter().chain(&self.or_else).any(deletes_all) {
            return Err("the `prefix` of a `delete` is empty, which would delete all keys");
        }
        Ok(())
    }
}

/// A condition on a key or on the list of values. It holds if every field that is set matches.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConditionBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_index: Option<u64>,
}

impl ConditionBody {
    #[must_use]
    pub fn is_only_about_list(&self) -> bool {
        self.last_index.is_some()
            && *self == Self { last_index: self.last_index, ..Self::default() }
    }
}

/// One operation of a transaction.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Get(Selection),
    Put(PutBody),
    Delete(Selection),
    Append(AppendBody),
}

impl Action {
    /// Returns the value that this operation appends to the list, if it is an append.
    #[must_use]
    pub fn appended(&self) -> Option<&RawValue> {
        if let Self::Append(AppendBody { value, .. }) = self { Some(value) } else { None }
    }
}

/// A value to append to the replicated list, exactly as the caller wrote it.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a `value`")]
pub struct AppendBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    pub value: Box<RawValue>,
}

/// One key, or all keys with a prefix.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Selection {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

/// A key to write.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PutBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<i64>,
}

/// The result of a transaction.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision of the store after the transaction.
    pub revision: u64,
    /// One result for each operation of the branch that ran.
    pub results: Vec<OpResult>,
    /// The last index of the list after the transaction. Only set if the transaction has an append
    /// or a condition on the list.
    #[serde(default)]
    pub last_index: Option<u64>,
    /// Whether an earlier attempt with the same idempotency key had already applied the
    /// transaction.
    #[serde(default)]
    pub repeated: bool,
}

/// The result of one operation.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct OpResult {
    /// The keys that the operation read.
    pub keys: Vec<Entry>,
    /// How many keys the operation deleted.
    pub deleted: u64,
    /// The index of the value that the operation appended.
    pub index: Option<u64>,
    /// Whether `keys` and `deleted` are unknown, because the store's history no longer has the
    /// transaction's revision. Only [`Client::txn_once`](crate::Client::txn_once) returns such a
    /// result.
    pub omitted: bool,
}
