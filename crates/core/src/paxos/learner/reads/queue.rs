//! Holds the reads that have arrived at a learner, until each may be served.
//!
//! A linearizable read waits for replies from a quorum of acceptors. Any read can also wait for an
//! index in the list of values, so that its caller sees its own earlier write.

use std::collections::BTreeMap;

use crate::paxos::learner::{Input, ReadToken};
use crate::types::Index;
use crate::types::planted::{Bug, planted};

/// A queue of reads that wait until a learner may serve them. `T` is whatever the owner needs to
/// respond to one read.
///
/// Pass the inputs that the methods return on to the learner. Call [`on_ready`](Self::on_ready) for
/// each `Effect::Ready`, and drain [`pop_delivered`](Self::pop_delivered) after slots were
/// delivered.
#[derive(Debug)]
pub struct ReadQueue<T> {
    /// The reads that wait for `Effect::Ready`, each with the index that its result must contain.
    awaiting_quorum_round: BTreeMap<ReadToken, (Index, T)>,
    /// The reads that wait only until their index is delivered, lowest index first.
    awaiting_index: BTreeMap<(Index, ReadToken), T>,
    /// The number of the token that was given to the newest read.
    last_token: u64,
}

impl<T> Default for ReadQueue<T> {
    fn default() -> Self {
        Self {
            awaiting_quorum_round: BTreeMap::new(),
            awaiting_index: BTreeMap::new(),
            last_token: 0,
        }
    }
}

impl<T> ReadQueue<T> {
    /// Adds a linearizable read that must also wait for the value at the index `after`. Returns the
    /// input that the caller must pass to the learner.
    #[must_use]
    pub fn push_linearizable(&mut self, after: Index, read: T) -> Input {
        let token = self.next_token();
        self.awaiting_quorum_round.insert(token, (after, read));
        Input::Read(token)
    }

    /// Adds a stale read that must wait for the value at the index `after`. Call
    /// [`ReadQueue::pop_delivered`] afterwards.
    pub fn push_stale(&mut self, after: Index, read: T) {
        let after = if planted(Bug::IgnoreAfter) { Index::ZERO } else { after };
        let token = self.next_token();
        self.awaiting_index.insert((after, token), read);
    }

    /// Handles `Effect::Ready`, and returns the read if it may be served now. `index` is the last
    /// delivered index. Returns `None` if the caller has given up, or if the read waits for a
    /// higher index.
    pub fn on_ready(&mut self, token: ReadToken, index: Index) -> Option<T> {
        let (after, read) = self.awaiting_quorum_round.remove(&token)?;
        if after <= index {
            return Some(read);
        }
        self.awaiting_index.insert((after, token), read);
        None
    }

    /// Takes the next read that may be served, now that the values up to the index `delivered` are
    /// delivered.
    pub fn pop_delivered(&mut self, delivered: Index) -> Option<T> {
        let first = self.awaiting_index.first_entry()?;
        (first.key().0 <= delivered).then(|| first.remove())
    }

    /// Drops the reads whose callers have given up. Returns the inputs that make the learner forget
    /// them too.
    #[must_use]
    pub fn forget(&mut self, is_abandoned: impl Fn(&T) -> bool) -> Vec<Input> {
        self.awaiting_index.retain(|_, read| !is_abandoned(read));
        let mut inputs = Vec::new();
        self.awaiting_quorum_round.retain(|&token, (_, read)| {
            let is_gone = is_abandoned(read);
            inputs.extend(is_gone.then_some(Input::Forget(token)));
            !is_gone
        });
        inputs
    }

    /// Returns the number of waiting reads.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.awaiting_quorum_round.len() + self.awaiting_index.len()
    }

    fn next_token(&mut self) -> ReadToken {
        self.last_token += 1;
        ReadToken(self.last_token)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_read_waits_for_its_round_and_for_its_index() {
        let mut queue = ReadQueue::default();
        let plain = token_of(&queue.push_linearizable(Index::ZERO, "plain"));
        let later = token_of(&queue.push_linearizable(Index::new(5), "later"));
        queue.push_stale(Index::new(4), "stale");
        assert_eq!(queue.pop_delivered(Index::new(3)), None);
        assert_eq!(queue.on_ready(plain, Index::new(3)), Some("plain"));
        assert_eq!(queue.on_ready(later, Index::new(3)), None);
        assert_eq!(queue.pop_delivered(Index::new(4)), Some("stale"));
        assert_eq!(queue.pop_delivered(Index::new(4)), None);
        assert_eq!(queue.pop_delivered(Index::new(5)), Some("later"));
    }

    #[test]
    fn an_abandoned_read_is_dropped_and_the_learner_forgets_it() {
        let mut queue = ReadQueue::default();
        let gone = token_of(&queue.push_linearizable(Index::ZERO, "gone"));
        let kept = token_of(&queue.push_linearizable(Index::ZERO, "kept"));
        queue.push_stale(Index::FIRST, "gone");
        let inputs = queue.forget(|read| *read == "gone");
        assert_matches!(inputs[..], [Input::Forget(token)] if token == gone);
        assert_eq!(queue.waiting(), 1);
        assert_eq!(queue.on_ready(gone, Index::FIRST), None);
        assert_eq!(queue.on_ready(kept, Index::FIRST), Some("kept"));
    }

    fn token_of(input: &Input) -> ReadToken {
        let Input::Read(token) = input else { panic!("it is no read") };
        *token
    }
}
