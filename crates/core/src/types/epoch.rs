//! Epochs: which acceptors vote, and from which slot on.
//!
//! Quorums intersect only if all nodes agree on the set of acceptors. So that set is fixed for an
//! epoch, and nodes do not act on Paxos messages of another epoch.
//!
//! The first epoch begins when the cluster is formed. Later, a leader can replace the members: it
//! ends the epoch with a *seal*, a command that contains the next epoch.
//! docs/internals/protocol.md, "Changing the members", has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::machines::SealedTable;
use super::xxh3::Hash64;
use super::{
    AcceptorId, Ballot, FormatVersion, LearnerId, Listing, Quorum, QuorumError, Slot, StorageId,
};

/// The voting members of the cluster, which are fixed until a command in the log begins the next
/// epoch. Gossip cannot change them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Epoch {
    /// The cluster's name, as configured.
    pub cluster: String,
    /// The voting acceptors, each with the id of its storage directory.
    pub acceptors: BTreeMap<AcceptorId, StorageId>,
    /// The learners that acceptors rely on. An acceptor discards a vote only after a majority of
    /// these learners has its slot on disk.
    pub learners: BTreeSet<LearnerId>,
    /// How long learners remember commands. It must be the same for all learners, or their states
    /// would differ.
    pub limits: LogLimits,
    /// How the previous epoch ended. `None` in the first epoch, unless the cluster was restored
    /// from a backup.
    pub succession: Option<Succession>,
    /// The machines and their addresses. `None` until a membership call, such as etcd's
    /// `MemberAdd`, first changes the machines.
    pub machines: Option<SealedTable>,
}

/// How an epoch follows the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    /// The number of the new epoch. The first epoch has number 1.
    pub number: u64,
    /// The digest of the cluster's first epoch. If this is the first epoch of a restored cluster,
    /// it is the digest of the restored state instead.
    pub founded: EpochDigest,
    /// The last slot before the new epoch. It holds the command that ended the old epoch (the
    /// seal). In a restored cluster's first epoch, it is the last restored slot.
    pub seal: Slot,
    /// The ballot at which the command that ended the old epoch was first proposed.
    pub ballot: Ballot,
    /// The nodes in the configuration file, if an edit of that file caused the change of epoch.
    /// `None` if an administrator's command caused it.
    pub file: Option<Listing>,
}

/// How long learners remember idempotency keys and sessions. Learners have different clocks, so the
/// limits count applied writes, not time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Learners remember the idempotency key of a plain write until plain writes have appended this
    /// many further values. They remember the key of a transaction for this many further
    /// transactions.
    pub idempotency_window: u64,
    /// Learners evict a session once more than this many writes have been applied since its last
    /// command. Each key-value request counts as one, and so does each value of a plain write.
    pub session_window: u64,
    /// The maximum number of sessions. Opening one more evicts the session that has been idle
    /// longest.
    pub sessions_max: u64,
}

/// The digest of an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EpochDigest(pub u64);

/// Identifies an epoch. Every message carries the id of the epoch in which it was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EpochId {
    /// The digest of the first epoch. It identifies the cluster permanently.
    pub founded: EpochDigest,
    /// The number of the epoch: 1, 2, 3, …
    pub number: u64,
    /// The digest of the epoch. Clusters that were copied from one another may differ only here.
    pub digest: EpochDigest,
}

/// How the epoch of a message relates to that of its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// Sender and receiver are in the same epoch.
    Same,
    /// The sender has not heard yet that a later epoch has begun.
    Older,
    /// The receiver has not heard yet that a later epoch has begun.
    Newer,
    /// The sender belongs to another cluster, or knows no epoch.
    Foreign,
}

/// The epoch is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EpochError {
    /// There is no acceptor.
    #[error("the epoch's acceptors cannot form a quorum")]
    Quorum(#[from] QuorumError),
}

impl Epoch {
    /// The digest of all fields. Equal epochs have equal digests.
    #[must_use]
    pub fn digest(&self) -> EpochDigest {
        let mut hash = Hash64::default();
        hash.update(&self.cluster.len().to_le_bytes());
        hash.update(self.cluster.as_bytes());
        for (acceptor, storage) in &self.acceptors {
            hash.update(b"a");
            hash.update(&[acceptor.node().get()]);
            hash.update(storage.0.as_bytes());
        }
        for learner in &self.learners {
            hash.update(b"l");
            hash.update(&[learner.node().get()]);
        }
        let LogLimits { idempotency_window, session_window, sessions_max } = self.limits;
        for limit in [idempotency_window, session_window, sessions_max] {
            hash.update(&limit.to_le_bytes());
        }
        if let Some(Succession { number, founded, seal, ballot, file }) = self.succession {
            for part in [number, founded.0, seal.get(), ballot.round, ballot.incarnation.0] {
                hash.update(&part.to_le_bytes());
            }
            hash.update(&[ballot.proposer.node().get()]);
            if let Some(file) = file {
                hash.update(file.bytes());
            }
        }
        if let Some(table) = &self.machines {
            hash.update(b"m");
            hash.update(table.bytes());
        }
        EpochDigest(hash.digest())
    }

    /// The number of this epoch: 1, 2, 3, …
    #[must_use]
    pub fn number(&self) -> u64 {
        self.succession.map_or(1, |it| it.number)
    }

    /// Returns the first epoch of a restored cluster, still without members. A restored learner has
    /// only this epoch until the cluster is formed. `seal` is the last restored slot, and
    /// `restored` is the digest of the learner's state after it.
    #[must_use]
    pub fn restored(
        cluster: String,
        limits: LogLimits,
        restored: EpochDigest,
        (seal, ballot): (Slot, Ballot),
    ) -> Self {
        let succession =
            Some(Succession { number: 1, founded: restored, seal, ballot, file: None });
        Self {
            cluster,
            acceptors: BTreeMap::new(),
            learners: BTreeSet::new(),
            limits,
            succession,
            machines: None,
        }
    }

    /// Returns a copy without acceptors, learners and machines, for comparison with the result of
    /// [`Epoch::restored`].
    #[must_use]
    pub fn without_members(&self) -> Self {
        Self {
            acceptors: BTreeMap::new(),
            learners: BTreeSet::new(),
            cluster: self.cluster.clone(),
            machines: None,
            ..*self
        }
    }

    /// Whether this epoch has members. A restored cluster's epoch has none until the cluster is
    /// formed.
    #[must_use]
    pub fn has_members(&self) -> bool {
        !self.acceptors.is_empty()
    }

    /// The id of this epoch.
    #[must_use]
    pub fn id(&self) -> EpochId {
        let digest = self.digest();
        let later = self.succession.filter(|succession| succession.number > 1);
        let founded = later.map_or(digest, |succession| succession.founded);
        EpochId { founded, number: self.number(), digest }
    }

    /// Returns the slot that ended the previous epoch, or zero for the first epoch.
    #[must_use]
    pub fn seal(&self) -> Slot {
        self.succession.map_or(Slot::ZERO, |it| it.seal)
    }

    /// Returns the nodes in the configuration file, if an edit of that file caused the change to
    /// this epoch.
    #[must_use]
    pub const fn file(&self) -> Option<Listing> {
        if let Some(succession) = self.succession { succession.file } else { None }
    }

    /// Returns the lowest format version that can encode the `Seal` command that introduces this
    /// epoch.
    pub(crate) const fn format(&self) -> FormatVersion {
        if self.machines.is_some() {
            FormatVersion::MACHINES
        } else if self.file().is_some() {
            FormatVersion::RECORDS
        } else {
            FormatVersion::MEMBERS
        }
    }

    /// Whether `acceptor` votes in this epoch with the storage directory `storage`.
    #[must_use]
    pub fn names(&self, acceptor: AcceptorId, storage: StorageId) -> bool {
        self.acceptors.get(&acceptor) == Some(&storage)
    }

    /// Returns the quorums of this epoch, which are simple majorities of its acceptors.
    ///
    /// # Errors
    /// If there is no acceptor.
    pub fn quorum(&self) -> Result<Quorum, EpochError> {
        Ok(Quorum::majority(self.acceptors.keys().copied().collect())?)
    }

    /// How many learners must have a slot on disk before acceptors may discard their votes for it.
    #[must_use]
    pub fn learner_majority(&self) -> usize {
        self.learners.len() / 2 + 1
    }
}

impl EpochId {
    /// The id of the first epoch of a cluster.
    #[must_use]
    pub const fn first(digest: EpochDigest) -> Self {
        Self { founded: digest, number: 1, digest }
    }

    /// Whether `other` is an epoch of the same cluster.
    #[must_use]
    pub fn shares_cluster(&self, other: &Self) -> bool {
        self.founded == other.founded
    }
}

impl fmt::Display for EpochDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for EpochId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            1 => self.founded.fmt(f),
            number => write!(f, "{}/{number}", self.founded),
        }
    }
}

/// The epoch that a node is in, with the epoch's id and quorums computed once. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Membership {
    epoch: Arc<Epoch>,
    /// The id of `epoch`, computed once.
    id: EpochId,
    /// The quorums of the acceptors of `epoch`, computed once.
    quorum: Arc<Quorum>,
}

impl Membership {
    /// The membership of `epoch`.
    ///
    /// # Errors
    /// If the epoch has no acceptor.
    pub fn new(epoch: Epoch) -> Result<Self, EpochError> {
        let quorum = Arc::new(epoch.quorum()?);
        Ok(Self { id: epoch.id(), epoch: Arc::new(epoch), quorum })
    }

    /// The epoch.
    #[must_use]
    pub fn epoch(&self) -> &Epoch {
        &self.epoch
    }

    /// The id of the epoch.
    #[must_use]
    pub const fn id(&self) -> EpochId {
        self.id
    }

    /// The quorums of the epoch's acceptors.
    #[must_use]
    pub fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Compares the epoch in which a message was sent with this node's epoch.
    #[must_use]
    pub fn relation(&self, sender: Option<EpochId>) -> Relation {
        match sender {
            Some(theirs) if theirs == self.id => Relation::Same,
            Some(theirs) if !theirs.shares_cluster(&self.id) => Relation::Foreign,
            Some(theirs) if theirs.number < self.id.number => Relation::Older,
            Some(theirs) if theirs.number > self.id.number => Relation::Newer,
            // The sender has no epoch, or has a different epoch with the same number.
            Some(_) | None => Relation::Foreign,
        }
    }

    /// Whether `other` is a later epoch of the same cluster.
    #[must_use]
    pub fn precedes(&self, other: &Epoch) -> bool {
        self.relation(Some(other.id())) == Relation::Newer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Incarnation, NodeId, ProposerId};

    fn epoch(succession: Option<Succession>) -> Epoch {
        let acceptor = AcceptorId(NodeId::new(4).unwrap());
        Epoch {
            cluster: "demo".to_owned(),
            acceptors: [(acceptor, StorageId(uuid::Uuid::from_u128(4)))].into(),
            learners: BTreeSet::new(),
            limits: LogLimits { idempotency_window: 1, session_window: 2, sessions_max: 3 },
            succession,
            machines: None,
        }
    }

    fn later(number: u64, founded: EpochDigest, seal: u64) -> Epoch {
        let proposer = ProposerId(NodeId::new(1).unwrap());
        let ballot = Ballot { round: 5, proposer, incarnation: Incarnation(6) };
        epoch(Some(Succession { number, founded, seal: Slot::new(seal), ballot, file: None }))
    }

    #[test]
    fn the_first_epoch_has_the_digest_of_the_first_release() {
        assert_eq!(epoch(None).digest().to_string(), "3bf74aef1e972317");
        assert_eq!(epoch(None).id(), EpochId::first(epoch(None).digest()));
    }

    #[test]
    fn a_restored_cluster_has_an_identity_of_its_own() {
        let last = later(1, EpochDigest(7), 9).succession.unwrap();
        let limits = epoch(None).limits;
        let restored =
            Epoch::restored("demo".to_owned(), limits, EpochDigest(7), (last.seal, last.ballot));
        let formed = epoch(Some(last));
        assert!(formed.has_members() && !restored.has_members());
        assert_eq!(formed.without_members(), restored);
        assert_eq!(formed.id(), EpochId::first(formed.digest()));
        assert!(!formed.id().shares_cluster(&epoch(None).id()));
    }

    #[test]
    fn messages_of_earlier_and_later_epochs_are_told_apart() {
        let first = epoch(None);
        let founded = first.digest();
        let second = Membership::new(later(2, founded, 9)).unwrap();
        assert_eq!(second.relation(Some(second.id())), Relation::Same);
        assert_eq!(second.relation(Some(first.id())), Relation::Older);
        assert_eq!(second.relation(Some(later(3, founded, 12).id())), Relation::Newer);
        for foreign in
            [None, Some(later(2, founded, 8).id()), Some(later(3, EpochDigest(1), 9).id())]
        {
            assert_eq!(second.relation(foreign), Relation::Foreign, "{foreign:?}");
        }
        assert!(second.precedes(&later(3, founded, 12)) && !second.precedes(&first));
    }
}
