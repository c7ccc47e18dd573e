//! Positions in the Multi-Paxos log (slots), in the list of delivered values (indices), and in the
//! history of the keys (revisions).

use std::fmt;

/// A position in the Multi-Paxos log. The first slot is 1; 0 means "before the first".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Slot(u64);

/// A position in the list of delivered values: 1, 2, 3, … Only a restore skips indices. 0 means
/// "none yet".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Index(u64);

/// A state of the key-value store. Each transaction that changes something creates the next
/// revision. The empty store has revision 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision(u64);

macro_rules! position {
    ($type:ident) => {
        impl $type {
            /// The position before the first.
            pub const ZERO: Self = Self(0);
            /// The first position.
            pub const FIRST: Self = Self(1);

            /// Creates the position with this number.
            #[must_use]
            pub const fn new(number: u64) -> Self {
                Self(number)
            }

            /// The position as a plain number.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// The position after this one.
            #[must_use]
            pub const fn next(self) -> Self {
                self.plus(1)
            }

            /// The position before this one. `ZERO` stays `ZERO`.
            #[must_use]
            pub const fn previous(self) -> Self {
                Self(self.0.saturating_sub(1))
            }

            /// The position `count` later. Saturates at the largest position.
            #[must_use]
            pub const fn plus(self, count: u64) -> Self {
                Self(self.0.saturating_add(count))
            }

            /// How many positions this one is after `other`, or 0 if it is not.
            #[must_use]
            pub const fn beyond(self, other: Self) -> u64 {
                self.0.saturating_sub(other.0)
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

position!(Slot);
position!(Index);
position!(Revision);
