//! The jump of the indices and revisions with which a restored cluster begins.
//!
//! Callers use indices as positions and revisions as fencing tokens, so neither may be reused. But
//! callers may know some that the backup does not contain: from the old cluster, or from any other
//! cluster that was restored in between. So the first leader proposes a jump in the first slot, to
//! a *level* that depends only on its clock and rises faster than a cluster writes. Paxos chooses
//! one jump, and no clock is read when it is applied.
//!
//! A clock can be wrong. The restore therefore records the highest index and revision that it knows
//! in the new cluster's first epoch, and the jump always ends above them (ADR 0082).

use crate::kv::{REVISIONS_SKIPPED, Request};
use crate::types::planted::{Bug, planted};
use crate::types::{
    Ballot, Batch, Command, CommandId, Epoch, Incarnation, Index, NodeId, Operation, ProposerId,
    Revision, Sequence, SessionId, Slot,
};

/// How much the level rises in each millisecond. Few clusters sustain that many writes.
const LEVEL_PER_MS: u64 = 50;

/// The level at the start of 2020. It leaves room for the indices and revisions of clusters that
/// were never restored, and for the billion that version 0.5.0 added with each restore.
const LEVEL_MIN: u64 = 1_000_000_000_000;

/// How many revisions a restored cluster skips for each elapsed millisecond, if its revision is
/// already at [`Jump::SHORT_END`] or above. The third release of paxosd used this rate for every
/// restore. If it has restored the same backup before, a new restore must still reach a higher
/// revision.
const REVISIONS_PER_MS_ABOVE_SHORT_END: u64 = 1_000;

/// The start of the year 2020, in milliseconds since 1970. An earlier clock is not believed.
const PLAUSIBLE_CLOCK_MS_MIN: u64 = 1_577_836_800_000;

/// The start of the year 2080. A later clock is not believed, so that every level is below
/// [`Jump::SHORT_END`].
const PLAUSIBLE_CLOCK_MS_MAX: u64 = 3_471_292_800_000;

/// If the leader's clock is implausible or behind the data, the jump counts an arbitrary time below
/// this many milliseconds as elapsed. The result differs from that of earlier restores, but need
/// not be higher.
const FALLBACK_ELAPSED_MS_MAX: u64 = 3_600_000;

/// The seed ("jump" in ASCII) of the session id that marks the commands of a jump. Commands that
/// raise the format version use that version as their seed, so this value differs from all format
/// versions.
const JUMP_SESSION_SEED: u128 = 0x6a75_6d70 << 96;

/// What a [`Jump`] skips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Skipped {
    Revisions,
    Indices,
    Both,
}

/// The forward jump with which a restored cluster begins, so that no index or revision is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Jump {
    skipped: Skipped,
    /// The highest revision that callers are known to have seen.
    revision: Revision,
    /// The time up to which the levels count as used, in milliseconds since 1970. No earlier jump
    /// is known to be later. If indices are skipped, its level is also above all known indices.
    used_until_ms: u64,
}

impl Jump {
    /// The first revision with 15 digits. Revisions should stay below it, because programs in Lua
    /// round numbers with more than 14 digits when they write JSON.
    pub const SHORT_END: Revision = Revision::new(100_000_000_000_000);

    /// Returns a jump above `index` and `revision`, after an earlier jump at the time `jumped_ms`.
    /// `None` in place of either number means that the new cluster continues without skipping any.
    pub(crate) fn above(
        index: Option<Index>,
        revision: Option<Revision>,
        jumped_ms: u64,
    ) -> Option<Self> {
        let skipped = match (index, revision) {
            (None, None) => return None,
            (None, Some(_)) => Skipped::Revisions,
            (Some(_), Some(_)) => Skipped::Both,
            (Some(_), None) => Skipped::Indices,
        };
        let index_ms = Self::time_ms_above(index.unwrap_or_default());
        let used_until_ms = jumped_ms.max(index_ms);
        Some(Self { skipped, revision: revision.unwrap_or_default(), used_until_ms })
    }

    /// Stores this jump in a ballot, which a restored epoch records for its last restored slot.
    /// That field is free for this use because no leader proposed the slot, and older binaries pass
    /// it on unchanged.
    pub(crate) fn to_ballot(self) -> Ballot {
        // Version 0.5.0 always wrote the id 1, and skipped only revisions.
        let id = match self.skipped {
            Skipped::Revisions => 1,
            Skipped::Both => 2,
            Skipped::Indices => 3,
        };
        let node = NodeId::new(id).expect("1 to 3 are valid ids");
        Ballot {
            round: self.used_until_ms,
            proposer: ProposerId(node),
            incarnation: Incarnation(self.revision.get()),
        }
    }

    /// Returns the jump with which `epoch` begins, and the slot for it. Only the first epoch of a
    /// restored cluster has a jump, and only if the restore skips indices or revisions.
    #[must_use]
    pub fn of(epoch: &Epoch) -> Option<(Slot, Self)> {
        let first = epoch.succession.filter(|succession| succession.number == 1)?;
        let Ballot { round, proposer, incarnation } = first.ballot;
        let skipped = match proposer.node().get() {
            2 => Skipped::Both,
            3 => Skipped::Indices,
            _ => Skipped::Revisions,
        };
        let jump = Self { skipped, revision: Revision::new(incarnation.0), used_until_ms: round };
        (round >= PLAUSIBLE_CLOCK_MS_MIN).then_some((first.seal.next(), jump))
    }

    /// Combines the epochs of two restored learners. Returns `None` unless both have the same
    /// state. Each restore may have found other old data, so the result jumps above both.
    #[must_use]
    pub fn merge_restored(one: &Epoch, other: &Epoch) -> Option<Epoch> {
        let (Some((_, own)), Some((_, theirs))) = (Self::of(one), Self::of(other)) else {
            return (one == other).then(|| one.clone());
        };
        let highest = Self {
            revision: own.revision.max(theirs.revision),
            used_until_ms: own.used_until_ms.max(theirs.used_until_ms),
            ..own
        };
        let ballot = if planted(Bug::FormWithFirstJump) { own } else { highest }.to_ballot();
        let with_ballot = |epoch: &Epoch| {
            let mut epoch = epoch.clone();
            epoch.succession.iter_mut().for_each(|succession| succession.ballot = ballot);
            epoch
        };
        let merged = with_ballot(one);
        (own.skipped == theirs.skipped && merged == with_ballot(other)).then_some(merged)
    }

    /// Returns the slot of the jump, or zero if `epoch` has none. A linearizable read must wait for
    /// this slot even if no acceptor has voted in it yet.
    #[must_use]
    pub fn slot_for_reads(epoch: &Epoch) -> Slot {
        let jump = Self::of(epoch).filter(|_| !planted(Bug::ReadBeforeJump));
        jump.map_or(Slot::ZERO, |(slot, _)| slot)
    }

    /// Returns the revision at which the cluster continues if the leader's clock shows `clock_ms`,
    /// or `None` if it keeps its revisions.
    #[must_use]
    pub fn revision_at(self, clock_ms: u64) -> Option<Revision> {
        if self.skipped == Skipped::Indices {
            return None;
        }
        let level = Revision::new(level_at(clock_ms));
        if is_plausible(clock_ms) && level > self.revision && !planted(Bug::JumpFromBackup) {
            return Some(level);
        }
        // The data is ahead of the clock. Skip more than the old cluster can have written, and let
        // a later restore of the same data skip still more.
        let is_short = self.revision < Self::SHORT_END;
        let per_ms = if is_short { LEVEL_PER_MS } else { REVISIONS_PER_MS_ABOVE_SHORT_END };
        let elapsed_ms = self.elapsed_ms(clock_ms).unwrap_or(clock_ms % FALLBACK_ELAPSED_MS_MAX);
        Some(self.revision.plus(REVISIONS_SKIPPED + elapsed_ms * per_ms))
    }

    /// Returns the index of the next value if the leader's clock shows `clock_ms`, or `None` if the
    /// jump skips no indices.
    #[must_use]
    pub fn index_at(self, clock_ms: u64) -> Option<Index> {
        if self.skipped == Skipped::Revisions {
            return None;
        }
        if self.elapsed_ms(clock_ms).is_some() {
            return Some(Index::new(level_at(clock_ms)));
        }
        let arbitrary_ms = self.used_until_ms.saturating_add(clock_ms % FALLBACK_ELAPSED_MS_MAX);
        Some(Index::new(level_at(arbitrary_ms)).plus(REVISIONS_SKIPPED))
    }

    /// Returns the first time whose level is above `index`, in milliseconds since 1970.
    pub(crate) fn time_ms_above(index: Index) -> u64 {
        let used_levels = index.get().saturating_add(1).saturating_sub(LEVEL_MIN);
        PLAUSIBLE_CLOCK_MS_MIN + used_levels.div_ceil(LEVEL_PER_MS)
    }

    /// Whether `index` is lower than any index to which a cluster can jump.
    pub(crate) const fn is_below_all_levels(index: Index) -> bool {
        index.get() < LEVEL_MIN
    }

    /// Returns the seconds from the start of 2020 to `clock_ms`, or `None` if the clock is wrong.
    pub(super) fn seconds_since_2020(clock_ms: u64) -> Option<u64> {
        is_plausible(clock_ms).then(|| (clock_ms - PLAUSIBLE_CLOCK_MS_MIN) / 1000)
    }

    /// Returns the batch that `leader` proposes for the jump, when its clock shows `clock_ms`. The
    /// sequence number of its commands carries the time of the jump.
    #[must_use]
    pub fn batch(self, leader: NodeId, clock_ms: u64) -> Batch {
        let session = SessionId::by_hand(JUMP_SESSION_SEED);
        let sequence = Sequence(self.used_until_ms + self.elapsed_ms(clock_ms).unwrap_or(0));
        let index = self.index_at(clock_ms).filter(|_| !planted(Bug::JumpWithoutIndices));
        let indices = index.map(|to| Operation::Skip { to });
        let revisions = self
            .revision_at(clock_ms)
            .map(|to| Operation::Keys { request: Request::Skip(to).to_bytes() });
        let command = |operation| Command {
            id: CommandId { session, sequence },
            lowest_open: Sequence(0),
            origin: leader,
            operation,
        };
        let commands: Vec<Command> = indices.into_iter().chain(revisions).map(command).collect();
        Batch::of(&commands)
    }

    /// If `id` belongs to a command of a jump, returns the time of that jump, in milliseconds since
    /// 1970.
    pub(super) fn time_ms_of_command(id: CommandId) -> Option<u64> {
        (id.session == SessionId::by_hand(JUMP_SESSION_SEED)).then_some(id.sequence.0)
    }

    /// Returns the time from `used_until_ms` to `clock_ms`, or `None` if the clock is implausible
    /// or not later.
    fn elapsed_ms(self, clock_ms: u64) -> Option<u64> {
        (is_plausible(clock_ms) && clock_ms > self.used_until_ms)
            .then(|| clock_ms - self.used_until_ms)
    }
}

const fn is_plausible(clock_ms: u64) -> bool {
    PLAUSIBLE_CLOCK_MS_MIN < clock_ms && clock_ms < PLAUSIBLE_CLOCK_MS_MAX
}

/// Returns the index and revision to which a cluster normally jumps at the time `clock_ms`.
const fn level_at(clock_ms: u64) -> u64 {
    let since_2020_ms = clock_ms.saturating_sub(PLAUSIBLE_CLOCK_MS_MIN);
    since_2020_ms.saturating_mul(LEVEL_PER_MS).saturating_add(LEVEL_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{LIMITS, ballot, epoch, node, slot, successor};
    use crate::paxos::state_machine::StateMachine;
    use crate::types::{EpochDigest, FormatVersion};

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn the_clock_alone_sets_the_level_whichever_backup_is_restored() {
        let first = empty();
        let second = restored(&first, NOW_MS);
        let third = restored(&second, NOW_MS + 1);
        for backup in [first, second, third] {
            assert_eq!(next(&restored(&backup, NOW_MS + 2)), [level_at(NOW_MS + 2); 2]);
        }
    }

    #[test]
    fn all_levels_have_at_most_14_digits() {
        assert!(Revision::new(level_at(PLAUSIBLE_CLOCK_MS_MAX)) < Jump::SHORT_END);
    }

    #[test]
    fn a_backup_with_long_revisions_begins_above_its_restore_by_the_third_release() {
        let long = Revision::new(1_000_000_001 + (NOW_MS - PLAUSIBLE_CLOCK_MS_MIN) * 1_000);
        let by_third_release = long.plus(1_000_000_000 + DAY_MS * 1_000);

        let jump = Jump::above(Some(Index::ZERO), Some(long), NOW_MS).unwrap();

        assert_eq!(jump.revision_at(NOW_MS + DAY_MS + 1), Some(by_third_release.plus(1_000)));
    }

    #[test]
    fn a_wrong_clock_still_gives_higher_numbers_and_does_not_use_them_up() {
        let backup = restored(&empty(), NOW_MS);
        for wrong in [5_000, NOW_MS - DAY_MS, PLAUSIBLE_CLOCK_MS_MAX, u64::MAX - 1] {
            let [one, other] = [wrong, wrong + 1].map(|clock_ms| restored(&backup, clock_ms));
            assert_ne!(next(&one), next(&other));
            for (after, before) in next(&one).into_iter().zip(next(&backup)) {
                assert!((1_000_000_000..1_200_000_000).contains(&(after - before)), "{wrong}");
            }
            assert_eq!(one.jumped_ms, NOW_MS);
        }
    }

    #[test]
    fn an_index_ahead_of_the_clock_is_passed_and_leaves_the_revisions_short() {
        let index = Index::new(1 << 52);
        let jump = Jump::above(Some(index), Some(Revision::FIRST), 0).unwrap();
        assert!(jump.index_at(NOW_MS) > Some(index));
        assert_eq!(jump.revision_at(NOW_MS), Some(Revision::new(level_at(NOW_MS))));
    }

    #[test]
    fn only_the_first_epoch_of_a_restored_cluster_has_a_jump() {
        let (index, revision) = (Some(Index::FIRST), Some(Revision::FIRST));
        for (index, revision) in [(index, revision), (None, revision), (index, None)] {
            let jump = Jump::above(index, revision, 0).unwrap();
            assert_eq!(Jump::of(&begin(jump.to_ballot(), 7)), Some((slot(10), jump)));
            assert_eq!(Jump::slot_for_reads(&begin(jump.to_ballot(), 7)), slot(10));
        }
        let mut later = successor(&epoch(), &[4], 20);
        later.succession.as_mut().unwrap().ballot.round = NOW_MS;
        for other in [epoch(), begin(ballot(0, 1), 7), later] {
            assert_eq!((Jump::of(&other), Jump::slot_for_reads(&other)), (None, Slot::ZERO));
        }
    }

    #[test]
    fn only_restores_of_the_same_state_with_the_same_kind_of_jump_are_merged() {
        let with = |index: Option<u64>, revision, digest| {
            let jump = Jump::above(index.map(Index::new), Some(Revision::new(revision)), 0);
            begin(jump.unwrap().to_ballot(), digest)
        };
        let own = with(Some(1 << 50), 5, 7);
        assert_eq!(
            Jump::merge_restored(&own, &with(Some(3), 9, 7)),
            Some(with(Some(1 << 50), 9, 7))
        );
        for other in [with(Some(1 << 50), 5, 8), with(None, 5, 7), begin(ballot(0, 1), 7)] {
            assert_eq!(Jump::merge_restored(&own, &other), None);
        }
    }

    fn empty() -> StateMachine {
        let mut log = StateMachine::new(LIMITS);
        log.raise_format(FormatVersion::KEYS);
        log
    }

    /// The state of a cluster that is restored from `backup` when the clock shows `clock_ms`.
    fn restored(backup: &StateMachine, clock_ms: u64) -> StateMachine {
        let mut log = backup.clone();
        let jump = Jump::above(Some(log.index()), Some(log.store().revision()), log.jumped_ms);
        let batch = jump.unwrap().batch(node(1), clock_ms);
        log.deliver(log.slot().next(), ballot(5, 1), batch).unwrap();
        assert_eq!(log.store().compacted(), log.store().revision());
        log
    }

    /// The index of the next value, and the revision.
    fn next(log: &StateMachine) -> [u64; 2] {
        [log.index().next().get(), log.store().revision().get()]
    }

    fn begin(ballot: Ballot, digest: u64) -> Epoch {
        Epoch::restored("new".to_owned(), LIMITS, EpochDigest(digest), (slot(9), ballot))
    }
}
