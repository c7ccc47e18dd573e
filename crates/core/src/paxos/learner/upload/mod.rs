//! What a learner sends to other learners that catch up.

pub(super) mod entries;
pub(super) mod holds;
pub(super) mod offers;
