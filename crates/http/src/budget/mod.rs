//! Memory budgets: they limit how many bytes callers and messages may hold together.
//!
//! Code takes a [`Permit`] from a [`MemoryBudget`] before it keeps bytes, and drops the permit with
//! them. [`Budgets`] lists all budgets of a process, so their sum is known.

mod budgets;
mod memory_budget;

pub use budgets::{Budgets, PerNode};
pub use memory_budget::{MemoryBudget, OwnedPermit, Permit, hold};
