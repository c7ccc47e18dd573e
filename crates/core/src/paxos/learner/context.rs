//! The facts that the code which runs a learner has reported to it: the configuration, the other
//! nodes, and the state of the disk.

use std::collections::BTreeSet;

use super::{LearnerConfig, LearnerSettings};
use crate::paxos::log_file::Condition;
use crate::types::{AcceptorId, Index, LearnerId, ProposerId, Slot};

/// The facts that all components of a learner consult. Components only ever borrow it immutably.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: LearnerConfig,
    /// The other nodes, according to the configuration and gossip.
    pub(super) peers: Peers,
    /// What is durable, deleted or damaged in the learner's files.
    pub(super) disk: Disk,
    /// Whether the parts of an incoming snapshot are stored on disk and installed by the learner's
    /// caller, instead of being collected in memory.
    pub(super) keeps_parts_on_disk: bool,
    /// The size limit for each part when the current state is sent to another learner. `None`
    /// unless `Learner::offer_current_state` has enabled that.
    pub(super) state_part_bytes_max: Option<usize>,
}

/// The other nodes, according to the configuration and gossip. They need not be members of the
/// epoch, so quorums never come from here.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// All learners except this one.
    pub(super) learners: BTreeSet<LearnerId>,
    pub(super) proposers: BTreeSet<ProposerId>,
    pub(super) acceptors: BTreeSet<AcceptorId>,
}

/// The state of the learner's log on disk.
#[derive(Debug)]
pub(super) struct Disk {
    /// Every slot through this one is synced.
    pub(super) durable_slot: Slot,
    /// The slots through this one are deleted. A snapshot takes their place.
    pub(super) deleted_slot: Slot,
    /// The values in the list are deleted up to and including this index.
    pub(super) deleted_index: Index,
    /// Which files are damaged, and which values are missing.
    pub(super) condition: Condition,
    /// Whether the learner is paused, because its disk has no space for more slots.
    pub(super) is_paused: bool,
}

impl Context {
    pub(super) fn new(config: LearnerConfig) -> Self {
        let disk = Disk {
            durable_slot: Slot::ZERO,
            deleted_slot: Slot::ZERO,
            deleted_index: Index::ZERO,
            condition: Condition::default(),
            is_paused: false,
        };
        let peers = Peers::default();
        Self { config, peers, disk, keeps_parts_on_disk: false, state_part_bytes_max: None }
    }

    #[inline]
    pub(super) const fn me(&self) -> LearnerId {
        self.config.me
    }

    #[inline]
    pub(super) const fn settings(&self) -> &LearnerSettings {
        &self.config.settings
    }

    /// Returns for how many slots after the last delivered one the learner keeps votes and values.
    /// A paused learner keeps none.
    #[inline]
    pub(super) const fn window_slots(&self) -> u64 {
        if self.disk.is_paused { 0 } else { self.config.settings.window_slots }
    }
}

impl Disk {
    /// Records that every slot through `slot` is synced to disk.
    pub(super) fn on_durable(&mut self, slot: Slot) {
        self.durable_slot = self.durable_slot.max(slot);
    }

    /// Records that the log is deleted through `slot`, and its values through `index`. Does nothing
    /// if a later deletion is already recorded.
    pub(super) fn on_deleted(&mut self, slot: Slot, index: Index) {
        if (slot, index) > (self.deleted_slot, self.deleted_index) {
            self.deleted_slot = slot;
            self.deleted_index = index;
        }
    }

    /// Asserts that the disk is not ahead of the state in memory.
    #[inline]
    pub(super) fn assert_invariants(&self, delivered: Slot) {
        assert!(self.durable_slot <= delivered, "only delivered slots are on disk");
        assert!(self.deleted_slot <= delivered, "only delivered slots are deleted");
    }
}
