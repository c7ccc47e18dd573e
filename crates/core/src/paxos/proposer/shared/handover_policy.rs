//! Remembers whether a leader may hand over by itself.
//!
//! The setting and an operator's choice of the leader forbid that. So does a recent handover: if
//! the slowness follows the leadership for a reason that the leader cannot see, the handovers must
//! soon become rare. A former leader that stays slow as a follower proves the opposite.

use std::time::Duration;

use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// After its first automatic handover, a proposer makes no other for this long.
const FIRST_PAUSE: Duration = Duration::from_secs(30);

/// Each further handover makes the pause this many times as long, up to [`PAUSE_MAX`].
const PAUSE_GROWTH_FACTOR: u32 = 4;

const PAUSE_MAX: Duration = Duration::from_hours(2);

/// The pauses start from the beginning if there was no handover for this long after the last pause.
const FORGET_PAUSES_AFTER: Duration = Duration::from_secs(3600);

/// This long after a handover, all measurements of both proposers are from after the handover.
const MEASURED_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// The reasons for which a slow leader stays. The default value lets it hand over.
#[derive(Debug, Default)]
pub(crate) struct HandoverPolicy {
    /// Whether the setting turns automatic handovers off.
    is_disabled: bool,
    /// Whether an operator has chosen this proposer as the leader. This lasts until the proposer
    /// becomes a follower again.
    is_pinned: bool,
    /// The length of the pause after the last automatic handover, and when that pause ends.
    last_pause: Option<(Duration, Instant)>,
}

impl HandoverPolicy {
    pub(crate) const fn set_enabled(&mut self, is_enabled: bool) {
        self.is_disabled = !is_enabled;
    }

    pub(crate) fn set_pinned(&mut self, is_pinned: bool) {
        self.is_pinned = is_pinned && !planted(Bug::OverruleOperator);
    }

    pub(crate) const fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    pub(crate) fn allows_handover(&self, now: Instant) -> bool {
        !self.is_disabled && !self.is_pinned && self.last_pause.is_none_or(|(_, end)| now >= end)
    }

    /// Records that this proposer follows a clearly faster leader. Its last handover has then
    /// helped, so the next one need not wait.
    pub(crate) fn on_slower_than_leader(&mut self, now: Instant) {
        self.last_pause.take_if(|(pause, end)| {
            now + *pause >= *end + MEASURED_AGAIN_AFTER && !planted(Bug::PauseAfterUsefulHandover)
        });
    }

    /// Records an automatic handover, and begins the pause that follows it.
    pub(crate) fn on_handover(&mut self, now: Instant) {
        let pause = match self.last_pause {
            Some((pause, end))
                if now.since(end) < FORGET_PAUSES_AFTER && !planted(Bug::KeepHandingOver) =>
            {
                PAUSE_MAX.min(pause * PAUSE_GROWTH_FACTOR)
            }
            Some(_) | None => FIRST_PAUSE,
        };
        self.last_pause = Some((pause, now + pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_handovers_become_rare_until_an_hour_passes_without_one() {
        let mut policy = HandoverPolicy::default();
        let mut now = Instant::default();
        let mut pause_after_handover = |now: &mut Instant| {
            policy.on_handover(*now);
            let began = *now;
            while !policy.allows_handover(*now) {
                *now = *now + Duration::from_secs(10);
            }
            now.since(began).as_secs()
        };

        let pauses = [(); 6].map(|()| pause_after_handover(&mut now));
        assert_eq!(pauses, [30, 120, 480, 1920, 7200, 7200]);
        assert_eq!(pause_after_handover(&mut (now + FORGET_PAUSES_AFTER)), 30);
    }
}
