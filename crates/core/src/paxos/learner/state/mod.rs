//! The states of a learner.

mod epoch;
pub(super) mod joining;
