//! Memory budgets, which limit the total bytes that requests, responses and messages may hold.
//!
//! Code takes a [`Permit`] from a [`MemoryBudget`] before it keeps bytes in memory, and drops the
//! permit together with those bytes. [`Budgets`] lists all budgets of a process, so their sum is
//! known.

mod budgets;
mod memory_budget;

pub use budgets::{Budgets, PerNode};
pub use memory_budget::{MemoryBudget, OwnedPermit, Permit, hold};
