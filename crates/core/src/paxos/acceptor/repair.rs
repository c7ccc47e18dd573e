//! How an acceptor deals with a damaged journal.
//!
//! A running acceptor has its whole state in memory, and writes a new journal from that. If the
//! damage is found at a start, the acceptor may have forgotten a promise. The daemon then starts it
//! under a replacement (*standby*) identity, which votes only after a new epoch has admitted it.
//! `paxos/standby.rs` has the rules.

use super::{Accepted, Acceptor, AcceptorConfig, Record};
use crate::types::planted::{Bug, planted};

impl Acceptor {
    /// Builds an acceptor from the intact `records` of a damaged journal. The result is only for
    /// inspection and recovery, and must never vote.
    ///
    /// # Errors
    /// When a record belongs to another directory, epoch or role.
    pub fn salvaged(config: AcceptorConfig, records: Vec<Record>) -> Result<Self, String> {
        let mut acceptor = Self::new(config);
        records.into_iter().try_for_each(|record| acceptor.replay(record))?;
        Ok(acceptor)
    }

    /// Returns whether a quarantined journal may still be needed. It is obsolete once the acceptor
    /// has joined a new epoch, in which all earlier votes are void.
    #[must_use]
    pub fn needs_old_journal(&self) -> bool {
        self.has_lost_votes && !planted(Bug::DropJournalBeforeSeal)
    }

    /// Records that a damaged journal was quarantined in this data directory. The damaged journal
    /// proves that the right disk is mounted and that the cluster is not new. So the acceptor asks
    /// to become a voting member again.
    pub(in crate::paxos) const fn after_damage(&mut self) {
        self.has_lost_votes = self.membership.is_none();
        self.config.asks_to_vote = true;
    }

    /// Returns the records that, following a summary, restore this acceptor. They are sorted by
    /// ballot, because promises in a journal must only rise.
    pub(in crate::paxos) fn state_as_records(&self) -> Vec<Record> {
        let epoch = self.epoch().map_or(1, |epoch| epoch.number);
        let mut records = vec![Record::Trim { slot: self.trimmed_through }];
        for Accepted { slot, ballot, batch } in self.votes.values() {
            // If a manual proposal has overwritten a vote for a leader, write the overwritten vote
            // first. Only its ballot matters, so it can reuse the batch of the current vote.
            let ballots = self.replaced_leader_ballots.get(slot).into_iter().chain([ballot]);
            let vote = |&ballot| Record::Vote { epoch, ballot, slot: *slot, batch: batch.clone() };
            records.extend(ballots.map(vote).filter(|_| !planted(Bug::RewriteWithoutVotes)));
        }
        records.extend(self.promised.map(|ballot| Record::Promise { ballot }));
        records.sort_by_key(Record::promises);
        records
    }

    /// Returns the total bytes of the untrimmed votes' batches, and the number of these votes.
    pub(in crate::paxos) fn vote_bytes_and_count(&self) -> (usize, usize) {
        (self.votes.values().map(|vote| vote.batch.len()).sum(), self.votes.len())
    }
}
