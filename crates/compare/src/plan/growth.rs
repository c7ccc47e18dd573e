//! The loads with which a long log is filled and measured.

use std::time::Duration;

use super::cell::{Cell, Work};

/// What is measured with a short log, and again with the long one.
pub(crate) const CELLS: [Cell; 2] =
    [Cell { work: Work::Write, clients: 1 }, Cell { work: Work::Write, clients: 64 }];

/// How often each is measured, for the median.
pub(crate) const ROUNDS: u32 = 3;

/// What fills the log.
pub(crate) const FILL: Cell = Cell { work: Work::Bulk, clients: 8 };
pub(crate) const FILL_TIME: Duration = Duration::from_secs(1);

/// Who writes while a learner catches up, and how long they are counted at a time.
pub(crate) const WRITERS: Cell = Cell { work: Work::Write, clients: 64 };
pub(crate) const COUNTED: Duration = Duration::from_secs(1);

/// A learner that is so near to another while clients write is where that one is.
pub(crate) const NEAR_VALUES: u64 = 20_000;
