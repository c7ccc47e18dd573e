//! The museum of planted bugs: puts one bug after the other into the code, plays its directed case
//! if it has one, and runs seeds until one breaks a rule. A bug that survives shows where the
//! simulator is too weak.

use paxosd_core::types::planted::{Bug, plant};

use crate::model::directed::{CASES, Case};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::runner;
use crate::story::{self, Story};

/// Which seeds a bug may live through.
#[derive(Debug, Clone, Copy)]
pub struct Seeds<'t> {
    /// The table of an earlier visit, or nothing. The seed that killed a bug there is tried first.
    pub earlier: &'t str,
    /// The first.
    pub from: u64,
    /// How many at most.
    pub most: u64,
}

impl Seeds<'_> {
    /// Returns the seed that has killed `bug` in the earlier table.
    #[must_use]
    pub fn known(&self, bug: Bug) -> Option<u64> {
        let start = format!("| `{}` |", bug.name());
        let row = self.earlier.lines().find(|row| row.starts_with(&start))?;
        row.rsplit('|').nth(1)?.trim().parse::<u64>().ok()?.checked_sub(1)
    }
}

/// What became of one bug.
#[derive(Debug)]
pub struct Exhibit {
    /// The bug.
    pub bug: Bug,
    /// How it was killed; absent when it survived every seed.
    pub kill: Option<Kill>,
}

/// The end of a bug.
#[derive(Debug)]
pub struct Kill {
    /// The first seed that broke a rule. Absent when the directed case did.
    pub seed: Option<u64>,
    /// How many seeds it took.
    pub seeds: u64,
    /// The rule.
    pub violation: Violation,
    /// What the same seed breaks without the bug, which must be nothing.
    pub otherwise: Option<Violation>,
}

impl Kill {
    /// Whether the bug and nothing else broke the rule.
    #[must_use]
    pub fn is_its_own(&self) -> bool {
        self.otherwise.is_none()
    }
}

/// This build of the core has no planted bugs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this build has no planted bugs: run `cargo museum`")]
pub struct NotPlanted;

/// Plants each of `bugs` in turn, on every core, and hears of each end at once. The exhibits come
/// in the order of `bugs`.
///
/// # Errors
/// When the core was built without planted bugs.
pub fn visit(
    bugs: &[Bug],
    seeds: Seeds<'_>,
    mut on_exhibit: impl FnMut(&Exhibit),
) -> Result<Vec<Exhibit>, NotPlanted> {
    if !plant(None) {
        return Err(NotPlanted);
    }
    let mut exhibits = Vec::new();
    runner::on_all_cores(
        bugs,
        |&bug| hunt(bug, seeds),
        |exhibit| {
            on_exhibit(&exhibit);
            exhibits.push(exhibit);
        },
    );
    exhibits.sort_by_key(|exhibit| bugs.iter().position(|&bug| bug == exhibit.bug));
    Ok(exhibits)
}

/// Everything that happens in `seed` with `bug` in the core, line by line.
///
/// # Errors
/// When the core was built without planted bugs.
pub fn tell(bug: Bug, seed: u64) -> Result<Vec<String>, NotPlanted> {
    if !plant(Some(bug)) {
        return Err(NotPlanted);
    }
    Ok(runner::run(seed, true).lines)
}

/// The story of `seed` with `bug` in the core, shrunk.
///
/// # Errors
/// When the core was built without planted bugs.
pub fn story(bug: Bug, seed: u64) -> Result<Story, NotPlanted> {
    if !plant(Some(bug)) {
        return Err(NotPlanted);
    }
    Ok(story::tell(&Plan::of(seed), true))
}

/// Plays the bug's case, or runs seeds with it until one breaks a rule, and that seed again without
/// it. `directed::broken_cases` plays the cases without their bugs.
fn hunt(bug: Bug, seeds: Seeds<'_>) -> Exhibit {
    let mut kill = None;
    if let Some(case) = CASES.iter().find(|case| case.bug == bug)
        && let Some(violation) = play(case)
    {
        let kill = Kill { seed: None, seeds: 0, violation, otherwise: None };
        return Exhibit { bug, kill: Some(kill) };
    }
    for nth in seeds.known(bug).into_iter().chain(0..seeds.most) {
        let seed = seeds.from.wrapping_add(nth);
        if let Some(violation) = judge(Some(bug), seed) {
            let otherwise = judge(None, seed);
            kill = Some(Kill { seed: Some(seed), seeds: nth + 1, violation, otherwise });
            break;
        }
    }
    Exhibit { bug, kill }
}

/// The assertion that breaks in `case` with its bug.
fn play(case: &Case) -> Option<Violation> {
    assert!(plant(Some(case.bug)), "this build can plant");
    runner::catch(case.play).err()
}

/// The rule that `seed` breaks; a build that cannot plant was refused before.
fn judge(bug: Option<Bug>, seed: u64) -> Option<Violation> {
    assert!(plant(bug), "this build can plant");
    runner::run(seed, false).violation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_planted_bugs_says_so() {
        let seeds = Seeds { earlier: "", from: 0, most: 1 };
        assert_eq!(visit(Bug::ALL, seeds, |_| {}).err(), Some(NotPlanted));
        assert_eq!(tell(Bug::ForgetPromise, 0), Err(NotPlanted));
    }
}
