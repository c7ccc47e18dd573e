//! Samples the slots whose events the live page shows, because a busy cluster has more slots than a
//! page can draw.

use std::collections::VecDeque;

/// Up to this many slots per second, the events of all slots are shown. Above it, slots are
/// sampled.
const UNSAMPLED_SLOTS_PER_S_MAX: u64 = 16;

/// While slots are sampled, the events of at most this many slots per second are shown.
const SAMPLED_SLOTS_PER_S_MAX: u64 = 8;

/// How many sampling rules are kept. Older rules are still needed for events that arrive late.
const KEPT_RULES_MAX: usize = 8;

/// A rule that selects the slots whose events are shown: from `from_slot` on, only one slot in
/// `every`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SamplingRule {
    pub(super) from_slot: u64,
    /// The sampling interval, a power of two. Only slots that are a multiple of it are shown.
    pub(super) every: u64,
}

impl SamplingRule {
    /// Shows all slots.
    pub(super) const ALL: Self = Self { from_slot: 0, every: 1 };
}

/// Decides which slots are shown. The decision depends only on the number of the slot, so either
/// all of its events are shown or none, on all nodes. A new rule applies only to slots that no node
/// has reported yet.
#[derive(Debug)]
pub(super) struct SlotSampler {
    /// The sampling rules, sorted by `from_slot`. Each applies until the next one begins.
    rules: VecDeque<SamplingRule>,
    /// The highest slot that a node has reported.
    highest_slot: u64,
    /// The highest slot when the current second began.
    second_start_slot: u64,
}

impl SlotSampler {
    /// Creates a sampler that shows all slots. `highest` is the cluster's highest slot.
    pub(super) fn new(highest: u64) -> Self {
        let rules = VecDeque::from([SamplingRule::ALL]);
        Self { rules, highest_slot: highest, second_start_slot: highest }
    }

    /// Returns the rule for the newest slots.
    pub(super) fn newest_rule(&self) -> SamplingRule {
        self.rules.back().copied().unwrap_or(SamplingRule::ALL)
    }

    pub(super) fn is_slot_shown(&self, slot: u64) -> bool {
        let rule = self.rules.iter().rev().find(|rule| rule.from_slot <= slot);
        slot.is_multiple_of(rule.or(self.rules.front()).map_or(1, |rule| rule.every))
    }

    /// Records that the cluster has reached `slot`. If the current second already has too many
    /// slots, samples fewer of them from now on. Must be called before
    /// [`SlotSampler::is_slot_shown`] is called for new slots.
    pub(super) fn observe_slot(&mut self, slot: u64) {
        if slot <= self.highest_slot {
            return;
        }
        let every = sampling_interval_for(slot - self.second_start_slot);
        if every > self.newest_rule().every {
            self.add_rule(SamplingRule { from_slot: self.highest_slot + 1, every });
        }
        self.highest_slot = slot;
    }

    /// Shows a larger share of the slots if the load has fallen. Must be called about once a
    /// second, with the cluster's highest slot.
    pub(super) fn on_second_elapsed(&mut self, slot: u64) {
        self.observe_slot(slot);
        let slots = self.highest_slot - self.second_start_slot;
        let every = sampling_interval_for(slots);
        if every < self.newest_rule().every {
            // Polls that use the previous, larger sampling interval may still be in flight. Their
            // responses omit events of the next slots, so start the new rule about a second's worth
            // of slots later.
            self.add_rule(SamplingRule { from_slot: self.highest_slot + slots + 1, every });
        }
        self.second_start_slot = self.highest_slot;
    }

    /// Adds `rule`, which replaces any rules for the slots from `rule.from_slot` on.
    fn add_rule(&mut self, rule: SamplingRule) {
        // Drop the rules that would begin at or after the new rule, including those that have not
        // taken effect yet.
        self.rules.retain(|known| known.from_slot < rule.from_slot);
        if self.rules.len() == KEPT_RULES_MAX {
            self.rules.pop_front();
        }
        self.rules.push_back(rule);
    }
}

/// Returns the sampling interval, `SamplingRule::every`, for this many slots per second.
fn sampling_interval_for(slots: u64) -> u64 {
    if slots <= UNSAMPLED_SLOTS_PER_S_MAX {
        1
    } else {
        slots.div_ceil(SAMPLED_SLOTS_PER_S_MAX).next_power_of_two()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(sampler: &SlotSampler, slots: std::ops::RangeInclusive<u64>) -> usize {
        slots.filter(|slot| sampler.is_slot_shown(*slot)).count()
    }

    #[test]
    fn a_quiet_cluster_is_shown_whole_and_a_busy_one_is_not() {
        let mut sampler = SlotSampler::new(100);
        sampler.observe_slot(110);
        sampler.on_second_elapsed(110);
        assert_eq!(shown(&sampler, 101..=110), 10);
        sampler.observe_slot(1134);
        assert_eq!(sampler.newest_rule(), SamplingRule { from_slot: 111, every: 128 });
        assert_eq!(shown(&sampler, 111..=1134), 8);
        // The new rule does not apply to earlier slots.
        assert_eq!(shown(&sampler, 101..=110), 10);
    }

    #[test]
    fn the_sampling_decision_for_a_slot_never_changes() {
        let mut sampler = SlotSampler::new(0);
        let (mut slot, mut judged) = (0, Vec::new());
        for rate in [5, 3000, 40, 0, 0, 7, 7, 900, 900, 1, 0, 2, 2] {
            for _ in 0..4 {
                let first = slot + 1;
                slot += rate / 4 + 1;
                sampler.observe_slot(slot);
                judged.extend((first..=slot).map(|slot| (slot, sampler.is_slot_shown(slot))));
            }
            sampler.on_second_elapsed(slot);
            let recent = judged.iter().rev().take(4000);
            assert!(
                recent.clone().all(|(slot, was_shown)| sampler.is_slot_shown(*slot) == *was_shown)
            );
        }
    }

    #[test]
    fn every_slot_is_shown_again_when_the_load_falls() {
        let mut sampler = SlotSampler::new(0);
        sampler.observe_slot(5000);
        sampler.on_second_elapsed(5000);
        sampler.on_second_elapsed(5000);
        assert_eq!(sampler.newest_rule(), SamplingRule { from_slot: 5001, every: 1 });
        assert_eq!(shown(&sampler, 5001..=5010), 10);
    }
}
