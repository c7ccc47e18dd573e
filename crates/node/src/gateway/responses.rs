//! Remembers the newest values that were written through this node, limited in number and bytes.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use paxosd_core::kv::{Extras, RequestResult};
use paxosd_core::paxos::gateway::WriteResult;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::Index;

use super::Response;

/// The maximum total size of the kept values. The newest value is kept whatever its size. A learner
/// applies the same limit when it restores the values after a restart.
const KEPT_VALUE_BYTES_MAX: usize = 4 << 20;

/// Returns the values that a command has appended to the list of values, in their stored form,
/// with the index of the first one. `sent` is the command's payload: either the values themselves,
/// or one encoded key-value request.
pub(super) fn appended_values(
    result: &WriteResult,
    sent: Vec<Bytes>,
) -> Option<(Index, Vec<Bytes>)> {
    if let Outcome::Applied { first, .. } = result.outcome {
        return Some((first, sent));
    }
    let request = sent.first().filter(|_| matches!(result.outcome, Outcome::Keys { .. }))?;
    let extras = Extras::of_encoded(request, request).filter(Extras::appends)?;
    let RequestResult::WithReceipt(receipt, _) = RequestResult::decode(result.keys.clone()).ok()?
    else {
        return None;
    };
    let values = extras.values(receipt.succeeded);
    let first = values.iter().fold(receipt.last_index.next(), |index, _| index.previous());
    // Copy the values, because a slice would pin the entire request.
    let copies = values.iter().map(|value| Bytes::copy_from_slice(value));
    (!receipt.is_repeat).then(|| (first, copies.collect()))
}

/// The newest delivered values of this gateway, oldest first. They are in their stored form, which
/// includes their names.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// The remembered values with their details, oldest first.
    kept: VecDeque<Response>,
    /// The total size of the kept values.
    bytes: usize,
}

impl Responses {
    pub(super) fn len(&self) -> usize {
        self.kept.len()
    }

    /// Returns a copy of all remembered values, oldest first.
    pub(super) fn all(&self) -> Vec<Response> {
        self.kept.iter().cloned().collect()
    }

    /// Adds a response, and drops the oldest ones beyond `count_max` or the limit on bytes.
    pub(super) fn push(&mut self, response: Response, count_max: usize) {
        self.bytes += response.value.len();
        self.kept.push_back(response);
        while self.kept.len() > 1
            && (self.kept.len() > count_max || self.bytes > KEPT_VALUE_BYTES_MAX)
        {
            let Some(oldest) = self.kept.pop_front() else { return };
            self.bytes -= oldest.value.len();
        }
    }

    /// Adds responses from before this gateway's start, which come oldest first. If not all fit,
    /// the newest are kept.
    pub(super) fn restore(&mut self, older: Vec<Response>, count_max: usize) {
        let known: BTreeSet<_> = self.kept.iter().map(|response| response.index).collect();
        let unknown = older.into_iter().rev().filter(|response| !known.contains(&response.index));
        for response in unknown {
            let bytes = self.bytes + response.value.len();
            let fits = self.kept.len() < count_max && bytes <= KEPT_VALUE_BYTES_MAX;
            if !fits && !self.kept.is_empty() {
                return;
            }
            self.bytes = bytes;
            self.kept.push_front(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use paxosd_core::types::{CommandId, Index, LearnerId, NodeId, Sequence, SessionId};

    use super::*;

    fn response(index: u64, bytes: usize) -> Response {
        Response {
            learner: LearnerId(NodeId::new(7).unwrap()),
            proposal_number: 101,
            value: Bytes::from(vec![b'1'; bytes]),
            learned_at_ms: 0,
            received_at_ms: 0,
            index: Index::new(index),
            request: CommandId { session: SessionId::first_of([1; 16]), sequence: Sequence(index) },
        }
    }

    fn indices(responses: &Responses) -> Vec<u64> {
        responses.all().iter().map(|response| response.index.get()).collect()
    }

    #[test]
    fn small_responses_are_limited_in_number_and_large_ones_in_bytes() {
        let mut responses = Responses::default();
        (1..=1200).for_each(|index| responses.push(response(index, 4000), 1000));
        assert_eq!(indices(&responses), (201..=1200).collect::<Vec<_>>());
        (1201..=1210).for_each(|index| responses.push(response(index, 1 << 20), 1000));
        assert_eq!(indices(&responses), [1207, 1208, 1209, 1210]);
        responses.push(response(1211, 2 * KEPT_VALUE_BYTES_MAX), 1000);
        assert_eq!(indices(&responses), [1211]);
        responses.push(response(1212, 1), 1000);
        assert_eq!(indices(&responses), [1212]);
        assert_eq!(responses.bytes, 1);
    }

    #[test]
    fn restored_responses_come_before_new_ones_and_the_newest_are_kept() {
        let mut responses = Responses::default();
        (9..=10).for_each(|index| responses.push(response(index, 1 << 20), 1000));
        let older =
            (1..=9).map(|index| response(index, if index == 6 { 2 << 20 } else { 1 << 20 }));
        responses.restore(older.collect(), 1000);
        assert_eq!(indices(&responses), [7, 8, 9, 10]);
        let mut few = Responses::default();
        few.restore((1..=9).map(|index| response(index, 1)).collect(), 3);
        assert_eq!(indices(&few), [7, 8, 9]);
        let mut long = Responses::default();
        long.restore((1..=2).map(|index| response(index, 2 * KEPT_VALUE_BYTES_MAX)).collect(), 3);
        assert_eq!(indices(&long), [2]);
    }
}
