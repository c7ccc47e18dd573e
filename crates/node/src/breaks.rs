//! Tracks whether this node is cut off from the leader, and lets calls wait for it to reconnect.
//!
//! A *break* is a period in which the node's gateway reaches no leader.

use paxosd_core::paxos::gateway::Gateway;

use crate::Shared;

/// How long a gateway has been cut off from the leader. The variants are ordered by length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Break {
    /// The gateway reaches a leader, or did a moment ago.
    #[default]
    None,
    /// The gateway was cut off recently. Calls of etcd's API wait for a leader, unless they set the
    /// require-leader option. All other calls are refused.
    Short,
    /// The gateway has been cut off for so long that all calls are refused without waiting.
    Long,
}

impl Break {
    /// Classifies how long `gateway` has been cut off from the leader.
    pub(crate) fn of(gateway: &Gateway) -> Self {
        match (gateway.is_cut_off(), gateway.is_break_long()) {
            (false, _) => Self::None,
            (true, false) => Self::Short,
            (true, true) => Self::Long,
        }
    }
}

impl Shared {
    /// Returns whether this node has been unable to reach a leader for at least `length`.
    #[must_use]
    pub fn is_in_break(&self, length: Break) -> bool {
        *self.cut_off.borrow() >= length
    }

    /// Waits until this node has been cut off from the leader for at least `length`. Cancel-safe.
    pub async fn until_break(&self, length: Break) {
        // The sender is part of `self`, so the channel stays open.
        drop(self.cut_off.subscribe().wait_for(|current| *current >= length).await);
    }

    /// If this node has just lost contact with the leader, waits until contact returns or the
    /// outage becomes long. Returns `true` if the node was cut off and now reaches a leader again.
    pub async fn wait_out_break(&self) -> bool {
        let mut breaks = self.cut_off.subscribe();
        self.is_cut_off()
            && breaks
                .wait_for(|current| *current != Break::Short)
                .await
                .is_ok_and(|current| *current == Break::None)
    }
}
