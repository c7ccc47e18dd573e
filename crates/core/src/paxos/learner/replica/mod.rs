//! The replicated state of a learner.

pub(super) mod checkpoints;
pub(super) mod delivery;
