//! Whether this node reaches a leader, and who waits for how long while it does not.

use paxosd_core::paxos::gateway::Gateway;

use crate::Shared;

/// For how long a gateway has been cut off.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Break {
    /// It reaches a leader, or did a moment ago.
    #[default]
    None,
    /// Calls of etcd's API wait, unless they demand a leader. All others are refused.
    Short,
    /// No call waits.
    Long,
}

impl Break {
    pub(crate) fn of(gateway: &Gateway) -> Self {
        match (gateway.is_cut_off(), gateway.is_break_long()) {
            (false, _) => Self::None,
            (true, false) => Self::Short,
            (true, true) => Self::Long,
        }
    }
}

#[doc(hidden)]
impl Shared {
    /// Whether this node is in a break of at least this `length`.
    #[must_use]
    pub fn is_in_break(&self, length: Break) -> bool {
        *self.cut_off.borrow() >= length
    }

    /// Returns as soon as that is so. Cancel-safe.
    pub async fn until_break(&self, length: Break) {
        // The sender is part of `self`, so the channel stays open.
        drop(self.cut_off.subscribe().wait_for(|it| *it >= length).await);
    }

    /// Waits until a short break ends or becomes long. Returns whether one has ended.
    pub async fn wait_out_break(&self) -> bool {
        let mut breaks = self.cut_off.subscribe();
        self.is_cut_off()
            && breaks.wait_for(|it| *it != Break::Short).await.is_ok_and(|it| *it == Break::None)
    }
}
