//! What a proposer has heard from the acceptors: when each answered last, and which cannot vote.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{AcceptorId, Instant};

#[derive(Debug, Default)]
pub(crate) struct Voters {
    answered_at: BTreeMap<AcceptorId, Instant>,
    non_voting: BTreeMap<AcceptorId, NonVoting>,
}

/// An acceptor with another directory than the epoch's, or without the epoch.
#[derive(Debug, Clone, Copy)]
struct NonVoting {
    since: Instant,
    /// Whether it has an empty directory, and asks to vote again.
    asks: bool,
    /// Whether it has lost the directory that the epoch names, and so cannot vote in this epoch.
    is_wiped: bool,
}

impl Voters {
    /// Whether `acceptor` votes, as far as it has said.
    pub(crate) fn votes(&self, acceptor: AcceptorId) -> bool {
        !self.non_voting.contains_key(&acceptor)
    }

    /// Whether it votes, and has answered within `timeout`.
    pub(crate) fn answers(&self, now: Instant, acceptor: AcceptorId, timeout: Duration) -> bool {
        let answered_at = self.answered_at.get(&acceptor);
        self.votes(acceptor) && answered_at.is_some_and(|&at| now.since(at) <= timeout)
    }

    pub(crate) fn is_wiped(&self, acceptor: AcceptorId) -> bool {
        self.non_voting.get(&acceptor).is_some_and(|it| it.is_wiped)
    }

    pub(crate) fn last_answers(&self) -> impl Iterator<Item = (AcceptorId, Instant)> {
        self.answered_at.iter().map(|(&acceptor, &at)| (acceptor, at))
    }

    /// The acceptors that have asked to vote again for so long.
    pub(crate) fn asking(&self, now: Instant, span: Duration) -> impl Iterator<Item = AcceptorId> {
        let is_due = move |it: &NonVoting| it.asks && now.since(it.since) >= span;
        self.non_voting.iter().filter(move |(_, it)| is_due(it)).map(|(&acceptor, _)| acceptor)
    }

    pub(crate) fn on_answer(&mut self, now: Instant, acceptor: AcceptorId) {
        self.answered_at.insert(acceptor, now);
    }

    /// Only a member promises, so one that seemed wiped has read its journal after all.
    pub(crate) fn on_promise(&mut self, acceptor: AcceptorId) {
        if self.is_wiped(acceptor) {
            self.on_voting(acceptor);
        }
    }

    pub(crate) fn on_voting(&mut self, acceptor: AcceptorId) {
        self.non_voting.remove(&acceptor);
    }

    /// Returns whether it is news that `acceptor` does not vote.
    pub(crate) fn on_non_voting(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        (asks, is_wiped): (bool, bool),
    ) -> bool {
        let since = self.non_voting.get(&acceptor).map_or(now, |it| it.since);
        self.non_voting.insert(acceptor, NonVoting { since, asks, is_wiped }).is_none()
    }

    /// A change begins that lets `acceptor` vote again. If it fails, the next one waits as long.
    pub(crate) fn on_readmission(&mut self, now: Instant, acceptor: AcceptorId) {
        self.non_voting.insert(acceptor, NonVoting { since: now, asks: true, is_wiped: true });
    }

    pub(crate) fn on_link_down(&mut self, acceptor: AcceptorId) {
        self.answered_at.remove(&acceptor);
        self.non_voting.remove(&acceptor);
    }

    pub(crate) fn on_epoch(&mut self) {
        self.non_voting.clear();
    }

    /// Lets `renew` change the time of each last answer.
    pub(crate) fn renew(&mut self, renew: impl Fn(&mut Instant)) {
        self.answered_at.values_mut().for_each(renew);
    }
}
