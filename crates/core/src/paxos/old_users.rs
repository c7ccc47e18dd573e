//! Keeps a restored cluster from forming while another machine knows of later users.
//!
//! A restore reads only the old data on its own machine, which may have been down when a user was
//! revoked. So each empty learner describes the users in its own old data to the proposers, and the
//! restored learner describes those that its restore has read. A proposer forms the cluster only if
//! the restore has missed nothing (ADR 0082).

use super::state_machine::{Jump, StateMachine};
use crate::kv::users::Table;
use crate::types::planted::{Bug, planted};
use crate::types::{EpochDigest, Index, Revision};

/// Identifies the users of one state of a cluster, without their credentials. Later states have
/// greater marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct UsersMark {
    /// The time up to which the state has used the levels of jumps, in milliseconds since 1970.
    /// It orders the states of different clusters.
    pub level_ms: u64,
    /// The revision of the key-value store.
    pub revision: Revision,
    /// How many times the table of users has changed.
    pub version: u64,
    /// Is the same for tables that admit the same callers with the same permissions.
    pub digest: u64,
}

/// The users that a restore has taken into account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ComparedUsers {
    /// Whether the operator has chosen the users, so that later ones do not matter.
    pub is_waived: bool,
    /// The states that the restore has read, apart from the restored one.
    pub marks: Vec<UsersMark>,
}

/// What a learner without a cluster tells a proposer about users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UsersReport {
    /// The learner was restored. It reports its epoch in a separate message.
    Restored {
        /// The digest of that epoch.
        epoch: EpochDigest,
        /// The restored state.
        own: UsersMark,
        /// What the restore has taken into account.
        compared: ComparedUsers,
    },
    /// The learner is empty and knows no epoch, but its machine has old data.
    Old {
        /// The old states that have users. `None` until the learner has read them.
        marks: Option<Vec<UsersMark>>,
        /// Whether the learner must not help to form an empty cluster.
        only_joins: bool,
    },
}

/// Returns [`UsersMark::level_ms`] for a state whose last index is `index`, and whose last jump was
/// at `jumped_ms`. A jump of only the indices shows in the index alone.
pub(crate) fn level_ms(index: Index, jumped_ms: u64) -> u64 {
    if Jump::is_below_all_levels(index) {
        jumped_ms
    } else {
        jumped_ms.max(Jump::time_ms_above(index))
    }
}

impl UsersMark {
    /// Returns the mark of a state whose last index is `index`, and whose last jump was at
    /// `jumped_ms`.
    pub(crate) fn new(index: Index, jumped_ms: u64, revision: Revision, users: &Table) -> Self {
        let level_ms = level_ms(index, jumped_ms);
        Self { level_ms, revision, version: users.version, digest: users.digest_of_contents() }
    }

    pub(super) fn of_state(state: &StateMachine) -> Self {
        Self::new(state.index(), state.jumped_ms, state.store().revision(), state.store().users())
    }

    /// Whether this state has users that may be later than those of `saved`. The revision alone
    /// does not tell, because a restore can keep the revisions of an older backup.
    pub(crate) fn may_be_after(&self, saved: &Self) -> bool {
        self.version > 0 && (self.revision >= saved.revision || self.level_ms > saved.level_ms)
    }
}

impl ComparedUsers {
    /// Whether the `old` state may have a revocation that the restored state `own` lacks. This is
    /// never the case once the restore has read that state, so a second restore always helps.
    pub(crate) fn has_missed(&self, own: &UsersMark, old: &UsersMark) -> bool {
        let is_same = |read: &UsersMark| (read.version, read.digest) == (old.version, old.digest);
        let is_known = old.digest == own.digest || self.marks.iter().any(is_same);
        // A learner that has lagged behind a state that the restore has read knows nothing new.
        let is_behind = |read: &UsersMark| {
            let is_earlier = (old.revision, old.version) < (read.revision, read.version);
            is_earlier && old.level_ms <= read.level_ms
        };
        // The restore keeps the saved table if a later one has the same contents.
        let same = self.marks.iter().filter(|read| read.digest == own.digest);
        let version = same.map(|read| read.version).fold(own.version, u64::max);
        let has_lagged = old.version <= version && self.marks.iter().chain([own]).any(is_behind);
        let is_missed = old.may_be_after(own) && !is_known && !has_lagged;
        is_missed && !self.is_waived && !planted(Bug::FormWithOutdatedUsers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: UsersMark = mark(5, 3, 30);

    #[test]
    fn later_users_are_missed_until_the_restore_has_read_or_waived_them() {
        let of_restored_cluster = UsersMark { level_ms: 1, ..mark(2, 2, 20) };
        for old in [mark(5, 4, 40), mark(9, 1, 10), of_restored_cluster] {
            assert!(ComparedUsers::default().has_missed(&OWN, &old), "{old:?}");
            assert!(!having_read(old).has_missed(&OWN, &old), "{old:?}");
            assert!(!ComparedUsers { is_waived: true, marks: vec![] }.has_missed(&OWN, &old));
        }
    }

    #[test]
    fn earlier_users_the_same_users_and_no_users_are_not_missed() {
        for old in [mark(4, 9, 90), mark(5, 2, 20), mark(7, 2, 20), mark(9, 5, 30), mark(9, 0, 0)] {
            assert!(!having_read(mark(8, 3, 30)).has_missed(&OWN, &old), "{old:?}");
        }
    }

    #[test]
    fn a_revocation_counts_although_it_leads_back_to_earlier_users() {
        assert!(having_read(mark(5, 2, 20)).has_missed(&OWN, &mark(5, 4, 20)));
    }

    #[test]
    fn a_user_who_was_added_and_revoked_after_the_backup_is_not_missed() {
        assert!(!having_read(mark(9, 5, 30)).has_missed(&OWN, &mark(7, 4, 40)));
    }

    const fn mark(revision: u64, version: u64, digest: u64) -> UsersMark {
        UsersMark { level_ms: 0, revision: Revision::new(revision), version, digest }
    }

    fn having_read(mark: UsersMark) -> ComparedUsers {
        ComparedUsers { is_waived: false, marks: vec![mark] }
    }
}
