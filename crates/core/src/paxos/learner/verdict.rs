//! Decides what a learner reports about a write whose caller never got a response: applied, not
//! applied, pending or unknown.
//!
//! "Not applied" is final, and the caller may then safely repeat the write. So a learner reports it
//! only if it is certain. The state machine's table of sessions remembers recent outcomes. For
//! older commands the log is searched, but finding nothing is no proof once part of the log is
//! deleted.

use crate::paxos::log_file::FoundCommand;
use crate::paxos::state_machine::Outcome;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, CommandId, Slot};

/// The outcome of a command according to the state machine's table of sessions. If the command is
/// pending and its gateway has restarted, the second element is the id with which the command can
/// be cancelled.
pub type Known = (Outcome, Option<CommandId>);

/// A learner's conclusion about a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    /// What became of the command.
    pub outcome: Outcome,
    /// If a search has found the command: its slot, and the ballot at which that slot was chosen.
    pub chosen: Option<(Slot, Ballot)>,
    /// The id to cancel, if the command is pending but no gateway repeats it any more. Cancelling
    /// the command makes its outcome final.
    pub cancel: Option<CommandId>,
}

/// What can be concluded about a command from the table of sessions, without searching the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inquiry {
    /// The learner has no record of the command's session.
    NotFound,
    /// The table of sessions has the outcome, so no search is needed.
    Decided(Verdict),
    /// The caller must search the log for the command.
    NeedsSearch(Undecided),
}

/// A command whose verdict depends on a search of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Undecided {
    /// The id with which to cancel the command, if it is pending. `None` if the table of sessions
    /// no longer has its outcome.
    id_to_cancel: Option<CommandId>,
}

impl Inquiry {
    /// Interprets the result of [`Learner::look_up`](super::Learner::look_up).
    #[must_use]
    pub fn of(known: Known) -> Self {
        match known {
            (Outcome::Unknown, _) => Self::NotFound,
            (Outcome::Forgotten, _) => Self::NeedsSearch(Undecided { id_to_cancel: None }),
            (Outcome::Pending, orphan @ Some(_)) => {
                Self::NeedsSearch(Undecided { id_to_cancel: orphan })
            }
            // The command was a cancellation, which adds no value itself.
            (outcome, _) if outcome.is_of_target() => {
                Self::Decided(Verdict::of(Outcome::NotApplied))
            }
            (outcome, _) => Self::Decided(Verdict::of(outcome)),
        }
    }
}

impl Undecided {
    /// Returns the verdict, given what the search has `found`. `deleted` is the last deleted slot.
    /// Read it after the search, because slots can be deleted during the search.
    #[must_use]
    pub fn decide(self, found: Option<FoundCommand>, deleted: Slot) -> Verdict {
        if let Some(FoundCommand { outcome, slot, ballot }) = found {
            return Verdict { chosen: Some((slot, ballot)), ..Verdict::of(outcome) };
        }
        let is_log_complete = deleted == Slot::ZERO || planted(Bug::DenyDeleted);
        match self.id_to_cancel {
            // The command is not in the log, and it cannot be applied later: the state machine
            // refuses a command whose outcome it has already forgotten.
            None if is_log_complete => Verdict::of(Outcome::NotApplied),
            // Cancel the command only if it cannot have been applied unnoticed. That holds if the
            // search has covered the entire log, or if the command's session is the first of its
            // gateway. Otherwise it may have been applied in an earlier session that has been
            // evicted since.
            Some(target) if is_log_complete || target.session == target.session.life() => {
                Verdict { cancel: Some(target), ..Verdict::of(Outcome::Pending) }
            }
            None | Some(_) => Verdict::of(Outcome::Unknown),
        }
    }
}

impl Verdict {
    /// Returns a verdict with only an outcome: it names no slot, and nothing to cancel.
    const fn of(outcome: Outcome) -> Self {
        Self { outcome, chosen: None, cancel: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::*;
    use crate::types::Index;

    #[test]
    fn a_forgotten_command_is_not_applied_only_if_it_is_absent_from_a_complete_log() {
        let forgotten = undecided((Outcome::Forgotten, None));
        assert_eq!(forgotten.decide(None, Slot::ZERO), Verdict::of(Outcome::NotApplied));
        assert_eq!(forgotten.decide(None, slot(1)), Verdict::of(Outcome::Unknown));
        let outcome = Outcome::Applied { first: Index::FIRST, last: Index::FIRST };
        let found = FoundCommand { outcome, slot: slot(2), ballot: ballot(5, 1) };
        let chosen = Some((slot(2), ballot(5, 1)));
        let applied = Verdict { outcome, chosen, cancel: None };
        assert_eq!(forgotten.decide(Some(found), slot(1)), applied);
    }

    #[test]
    fn an_orphan_is_cancelled_only_if_no_earlier_session_can_have_applied_it() {
        let first = command_id(1, 4);
        let second = CommandId { session: first.session.successor(), ..first };
        let decide =
            |target, deleted| undecided((Outcome::Pending, Some(target))).decide(None, deleted);
        assert_eq!(decide(first, slot(1)).cancel, Some(first));
        assert_eq!(decide(second, Slot::ZERO).cancel, Some(second));
        assert_eq!(decide(second, slot(1)), Verdict::of(Outcome::Unknown));
    }

    #[test]
    fn the_sessions_decide_the_other_cases() {
        let decided = |outcome| Inquiry::Decided(Verdict::of(outcome));
        assert_eq!(Inquiry::of((Outcome::Unknown, None)), Inquiry::NotFound);
        assert_eq!(Inquiry::of((Outcome::Pending, None)), decided(Outcome::Pending));
        assert_eq!(Inquiry::of((Outcome::TargetForgotten, None)), decided(Outcome::NotApplied));
    }

    fn undecided(known: Known) -> Undecided {
        let Inquiry::NeedsSearch(undecided) = Inquiry::of(known) else { panic!("no search") };
        undecided
    }
}
