//! Applies the transaction behind each HTTP write of keys, and handles its `Idempotency-Key`.
//!
//! The idempotency key and any appends to the list travel with the transaction as its `Extras`. For
//! a transaction with extras, the cluster stores a `Receipt`: a short outcome without keys or
//! values, which a retry gets instead of being applied again.

use hyper::{Request, Uri};
use paxosd_core::kv::{self, Extras, OpResult, Receipt, RequestResult, Txn};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{CommandId, FormatVersion, IdempotencyKey, Revision};
use paxosd_http::access::{Admission, hash};
use paxosd_http::{Caller, Problem, Query};
use paxosd_node::client::problem::RETRY;
use paxosd_node::client::problem::not_applied;
use paxosd_node::client::{CallError, Changed, Rejection, WantedExtras};
use serde_json::{Value, json};

use super::KvService;
use crate::list::idempotency_key_text;
use crate::request::timeout_of;

/// The path prefix under which a write requires an idempotency key, and is refused if the cluster
/// cannot honour the key. Without the prefix, a cluster with an older data format version ignores
/// the key.
pub(crate) const IDEMPOTENT_PATH_PREFIX: &str = "/once";

/// The outcome of a transaction that was applied.
pub(super) struct AppliedTxn {
    /// Whether the transaction's conditions held. `None` if the result was lost.
    pub(super) succeeded: Option<bool>,
    /// The result of each operation on keys. `None` if the results are no longer known.
    pub(super) op_results: Option<Vec<OpResult>>,
    /// The store's revision before the transaction.
    pub(super) revision_before: Revision,
    /// The store's revision after the transaction. It equals `revision_before` if no key has
    /// changed.
    pub(super) revision_after: Revision,
    /// The short outcome that the cluster stores, and returns to a retry of the transaction.
    /// Present if the transaction had an idempotency key, or used the list of values.
    pub(super) receipt: Option<Receipt>,
    /// Whether the request had an idempotency key.
    has_idempotency_key: bool,
}

impl KvService {
    /// Sends `txn` through the log, and waits for its outcome. `request` supplies the idempotency
    /// key and the timeout.
    pub(super) async fn apply_txn<B>(
        &self,
        caller: &Admission,
        request: &Request<B>,
        txn: Txn,
        extras: Extras,
    ) -> Result<AppliedTxn, Problem> {
        let timeout = timeout_of(&self.settings.config(), Query::of(request.uri()))?;
        let key = idempotency_key(&caller.caller, request)?;
        let has_names = extras.has_names();
        let wanted = (key.is_some() || extras.uses_list()).then(|| {
            let is_optional = !extras.uses_list() && !requires_idempotency_key(request.uri());
            let extras = key.into_iter().fold(extras, |extras, key| extras.once(key, &txn));
            Box::new(WantedExtras { extras, is_optional })
        });
        let changed = self.kv.change_with(caller, kv::Request::Txn(txn), wanted, timeout).await;
        let Changed { answer, before, after } = match changed {
            Err(CallError::KeyReused(id)) => {
                return Err(key_reused_error(id, Box::pin(self.kv.first_outcome(id)).await));
            }
            Err(CallError::NotApplied { why: Rejection::NoExtras, .. }) if has_names => {
                return Err(named_appends_unsupported_error());
            }
            changed => changed?,
        };
        let (receipt, answer) = match answer {
            Some(RequestResult::WithReceipt(receipt, answer)) => (Some(*receipt), answer),
            Some(RequestResult::Txn(answer)) => (None, Some(answer)),
            Some(RequestResult::Done | RequestResult::Lease(_)) | None => (None, None),
        };
        let succeeded = answer.as_ref().map(|it| it.succeeded).or(receipt.map(|it| it.succeeded));
        let answers = answer.map(|it| it.answers);
        Ok(AppliedTxn {
            succeeded,
            op_results: answers,
            revision_before: before,
            revision_after: after,
            receipt,
            has_idempotency_key: key.is_some(),
        })
    }
}

impl AppliedTxn {
    /// Returns whether the request repeated an earlier one. Returns `None` if the request had no
    /// idempotency key, or the cluster has not stored the key.
    pub(super) fn was_retry(&self) -> Option<bool> {
        self.receipt.filter(|_| self.has_idempotency_key).map(|it| it.is_repeat)
    }

    /// Adds the field `repeated`, which says whether the request was a retry, to a response body.
    /// The field is added only if the cluster has stored the idempotency key.
    pub(super) fn add_repeated_field(&self, mut body: Value) -> Value {
        if let (Value::Object(fields), Some(repeated)) = (&mut body, self.was_retry()) {
            fields.insert("repeated".to_owned(), repeated.into());
        }
        body
    }

    /// Adds the field `repeated` to the error for a failed condition or a missing key. Its presence
    /// tells a client that the outcome is final: no other attempt with this idempotency key can be
    /// applied.
    pub(super) fn add_repeated_to_error(&self, problem: Problem) -> Problem {
        self.was_retry()
            .into_iter()
            .fold(problem, |problem, repeated| problem.member("repeated", repeated))
    }

    /// Returns the error for a caller that needs results which are no longer known.
    pub(super) fn result_lost_error(&self) -> Problem {
        result_lost_error(self.revision_after)
    }
}

/// Returns the 410 error for a transaction that was applied, at the latest in `revision`, but whose
/// results cannot be rebuilt.
pub(super) fn result_lost_error(revision: Revision) -> Problem {
    let outcome = Outcome::Keys { before: revision, after: revision };
    Problem::gone("The answer is lost")
        .outcome(outcome)
        .detail(format!("the transaction was applied, at the latest in revision {revision}"))
        .hint("read the keys to see what it has done")
}

fn requires_idempotency_key(uri: &Uri) -> bool {
    uri.path().starts_with(IDEMPOTENT_PATH_PREFIX)
}

/// Derives the cluster-wide idempotency key by hashing the request's header together with the
/// caller's identity. The hash is cryptographic, so the keys of different callers cannot collide.
fn idempotency_key<B>(
    caller: &Caller,
    request: &Request<B>,
) -> Result<Option<IdempotencyKey>, Problem> {
    let Some(text) = idempotency_key_text(request.headers()).map_err(not_applied)? else {
        let missing = || {
            Problem::bad_request("Bad Idempotency-Key")
                .detail(format!("a call below {IDEMPOTENT_PATH_PREFIX} needs this header"))
                .outcome(Outcome::NotApplied)
        };
        return if requires_idempotency_key(request.uri()) { Err(missing()) } else { Ok(None) };
    };
    let (kind, name) = match caller {
        Caller::Anybody => (0, ""),
        Caller::Node => (1, ""),
        Caller::Named(name) => (2, &**name),
    };
    let digest = hash(&[&[kind], &hash(name.as_bytes())[..], &text].concat());
    Ok(digest.first_chunk().map(|half| IdempotencyKey(u128::from_le_bytes(*half))))
}

/// Returns the error for an append that has a `key`, when the cluster's data format version is too
/// old to store named values.
fn named_appends_unsupported_error() -> Problem {
    Problem::unavailable("Not all nodes know this transaction yet", RETRY)
        .detail("an append with a `key` needs format version 10")
        .outcome(Outcome::NotApplied)
        .member("needs_format", FormatVersion::EVENTS.get())
        .hint("start and upgrade all nodes, and check cluster.format_max")
}

/// Returns the error for an idempotency key that was already used for a different write. `first` is
/// the stored outcome of that write, if known. The error reports that outcome, because a caller
/// that has restarted must learn whether its first attempt succeeded.
fn key_reused_error(id: CommandId, first: Option<Receipt>) -> Problem {
    let hint = match first.map(|it| it.succeeded) {
        Some(true) => {
            "the first write with this key has succeeded; if this one repeats it, the work is done"
        }
        Some(false) => {
            "a condition of the first write with this key has failed, so only its `else` ran; \
             try again with a new key"
        }
        None => {
            "the first write with this key may have succeeded; read what it has changed before \
             you use a new key"
        }
    };
    let first = first
        .map(|receipt| json!({ "succeeded": receipt.succeeded, "revision": receipt.after.get() }));
    let problem = Problem::from(CallError::KeyReused(id))
        .detail("this write was not applied, because its key belongs to another write")
        .hint(hint);
    first.into_iter().fold(problem, |problem, first| problem.member("first", first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list::IDEMPOTENCY_KEY_HEADER;

    #[test]
    fn idempotency_keys_are_per_caller_and_required_only_below_once() {
        let key = |caller: &str, path: &str, header: &str| {
            let request =
                Request::put(path).header(IDEMPOTENCY_KEY_HEADER, header).body(()).unwrap();
            idempotency_key(&Caller::Named(caller.into()), &request).map_err(|it| it.status())
        };
        let first = key("ann", "/keys/a", "b").unwrap();
        assert_eq!(key("ann", "/once/txn", "\"b\""), Ok(first));
        for (caller, header) in [("bob", "b"), ("ann", "c"), ("an", "nb")] {
            let other = key(caller, "/keys/a", header).unwrap();
            assert!(other.is_some() && other != first, "{caller} {header}");
        }
        for malformed in ["", "\"b"] {
            assert_eq!(key("ann", "/keys/a", malformed).unwrap_err(), 400);
        }
        let without =
            |path| idempotency_key(&Caller::Anybody, &Request::put(path).body(()).unwrap());
        assert_eq!(without("/keys/once").unwrap(), None);
        assert_eq!(without("/once/keys/a").unwrap_err().status(), 400);
    }
}
