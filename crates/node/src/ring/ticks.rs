//! Hides the events of *tick slots*, which only advance the clock of the leases. While any lease
//! exists, five such slots a second would push all other events out of the ring.

use std::collections::VecDeque;

use paxosd_core::paxos::event::Event;
use paxosd_core::types::{Ballot, Slot};

/// How many slots that only advance the lease clock are remembered. A few suffice, because the
/// events of a slot follow each other closely.
const REMEMBERED_SLOTS_MAX: usize = 64;

/// The newest slots that only advance the lease clock. Their events are hidden.
#[derive(Debug, Default)]
pub(super) struct LeaseTickSlots {
    /// The slots that only advance the lease clock. Each is stored with its ballot, because another
    /// leader may propose something else in the same slot.
    recent_slots: VecDeque<(Slot, Ballot)>,
    /// The highest slot that is still in the acceptor's journal, and whose vote was shown as an
    /// event. `None` means that a trim of the journal removes only slots with hidden events, so the
    /// trim's own event is hidden too.
    highest_shown_untrimmed_slot: Option<Slot>,
}

impl LeaseTickSlots {
    /// Remembers that the proposal for `slot` in `ballot` only advances the lease clock.
    pub(super) fn add(&mut self, slot: Slot, ballot: Ballot) {
        if self.recent_slots.back() == Some(&(slot, ballot)) {
            return;
        }
        if self.recent_slots.len() == REMEMBERED_SLOTS_MAX {
            self.recent_slots.pop_front();
        }
        self.recent_slots.push_back((slot, ballot));
    }

    /// Returns whether `event` should be hidden, because it concerns only slots that merely advance
    /// the lease clock.
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other events are shown")]
    pub(super) fn should_hide(&mut self, event: &Event) -> bool {
        match *event {
            Event::Accepts { slot, ballot } if !self.recent_slots.contains(&(slot, ballot)) => {
                self.highest_shown_untrimmed_slot =
                    self.highest_shown_untrimmed_slot.max(Some(slot));
                false
            }
            Event::Proposed { slot, ballot, .. }
            | Event::Accepts { slot, ballot }
            | Event::Chosen { slot, ballot }
            | Event::Learned { slot, ballot }
            | Event::Delivered { slot, ballot, .. } => self.recent_slots.contains(&(slot, ballot)),
            Event::Trims { slot } => {
                let is_of_ticks =
                    self.highest_shown_untrimmed_slot.is_none() && !self.recent_slots.is_empty();
                self.highest_shown_untrimmed_slot =
                    self.highest_shown_untrimmed_slot.filter(|untrimmed| *untrimmed > slot);
                is_of_ticks
            }
            _ => false,
        }
    }
}
