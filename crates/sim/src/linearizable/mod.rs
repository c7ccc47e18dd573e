//! Checks whether histories are linearizable: whether the answers could have come from a single
//! object that does one thing at a time, each between its call and its answer (Herlihy and Wing,
//! *Linearizability: a correctness condition for concurrent objects*, 1990).
//!
//! There are two checkers. [`contradiction`] searches for an order, for any [`Model`]. It is for
//! short histories, because the search can take exponential time. [`judge`] is for long histories
//! of paxosd. Their answers contain the order, so it only has to be checked.
//!
//! - `model`: how an object behaves, and the operations on it.
//! - `search`, `shortest`: the search for an order, and for the shortest prefix without one.
//! - [`recorded`]: two formats of other systems.
//! - [`history`]: the format of paxosd. `calls`: its calls and answers. `indexed`: its checker.
//! - [`list`]: histories of paxosd for the search.
//! - `file`: reads any of these from a file.

mod calls;
mod file;
pub mod history;
mod indexed;
pub mod list;
mod model;
pub mod recorded;
mod search;
mod shortest;
#[cfg(test)]
mod tests;

pub use calls::Query;
pub use file::{Explanation, ReadError, Report, check_file, check_text};
pub use history::{CallId, Event, History};
pub use indexed::{Broken, judge};
pub use model::{Ahead, End, Model, Operation, OperationOf};
pub use recorded::Fault;
pub use shortest::{Contradiction, contradiction};
