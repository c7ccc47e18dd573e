//! Lets a client node find the term (etcd's `raft_term`) for a response, from its revision.
//!
//! Clients of etcd recognize a stale member by its lower term, so a read must carry the term of the
//! state that served it. Replies between nodes have no field for the term. Instead, a learner
//! announces each term with the revision at its start, before it sends any reply in that term.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, Bytes};

use super::message::ReadPage;
use super::state_machine::Term;
use crate::types::planted::{Bug, planted};
use crate::types::{Backoff, Instant, Revision};

/// The request number that marks a `ReadPage` as the announcement of a term. No read has this
/// number, so older binaries drop the announcement as an unexpected reply.
const ANNOUNCEMENT_REQUEST_NUMBER: u64 = 0;

/// How many terms a client node remembers. A response at a revision before all of them reports term
/// 1.
const REMEMBERED_TERMS_MAX: usize = 16;

/// The first wait before a learner announces its term again.
const FIRST_TERM_REANNOUNCE_DELAY: Duration = Duration::from_secs(1);

/// Decides when a learner announces its term (etcd's `raft_term`) to the client nodes.
///
/// Announcements are repeated at growing intervals, for two reasons. A full queue may drop one. And
/// a client node fully trusts only the learner that serves its reads, and picks another when that
/// learner dies.
///
/// Holds the term that was announced last, when the next repetition is due, and the backoff.
#[derive(Debug, Clone, Copy, Default)]
pub struct Announcer(Option<(Term, Instant, Backoff<4>)>);

impl Announcer {
    /// Returns whether to announce `term` now. If so, the announcement is recorded as sent.
    pub fn announces(&mut self, now: Instant, term: Term) -> bool {
        let last = self.0.filter(|(announced, ..)| *announced == term);
        if term == Term::FIRST || last.is_some_and(|(_, until, _)| now < until) {
            return false;
        }
        let mut repeats = last.map_or_default(|(.., repeats)| repeats);
        let until = now + repeats.wait(FIRST_TERM_REANNOUNCE_DELAY);
        repeats.grow();
        self.0 = Some((term, until, repeats));
        true
    }
}

/// The newest terms that a client node has heard of, each with the lowest revision that belongs to
/// it.
#[derive(Debug, Clone, Default)]
pub struct KnownTerms(BTreeMap<u64, Revision>);

impl KnownTerms {
    /// Returns the message with which a learner announces `term`. It has the form of a reply to a
    /// read.
    #[must_use]
    pub fn announcement(term: Term) -> ReadPage {
        let body = [term.number, term.revision.get()].map(u64::to_le_bytes);
        ReadPage {
            number: ANNOUNCEMENT_REQUEST_NUMBER,
            body: Some(Bytes::copy_from_slice(body.as_flattened())),
        }
    }

    /// Returns the term and its first revision, if `page` is an announcement.
    #[must_use]
    pub fn announced(page: &ReadPage) -> Option<(u64, Revision)> {
        let mut body =
            page.body.as_deref().filter(|_| page.number == ANNOUNCEMENT_REQUEST_NUMBER)?;
        Some((body.try_get_u64_le().ok()?, Revision::new(body.try_get_u64_le().ok()?)))
    }

    /// Records a learner's announcement that `term` began at `revision`.
    ///
    /// A response at exactly that revision may also come from a learner that is still in the
    /// previous term. So the revision counts as part of the new term only if the announcing learner
    /// is the one that `serves_reads` for this node.
    pub fn hear(&mut self, (term, revision): (u64, Revision), serves_reads: bool) {
        let includes_first = serves_reads || planted(Bug::BorrowTerm);
        let from = if includes_first { revision } else { revision.next() };
        self.0.entry(term).and_modify(|known| *known = from.min(*known)).or_insert(from);
        if self.0.len() > REMEMBERED_TERMS_MAX {
            self.0.pop_first();
        }
    }

    /// Returns the term for a response at `revision`.
    #[must_use]
    pub fn at(&self, revision: Revision) -> u64 {
        let begun = self.0.iter().rfind(|(_, from)| **from <= revision);
        begun.map_or(Term::FIRST.number, |(term, _)| *term)
    }

    /// Returns the newest known term, for responses that cannot be stale.
    #[must_use]
    pub fn newest(&self) -> u64 {
        self.at(Revision::new(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_term_is_repeated_soon_and_then_rarely() {
        let mut announcer = Announcer::default();
        let mut term = Term::FIRST;
        term.number += 1;
        let is_due = |&second: &u32| {
            announcer.announces(Instant::default() + second * FIRST_TERM_REANNOUNCE_DELAY, term)
        };
        assert_eq!((0..50).filter(is_due).collect::<Vec<_>>(), [0, 1, 3, 7, 15, 31, 47]);
    }
}
