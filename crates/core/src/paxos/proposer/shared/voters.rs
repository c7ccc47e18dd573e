//! Tracks which acceptors reply, and which of them cannot vote.
//!
//! A reply alone does not show that an acceptor can contribute to a quorum. An acceptor that has
//! lost its data directory still replies, but must not vote until a change of the members admits
//! its new directory.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{AcceptorId, Instant};

/// Which acceptors reply, and which of them cannot vote. An acceptor's entries are dropped when its
/// link breaks.
#[derive(Debug, Default)]
pub(crate) struct Voters {
    /// When each acceptor last replied, to any request.
    replied_at: BTreeMap<AcceptorId, Instant>,
    /// The acceptors that are known to be unable to vote, for example because they have lost their
    /// data.
    non_voting: BTreeMap<AcceptorId, NonVotingAcceptor>,
    /// For each acceptor that is not a member of the epoch, whether its last identity named an
    /// earlier epoch.
    is_non_member_behind: BTreeMap<AcceptorId, bool>,
}

/// An acceptor that cannot vote: it has not joined the epoch, or its data directory is not the one
/// that the epoch records for it.
#[derive(Debug, Clone, Copy)]
struct NonVotingAcceptor {
    /// When the acceptor was first found unable to vote, or when the last attempt to readmit it
    /// began.
    waiting_since: Instant,
    /// Whether the acceptor has lost its votes, and asks to become a voter again.
    asks_to_rejoin: bool,
    /// Whether the acceptor has lost the data directory with which it is a member, and so cannot
    /// vote in this epoch.
    has_lost_directory: bool,
}

impl Voters {
    /// Returns whether `acceptor` can vote. That is assumed until it reports a wrong data directory
    /// or epoch.
    pub(crate) fn can_vote(&self, acceptor: AcceptorId) -> bool {
        !self.non_voting.contains_key(&acceptor)
    }

    /// Returns whether `acceptor` can vote, and has replied within `timeout`.
    pub(crate) fn is_responsive(
        &self,
        now: Instant,
        acceptor: AcceptorId,
        timeout: Duration,
    ) -> bool {
        let replied_at = self.replied_at.get(&acceptor);
        self.can_vote(acceptor) && replied_at.is_some_and(|&at| now.since(at) <= timeout)
    }

    /// Returns whether `acceptor` has lost the data directory with which it is a member of the
    /// epoch.
    pub(crate) fn has_lost_directory(&self, acceptor: AcceptorId) -> bool {
        self.non_voting.get(&acceptor).is_some_and(|it| it.has_lost_directory)
    }

    /// Returns the time of each acceptor's last reply.
    pub(crate) fn last_reply_times(&self) -> impl Iterator<Item = (AcceptorId, Instant)> {
        self.replied_at.iter().map(|(&acceptor, &at)| (acceptor, at))
    }

    /// Returns the acceptors that have been asking to vote again for at least `span`.
    pub(crate) fn acceptors_asking_to_rejoin(
        &self,
        now: Instant,
        span: Duration,
    ) -> impl Iterator<Item = AcceptorId> {
        let is_due = move |state: &NonVotingAcceptor| {
            state.asks_to_rejoin && now.since(state.waiting_since) >= span
        };
        self.non_voting
            .iter()
            .filter(move |(_, state)| is_due(state))
            .map(|(&acceptor, _)| acceptor)
    }

    /// Records that `acceptor` has replied to a request at `now`.
    pub(crate) fn on_reply(&mut self, now: Instant, acceptor: AcceptorId) {
        self.replied_at.insert(acceptor, now);
    }

    /// Records a promise from `acceptor`. If the acceptor seemed to have lost its data directory,
    /// marks it as voting again. Only a member promises, so it has been able to read its journal
    /// after all.
    pub(crate) fn on_promise(&mut self, acceptor: AcceptorId) {
        if self.has_lost_directory(acceptor) {
            self.mark_voting(acceptor);
        }
    }

    /// Records whether `acceptor`, which is not a member, is still in an earlier epoch.
    pub(crate) fn on_non_member_identity(&mut self, acceptor: AcceptorId, is_behind: bool) {
        self.is_non_member_behind.insert(acceptor, is_behind);
    }

    /// Returns whether `acceptor`, which is not a member, is still in an earlier epoch. Returns
    /// `None` if it has not sent its identity since its link came up and the current epoch began.
    pub(crate) fn is_non_member_behind(&self, acceptor: AcceptorId) -> Option<bool> {
        self.is_non_member_behind.get(&acceptor).copied()
    }

    /// Records that `acceptor` can vote.
    pub(crate) fn mark_voting(&mut self, acceptor: AcceptorId) {
        self.non_voting.remove(&acceptor);
    }

    /// Records that `acceptor` cannot vote. Returns `true` if that was not known before.
    pub(crate) fn mark_non_voting(
        &mut self,
        now: Instant,
        acceptor: AcceptorId,
        asks_to_rejoin: bool,
        has_lost_directory: bool,
    ) -> bool {
        let since = self.non_voting.get(&acceptor).map_or(now, |it| it.waiting_since);
        self.non_voting
            .insert(
                acceptor,
                NonVotingAcceptor { waiting_since: since, asks_to_rejoin, has_lost_directory },
            )
            .is_none()
    }

    /// Records the start of a membership change that lets `acceptor` vote again. This restarts the
    /// acceptor's wait, so a failed change is not retried at once.
    pub(crate) fn on_readmission_begun(&mut self, now: Instant, acceptor: AcceptorId) {
        self.non_voting.insert(
            acceptor,
            NonVotingAcceptor {
                waiting_since: now,
                asks_to_rejoin: true,
                has_lost_directory: true,
            },
        );
    }

    /// Forgets the last reply of `acceptor` and whether it can vote, because its link has broken.
    pub(crate) fn on_link_down(&mut self, acceptor: AcceptorId) {
        self.replied_at.remove(&acceptor);
        self.non_voting.remove(&acceptor);
        self.is_non_member_behind.remove(&acceptor);
    }

    /// Forgets who could not vote in the epoch that has ended.
    pub(crate) fn on_epoch(&mut self) {
        self.non_voting.clear();
        self.is_non_member_behind.clear();
    }

    /// Applies `adjust_time` to the time of each acceptor's last reply.
    pub(crate) fn adjust_reply_times(&mut self, adjust_time: impl Fn(&mut Instant)) {
        self.replied_at.values_mut().for_each(adjust_time);
    }
}
