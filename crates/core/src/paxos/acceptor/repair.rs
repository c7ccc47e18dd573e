//! What an acceptor does about a damaged journal.
//!
//! While it runs, its memory has everything, and it writes that again. At a start it may have
//! forgotten a promise. Its host then starts it with a standby identity, which only a seal lets
//! vote. `paxos/standby.rs` has the rules.

use super::{Accepted, Acceptor, AcceptorConfig, Record};
use crate::types::{Bug, planted};

impl Acceptor {
    /// What the sound `records` of a damaged journal tell. Never let it vote.
    ///
    /// # Errors
    /// When a record belongs to another directory, epoch or role.
    pub fn salvaged(config: AcceptorConfig, records: Vec<Record>) -> Result<Self, String> {
        let mut acceptor = Self::new(config);
        records.into_iter().try_for_each(|record| acceptor.replay(record))?;
        Ok(acceptor)
    }

    /// Whether a damaged journal that was set aside may still be needed. After a seal, no earlier
    /// vote counts.
    #[must_use]
    pub fn needs_old_journal(&self) -> bool {
        self.has_lost_votes && !planted(Bug::DropJournalBeforeSeal)
    }

    /// A damaged journal is beside this one. So the volume is mounted, and the cluster is not new.
    pub(in crate::paxos) const fn after_damage(&mut self) {
        self.has_lost_votes = self.membership.is_none();
        self.config.asks_to_vote = true;
    }

    /// The records that restore this acceptor after its summary, in the order of their ballots.
    pub(in crate::paxos) fn records(&self) -> Vec<Record> {
        let epoch = self.epoch().map_or(1, |epoch| epoch.number);
        let mut records = vec![Record::Trim { slot: self.trimmed }];
        for Accepted { slot, ballot, batch } in self.votes.values() {
            // Of a leader's vote that a vote by hand hides, only the ballot matters.
            let ballots = self.led.get(slot).into_iter().chain([ballot]);
            let vote = |&ballot| Record::Vote { epoch, ballot, slot: *slot, batch: batch.clone() };
            records.extend(ballots.map(vote).filter(|_| !planted(Bug::RewriteWithoutVotes)));
        }
        records.extend(self.promised.map(|ballot| Record::Promise { ballot }));
        records.sort_by_key(Record::promises);
        records
    }

    /// The bytes of all values that it has voted for, and how many they are.
    pub(in crate::paxos) fn voted(&self) -> (usize, usize) {
        (self.votes.values().map(|vote| vote.batch.len()).sum(), self.votes.len())
    }
}
