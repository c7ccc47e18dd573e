//! Decides which reads a learner accepts.
//!
//! A learner whose state may be wrong serves nothing. A new learner must not serve stale reads,
//! because callers would see confirmed writes disappear. A learner that is only far behind may
//! serve, but sends a gateway elsewhere if it can.

use crate::types::planted::{Bug, planted};

/// The facts about a learner that decide which reads it may serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Readiness {
    /// Whether the learner's state differs from another learner's, or was restored from a backup
    /// that the cluster did not begin with.
    pub is_faulty: bool,
    /// Whether a learner that started empty has all writes from before its start. See
    /// [`Learner::has_caught_up`](crate::paxos::learner::Learner::has_caught_up).
    pub has_caught_up: bool,
    /// Whether the learner is unlikely to deliver the newest slot soon. See
    /// [`Learner::is_far_behind`](crate::paxos::learner::Learner::is_far_behind).
    pub is_far_behind: bool,
}

/// The kind of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadKind {
    /// The result must contain every write that was confirmed before the read began.
    Linearizable,
    /// The result is whatever the learner has delivered so far.
    Stale,
    /// A gateway's first attempt at a linearizable or stale read, sent over the peer connection
    /// instead of HTTP. If the learner refuses, the gateway tries other learners too.
    OverLink,
}

/// Why a learner refuses a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadRefusal {
    /// The learner's state may be wrong.
    #[error("the state of the learner may be wrong")]
    Faulty,
    /// The learner started with an empty directory, and may be missing writes that were confirmed
    /// before that.
    #[error("the learner has not caught up yet")]
    NotCaughtUp,
    /// The learner is far behind, so another learner can probably respond sooner.
    #[error("the learner is far behind")]
    FarBehind,
}

impl Readiness {
    /// Decides whether the learner accepts a read of this `kind`.
    ///
    /// # Errors
    /// If the learner must not serve this kind of read now.
    pub fn admit(self, kind: ReadKind) -> Result<(), ReadRefusal> {
        let has_caught_up = self.has_caught_up || planted(Bug::AdmitEveryStaleRead);
        match kind {
            _ if self.is_faulty => Err(ReadRefusal::Faulty),
            ReadKind::Stale | ReadKind::OverLink if !has_caught_up => Err(ReadRefusal::NotCaughtUp),
            ReadKind::OverLink if self.is_far_behind => Err(ReadRefusal::FarBehind),
            // A linearizable read can always be accepted, because it becomes ready only when the
            // learner has caught up.
            ReadKind::Linearizable | ReadKind::Stale | ReadKind::OverLink => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ReadRefusal::{FarBehind, Faulty, NotCaughtUp};
    use super::*;

    #[test]
    fn each_kind_of_read_has_its_own_conditions() {
        let refusals = |readiness: Readiness| {
            let kinds = [ReadKind::Linearizable, ReadKind::Stale, ReadKind::OverLink];
            kinds.map(|kind| readiness.admit(kind).err())
        };
        let ready = Readiness { is_faulty: false, has_caught_up: true, is_far_behind: false };
        assert_eq!(refusals(ready), [None; 3]);
        assert_eq!(refusals(Readiness { is_faulty: true, ..ready }), [Some(Faulty); 3]);
        let new = Readiness { has_caught_up: false, ..ready };
        assert_eq!(refusals(new), [None, Some(NotCaughtUp), Some(NotCaughtUp)]);
        let behind = Readiness { is_far_behind: true, ..ready };
        assert_eq!(refusals(behind), [None, None, Some(FarBehind)]);
    }
}
