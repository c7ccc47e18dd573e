//! Decides which reads a learner lets in.

use crate::types::{Bug, planted};

/// The facts about a learner that decide which reads it may answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Readiness {
    /// Whether its state differs from another learner's, or comes from another backup.
    pub is_faulty: bool,
    /// See [`Learner::has_caught_up`](crate::paxos::learner::Learner::has_caught_up).
    pub has_caught_up: bool,
    /// See [`Learner::is_far_behind`](crate::paxos::learner::Learner::is_far_behind).
    pub is_far_behind: bool,
}

/// The kind of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadKind {
    /// It must contain every write that was answered before it.
    Linearizable,
    /// It takes what the learner has.
    Stale,
    /// A gateway's first attempt at either of them, over its link. If the learner refuses it, the
    /// gateway asks other learners too.
    OverLink,
}

/// Why a learner refuses a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadRefusal {
    /// Its state may be wrong.
    #[error("the state of the learner may be wrong")]
    Faulty,
    /// It began with an empty directory, and may lack writes that were answered before that.
    #[error("the learner has not caught up yet")]
    NotCaughtUp,
    /// Another learner can probably answer sooner.
    #[error("the learner is far behind")]
    FarBehind,
}

impl Readiness {
    /// Lets a read in, or refuses it.
    ///
    /// # Errors
    /// When the learner must not answer this kind of read now.
    pub fn admit(self, kind: ReadKind) -> Result<(), ReadRefusal> {
        let has_caught_up = self.has_caught_up || planted(Bug::AdmitEveryStaleRead);
        match kind {
            _ if self.is_faulty => Err(ReadRefusal::Faulty),
            ReadKind::Stale | ReadKind::OverLink if !has_caught_up => Err(ReadRefusal::NotCaughtUp),
            ReadKind::OverLink if self.is_far_behind => Err(ReadRefusal::FarBehind),
            // A linearizable read can always wait: it is ready only when the learner has caught up.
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
