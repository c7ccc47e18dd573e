//! A transaction, which nodes decode with these types, and its results.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::Entry;

/// The body of the request.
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

/// What must hold for a key, or for the list: everything that is named here.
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
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub last_index: Option<u64>,
}

/// A script that has failed to find the index or the name must not append without it.
fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

impl ConditionBody {
    #[must_use]
    pub fn is_only_about_list(&self) -> bool {
        self.last_index.is_some()
            && *self == Self { last_index: self.last_index, ..Self::default() }
    }
}

/// One operation.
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
    /// Its value for the list.
    #[must_use]
    pub fn appended(&self) -> Option<&RawValue> {
        if let Self::Append(AppendBody { value, .. }) = self { Some(value) } else { None }
    }
}

/// A value for the list, exactly as its caller wrote it.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a `value`")]
pub struct AppendBody {
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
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

/// What a transaction has done.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision of the store after it.
    pub revision: u64,
    /// One for each operation of the branch that ran.
    pub results: Vec<OpResult>,
    /// The last index of the list after it, if it has an append or a condition on the list.
    #[serde(default)]
    pub last_index: Option<u64>,
    /// Whether an earlier attempt with the same idempotency key has applied it.
    #[serde(default)]
    pub repeated: bool,
}

/// The result of one operation.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct OpResult {
    /// The keys that it has read.
    pub keys: Vec<Entry>,
    /// How many keys it has deleted.
    pub deleted: u64,
    /// The index of the value that it has appended.
    pub index: Option<u64>,
    /// Whether `keys` and `deleted` are unknown, because the history no longer has them. Only
    /// [`Client::txn_once`](crate::Client::txn_once) returns such a result.
    pub omitted: bool,
}
