//! The tokens that were removed from the token files, so that an old file cannot bring them back
//! (ADR 0085).
//!
//! Each machine has its own token file, and any of them can be old, empty or ahead of the others.
//! So each acceptor remembers which tokens its file has had, in a [`TokenMemory`]. The leader
//! records a removal in the log once a majority of the acceptors has had the token, and now has a
//! valid file without it. A token that is being added was never dropped, so it gets no vote.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;

use super::TokenHash;
use crate::types::AcceptorId;
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::xxh3_64;

/// The maximum number of removals in one edit or one piece of a snapshot. They fit into the
/// smallest allowed message size.
const REMOVALS_PER_CHUNK_MAX: usize = 128;

/// The tokens that have ever been removed, by their hashes.
///
/// Entries are never deleted, and [`Removals::merge`] keeps the later of two. So copies from the
/// log, from backups and from the disks of nodes can be combined in any order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Removals(pub(crate) OrdMap<TokenHash, Removal>);

/// The last decision about one token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Removal {
    /// How often the token was removed or readmitted. It is odd while the token is removed.
    pub(crate) round: u64,
    /// The token that has taken over this token's entry in the token files.
    pub(crate) successor: Option<TokenHash>,
    /// The name of the token's caller, for messages.
    pub(crate) name: String,
}

/// What one node remembers about tokens across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TokenMemory {
    /// All removals that the node has heard of.
    pub(crate) removals: Removals,
    /// The tokens that the node's file has, or has dropped without a recorded removal.
    pub(crate) seen: OrdMap<TokenHash, SeenToken>,
}

/// A token that a node's file has had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SeenToken {
    /// The name of the token's caller.
    pub(crate) name: String,
    /// The token's [`Removal::round`] when the file last had it.
    pub(crate) round: u64,
    /// Whether the file still has the token.
    pub(crate) presence: Presence,
}

/// Whether a token is in a node's last valid file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Listed,
    Dropped,
    /// Dropped together with all other callers, as by an empty file or that of another cluster.
    DroppedWithAll,
}

impl Removals {
    /// Whether no token has ever been removed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `token` has ever been removed or replaced.
    #[must_use]
    pub fn mentions(&self, token: &TokenHash) -> bool {
        self.0.contains_key(token)
    }

    /// Returns the token that an entry with `token` admits: `token` itself, or its last successor.
    /// Returns `None` if that one is removed.
    #[must_use]
    pub fn resolve(&self, token: &TokenHash) -> Option<TokenHash> {
        Some(self.last_successor(token)).filter(|last| self.round(last).is_multiple_of(2))
    }

    /// Returns the names of the callers, one for each token.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.values().map(|removal| &removal.name)
    }

    /// Returns a hash that is equal for equal removals.
    #[must_use]
    pub fn digest(&self) -> u64 {
        xxh3_64(&self.to_bytes())
    }

    /// Returns the entries that would change `known`.
    #[must_use]
    pub fn beyond(&self, known: &Self) -> Self {
        let is_news = |(token, removal): &(&TokenHash, &Removal)| {
            known.0.get(*token).is_none_or(|old| removal.rank() > old.rank())
        };
        Self(self.0.iter().filter(is_news).map(|(token, it)| (*token, it.clone())).collect())
    }

    /// Adds what `other` knows. Returns whether that has changed anything.
    pub fn merge(&mut self, other: &Self) -> bool {
        let news = other.beyond(self);
        let is_changed = !news.is_empty();
        self.0.extend(news.0);
        is_changed
    }

    /// Splits the removals into parts that each fit into one message.
    #[must_use]
    pub fn chunks(&self) -> Vec<Self> {
        let all: Vec<(TokenHash, Removal)> = self.0.clone().into_iter().collect();
        all.chunks(REMOVALS_PER_CHUNK_MAX).map(|it| Self(it.iter().cloned().collect())).collect()
    }

    /// Returns the entry that makes a line with `token` work again, or `None` if it works. A token
    /// that has a successor stays invalid, and the successor is readmitted instead.
    #[must_use]
    pub fn readmission(&self, token: &TokenHash) -> Option<Self> {
        let last = self.last_successor(token);
        let removal = self.0.get(&last).filter(|removal| !removal.round.is_multiple_of(2))?;
        Some(Self::after(last, removal.round, None, &removal.name))
    }

    /// Returns the entry that removes `old`, and gives its line in the token files to `new`.
    /// Returns `None` unless `old` is valid, and `new` is another token without a history.
    #[must_use]
    pub fn replacement(&self, name: &str, old: TokenHash, new: TokenHash) -> Option<Self> {
        let is_possible = self.resolve(&old) == Some(old) && old != new && !self.mentions(&new);
        is_possible.then(|| Self::after(old, self.round(&old), Some(new), name))
    }

    /// Returns what the log must record in addition to these removals, which it has. `reports` has
    /// the [reports](TokenMemory::report) of some of the `acceptors` of the current epoch.
    #[must_use]
    pub fn to_record(
        &self,
        acceptors: &BTreeSet<AcceptorId>,
        reports: &BTreeMap<AcceptorId, TokenMemory>,
    ) -> Self {
        let reports = || acceptors.iter().filter_map(|acceptor| reports.get(acceptor));
        // A machine can know of decisions that a restored log has lost.
        let mut known = self.clone();
        for report in reports() {
            known.merge(&report.removals);
        }
        let trusts_any_file = acceptors.len() > 1 || planted(Bug::RemoveByEmptyFile);
        let mut votes: BTreeMap<TokenHash, (usize, &SeenToken)> = BTreeMap::new();
        for (token, seen) in reports().flat_map(|report| &report.seen) {
            let is_vote = match seen.presence {
                Presence::Listed => false,
                Presence::Dropped => true,
                Presence::DroppedWithAll => trusts_any_file,
            };
            // A vote from before a readmission must not remove the token again.
            let is_current = seen.round == known.round(token) || planted(Bug::CountOldTokenVotes);
            if is_vote && is_current && known.resolve(token) == Some(*token) {
                votes.entry(*token).or_insert((0, seen)).0 += 1;
            }
        }
        for (token, (count, seen)) in votes {
            if count > acceptors.len() / 2 || planted(Bug::RemoveOnOneVote) {
                known.merge(&Self::after(token, known.round(&token), None, &seen.name));
            }
        }
        known.beyond(self)
    }

    /// Returns the decision about `token` that follows the one of `round`.
    fn after(token: TokenHash, round: u64, successor: Option<TokenHash>, name: &str) -> Self {
        let removal = Removal { round: round.saturating_add(1), successor, name: name.to_owned() };
        Self(OrdMap::unit(token, removal))
    }

    fn round(&self, token: &TokenHash) -> u64 {
        self.0.get(token).map_or(0, |removal| removal.round)
    }

    fn last_successor(&self, token: &TokenHash) -> TokenHash {
        let next = |token: &TokenHash| self.0.get(token)?.successor;
        // The limit ends a cycle, which only the merge of unrelated clusters could create.
        std::iter::successors(Some(*token), next).take(self.0.len() + 1).last().unwrap_or(*token)
    }
}

impl Removal {
    /// Orders the decisions about one token. Within a round, a removal beats a replacement.
    fn rank(&self) -> (u64, bool, Option<TokenHash>) {
        (self.round, self.successor.is_none(), self.successor)
    }
}

impl TokenMemory {
    /// All removals that the node has heard of.
    #[must_use]
    pub const fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Adds `removals`. Returns whether any was new.
    pub fn learn(&mut self, removals: &Removals) -> bool {
        self.removals.merge(removals)
    }

    /// Adds the memory that the node had before its files were moved aside for a restore.
    pub fn absorb(&mut self, earlier: Self) {
        self.removals.merge(&earlier.removals);
        for (token, seen) in earlier.seen {
            self.seen.entry(token).or_insert(seen);
        }
    }

    /// Records that the node has a valid file that admits the `listed` tokens, each given with its
    /// caller's name. Returns whether the memory has changed.
    pub fn observe(&mut self, listed: &BTreeMap<TokenHash, String>) -> bool {
        let names: BTreeSet<&String> = listed.values().collect();
        let has_caller = |presence: Presence| {
            self.seen.values().any(|seen| seen.presence == presence && names.contains(&seen.name))
        };
        let keeps_a_caller = has_caller(Presence::Listed);
        let is_corrected = has_caller(Presence::DroppedWithAll);
        let mut next = OrdMap::new();
        for (token, seen) in &self.seen {
            let presence = match seen.presence {
                Presence::Listed if !keeps_a_caller => Presence::DroppedWithAll,
                Presence::DroppedWithAll if !is_corrected => Presence::DroppedWithAll,
                Presence::Listed | Presence::Dropped | Presence::DroppedWithAll => {
                    Presence::Dropped
                }
            };
            if seen.round == self.removals.round(token) {
                next.insert(*token, SeenToken { presence, ..seen.clone() });
            }
        }
        for (token, name) in listed {
            let round = self.removals.round(token);
            next.insert(
                *token,
                SeenToken { name: name.clone(), round, presence: Presence::Listed },
            );
        }
        let is_changed = next != self.seen;
        self.seen = next;
        is_changed
    }

    /// Returns what the leader needs for [`Removals::to_record`]: the dropped tokens if the node's
    /// file is valid, and the removals unless they have the digest `known`.
    #[must_use]
    pub fn report(&self, has_valid_file: bool, known: Option<u64>) -> Self {
        let is_vote = |(_, seen): &(TokenHash, SeenToken)| {
            has_valid_file && seen.presence != Presence::Listed
        };
        let removals = Some(self.removals.clone()).filter(|own| Some(own.digest()) != known);
        Self {
            removals: removals.unwrap_or_default(),
            seen: self.seen.clone().into_iter().filter(is_vote).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: TokenHash = [1; 32];
    const NEW: TokenHash = [2; 32];

    #[test]
    fn a_line_follows_its_successors_and_a_replaced_token_never_returns() {
        let mut removals = Removals::default().replacement("admin", OLD, NEW).unwrap();
        assert_eq!((removals.resolve(&OLD), removals.readmission(&OLD)), (Some(NEW), None));
        assert_eq!(removals.replacement("admin", OLD, [3; 32]), None);
        assert_eq!(removals.replacement("admin", NEW, OLD), None);

        removals.merge(&Removals::after(NEW, 0, None, "admin"));
        assert_eq!(removals.resolve(&OLD), None);
        removals.merge(&removals.readmission(&OLD).unwrap());
        assert_eq!(removals.resolve(&OLD), Some(NEW));
    }

    #[test]
    fn copies_merge_in_any_order() {
        let replaced = Removals::after(OLD, 0, Some(NEW), "admin");
        let removed = Removals::after(OLD, 0, None, "admin");
        let readmitted = removed.readmission(&OLD).unwrap();
        for (earlier, later) in [(&replaced, &removed), (&removed, &readmitted)] {
            let [mut one, mut other] = [earlier.clone(), later.clone()];
            assert!(one.merge(later) && !other.merge(earlier));
            assert_eq!(one, other);
        }
    }

    #[test]
    fn an_invalid_file_has_no_vote() {
        let mut memory = TokenMemory::default();
        memory.observe(&[(OLD, "a".to_owned())].into());
        memory.observe(&BTreeMap::new());
        assert_eq!(TokenMemory::decode(memory.to_bytes()).unwrap(), memory);
        assert_eq!(memory.report(true, None), memory);
        assert_eq!(memory.report(false, None), TokenMemory::default());
    }
}
