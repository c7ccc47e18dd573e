//! Applies the requests to the key-value store: once each, and only if the format version and the
//! caller's credentials allow them.

use bytes::Bytes;

use super::{Delivery, Jump, Outcome, StateMachine};
use crate::kv::{Attribution, Changes, Refusal, Request, RequestResult};
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::xxh3_128;
use crate::types::{Command, FormatVersion, Pass};

impl StateMachine {
    /// Applies a request to the key-value store, unless it was delivered before. Returns `None` for
    /// a request without a session, because no gateway waits for its outcome. `time_ms` is the
    /// timestamp of the request's batch, or 0.
    pub(super) fn apply_keys_request(
        &mut self,
        command: &Command,
        pass: Option<Pass>,
        request: &Bytes,
        time_ms: u64,
        changes: &mut Vec<Changes>,
    ) -> Option<Delivery> {
        let deliver = |outcome, answer: Option<RequestResult>| {
            let answer = answer.map(Box::new);
            Some(Delivery { id: command.id, origin: command.origin, outcome, answer })
        };
        let (request, signature) = self.decode_if_supported(request).unzip();
        let by = self.attribution(time_ms, signature.as_deref().unwrap_or_default());
        if let Some(request) = &request
            && !request.has_session()
        {
            // Requests from learners and leaders have no session. They are idempotent, so a
            // duplicate changes nothing.
            self.apply_to_store(request, by, changes).ok();
            self.jumped_ms = Jump::time_ms_of_command(command.id).unwrap_or(self.jumped_ms);
            return None;
        }
        let repeats = |known: &Outcome| known.is_of_keys() && planted(Bug::RepeatRequest);
        if let Some(outcome) = self.sessions.known_outcome(command).filter(|known| !repeats(known))
        {
            // Sessions store only outcomes, so rebuild the result of a duplicate from the history.
            let answer = match (outcome, &request) {
                (Outcome::Keys { .. }, Some(Request::WithExtras(_, txn))) => self
                    .sessions
                    .receipt(command.id)
                    .map(|receipt| self.rebuild_result(txn, receipt)),
                (Outcome::Keys { before, .. }, Some(request)) => self.store.recall(request, before),
                (Outcome::KeyReused, request) => self.receipt_of_reused_key(request.as_ref()),
                _ => None,
            };
            return deliver(outcome, answer);
        }
        self.kv_request_count += 1;
        let before = self.store.revision();
        let applied = match &request {
            Some(_) if !self.are_credentials_valid(pass) => {
                Err(Outcome::KeysRefused(Refusal::NotAdmitted))
            }
            Some(request) if let Err(refusal) = self.check_repeated_changes(request) => {
                Err(Outcome::KeysRefused(refusal))
            }
            Some(whole @ Request::WithExtras(extras, txn)) => whole
                .check()
                .map_err(Outcome::KeysRefused)
                .and_then(|()| self.apply_with_extras(command.id, extras, txn, by, changes)),
            Some(request) => {
                self.apply_to_store(request, by, changes).map_err(Outcome::KeysRefused)
            }
            None => Err(Outcome::KeysRefused(Refusal::Malformed)),
        };
        let outcome = match &applied {
            Ok(RequestResult::WithReceipt(receipt, _)) => {
                self.sessions.keep_receipt(command.id, **receipt);
                Outcome::Keys { before: receipt.before, after: receipt.after }
            }
            Ok(_) => Outcome::Keys { before, after: self.store.revision() },
            Err(outcome) => *outcome,
        };
        self.sessions.record_outcome(command.id, outcome, self.logical_time());
        if matches!(outcome, Outcome::KeyReused) {
            return deliver(outcome, self.receipt_of_reused_key(request.as_ref()));
        }
        deliver(outcome, applied.ok())
    }

    /// Decodes a request to the key-value store, and its signature. Returns `None` if the request
    /// is malformed, or if the request or its signature needs a later format version.
    fn decode_if_supported(&self, encoded: &Bytes) -> Option<(Request, Bytes)> {
        let (request, signature) = Request::decode_signed(encoded.clone()).ok()?;
        let allows_signatures =
            self.format >= FormatVersion::AUTHORS || planted(Bug::SignatureBeforeFormat);
        let is_supported = (signature.is_empty() || allows_signatures)
            && self.is_allowed_by_format_version(&request);
        is_supported.then_some((request, signature))
    }

    /// Returns the source of the author of new versions, or `None` if the active format version
    /// records no authors.
    fn attribution<'a>(&self, time_ms: u64, signature: &'a [u8]) -> Option<Attribution<'a>> {
        let has_authors = self.format >= FormatVersion::AUTHORS || planted(Bug::TimeBeforeFormat);
        has_authors.then_some(Attribution { time_ms, signature })
    }

    /// Returns whether the active format version supports `request`. If not, an older binary may
    /// refuse the request as malformed, so this binary must refuse it too.
    pub(super) fn is_allowed_by_format_version(&self, request: &Request) -> bool {
        if let Request::Users(edit) = request {
            return self.format >= edit.format();
        }
        if let Request::WithExtras(extras, _) = request {
            if extras.has_names() && !planted(Bug::NameBeforeFormat) {
                return self.format >= FormatVersion::EVENTS;
            }
            return self.format >= FormatVersion::TXN_EXTRAS || planted(Bug::ExtrasBeforeFormat);
        }
        let inner = if let Request::Within(_, inner) = request { inner } else { request };
        if let Request::LargeTxn(..) = inner {
            return self.format >= FormatVersion::LARGE_TXNS || planted(Bug::LargeTxnBeforeFormat);
        }
        let needed = if let Request::Raise(_) = request {
            FormatVersion::JUMPS
        } else if let Request::Resize { .. } | Request::Expire(_) = request {
            FormatVersion::QUOTAS
        } else if let Request::Within(..) = request {
            FormatVersion::SCOPES
        } else {
            return true;
        };
        self.format >= needed || planted(Bug::RaiseBeforeFormat)
    }

    /// Refuses a transaction that may change a key twice, for as long as older binaries do.
    fn check_repeated_changes(&self, request: &Request) -> Result<(), Refusal> {
        let is_allowed =
            self.format >= FormatVersion::REPEATED_CHANGES || planted(Bug::RepeatBeforeFormat);
        if is_allowed { Ok(()) } else { request.check_changes_keys_once() }
    }

    /// Returns whether `pass`, the proof that a node has checked the caller's permissions, is still
    /// valid. Check this only for a new command. A duplicate keeps its first outcome, or its
    /// gateway would resend a write that was already applied.
    pub(super) fn are_credentials_valid(&self, pass: Option<Pass>) -> bool {
        self.store.admits(pass) || planted(Bug::ApplyOldVersion)
    }

    /// Applies `request` to the key-value store, updates the hash, and appends the written
    /// revisions to `changes`.
    pub(super) fn apply_to_store(
        &mut self,
        request: &Request,
        by: Option<Attribution<'_>>,
        changes: &mut Vec<Changes>,
    ) -> Result<RequestResult, Refusal> {
        let before = self.store.revision();
        let answer = self.store.apply_recording(request, by, changes)?;
        self.keys_hash = self.store.chain(self.keys_hash, before);
        if let RequestResult::Txn(_) = answer {
            self.receipts.advance_clock();
        } else if let Request::Users(_) = request {
            // Changes of the users create no revision, so the hash above does not cover them.
            self.keys_hash =
                xxh3_128(&[&self.keys_hash.to_le_bytes(), &*request.to_bytes()].concat());
        }
        Ok(answer)
    }
}
