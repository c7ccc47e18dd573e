//! Builds and sends transactions.

use serde::Serialize;
use serde_json::value::to_raw_value;

use crate::failover::{Call, Effect};
use crate::wire::to_text_or_base64;
use crate::wire::txn::{Action, AppendBody, ConditionBody, PutBody, Selection, TxnBody};
use crate::{Client, Error, ErrorKind, Outcome, Response, Result, TxnResult};

impl Client {
    /// Applies a transaction at most once, even if the client retries it on other nodes. A
    /// condition that does not hold is not an error: see [`TxnResult::succeeded`].
    ///
    /// If a retry finds that the transaction was applied, but its results are no longer available,
    /// the call fails with [`ErrorKind::Gone`] and [`Outcome::Applied`].
    pub async fn txn(&self, txn: &Txn) -> Result<Response<TxnResult>> {
        let result = self.send_txn(txn, None).await?;
        if result.results.iter().any(|it| it.omitted) {
            let why = format!("revision {} was applied, but its results are lost", result.revision);
            return Err(Error::new(ErrorKind::Gone, why).with_outcome(Outcome::Applied));
        }
        Ok(result)
    }

    /// Like [`Client::txn`], but with your own idempotency key. After any error, you can safely
    /// repeat the call with the same key, even from another process. A late repetition may return
    /// [omitted](crate::OpResult::omitted) results. The cluster must use format version 9 or later.
    pub async fn txn_once(&self, key: &str, txn: &Txn) -> Result<Response<TxnResult>> {
        self.send_txn(txn, Some(key)).await
    }

    /// Sends `txn`. `key` is the caller's idempotency key. If it is `None`, a transaction that
    /// writes gets a random key.
    async fn send_txn(&self, txn: &Txn, key: Option<&str>) -> Result<Response<TxnResult>> {
        txn.0.check_deletions().map_err(|why| Error::new(ErrorKind::InvalidInput, why))?;
        let mut actions = txn.0.then.iter().chain(&txn.0.or_else);
        // A read-only transaction is safe to retry, so it needs no idempotency key.
        if actions.all(|action| matches!(action, Action::Get(_))) {
            return self.txn_body(Effect::None, &txn.0).await;
        }
        self.write_with_idempotency_key(Call::post(Effect::Write, "/txn", &txn.0)?, key).await
    }

    /// Sends a transaction without an idempotency key, and retries as `effect` allows.
    #[doc(hidden)]
    pub async fn txn_body(&self, effect: Effect, body: &TxnBody) -> Result<Response<TxnResult>> {
        self.call(Call::post(effect, "/txn", body)?).await
    }
}

/// A transaction: conditions, and operations on keys and on the list that are applied atomically,
/// in one revision. Send it with [`Client::txn`].
///
/// ```
/// use paxosd_client::{Condition, Op, Txn};
///
/// let transfer = Txn::new()
///     .when(Condition::value("bank/ana", "100"))
///     .then(Op::put("bank/ana", "70"))
///     .then(Op::put("bank/bia", "30"))
///     .then(Op::append("ana has paid 30 to bia")?)
///     .or_else(Op::get("bank/ana"));
/// # Ok::<(), paxosd_client::Error>(())
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Txn(pub(crate) TxnBody);

impl Txn {
    /// Creates a transaction without conditions and operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition.
    pub fn when(mut self, condition: Condition) -> Self {
        self.0.conditions.push(condition.0);
        self
    }

    /// Adds an operation that runs if all conditions hold.
    pub fn then(mut self, op: Op) -> Self {
        self.0.then.push(op.0);
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    pub fn or_else(mut self, op: Op) -> Self {
        self.0.or_else.push(op.0);
        self
    }
}

#[doc(hidden)]
impl From<TxnBody> for Txn {
    fn from(body: TxnBody) -> Self {
        Self(body)
    }
}

/// A condition of a transaction, on one key or on the replicated list of values.
#[derive(Debug, Clone)]
#[must_use]
pub struct Condition(ConditionBody);

impl Condition {
    /// Holds if `key` exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        Self(ConditionBody { exists: Some(true), ..condition_on(key.as_ref()) })
    }

    /// Holds if `key` does not exist.
    pub fn absent(key: impl AsRef<[u8]>) -> Self {
        Self(ConditionBody { exists: Some(false), ..condition_on(key.as_ref()) })
    }

    /// Holds if `key` has this value.
    pub fn value(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let (value, value_base64) = to_text_or_base64(value.as_ref());
        Self(ConditionBody { value, value_base64, ..condition_on(key.as_ref()) })
    }

    /// Holds if `key` was last changed at `revision`. An absent key has the revision 0.
    pub fn revision(key: impl AsRef<[u8]>, revision: u64) -> Self {
        Self(ConditionBody { revision: Some(revision), ..condition_on(key.as_ref()) })
    }

    /// Holds if `key` was created at `revision`.
    pub fn created_revision(key: impl AsRef<[u8]>, revision: u64) -> Self {
        Self(ConditionBody { created_revision: Some(revision), ..condition_on(key.as_ref()) })
    }

    /// Holds if `key` has this version: see [`Entry::version`](crate::Entry::version).
    pub fn version(key: impl AsRef<[u8]>, version: u64) -> Self {
        Self(ConditionBody { version: Some(version), ..condition_on(key.as_ref()) })
    }

    /// Holds if the last value of the list has this index. An empty list has the last index 0.
    pub fn last_index(index: u64) -> Self {
        Self(ConditionBody { last_index: Some(index), ..ConditionBody::default() })
    }
}

/// One operation of a transaction.
#[derive(Debug, Clone)]
#[must_use]
pub struct Op(Action);

impl Op {
    /// Reads a key.
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        Self(Action::Get(select_key(key.as_ref())))
    }

    /// Reads all keys that begin with `prefix`.
    pub fn get_prefix(prefix: &str) -> Self {
        Self(Action::Get(Selection { prefix: Some(prefix.into()), ..Selection::default() }))
    }

    /// Writes a key.
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self::put_with_optional_lease(key.as_ref(), value.as_ref(), None)
    }

    /// Writes a key that expires with a lease.
    pub fn put_leased(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> Self {
        Self::put_with_optional_lease(key.as_ref(), value.as_ref(), Some(lease))
    }

    /// Deletes a key, if it exists.
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        Self(Action::Delete(select_key(key.as_ref())))
    }

    /// Deletes all keys that begin with `prefix`. If it is empty, the transaction fails with
    /// [`ErrorKind::InvalidInput`].
    pub fn delete_prefix(prefix: &str) -> Self {
        Self(Action::Delete(Selection { prefix: Some(prefix.into()), ..Selection::default() }))
    }

    /// Appends `value` to the replicated list of values, as JSON. Fails if it cannot be encoded.
    pub fn append(value: &(impl Serialize + ?Sized)) -> Result<Self> {
        Self::append_with_optional_name(None, None, value)
    }

    /// Like [`Op::append`], but gives the value a name, by which [`Client::events`] finds it. The
    /// caller needs the permission to write the key `name`, but no key is created.
    pub fn event(name: impl AsRef<[u8]>, value: &(impl Serialize + ?Sized)) -> Result<Self> {
        let (key, key_base64) = to_text_or_base64(name.as_ref());
        Self::append_with_optional_name(key, key_base64, value)
    }

    fn append_with_optional_name(
        key: Option<String>,
        key_base64: Option<String>,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Self> {
        let value = to_raw_value(value).map_err(|error| {
            Error::new(ErrorKind::InvalidInput, format!("cannot encode the value: {error}"))
        })?;
        Ok(Self(Action::Append(AppendBody { key, key_base64, value })))
    }

    fn put_with_optional_lease(key: &[u8], value: &[u8], lease: Option<i64>) -> Self {
        let (key, key_base64) = to_text_or_base64(key);
        let (value, value_base64) = to_text_or_base64(value);
        Self(Action::Put(PutBody { key, key_base64, value, value_base64, lease }))
    }
}

/// Returns the JSON body of a condition with only its key set. The caller adds the comparison.
fn condition_on(key: &[u8]) -> ConditionBody {
    let (key, key_base64) = to_text_or_base64(key);
    ConditionBody { key, key_base64, ..ConditionBody::default() }
}

/// Returns the selection of the single key `key`, as opposed to a prefix.
fn select_key(key: &[u8]) -> Selection {
    let (key, key_base64) = to_text_or_base64(key);
    Selection { key, key_base64, prefix: None }
}
