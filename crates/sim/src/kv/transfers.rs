//! Callers that retry transfers blindly at any gateway, and the rules for them: each applies once,
//! a retry gets the first outcome, and the list leads to the balances.

use std::collections::BTreeMap;

use paxosd_core::kv::{
    Attach, Extras, LeaseId, Op, Receipt, Refusal, Request, RequestResult, TxnResult,
};
use paxosd_core::paxos::log_file::{Entry, StoredEntry};
use paxosd_core::paxos::state_machine::{Delivered, Delivery, Outcome};
use paxosd_core::types::{CommandId, FormatVersion, Index};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::judge::{Broken, Judge, check};
use crate::bank::{self, Balances, Transfer};
use crate::rng::SimRng;

/// Retries are of the newest transfers, so that most find their key remembered.
const RETRIED: usize = 8;

/// What the judge knows of the transfers.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    sent: Vec<Transfer>,
    /// How many transactions were applied, transfers or others.
    pub(super) txns: u64,
    /// By the number of the transfer.
    remembered: BTreeMap<u64, First>,
    /// What each command must answer.
    answers: BTreeMap<CommandId, (Receipt, TxnResult)>,
    replayed: Balances,
    /// The last index of the list, before the command that is judged.
    pub(super) index: Index,
}

#[derive(Debug, Clone)]
struct First {
    request: Request,
    command: CommandId,
    txns: u64,
}

impl Judge {
    /// A new transfer, a retry, or a mistake.
    pub(super) fn next_transfer(&mut self, number: u64, rng: &mut SimRng) -> Request {
        let newest = self.ledger.sent.iter().rev().take(RETRIED);
        let earlier = newest.choose(rng).cloned();
        let mut transfer = Transfer::new(number, self.log.store(), rng);
        match (rng.random_range(0..20), earlier, transfer.txn.then.last_mut()) {
            (0..=9, Some(earlier), _) => return earlier.request(),
            (10, Some(earlier), _) => transfer.number = earlier.number,
            (11, _, Some(Op::Put(put))) => {
                put.lease = LeaseId::new(-1).map_or(Attach::None, Attach::To);
            }
            (12..=14, ..) => transfer.last_index = Some(self.log.index()),
            _ => {}
        }
        self.ledger.sent.push(transfer.clone());
        transfer.request()
    }

    /// A transfer was delivered, when so many ticks had counted.
    pub(super) fn on_transfer(
        &mut self,
        delivery: &Delivery,
        (request, extras): (&Request, &Extras),
        ticks: u64,
    ) -> Result<(), Broken> {
        let (name, outcome) = (delivery.id.request_id(), delivery.outcome);
        if !outcome.is_of_keys() && outcome != Outcome::KeyReused {
            return Ok(());
        }
        let needed =
            if extras.has_names() { FormatVersion::EVENTS } else { FormatVersion::TXN_EXTRAS };
        let expected = if let Some(known) = self.settled.get(&name) {
            *known
        } else if self.log.format() < needed {
            Outcome::KeysRefused(Refusal::Malformed)
        } else {
            self.apply_transfer(name, (request, extras), ticks)
        };
        self.settled.insert(name, expected);
        check(outcome == expected, "each transfer applies once", || {
            format!("{name} has the outcome {outcome:?}, but the model {expected:?}")
        })?;
        if outcome == Outcome::KeyReused {
            let first = bank::number_of(extras).and_then(|it| self.ledger.remembered.get(&it));
            let first = first.filter(|it| it.request != *request);
            let first = first.and_then(|it| self.ledger.answers.get(&it.command));
            let told = first.map(|(it, _)| Receipt { is_repeat: true, ..*it });
            let told = told.map(|it| Box::new(RequestResult::WithReceipt(it.into(), None)));
            return check(delivery.answer == told, "a reused key tells its first outcome", || {
                format!("{name} got {:?}, the model {told:?}", delivery.answer)
            });
        }
        self.on_receipt(name, delivery.answer.as_deref())
    }

    /// A learner or a gateway gives this answer to a transfer.
    pub(super) fn on_receipt(
        &self,
        name: CommandId,
        answer: Option<&RequestResult>,
    ) -> Result<(), Broken> {
        let Some(RequestResult::WithReceipt(receipt, results)) = answer else { return Ok(()) };
        let expected = self.ledger.answers.get(&name);
        let is_true = expected.is_some_and(|(true_receipt, true_results)| {
            **receipt == *true_receipt && results.as_ref().is_none_or(|it| it == true_results)
        });
        check(is_true, "a retry gets the first outcome", || {
            format!("{name} got {answer:?}, the model {expected:?}")
        })
    }

    /// Whether the command `name` repeats an earlier transfer.
    pub(super) fn is_repeat(&self, name: CommandId) -> bool {
        self.ledger.answers.get(&name).is_some_and(|(receipt, _)| receipt.is_repeat)
    }

    /// Replays the values of a slot as a reader of the stored list gets them.
    pub(super) fn compare_list(&mut self, delivered: Delivered) -> Result<(), Broken> {
        let (ledger, window) = (&mut self.ledger, self.limits.idempotency_window);
        if ledger.sent.is_empty() {
            return Ok(());
        }
        ledger.remembered.retain(|_, first| ledger.txns - first.txns < window);
        let (kept, remembered) = (self.log.receipt_count(), ledger.remembered.len());
        check(kept == remembered, "idempotency keys age by transactions", || {
            format!("the log has {kept} keys, the model {remembered}")
        })?;
        let entry = StoredEntry::from(&Entry { delivered, at_ms: 0 });
        bank::assert_filters(&entry);
        let values = entry.values();
        for it in &values {
            bank::replay(&mut ledger.replayed, &it.value);
        }
        let balances = bank::balances(self.log.store());
        let last = values.last().map_or(self.log.index(), |it| it.index);
        let is_same = ledger.replayed == balances && last == self.log.index();
        check(is_same, "the list leads to the balances", || {
            format!("through {last}, the list gives {:?}, the keys {balances:?}", ledger.replayed)
        })
    }

    fn apply_transfer(
        &mut self,
        name: CommandId,
        (request, extras): (&Request, &Extras),
        ticks: u64,
    ) -> Outcome {
        let number = bank::number_of(extras).expect("only transfers have extras");
        if let Some(first) = self.ledger.remembered.get(&number) {
            if first.request != *request {
                return Outcome::KeyReused;
            }
            let (receipt, results) = self.ledger.answers.get(&first.command).expect("it has run");
            let (receipt, results) = (Receipt { is_repeat: true, ..*receipt }, results.clone());
            self.ledger.answers.insert(name, (receipt, results));
            return Outcome::Keys { before: receipt.before, after: receipt.after };
        }
        let holds = extras.last_index.is_none_or(|last| last == self.ledger.index);
        let mut txn = request.txn().expect("extras stand around one").clone();
        if !holds {
            txn.then.clone_from(&txn.or_else);
        }
        let before = self.model.revision();
        if let Some(refusal) = self.apply(name, &Request::Txn(txn), ticks) {
            return Outcome::KeysRefused(refusal);
        }
        let mut results = self.answers.get(&name).expect("it was applied").clone();
        results.succeeded &= holds;
        let (ledger, succeeded, after) =
            (&mut self.ledger, results.succeeded, self.model.revision());
        ledger.index = ledger.index.plus(if succeeded { 1 } else { 2 });
        let receipt =
            Receipt { succeeded, before, after, last_index: ledger.index, is_repeat: false };
        ledger.answers.insert(name, (receipt, results));
        let first = First { request: request.clone(), command: name, txns: ledger.txns };
        ledger.remembered.insert(number, first);
        Outcome::Keys { before, after }
    }
}
