//! Leaves out the events of slots that only advance the clock of the leases. While there is a
//! lease, five such slots a second would push all other events out of sight.

use std::collections::VecDeque;

use paxosd_core::paxos::event::Event;
use paxosd_core::types::{Ballot, Slot};

/// How many of these slots are remembered. The events of a slot follow each other closely.
const SLOTS_MAX: usize = 64;

/// Knows the newest of these slots of one node.
#[derive(Debug, Default)]
pub(super) struct TickSlots {
    /// With the ballot, because another leader may propose something else in the slot.
    newest: VecDeque<(Slot, Ballot)>,
    /// The highest vote that was shown, until an event says that it is trimmed.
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

    /// Whether `event` concerns only such slots.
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
