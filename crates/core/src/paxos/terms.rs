//! Tells a client node the term of the state that has answered, by the revision of the answer.
//!
//! Learners announce each term with the revision at its start, before any answer in that term.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf as _, Bytes};

use super::message::ReadPage;
use super::state_machine::Term;
use crate::types::{Backoff, Bug, Instant, Revision, planted};

/// An announcement is the page for a question that nobody has asked, so older programs drop it.
const NO_QUESTION: u64 = 0;

/// An answer from before so many terms gets the first term.
const TERMS_MAX: usize = 16;

/// The first wait before an announcement is repeated.
const REPEAT: Duration = Duration::from_secs(1);

/// When a learner announces its term. A full queue may drop an announcement, and a client node
/// counts it fully only after it has given up a dead learner. So it is repeated, soon at first.
#[derive(Debug, Clone, Copy, Default)]
pub struct Announcer(Option<(Term, Instant, Backoff<4>)>);

impl Announcer {
    /// Whether to announce `term` now. If so, that counts as done.
    pub fn announces(&mut self, now: Instant, term: Term) -> bool {
        let last = self.0.filter(|(told, ..)| *told == term);
        if term == Term::FIRST || last.is_some_and(|(_, until, _)| now < until) {
            return false;
        }
        let mut repeats = last.map(|(.., repeats)| repeats).unwrap_or_default();
        let until = now + repeats.wait(REPEAT);
        repeats.grow();
        self.0 = Some((term, until, repeats));
        true
    }
}

/// The newest terms, each with the lowest revision of an answer in it.
#[derive(Debug, Clone, Default)]
pub struct KnownTerms(BTreeMap<u64, Revision>);

impl KnownTerms {
    /// The page with which a learner announces `term`.
    #[must_use]
    pub fn announcement(term: Term) -> ReadPage {
        let body = [term.number, term.revision.get()].map(u64::to_le_bytes);
        ReadPage { number: NO_QUESTION, body: Some(Bytes::copy_from_slice(body.as_flattened())) }
    }

    /// The term and the revision that `page` announces, if it is an announcement.
    #[must_use]
    pub fn announced(page: &ReadPage) -> Option<(u64, Revision)> {
        let mut body = page.body.as_deref().filter(|_| page.number == NO_QUESTION)?;
        Some((body.try_get_u64_le().ok()?, Revision::new(body.try_get_u64_le().ok()?)))
    }

    /// Notes an announcement. A learner that has stopped just before the term has its first
    /// revision too, so that one counts only on the word of the learner that `serves_reads` here.
    pub fn hear(&mut self, (term, revision): (u64, Revision), serves_reads: bool) {
        let counts = serves_reads || planted(Bug::BorrowTerm);
        let from = if counts { revision } else { revision.next() };
        self.0.entry(term).and_modify(|known| *known = from.min(*known)).or_insert(from);
        if self.0.len() > TERMS_MAX {
            self.0.pop_first();
        }
    }

    /// The term of an answer at `revision`.
    #[must_use]
    pub fn at(&self, revision: Revision) -> u64 {
        let begun = self.0.iter().rfind(|(_, from)| **from <= revision);
        begun.map_or(Term::FIRST.number, |(term, _)| *term)
    }

    /// The term of an answer that cannot be stale.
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
        let (mut announcer, mut term) = (Announcer::default(), Term::FIRST);
        term.number += 1;
        let is_due = |&it: &u32| announcer.announces(Instant::default() + it * REPEAT, term);
        assert_eq!((0..50).filter(is_due).collect::<Vec<_>>(), [0, 1, 3, 7, 15, 31, 47]);
    }
}
