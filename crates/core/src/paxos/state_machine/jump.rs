//! The jump of the revisions with which a restored cluster begins.
//!
//! Callers use revisions as fencing tokens, so a revision must not be reused. But they may know
//! revisions that the backup does not contain: from the old cluster, or from another cluster that
//! began with the same backup. So the revisions rise in two steps. The restore skips a fixed
//! number, which is the same on every learner. Then the first leader proposes a jump in the first
//! slot. Its size depends on the leader's clock, so a later restore of the same backup begins
//! higher. Paxos chooses one jump, and no clock is read when it is applied.

use crate::kv::Request;
use crate::types::planted::{Bug, planted};
use crate::types::{
    Ballot, Batch, Command, CommandId, Epoch, Incarnation, NodeId, Operation, Revision, Sequence,
    SessionId, Slot,
};

/// How many revisions a restored cluster skips for each elapsed millisecond. Few clusters sustain
/// that many writes, so no revision is reused. At this rate, revisions stay below
/// [`Jump::SHORT_END`] until the year 2083.
const REVISIONS_PER_MS: u64 = 50;

/// How many revisions a restored cluster skips for each elapsed millisecond, if its revision is
/// already at [`Jump::SHORT_END`] or above. The third release of paxosd used this rate for every
/// restore. If it has restored the same backup before, a new restore must still reach a higher
/// revision.
const REVISIONS_PER_MS_ABOVE_SHORT_END: u64 = 1_000;

/// The start of the year 2020, in milliseconds since 1970. An earlier clock is not believed. The
/// first restore skips revisions for the time since then, and each later restore for the time since
/// the previous one. So no millisecond is counted twice.
const PLAUSIBLE_CLOCK_MS_MIN: u64 = 1_577_836_800_000;

/// The start of the year 2160. A later clock reading is treated as wrong, so that all restores
/// together skip fewer than 2^52 revisions.
const PLAUSIBLE_CLOCK_MS_MAX: u64 = 5_995_814_400_000;

/// A restored cluster skips revisions in proportion to the elapsed time. If the leader's clock is
/// implausible, it uses an arbitrary time below this many milliseconds. The resulting revision
/// differs from those of earlier restores, but need not be higher.
const FALLBACK_ELAPSED_MS_MAX: u64 = 3_600_000;

/// The seed ("jump" in ASCII) of the session id that marks the command which skips revisions after
/// a restore. Commands that raise the format version use that version as their seed, so this value
/// differs from all format versions.
const JUMP_SESSION_SEED: u128 = 0x6a75_6d70 << 96;

/// The forward jump of the store's revision with which a restored cluster begins, so that no
/// revision is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Jump {
    /// The store's revision after the restore, from which the jump starts.
    pub(super) from: Revision,
    /// The time up to which earlier restores have already skipped revisions, in milliseconds
    /// since 1970. This jump skips revisions only for the time since then.
    pub(super) covered_until_ms: u64,
}

impl Jump {
    /// The first revision with 15 digits. Revisions should stay below it, because programs in Lua
    /// round numbers with more than 14 digits when they write JSON.
    pub const SHORT_END: Revision = Revision::new(100_000_000_000_000);

    /// Creates the parameters for skipping revisions after a restore, starting at the revision
    /// `from`. Earlier restores have accounted for the time until `covered_until_ms`, so the number
    /// skipped depends only on the time since then.
    pub(super) fn after(from: Revision, covered_until_ms: u64) -> Self {
        Self { from, covered_until_ms: covered_until_ms.max(PLAUSIBLE_CLOCK_MS_MIN) }
    }

    /// Stores these parameters for skipping revisions in the fields of `ballot`. A restored epoch
    /// records the result as the ballot of its last restored slot. That field is free for this use
    /// because no leader proposed the slot, and older binaries pass it on unchanged.
    #[must_use]
    pub const fn in_ballot(self, ballot: Ballot) -> Ballot {
        Ballot { round: self.covered_until_ms, incarnation: Incarnation(self.from.get()), ..ballot }
    }

    /// Returns the revision jump with which `epoch` begins, and the slot for it. Only the first
    /// epoch of a restored cluster has such a jump, and only if the restore did not keep the
    /// revisions.
    #[must_use]
    pub fn of(epoch: &Epoch) -> Option<(Slot, Self)> {
        let first = epoch.succession.filter(|succession| succession.number == 1)?;
        let Ballot { round, incarnation, .. } = first.ballot;
        let jump = Self { from: Revision::new(incarnation.0), covered_until_ms: round };
        (round >= PLAUSIBLE_CLOCK_MS_MIN).then_some((first.seal.next(), jump))
    }

    /// Returns the slot in which a restored cluster skips revisions, or zero if `epoch` has no such
    /// slot. A linearizable read must wait for this slot even if no acceptor has voted in it yet.
    #[must_use]
    pub fn slot_for_reads(epoch: &Epoch) -> Slot {
        let jump = Self::of(epoch).filter(|_| !planted(Bug::ReadBeforeJump));
        jump.map_or(Slot::ZERO, |(slot, _)| slot)
    }

    /// Returns the revision to which a restored cluster skips ahead, if the leader's clock shows
    /// `clock_ms`.
    #[must_use]
    pub fn revision_at(self, clock_ms: u64) -> Revision {
        let passed_ms = match self.covered_until_ms_after(clock_ms) - self.covered_until_ms {
            0 => clock_ms % FALLBACK_ELAPSED_MS_MAX,
            passed_ms => passed_ms,
        };
        let is_short = self.from < Self::SHORT_END;
        self.from.plus(
            passed_ms * if is_short { REVISIONS_PER_MS } else { REVISIONS_PER_MS_ABOVE_SHORT_END },
        )
    }

    /// Returns the index at which the list of values can continue after a restore, or `None` if the
    /// clock is wrong. The index grows with time at the same rate as the revisions.
    #[must_use]
    pub fn index_at(clock_ms: u64) -> Option<u64> {
        let is_plausible = PLAUSIBLE_CLOCK_MS_MIN < clock_ms && clock_ms < PLAUSIBLE_CLOCK_MS_MAX;
        is_plausible.then(|| (clock_ms - PLAUSIBLE_CLOCK_MS_MIN) * REVISIONS_PER_MS)
    }

    /// Returns the seconds from the start of 2020 to `clock_ms`, or `None` if the clock is wrong.
    pub(super) fn seconds_since_2020(clock_ms: u64) -> Option<u64> {
        Some(Self::index_at(clock_ms)? / REVISIONS_PER_MS / 1000)
    }

    /// Whether a restore at the time `clock_ms` can raise the revision `from` to 15 digits
    /// ([`Self::SHORT_END`]) or more.
    #[must_use]
    pub fn may_be_long(from: Revision, clock_ms: u64) -> bool {
        Self::after(from, 0).revision_at(clock_ms) >= Self::SHORT_END
    }

    /// Returns the batch that `leader` proposes to skip revisions, when its clock shows `clock_ms`.
    /// The command's sequence number carries the time up to which revisions are skipped.
    #[must_use]
    pub fn batch(self, leader: NodeId, clock_ms: u64) -> Batch {
        let session = SessionId::by_hand(JUMP_SESSION_SEED);
        let sequence = self.covered_until_ms_after(clock_ms);
        let request = Request::Skip(self.revision_at(clock_ms)).to_bytes();
        Batch::of(&[Command {
            id: CommandId { session, sequence: Sequence(sequence) },
            lowest_open: Sequence(0),
            origin: leader,
            operation: Operation::Keys { request },
        }])
    }

    /// If `id` belongs to the command that skips revisions after a restore, returns the time up to
    /// which it has skipped them, in milliseconds since 1970.
    pub(super) fn covered_until_ms_of_command(id: CommandId) -> Option<u64> {
        (id.session == SessionId::by_hand(JUMP_SESSION_SEED)).then_some(id.sequence.0)
    }

    /// Returns the time up to which restores have skipped revisions, once this one has done so at
    /// `clock_ms`. If the clock is implausible, that is still `covered_until_ms`.
    fn covered_until_ms_after(self, clock_ms: u64) -> u64 {
        if clock_ms < PLAUSIBLE_CLOCK_MS_MAX {
            clock_ms.max(self.covered_until_ms)
        } else {
            self.covered_until_ms
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{LIMITS, ballot, epoch, node, slot, successor};
    use crate::paxos::state_machine::StateMachine;
    use crate::types::EpochDigest;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    /// The state of a cluster that is restored from `backup` when the clock shows `clock_ms`.
    fn restored(backup: &StateMachine, clock_ms: u64) -> StateMachine {
        let mut log = StateMachine::from_snapshot(LIMITS, backup.snapshot()).unwrap();
        log.apply_to_store(&log.skip_revisions(), None, &mut Vec::new()).unwrap();
        let batch = log.jump().batch(node(1), clock_ms);
        log.deliver(log.slot().next(), ballot(5, 1), batch).unwrap();
        assert_eq!(log.store().compacted(), log.store().revision());
        log
    }

    fn revision(log: &StateMachine) -> u64 {
        log.store().revision().get()
    }

    #[test]
    fn a_later_restore_of_the_same_backup_begins_higher() {
        let first = StateMachine::new(LIMITS);
        let second = restored(&first, NOW_MS);
        for backup in [first, second] {
            let [early, late] = [1, 1_001].map(|ms| revision(&restored(&backup, NOW_MS + ms)));
            assert!(early > revision(&backup) + 1_000_000_000);
            assert_eq!(late - early, 50_000);
        }
    }

    #[test]
    fn a_backup_with_long_revisions_begins_above_its_restore_by_the_third_release() {
        let mut backup = StateMachine::new(LIMITS);
        // Build the jump that the third release proposed. The command holds the revision, not the
        // rate.
        let long = Revision::new(1_000_000_001 + (NOW_MS - PLAUSIBLE_CLOCK_MS_MIN) * 1_000);
        let mut jump = backup.jump().batch(node(1), NOW_MS).commands().next().unwrap().unwrap();
        jump.operation = Operation::Keys { request: Request::Skip(long).to_bytes() };
        backup.deliver(slot(1), ballot(5, 1), Batch::of(&[jump])).unwrap();
        assert_eq!(backup.store().revision(), long);

        let by_third_release = long.get() + 1_000_000_000 + DAY_MS * 1_000;
        assert_eq!(revision(&restored(&backup, NOW_MS + DAY_MS + 1)), by_third_release + 1_000);
    }

    #[test]
    fn a_restore_each_day_leaves_revisions_that_lua_can_tell_for_forty_years_and_json_longer() {
        let mut log = StateMachine::new(LIMITS);
        for day in 0..36_500 {
            let next = restored(&log, NOW_MS + day * DAY_MS);
            assert!(revision(&next) > revision(&log));
            assert!(day > 40 * 365 || next.store().revision() < Jump::SHORT_END, "{day}");
            log = next;
        }
        assert!(revision(&log) < 1 << 52, "{}", revision(&log));
    }

    #[test]
    fn a_wrong_clock_still_gives_other_revisions_and_does_not_use_them_up() {
        let backup = restored(&StateMachine::new(LIMITS), NOW_MS);
        for wrong in [5_000, NOW_MS - DAY_MS, PLAUSIBLE_CLOCK_MS_MAX, u64::MAX - 1] {
            let [one, other] = [wrong, wrong + 1].map(|clock_ms| restored(&backup, clock_ms));
            assert_ne!(revision(&one), revision(&other));
            let jumped = revision(&one) - revision(&backup);
            assert!((1_000_000_000..1_200_000_000).contains(&jumped), "{wrong}: {jumped}");
            assert_eq!(one.jump().covered_until_ms, NOW_MS);
        }
    }

    #[test]
    fn only_the_first_epoch_of_a_restored_cluster_has_a_jump() {
        let jump = StateMachine::new(LIMITS).jump();
        let begin =
            |ballot| Epoch::restored("new".to_owned(), LIMITS, EpochDigest(7), (slot(9), ballot));
        let jumps = begin(jump.in_ballot(ballot(0, 1)));
        assert_eq!(Jump::of(&jumps), Some((slot(10), jump)));
        assert_eq!(Jump::slot_for_reads(&jumps), slot(10));
        let mut later = successor(&epoch(), &[4], 20);
        later.succession.as_mut().unwrap().ballot.round = NOW_MS;
        for other in [epoch(), begin(ballot(0, 1)), later] {
            assert_eq!((Jump::of(&other), Jump::slot_for_reads(&other)), (None, Slot::ZERO));
        }
    }
}
