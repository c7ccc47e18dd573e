//! Former names of the items in [`crate::budget`].

pub use crate::budget::{MemoryBudget as Room, Permit as Place, hold};
