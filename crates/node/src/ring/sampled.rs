//! Selects the events of only a sample of the slots, for web pages that show a busy cluster live.

use paxosd_core::types::Slot;

use super::{Content, Entry, Ring};

/// Which events to select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// Only events after this number. `None` selects the newest events.
    pub since: Option<u64>,
    /// The maximum number of events.
    pub limit: usize,
    /// Sampling starts at this slot. The events of all lower slots are selected.
    pub from_slot: u64,
    /// From `from_slot` on, only slots that are a multiple of this number are selected.
    pub every: u64,
}

impl Ring {
    /// Returns the events that `wanted` selects, oldest first. Events that matter to operators,
    /// such as a change of leader, are never left out by the sampling.
    #[must_use]
    pub fn sampled(&self, wanted: &Sample) -> Vec<Entry> {
        let Sample { since, limit, from_slot, every } = *wanted;
        let is_shown = |(.., content): &&(u64, u64, Content)| match content {
            Content::Protocol(event, _) if !event.is_notable() => {
                let slot = event.slot().map_or(0, Slot::get);
                slot < from_slot || slot.is_multiple_of(every)
            }
            Content::Protocol(..) | Content::Note { .. } => true,
        };
        let state = self.inner.state.lock();
        let entry = |kept| state.entry(self.inner.id_offset, kept);
        let Some(since) = since else {
            let newest = state.entries.iter().rev().filter(is_shown).take(limit);
            let mut newest: Vec<Entry> = newest.map(entry).collect();
            newest.reverse();
            return newest;
        };
        let first = state.entries.partition_point(|(seq, ..)| *seq <= since);
        state.entries.iter().skip(first).filter(is_shown).take(limit).map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::event::Event;

    use super::*;
    use crate::clock::Clock;

    #[test]
    fn events_of_some_slots_are_left_out() {
        let ring = Ring::new(Clock::start(), 100, 1000);
        (1..=20).for_each(|slot| ring.event(Event::Trims { slot: Slot::new(slot) }));
        ring.note("damaged", None, String::new());
        let sampled = |since, limit| {
            let entries = ring.sampled(&Sample { since, limit, from_slot: 10, every: 8 });
            entries.iter().map(|entry| entry.seq).collect::<Vec<_>>()
        };
        assert_eq!(sampled(Some(7), 100), [8, 9, 16, 21]);
        assert_eq!(sampled(Some(7), 2), [8, 9]);
        assert_eq!(sampled(None, 3), [9, 16, 21]);
    }
}
