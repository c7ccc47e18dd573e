//! Planted bugs: deliberate errors that show whether the simulator's checks can fail. No released
//! build contains them.
//!
//! To add a bug, add a variant to the list in `bugs.rs`, and make the faulty branch in the core
//! depend on `planted(Bug::…)`. Import both names from this module.
//!
//! `planted` decides whether a faulty branch runs. In a normal build it returns the constant
//! `false`, so the compiler removes the branch. The daemon refuses to compile with `cfg(planted)`
//! (`src/main.rs`). `cargo museum` builds the core with it, plants one bug after the other, and
//! counts how many seeds the simulator needs until one of its checks fails.

pub use super::bugs::Bug;

/// Whether `bug` is planted. In this build, no bug ever is.
#[cfg(not(planted))]
#[must_use]
#[inline]
pub const fn planted(_: Bug) -> bool {
    false
}

/// Does nothing and returns `false`, because this build cannot plant bugs.
#[cfg(not(planted))]
#[must_use]
pub const fn plant(_: Option<Bug>) -> bool {
    false
}

#[cfg(planted)]
mod enabled {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        /// The bug that is planted on this thread, if any.
        static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Whether `bug` is planted on this thread.
    #[must_use]
    #[inline]
    pub fn planted(bug: Bug) -> bool {
        BUG.get() == Some(bug)
    }

    /// Plants `bug` on this thread, or removes the planted one. Returns `true`, because this build
    /// can plant bugs.
    #[must_use]
    pub fn plant(bug: Option<Bug>) -> bool {
        BUG.set(bug);
        true
    }
}

#[cfg(planted)]
pub use self::enabled::{plant, planted};

#[cfg(all(test, not(planted)))]
mod tests {
    use super::*;

    /// This must be a constant, so that the compiler removes the branches.
    const NEVER: bool = planted(Bug::AnswerBeforeSync);

    #[test]
    fn a_normal_build_contains_no_planted_bug() {
        const { assert!(!NEVER, "a constant") };
        for &bug in Bug::ALL {
            assert!(!plant(Some(bug)), "{} was planted", bug.name());
            assert!(!planted(bug), "{} is there", bug.name());
        }
    }

    #[test]
    fn every_bug_says_what_it_does() {
        for bug in Bug::ALL {
            assert!(bug.what().ends_with('.'), "{}: {}", bug.name(), bug.what());
        }
    }
}
