//! Hides the events of *tick slots*, which only advance the clock of the leases. While any lease
//! exists, five such slots a second would push all other events out of the ring.

use std::collections::VecDeque;

use paxosd_core::paxos::event::Event;
use paxosd_core::types::{Ballot, Slot};

/// How many tick slots are remembered. A few suffice, because the events of a slot follow each
/// other closely.
const SLOTS_MAX: usize = 64;

/// The newest tick slots that this node has seen.
#[derive(Debug, Default)]
pub(super) struct TickSlots {
    /// Each tick slot with its ballot, because another leader may propose something else in the
    /// same slot.
    newest: VecDeque<(Slot, Ballot)>,
    /// The highest slot whose vote was shown and that has not been trimmed yet. While this is
    /// `None`, a trim removes only tick slots, so its event is hidden too.
    untrimmed: Option<Slot>,
}

impl TickSlots {
    pub(super) fn add(&mut self, slot: Slot, ballot: Ballot) {
        if self.newest.back() == Some(&(slot, ballot)) {
            return;
        }
        if self.newest.len() == SLOTS_MAX {
            self.newest.pop_front();
        }
        self.newest.push_back((slot, ballot));
    }

    /// Returns whether `event` concerns only tick slots, and so should be hidden.
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other events are shown")]
    pub(super) fn hides(&mut self, event: &Event) -> bool {
        match *event {
            Event::Accepts { slot, ballot } if !self.newest.contains(&(slot, ballot)) => {
                self.untrimmed = self.untrimmed.max(Some(slot));
                false
            }
            Event::Proposed { slot, ballot, .. }
            | Event::Accepts { slot, ballot }
            | Event::Chosen { slot, ballot }
            | Event::Learned { slot, ballot }
            | Event::Delivered { slot, ballot, .. } => self.newest.contains(&(slot, ballot)),
            Event::Trims { slot } => {
                let is_of_ticks = self.untrimmed.is_none() && !self.newest.is_empty();
                self.untrimmed = self.untrimmed.filter(|untrimmed| *untrimmed > slot);
                is_of_ticks
            }
            _ => false,
        }
    }
}
